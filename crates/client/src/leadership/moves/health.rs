//! The checks between waves: the health of the cluster, and the wait for the next leaders.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Cluster, Obstacle, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep};

use super::batched::Work;
use crate::leadership::{Event, LeadershipError, Pacing};

/// How long a paced or strict run waits by default for brokers that may not lead yet.
const LEADER_WAIT: Duration = Duration::from_secs(30);
/// The shortest pause between two views during that wait.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// When a health check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    BeforeWave,
    /// After the last wave. Followers back off after an election, so this view does not wait for
    /// replication.
    Final,
}

/// Stops a run when the cluster gets worse.
pub(crate) struct HealthCheck {
    /// The view at the previous check.
    pub(crate) baseline: View,
    /// The brokers whose failure does not stop the run, because it is draining them.
    pub(crate) ignored: BTreeSet<BrokerId>,
    pub(crate) strict: bool,
}

impl HealthCheck {
    fn require_no_regression(&self, view: &View) -> Result<(), LeadershipError> {
        let finding = view.regression(&self.baseline, &self.ignored);
        finding.map_or(Ok(()), |it| Err(LeadershipError::Degraded(it)))
    }

    /// Makes `view` the baseline, unless it lacks evidence that a strict run requires.
    fn accept(&mut self, view: View) -> Result<(), LeadershipError> {
        if let Some(item) = view.unverified.first().filter(|_| self.strict) {
            return Err(LeadershipError::Unverified(item.clone()));
        }
        self.baseline = view;
        Ok(())
    }
}

/// Returns how long a run waits for brokers that may not lead yet, or `None` if it elects them.
pub(super) fn leader_wait(
    explicit: Option<Duration>,
    pace: bool,
    strict: bool,
) -> Option<Duration> {
    explicit.or((pace || strict).then_some(LEADER_WAIT))
}

/// Decides from each new view which changes can be made.
pub(crate) struct Gate {
    health: Option<HealthCheck>,
    /// The remainder of the [`leader_wait`].
    wait: Option<Duration>,
    /// When the pause began that preceded the current view, if there was one.
    paused_at: Option<Instant>,
}

impl Gate {
    pub(crate) fn new(health: Option<HealthCheck>, wait: Option<Duration>) -> Self {
        Self {
            health,
            wait,
            paused_at: None,
        }
    }

    /// Whether the gate admits everything, and therefore needs no view.
    pub(super) fn is_open(&self) -> bool {
        self.health.is_none() && self.wait.is_none()
    }

    /// Removes the changes that can be made now from `open`, and returns them. If there are none,
    /// this pauses until the next view is due, or empties `open` once the wait is over.
    ///
    /// A follower that is backing off lags for a moment, so a change is given up only after two
    /// views that are two backoffs apart, however short the wait is.
    pub(super) async fn admit<'c, W: Work>(
        &mut self,
        work: &mut W,
        view: View,
        open: &mut Vec<&'c W::Change>,
        notify: &mut impl FnMut(Event),
    ) -> Result<Vec<&'c W::Change>, LeadershipError> {
        if let Some(health) = &self.health {
            health.require_no_regression(&view)?;
        }
        let paused_for = self.paused_at.take().map(|it| it.elapsed());
        self.wait = (self.wait).map(|it| it.saturating_sub(paused_for.unwrap_or_default()));
        let (mut ready, mut obstacles) = (Vec::new(), Vec::new());
        for change in std::mem::take(open) {
            match self.wait.and_then(|_| work.hold(change)) {
                None => ready.push(change),
                Some(obstacle) => {
                    open.push(change);
                    obstacles.push(obstacle);
                }
            }
        }
        // A bad address is missing evidence too, without which a strict run changes nothing.
        let is_strict = self.health.as_ref().is_some_and(|it| it.strict);
        let holds_all =
            |it: &&Obstacle| ready.is_empty() || is_strict && matches!(it, Obstacle::BadAddress(_));
        if let Some(&obstacle) = obstacles.iter().find(holds_all) {
            if paused_for.is_none() || self.wait > Some(Duration::ZERO) {
                open.append(&mut ready);
                let partitions = open.len();
                notify(Event::Held {
                    partitions,
                    obstacle,
                });
                self.paused_at = Some(Instant::now());
                sleep(MIN_SAMPLE_INTERVAL.max(2 * Pacing::of(&view).backoff)).await;
                return Ok(Vec::new());
            }
            open.clear();
        }
        if let Some(health) = &mut self.health {
            health.accept(view)?;
        }
        Ok(ready)
    }

    /// Runs the health check after the last wave.
    pub(super) async fn finish(self, work: &mut impl Work) -> Result<(), LeadershipError> {
        let Some(mut health) = self.health else {
            return Ok(());
        };
        let view = work.observe(Stage::Final).await?;
        health.require_no_regression(&view)?;
        health.accept(view)
    }
}

/// Adds the evidence that `previous` lacked to that which `view` lacks, because the earlier waves
/// were made without it. A bad address that has been repaired is the end of a wait instead.
pub(crate) fn keep_unverified(view: &mut View, previous: &View) {
    for old in &previous.unverified {
        let is_repaired = old.broker.is_some_and(|id| {
            previous
                .brokers
                .get(&id)
                .is_some_and(|it| it.has_bad_address())
                && view.status(id) == Some(BrokerStatus::Responding)
        });
        if !is_repaired && view.unverified.iter().all(|new| new.subject != old.subject) {
            view.unverified.push(old.clone());
        }
    }
}

/// Wraps a snapshot in a view that has no evidence for or against any broker.
pub(crate) fn without_evidence(cluster: Cluster) -> View {
    let mut view = View::new(cluster);
    view.brokers.clear();
    view
}
