//! Polls cluster metadata in a background task, records the changes and broadcasts them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_client::{Admin, BrokerId, ClientBuilder, ClientError, SmallString};
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::history::{Change, History, changes};
use super::snapshot::Snapshot;

/// Pause between Metadata requests.
const PAUSE: Duration = Duration::from_millis(10);
/// The timeout of each Metadata request. After a timeout, the poller tries another broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Time without a response after which the cluster is reported unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// The capacity of the channel that broadcasts `ClusterEvent`s to subscribers.
const EVENT_CAPACITY: usize = 1_024;

/// Polls broker and topic metadata until dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    began: Instant,
    state: Arc<WatchState>,
    task: JoinHandle<()>,
}

/// The latest known cluster state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Latest {
    pub(crate) snapshot: Arc<Snapshot>,
    /// A killed broker that metadata may still list as live.
    killed: Option<BrokerId>,
    /// The last error, while the cluster is unreachable.
    pub(crate) last_error: Option<Arc<str>>,
}

/// A change in the cluster's metadata or reachability, detected by periodic Metadata requests.
#[derive(Clone, Debug)]
pub(crate) enum ClusterEvent {
    Changed {
        at: Duration,
        changes: Vec<Change>,
    },
    /// No broker responds.
    Unreachable {
        at: Duration,
        why: Arc<str>,
    },
    /// A broker responds again.
    Reachable {
        at: Duration,
    },
}

impl Watch {
    /// Starts polling a topic's metadata.
    pub(crate) async fn begin(
        client: ClientBuilder,
        topic: SmallString,
        began: Instant,
    ) -> Result<Self, ClientError> {
        Self::with_state(client, topic, began, Arc::default()).await
    }

    /// Restarts metadata polling with `client`. The leader and broker changes recorded so far are
    /// kept.
    pub(crate) async fn reconnect(
        &mut self,
        client: ClientBuilder,
        topic: SmallString,
    ) -> Result<(), ClientError> {
        *self = Self::with_state(client, topic, self.began, Arc::clone(&self.state)).await?;
        Ok(())
    }

    async fn with_state(
        mut client: ClientBuilder,
        topic: SmallString,
        began: Instant,
        state: Arc<WatchState>,
    ) -> Result<Self, ClientError> {
        // Give up on a hung broker quickly, since the others can serve metadata.
        client.config.request_timeout = client.config.request_timeout.min(REQUEST_TIMEOUT);
        let admin = client.admin().await?;
        let poller = Poller {
            admin,
            topic,
            began,
            state: Arc::clone(&state),
        };
        Ok(Self {
            began,
            state,
            task: tokio::spawn(poller.run()),
        })
    }

    /// The state shared with the polling task.
    pub(crate) fn state(&self) -> &Arc<WatchState> {
        &self.state
    }

    /// Returns the latest metadata snapshot, and a receiver for the cluster events that follow it.
    pub(crate) fn subscribe(&self) -> (Arc<Snapshot>, broadcast::Receiver<ClusterEvent>) {
        self.state.subscribe()
    }

    /// Returns a copy of the partition leader changes and broker liveness changes observed so far.
    pub(crate) fn history(&self) -> History {
        self.state.history().clone()
    }

    /// Records that the drill killed broker `id` at time `at`. The broker is reported as offline
    /// until it restarts, even while Metadata responses still list it.
    pub(crate) fn killed(&self, id: BrokerId, at: Duration) {
        self.state.killed(id, at);
    }

    /// Stops treating the killed broker as offline. Call this just before the broker restarts. From
    /// then on, Metadata responses determine whether the broker is online.
    pub(crate) fn starts(&self) {
        self.state.now.send_modify(|now| now.killed = None);
    }

    /// Waits up to `limit` for cluster metadata that satisfies `predicate`. Only Metadata requests
    /// sent after this call count.
    ///
    /// On timeout, returns `Err(Some(last_error))` if the cluster is unreachable, and otherwise
    /// `Err(None)`.
    pub(crate) async fn until(
        &self,
        limit: Duration,
        mut predicate: impl FnMut(&Snapshot) -> bool,
    ) -> Result<Arc<Snapshot>, Option<Arc<str>>> {
        let from = self.began.elapsed();
        let mut now = self.state.now.subscribe();
        let state = now.wait_for(|now| now.snapshot.asked >= from && predicate(&now.snapshot));
        let state = timeout(limit, state).await;
        match state {
            Ok(Ok(now)) => Ok(Arc::clone(&now.snapshot)),
            // Timed out; the channel cannot close while `self` holds its sender.
            _ => Err(self.state.now().last_error),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Poller {
    admin: Admin,
    topic: SmallString,
    began: Instant,
    state: Arc<WatchState>,
}

impl Poller {
    async fn run(self) {
        loop {
            let look = Snapshot::fetch(&self.admin, &self.topic, self.began);
            match timeout(UNREACHABLE_AFTER, look).await {
                Ok(Ok(snapshot)) => self.state.update(snapshot),
                Ok(Err(error)) => self.unreachable(error.to_string()),
                Err(_) => {
                    self.unreachable(format!("no response for {} s", UNREACHABLE_AFTER.as_secs()))
                }
            }
            sleep(PAUSE).await;
        }
    }

    fn unreachable(&self, why: String) {
        self.state.unreachable(self.began.elapsed(), why.into());
    }
}

/// The state that the metadata polling task updates: the latest metadata, a channel that broadcasts
/// each change, and the history of changes.
#[derive(Debug)]
pub(crate) struct WatchState {
    now: watch::Sender<Latest>,
    events: broadcast::Sender<ClusterEvent>,
    history: Mutex<History>,
}

impl Default for WatchState {
    fn default() -> Self {
        let (events, _) = broadcast::channel(EVENT_CAPACITY);
        Self {
            now: watch::Sender::default(),
            events,
            history: Mutex::default(),
        }
    }
}

impl WatchState {
    /// Returns the latest known cluster state.
    pub(crate) fn now(&self) -> Latest {
        self.now.borrow().clone()
    }

    /// Locks the history. Updates block while the guard is held.
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn subscribe(&self) -> (Arc<Snapshot>, broadcast::Receiver<ClusterEvent>) {
        // The borrow blocks updates, so no event falls between snapshot and subscription.
        let now = self.now.borrow();
        (Arc::clone(&now.snapshot), self.events.subscribe())
    }

    /// Applies a new metadata snapshot.
    pub(crate) fn update(&self, snapshot: Snapshot) {
        let at = snapshot.at;
        self.apply(at, |now| {
            // Sending fails only if there is no subscriber.
            if now.last_error.take().is_some() {
                let _ = self.events.send(ClusterEvent::Reachable { at });
            }
            snapshot.after(&now.snapshot)
        });
    }

    pub(crate) fn killed(&self, id: BrokerId, at: Duration) {
        self.apply(at, |now| {
            now.killed = Some(id);
            Snapshot::clone(&now.snapshot)
        });
    }

    fn apply(&self, at: Duration, update: impl FnOnce(&mut Latest) -> Snapshot) {
        self.now.send_modify(|now| {
            let mut snapshot = update(now);
            if let Some(killed) = now.killed {
                snapshot = snapshot.without(killed);
            }
            let changes = changes(&now.snapshot, &snapshot);
            let mut history = self.history();
            for change in &changes {
                history.note(at, change);
            }
            drop(history);
            now.snapshot = Arc::new(snapshot);
            if !changes.is_empty() {
                let _ = self.events.send(ClusterEvent::Changed { at, changes });
            }
        });
    }

    pub(crate) fn unreachable(&self, at: Duration, why: Arc<str>) {
        self.now.send_modify(|now| {
            if now.last_error.replace(Arc::clone(&why)).is_none() {
                let _ = self.events.send(ClusterEvent::Unreachable { at, why });
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::testing::snapshot;
    use super::*;

    /// Number of subscriptions that race with updates.
    const TIMES: usize = 2_000;

    #[test]
    fn cluster_event_subscriber_receives_every_change_after_the_initial_state() {
        let state = Arc::new(WatchState::default());
        let listening = Arc::new(());
        let poller = std::thread::spawn({
            let state = Arc::clone(&state);
            let listening = Arc::downgrade(&listening);
            move || {
                for number in 1.. {
                    if listening.upgrade().is_none() {
                        break;
                    }
                    state.update(snapshot(number, &[(number % 2) as i32], &[]));
                }
            }
        });
        let mut times = 0;
        while times < TIMES {
            let (known, mut events) = state.subscribe();
            // Skip rounds in which the receiver lagged.
            if let Ok(ClusterEvent::Changed { at, .. }) = events.blocking_recv() {
                assert_eq!(at, known.at + Duration::from_millis(1));
                times += 1;
            }
        }
        drop(listening);
        poller.join().unwrap();
    }

    #[test]
    fn drill_measures_partition_leaderless_time_from_the_moment_the_leader_is_killed() {
        let ms = Duration::from_millis;
        let state = WatchState::default();
        state.update(snapshot(10, &[1, 2], &[(1, 1, 3), (2, 1, 3), (1, 1, 3)]));
        state.killed(BrokerId(1), ms(100));
        // Metadata still lists the killed broker.
        state.update(snapshot(110, &[1, 2], &[(1, 1, 3), (2, 1, 3), (1, 1, 3)]));
        state.update(snapshot(400, &[2], &[(2, 2, 3), (2, 1, 3), (1, 1, 3)]));
        state.update(snapshot(410, &[2], &[(2, 2, 3), (2, 1, 3), (2, 2, 3)]));
        let leaderless: Vec<_> = state.history().leaderless(ms(900)).collect();
        assert_eq!(leaderless, [(0, ms(300)), (2, ms(310))]);
        assert_eq!(
            state.history().brokers[&BrokerId(1)],
            [(ms(10), true), (ms(100), false)]
        );
    }
}
