//! A task that looks at the cluster again and again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_client::{Admin, BrokerId, ClientBuilder, ClientError, SmallString};
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::history::{Change, History, changes};
use super::seen::Seen;

/// How long there is between two looks.
const PAUSE: Duration = Duration::from_millis(10);
/// How long one broker is waited for before another one is asked.
const ANSWER: Duration = Duration::from_secs(1);
/// How long it takes until it is said that nobody answers.
const LOOK: Duration = Duration::from_secs(3);
/// How many changes may wait to be told.
const UNTOLD: usize = 1_024;

/// Looks at brokers and a topic until it is dropped.
#[derive(Debug)]
pub(super) struct Watch {
    began: Instant,
    shown: Arc<Shown>,
    task: JoinHandle<()>,
}

/// What is known now.
#[derive(Clone, Debug, Default)]
pub(super) struct Now {
    pub(super) seen: Arc<Seen>,
    /// A broker that does not run, which others may have yet to notice.
    killed: Option<BrokerId>,
    /// Why no broker answers.
    pub(super) trouble: Option<Arc<str>>,
}

/// What a look shows that was otherwise before.
#[derive(Clone, Debug)]
pub(super) enum News {
    Changed {
        at: Duration,
        changes: Vec<Change>,
    },
    /// No broker answers.
    Silence {
        at: Duration,
        why: Arc<str>,
    },
    /// One answers again.
    Answer {
        at: Duration,
    },
}

impl Watch {
    /// Begins to look at a topic.
    pub(super) async fn begin(
        mut client: ClientBuilder,
        topic: SmallString,
        began: Instant,
    ) -> Result<Self, ClientError> {
        // A broker that hangs must not be waited for while others know who leads.
        client.config.request_timeout = client.config.request_timeout.min(ANSWER);
        let admin = client.admin().await?;
        let shown = Arc::new(Shown::default());
        let looks = Looks {
            admin,
            topic,
            began,
            shown: Arc::clone(&shown),
        };
        Ok(Self {
            began,
            shown,
            task: tokio::spawn(looks.run()),
        })
    }

    /// What is known at any time.
    pub(super) fn shown(&self) -> &Arc<Shown> {
        &self.shown
    }

    /// What is known now, and what changes from then on.
    pub(super) fn known_and_news(&self) -> (Arc<Seen>, broadcast::Receiver<News>) {
        self.shown.known_and_news()
    }

    /// All that was seen.
    pub(super) fn history(&self) -> History {
        self.shown.history().clone()
    }

    /// A broker was killed: until it is started it leads nothing, whatever others say still.
    pub(super) fn killed(&self, id: BrokerId, at: Duration) {
        self.shown.killed(id, at);
    }

    /// The broker that was killed is about to start.
    pub(super) fn starts(&self) {
        self.shown.now.send_modify(|now| now.killed = None);
    }

    /// Waits until a look that begins after this shows what is waited for.
    pub(super) async fn until(
        &self,
        limit: Duration,
        mut is_so: impl FnMut(&Seen) -> bool,
    ) -> Result<Arc<Seen>, Option<Arc<str>>> {
        let from = self.began.elapsed();
        let mut now = self.shown.now.subscribe();
        let shown = now.wait_for(|now| now.seen.asked >= from && is_so(&now.seen));
        let shown = timeout(limit, shown).await;
        match shown {
            Ok(Ok(now)) => Ok(Arc::clone(&now.seen)),
            // Too late, or the task has ended, which it does not.
            _ => Err(self.shown.now().trouble),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Looks {
    admin: Admin,
    topic: SmallString,
    began: Instant,
    shown: Arc<Shown>,
}

impl Looks {
    async fn run(self) {
        loop {
            let look = Seen::look(&self.admin, &self.topic, self.began);
            match timeout(LOOK, look).await {
                Ok(Ok(seen)) => self.shown.seen(seen),
                Ok(Err(error)) => self.silence(error.to_string()),
                Err(_) => self.silence(format!("none has for {} s", LOOK.as_secs())),
            }
            sleep(PAUSE).await;
        }
    }

    fn silence(&self, why: String) {
        self.shown.silence(self.began.elapsed(), why.into());
    }
}

/// What looks have shown.
#[derive(Debug)]
pub(super) struct Shown {
    now: watch::Sender<Now>,
    news: broadcast::Sender<News>,
    history: Mutex<History>,
}

impl Default for Shown {
    fn default() -> Self {
        let (news, _) = broadcast::channel(UNTOLD);
        Self {
            now: watch::Sender::default(),
            news,
            history: Mutex::default(),
        }
    }
}

impl Shown {
    /// What is known now.
    pub(super) fn now(&self) -> Now {
        self.now.borrow().clone()
    }

    /// All that was seen. Nothing more is, while it is held.
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn known_and_news(&self) -> (Arc<Seen>, broadcast::Receiver<News>) {
        // Nothing changes, and no news is told, while it is borrowed.
        let now = self.now.borrow();
        (Arc::clone(&now.seen), self.news.subscribe())
    }

    /// What a look shows.
    pub(super) fn seen(&self, seen: Seen) {
        let at = seen.at;
        self.learn(at, |now| {
            // Whether anybody wants to know is theirs to say.
            if now.trouble.take().is_some() {
                let _ = self.news.send(News::Answer { at });
            }
            seen.after(&now.seen)
        });
    }

    pub(super) fn killed(&self, id: BrokerId, at: Duration) {
        self.learn(at, |now| {
            now.killed = Some(id);
            Seen::clone(&now.seen)
        });
    }

    fn learn(&self, at: Duration, learnt: impl FnOnce(&mut Now) -> Seen) {
        self.now.send_modify(|now| {
            let mut seen = learnt(now);
            if let Some(killed) = now.killed {
                seen = seen.without(killed);
            }
            let changes = changes(&now.seen, &seen);
            let mut history = self.history();
            for change in &changes {
                history.note(at, change);
            }
            drop(history);
            now.seen = Arc::new(seen);
            if !changes.is_empty() {
                let _ = self.news.send(News::Changed { at, changes });
            }
        });
    }

    pub(super) fn silence(&self, at: Duration, why: Arc<str>) {
        self.now.send_modify(|now| {
            if now.trouble.replace(Arc::clone(&why)).is_none() {
                let _ = self.news.send(News::Silence { at, why });
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::seen::testing::seen;
    use super::*;

    /// How often somebody begins to listen while things change.
    const TIMES: usize = 2_000;

    #[test]
    fn what_is_known_is_no_news_and_what_comes_then_is() {
        let shown = Arc::new(Shown::default());
        let listening = Arc::new(());
        let looks = std::thread::spawn({
            let shown = Arc::clone(&shown);
            let listening = Arc::downgrade(&listening);
            move || {
                for number in 1.. {
                    if listening.upgrade().is_none() {
                        break;
                    }
                    shown.seen(seen(number, &[(number % 2) as i32], &[]));
                }
            }
        });
        let mut times = 0;
        while times < TIMES {
            let (known, mut news) = shown.known_and_news();
            // Where more came than fits, nothing is shown.
            if let Ok(News::Changed { at, .. }) = news.blocking_recv() {
                assert_eq!(at, known.at + Duration::from_millis(1));
                times += 1;
            }
        }
        drop(listening);
        looks.join().unwrap();
    }

    #[test]
    fn what_a_killed_broker_led_has_no_leader_from_then_on() {
        let ms = Duration::from_millis;
        let shown = Shown::default();
        shown.seen(seen(10, &[1, 2], &[(1, 1, 3), (2, 1, 3), (1, 1, 3)]));
        shown.killed(BrokerId(1), ms(100));
        // Brokers have yet to notice.
        shown.seen(seen(110, &[1, 2], &[(1, 1, 3), (2, 1, 3), (1, 1, 3)]));
        shown.seen(seen(400, &[2], &[(2, 2, 3), (2, 1, 3), (1, 1, 3)]));
        shown.seen(seen(410, &[2], &[(2, 2, 3), (2, 1, 3), (2, 2, 3)]));
        let leaderless: Vec<_> = shown.history().leaderless(ms(900)).collect();
        assert_eq!(leaderless, [(0, ms(300)), (2, ms(310))]);
        assert_eq!(
            shown.history().brokers[&BrokerId(1)],
            [(ms(10), true), (ms(100), false)]
        );
    }
}
