//! The checks between waves: the health of the cluster, and the wait for the next leaders.
//!
//! The brokers are tested before each wave and after the last, and each test is compared with the
//! previous one. The failure of a drained or already faulty broker does not stop the run.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Cluster, FindingKind, Obstacle, PartitionId, UnverifiedSet, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep};

use super::batched::{Expiry, Work};
use crate::leadership::admission::Terms;
use crate::leadership::read::view::{Coverage, Focus, Reading, Scope, partitions_where};
use crate::leadership::request::abandon_connections;
use crate::leadership::{Event, LeadershipError, Pacing, report_download};
use crate::raw::Deadline;

/// How long a run waits by default for brokers that may not lead yet.
pub(super) const LEADER_WAIT: Duration = Duration::from_secs(30);
/// The shortest pause between two views during that wait.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a cluster that has got worse may take to recover. That is enough for a follower to
/// rejoin an ISR after a garbage collection.
pub(crate) const RECOVERY_WAIT: Duration = Duration::from_secs(15);
/// The pause between two views during that wait.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(2);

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
    /// The brokers whose failure does not stop the run, because it drains or has refused them.
    pub(crate) ignored: BTreeSet<BrokerId>,
    pub(crate) strict: bool,
    pub(crate) recovery_wait: Duration,
}

impl HealthCheck {
    /// Returns `reading`, or else the first later one that is no worse than the baseline.
    ///
    /// The later reads cover `wave` and the degraded partitions. In a large cluster, some other
    /// partition is always degraded for a moment, and that is left to the next check.
    async fn wait_for_recovery<W: Work>(
        &self,
        work: &mut W,
        stage: Stage,
        mut reading: Reading,
        wave: &[&W::Change],
        notify: &mut impl FnMut(Event),
    ) -> Result<Reading, LeadershipError> {
        let deadline = Deadline::after(self.recovery_wait);
        while let Some(finding) = reading.view.regression(&self.baseline, &self.ignored) {
            if deadline.is_over() {
                return Err(LeadershipError::Degraded(finding));
            }
            notify(Event::Degraded { kind: finding.kind });
            sleep(RECOVERY_INTERVAL.min(deadline.left())).await;

            let next = wave.iter().copied().map(W::partition).collect();
            let focus = self.focus_on_regression(&reading.view, next);
            reading = observe(work, stage, &focus, notify).await?;
        }
        Ok(reading)
    }

    /// Limits a read to `wave`, and to the partitions and brokers that have got worse in `view`.
    fn focus_on_regression(&self, view: &View, wave: Vec<PartitionId>) -> Focus {
        let mut partitions = partitions_where(&view.cluster, |name, new| {
            let Some(old) = self.baseline.cluster.partition(name, new.index) else {
                return false;
            };
            let has_lost_replica = old.isr.iter().any(|id| !new.isr.contains(id));
            new.leader.is_none() || has_lost_replica
        });
        partitions.extend(wave);

        let mut focus = Focus::from(Scope::Partitions(partitions));
        focus.watched.clone_from(&self.ignored);
        focus.retested = view
            .faulty_brokers()
            .map(|(id, _)| id)
            .filter(|&id| self.baseline.is_usable(id))
            .collect();
        focus
    }

    /// Makes `reading` the baseline, unless it lacks evidence that a strict run requires.
    fn accept(&mut self, reading: Reading) -> Result<(), LeadershipError> {
        if self.strict
            && let Some(item) = reading.view.unverified.first()
        {
            return Err(LeadershipError::Unverified(item.clone()));
        }
        reading.apply_to(&mut self.baseline);
        Ok(())
    }
}

async fn observe(
    work: &mut impl Work,
    stage: Stage,
    focus: &Focus,
    notify: &mut impl FnMut(Event),
) -> Result<Reading, LeadershipError> {
    report_download(&work.admin().clone(), work.observe(stage, focus), notify).await
}

/// Decides from each new view which changes can be made.
pub(crate) struct Gate {
    health: Option<HealthCheck>,
    /// How much longer the run waits for brokers that may not lead yet. `None` elects them.
    wait: Option<Duration>,
    /// When the pause began that preceded the current view, if there was one.
    paused_at: Option<Instant>,
    last_wave: BTreeSet<PartitionId>,
    /// Whether the last view was too old to act on.
    was_outdated: bool,
    /// Whether the last wave was abandoned.
    has_timed_out: bool,
    /// Whether the health check also follows the last wave.
    pub(super) checks_result: bool,
}

impl Gate {
    pub(crate) fn new(health: Option<HealthCheck>, wait: Option<Duration>) -> Self {
        Self {
            health,
            wait,
            paused_at: None,
            last_wave: BTreeSet::new(),
            was_outdated: false,
            has_timed_out: false,
            checks_result: true,
        }
    }

    /// Whether the gate passes every change, and therefore needs no view.
    pub(super) fn is_open(&self) -> bool {
        self.health.is_none() && self.wait.is_none()
    }

    pub(super) fn wait_left(&self) -> Duration {
        self.wait.unwrap_or_default()
    }

    pub(super) fn checks_health(&self) -> bool {
        self.health.is_some()
    }

    pub(super) fn is_strict(&self) -> bool {
        self.health.as_ref().is_some_and(|health| health.strict)
    }

    pub(super) fn ignore(&mut self, broker: BrokerId) {
        if let Some(health) = &mut self.health {
            health.ignored.insert(broker);
        }
    }

    /// Reads what `wave` depends on, and the effect of the last wave. Without a next wave, this
    /// reads everything.
    ///
    /// A broker is stale for as long as it applies a large change, such as another tool's new
    /// topic. The `leaders` that the run has elected get time to finish that.
    pub(super) async fn read<W: Work>(
        &self,
        work: &mut W,
        wave: &[&W::Change],
        leaders: &BTreeSet<BrokerId>,
        notify: &mut impl FnMut(Event),
    ) -> Result<Reading, LeadershipError> {
        let partitions = wave.iter().copied().map(W::partition);
        let scope = match wave {
            [] => Scope::Everything,
            _ => Scope::Partitions(&partitions.collect() | &self.last_wave),
        };
        let mut focus = Focus::from(scope);

        let deadline = Deadline::after(RECOVERY_WAIT);
        loop {
            let timeout = Deadline::after(work.admin().client.config().request_timeout);
            let mut reading = observe(work, Stage::BeforeWave, &focus, notify).await?;
            if timeout.is_over() && !reading.is_partial() {
                reading.coverage = Coverage::Lengthy;
            }

            let is_stale = |id: &BrokerId| reading.view.status(*id) == Some(BrokerStatus::Stale);
            focus.retested = leaders.iter().copied().filter(is_stale).collect();
            if focus.retested.is_empty() || deadline.is_over() {
                return Ok(reading);
            }
            notify(Event::Degraded {
                kind: FindingKind::BrokerStale,
            });
            sleep(RECOVERY_INTERVAL).await;
        }
    }

    /// Records the changes that are made next.
    pub(super) fn begin<W: Work>(&mut self, wave: &[&W::Change]) {
        self.last_wave = wave.iter().copied().map(W::partition).collect();
    }

    /// Makes the changes of `wave`, and returns how many of them have failed.
    ///
    /// After a request timeout, the client would send the same changes to another broker, although
    /// their view is outdated by then. A run that checks its new leaders abandons the wave instead,
    /// and gets `None`. A second timeout in a row is left to the client, so that the run ends.
    pub(super) async fn apply<W: Work>(
        &mut self,
        work: &mut W,
        wave: &[&W::Change],
    ) -> Result<Option<usize>, LeadershipError> {
        self.begin::<W>(wave);

        let timeout = work.admin().client.config().request_timeout;
        let may_abandon = self.wait.is_some() && !self.has_timed_out;
        let expiry = Expiry(may_abandon.then(|| Deadline::after(timeout)));
        let failed = work.apply_until(wave, expiry).await?;
        self.has_timed_out = failed.is_none();
        if self.has_timed_out {
            abandon_connections(work.admin());
        }
        Ok(failed)
    }

    /// Removes the changes that can be made now from `open`, and returns them. If there are none,
    /// this pauses until the next view is due, or empties `open` once the wait is over.
    pub(super) async fn take_ready<'c, W: Work>(
        &mut self,
        work: &mut W,
        terms: &Terms,
        mut reading: Reading,
        open: &mut Vec<&'c W::Change>,
        notify: &mut impl FnMut(Event),
    ) -> Result<Vec<&'c W::Change>, LeadershipError> {
        if let Some(health) = &self.health {
            let recovered =
                health.wait_for_recovery(work, Stage::BeforeWave, reading, open, notify);
            reading = recovered.await?;
        }

        // A reorder from an old view could revert a reassignment that has completed since. A second
        // lengthy view in a row is accepted, so that the run always advances.
        self.was_outdated = reading.coverage == Coverage::Lengthy && !self.was_outdated;
        if self.was_outdated {
            if let Some(health) = &mut self.health {
                reading.apply_to(&mut health.baseline);
            }
            return Ok(Vec::new());
        }

        // Only the time since a pause for held changes counts against the wait.
        let paused_for = self.paused_at.take().map(|paused_at| paused_at.elapsed());
        if let (Some(wait), Some(paused_for)) = (&mut self.wait, paused_for) {
            *wait = wait.saturating_sub(paused_for);
        }

        let mut ready = Vec::new();
        let mut obstacles = Vec::new();
        for change in std::mem::take(open) {
            if self.wait.is_some()
                && let Some(obstacle) = work.hold(change, terms)
            {
                open.push(change);
                obstacles.push(obstacle);
            } else {
                ready.push(change);
            }
        }

        if let Some(obstacle) = self.reason_to_pause(&obstacles, !ready.is_empty()) {
            // A follower that is backing off lags for a moment, so a change is given up only after
            // two views that are two backoffs apart, however short the wait is.
            let has_time_left = self.wait > Some(Duration::ZERO);
            if paused_for.is_none() || has_time_left {
                open.append(&mut ready);
                notify(Event::Held {
                    partitions: open.len(),
                    obstacle,
                });
                self.paused_at = Some(Instant::now());
                sleep(MIN_SAMPLE_INTERVAL.max(2 * Pacing::of(&reading.view).backoff)).await;
                return Ok(Vec::new());
            }

            // The wait is over. Each held change keeps its obstacle as its outcome.
            open.clear();
        }

        if let Some(health) = &mut self.health {
            health.accept(reading)?;
        }
        Ok(ready)
    }

    /// Returns the first of `obstacles` for which the whole run waits.
    fn reason_to_pause(&self, obstacles: &[Obstacle], has_ready: bool) -> Option<Obstacle> {
        if !has_ready {
            return obstacles.first().copied();
        }

        // A bad address is missing evidence too, without which a strict run changes nothing.
        obstacles
            .iter()
            .copied()
            .find(|obstacle| self.is_strict() && matches!(obstacle, Obstacle::BadAddress(_)))
    }

    /// Runs the health check after the last wave.
    pub(super) async fn finish(
        self,
        work: &mut impl Work,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let Some(mut health) = self.health else {
            return Ok(());
        };
        if !self.checks_result {
            return Ok(());
        }

        let everything = Scope::Everything.into();
        let mut reading = observe(work, Stage::Final, &everything, notify).await?;
        reading = health
            .wait_for_recovery(work, Stage::Final, reading, &[], notify)
            .await?;
        if reading.is_partial() {
            // Another topic may have got worse during the wait.
            reading = observe(work, Stage::Final, &everything, notify).await?;
            reading = health
                .wait_for_recovery(work, Stage::Final, reading, &[], notify)
                .await?;
        }
        health.accept(reading)
    }
}

/// Adds the evidence that `previous` lacked to that which `view` lacks, because the earlier waves
/// were made without it. The repair of a bad address or a stale broker is the end of a wait
/// instead.
pub(crate) fn keep_unverified(view: &mut View, previous: &View) {
    let mut known: UnverifiedSet = view.unverified.iter().collect();
    for old in &previous.unverified {
        let is_repaired = old.broker.is_some_and(|id| {
            let was_awaited = previous.brokers.get(&id).is_some_and(|broker| {
                broker.has_bad_address() || broker.status == BrokerStatus::Stale
            });
            was_awaited && view.status(id) == Some(BrokerStatus::Responding)
        });
        if !is_repaired && known.insert(old) {
            view.unverified.push(old.clone());
        }
    }
}

/// A view without a sample of the replication keeps the lags and the stalled links that are known.
pub(super) fn keep_lags(view: &mut View, earlier: &View) {
    view.stalled_links.clone_from(&earlier.stalled_links);
    for (id, state) in &earlier.brokers {
        if let Some(latest) = view.brokers.get_mut(id) {
            latest.lagging_replicas.clone_from(&state.lagging_replicas);
        }
    }
}

/// Wraps a snapshot in a view that has no evidence for or against any broker.
pub(crate) fn without_evidence(cluster: Cluster) -> View {
    let mut view = View::new(cluster);
    view.brokers.clear();
    view
}
