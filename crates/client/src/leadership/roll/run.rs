//! The state of a running roll, and the waiting that its phases share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use klamm_plan::{RollNode, RollState, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep};

use super::monitor::Monitor;
use super::rivals::Rivals;
use super::{Roll, RollEvent, RollWait, StopCause, Topics, WaitReason};
use crate::leadership::{Event, LeadershipError, Poller, RollFile, report_download};
use crate::retry::Deadline;

/// The pause between the checks of a cluster that is settling.
pub(super) const SETTLE_INTERVAL: Duration = Duration::from_secs(1);

/// How often a command that takes its time is reported.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The longest pause between two views. The automatic rebalancer may elect a broker that no
/// follower can reach, which must be drained before its ISRs shrink.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// A running [`Roll`].
pub(super) struct Run<'a, 'b, N> {
    pub(super) roll: &'a mut Roll<'b>,
    pub(super) notify: N,
    pub(super) monitor: Monitor,
    pub(super) rivals: Rivals,
    /// The brokers that have passed their trial in this run.
    pub(super) passed: BTreeSet<BrokerId>,
    /// Whether a trial in this run has waited for an ISR to shrink.
    pub(super) has_tested_idle: bool,
    /// When each new address of a restarted broker was first seen.
    pub(super) new_addresses: BTreeMap<(BrokerId, IpAddr), Instant>,
    file: &'a mut RollFile,
    /// The latest view that was no worse than the ones before it.
    baseline: View,
}

impl<'a, 'b, N: FnMut(RollEvent)> Run<'a, 'b, N> {
    pub(super) fn new(roll: &'a mut Roll<'b>, file: &'a mut RollFile, notify: N) -> Self {
        let mut run = Self {
            baseline: roll.view.clone(),
            roll,
            notify,
            monitor: Monitor::default(),
            rivals: Rivals::default(),
            passed: BTreeSet::new(),
            has_tested_idle: false,
            new_addresses: BTreeMap::new(),
            file,
        };
        run.rivals
            .observe(&run.baseline, &run.baseline, run.roll.nodes());
        run
    }

    /// An interrupted trial may have left a leader that does not replicate, and whose ISR would not
    /// last for a second view. A repair comes first, though, because it may remove the cause.
    pub(super) fn inspect_first_view(&self) {
        if !self.roll.nodes().iter().any(RollNode::is_repeat_pending) {
            for node in self.roll.plan.in_state(RollState::Restarted) {
                self.monitor.inspect(node, &self.roll.view);
            }
        }
    }

    /// Fails if the monitor has seen a restarted node fail.
    pub(super) fn require_no_failure(&mut self) -> Result<(), LeadershipError> {
        let failures = self.monitor.failures().borrow().clone();
        let mut result = Ok(());
        for (node, (cause, detail)) in failures {
            result = result.and(Err(self.fail(node, cause, detail)));
        }
        result
    }

    /// Returns the view once `check` has passed for `settle`, with the restarted nodes in sync and
    /// the cluster no worse than before. After a failure, that must hold for at least the roll's
    /// settling time.
    pub(super) async fn wait_until(
        &mut self,
        poller: &mut Poller,
        node: BrokerId,
        topics: Topics,
        mut settle: Duration,
        check: impl Fn(&Roll<'_>, &View) -> Result<(), RollWait>,
    ) -> Result<View, LeadershipError> {
        let mut passing_since = None;
        loop {
            let view = self.read(node, topics).await;
            let view = view.map_err(|error| WaitReason::Unreadable.at(node, error));
            let checked = view.and_then(|view| {
                self.assess(node, &view)?;
                self.baseline = view;
                check(self.roll, &self.baseline)
            });
            self.require_no_failure()?;
            if let Err(wait) = checked {
                (passing_since, settle) = (None, settle.max(self.roll.options.settle));
                self.retry(poller, wait).await?;
                continue;
            }
            self.note_new_addresses().await;
            let since = passing_since.get_or_insert_with(Instant::now);
            let left = settle.saturating_sub(since.elapsed());
            if left.is_zero() {
                return Ok(self.baseline.clone());
            }
            let left_s = klamm_net::seconds(left);
            let detail = format!("the cluster must be stable for another {left_s}");
            self.report(WaitReason::Settling.at(node, detail));
            sleep(left.min(SETTLE_INTERVAL.max(self.pause()))).await;
        }
    }

    /// Reports a wait that no view can end, and pauses until `deadline` at the latest. It then
    /// checks the cluster, because a restarted broker may have been elected in the meantime.
    pub(super) async fn keep_watch(
        &mut self,
        wait: RollWait,
        deadline: Deadline,
    ) -> Result<View, LeadershipError> {
        let node = wait.node;
        self.report(wait);
        sleep(deadline.left().min(SETTLE_INTERVAL.max(self.pause()))).await;
        self.settle(node, Duration::ZERO).await
    }

    fn pause(&self) -> Duration {
        self.roll.views.pause().min(MAX_PAUSE)
    }

    async fn read(&mut self, node: BrokerId, topics: Topics) -> Result<View, LeadershipError> {
        let report = |event| {
            if let Event::Reading { bytes } = event {
                let detail = format!("reading the cluster: {} MB", bytes / 1_000_000);
                (self.notify)(RollEvent::WaitingFor(WaitReason::Reading.at(node, detail)));
            }
        };
        let mut watched = self.rivals.restarted.clone();
        watched.extend(
            self.roll
                .plan
                .in_state(RollState::Restarted)
                .map(|it| it.id),
        );
        report_download(self.roll.admin, self.roll.read(topics, &watched), report).await
    }

    /// Returns the view once the restarted nodes are in sync, and the cluster is stable for `time`.
    pub(super) async fn settle(
        &mut self,
        node: BrokerId,
        time: Duration,
    ) -> Result<View, LeadershipError> {
        let mut poller = Poller::new(self.roll.options.wait);
        self.wait_until(&mut poller, node, Topics::Awaited, time, |_, _| Ok(()))
            .await
    }

    /// Fails if a restarted node is not in sync, or if `view` is worse than the baseline.
    fn assess(&mut self, current: BrokerId, view: &View) -> Result<(), RollWait> {
        let plan = &self.roll.plan;
        for id in self.rivals.observe(view, &self.baseline, &plan.nodes) {
            (self.notify)(RollEvent::ForeignRestart(id));
        }
        let (mut own, mut lagging) = (BTreeSet::new(), None);
        for node in plan.nodes.iter().filter(|node| node.is_touched()) {
            own.insert(node.id);
            if !matches!(node.state, RollState::Restarted | RollState::Finished) {
                continue;
            }
            let lag = plan.lag_of(node, view);
            // An outstanding restart command may still stop the node once more.
            if node.state == RollState::Finished || lag.is_none() && node.repeated_after_ms == 0 {
                self.monitor.mark_running(node.id);
                self.monitor.connect(self.roll, node);
            }
            self.monitor.inspect(node, view);
            lagging = lagging.or(lag.map(|lag| WaitReason::NotInSync.at(node.id, lag)));
        }
        // A broker without replicas may have been decommissioned.
        let mut ignored = &self.baseline.cluster.broker_ids() - &view.cluster.broker_ids();
        ignored.extend(own);
        // Another node's failure comes first: it can keep a restarted node from catching up.
        let regression = view.regression(&self.baseline, &ignored);
        let regression = regression.filter(|it| it.partition.is_none() || lagging.is_none());
        let regression = regression.map(|finding| WaitReason::Degraded.at(current, finding));
        regression.or(lagging).map_or(Ok(()), Err)
    }

    /// Reports a wait and pauses, or ends the roll if the wait has expired.
    pub(super) async fn retry(
        &mut self,
        poller: &mut Poller,
        wait: RollWait,
    ) -> Result<(), LeadershipError> {
        self.report(wait.clone());
        poller.postpone(self.pause());
        if poller.tick().await {
            return Ok(());
        }
        let (node, waited) = (wait.node, klamm_net::seconds(self.roll.options.wait));
        let (cause, detail) = (
            StopCause::Expired(wait.reason),
            format!("after {waited}, {}", wait.detail),
        );
        Err(match wait.reason {
            WaitReason::NotInSync => self.fail(node, cause, detail),
            _ => self.stop(node, cause, detail),
        })
    }

    pub(super) fn report(&mut self, wait: RollWait) {
        let detail = wait.detail.clone();
        (self.notify)(RollEvent::WaitingFor(wait));
        (self.notify)(RollEvent::Waiting(detail));
    }

    /// Records that a node is at fault, so that a later run checks it again.
    pub(super) fn fail(
        &mut self,
        node: BrokerId,
        cause: StopCause,
        detail: String,
    ) -> LeadershipError {
        self.node_mut(node).fail(detail.clone());
        let detail = match self.save() {
            Ok(()) => detail,
            Err(error) => format!("{detail}; {error}"),
        };
        self.stop(node, cause, detail)
    }

    /// The first cause is kept, because the run returns its first error.
    fn stop(&mut self, node: BrokerId, cause: StopCause, detail: String) -> LeadershipError {
        self.roll.stop_cause.get_or_insert(cause);
        LeadershipError::Roll {
            node,
            cause: detail,
        }
    }

    pub(super) fn save(&mut self) -> Result<(), LeadershipError> {
        (self.file.save(&self.roll.plan)).map_err(LeadershipError::Journal)
    }

    pub(super) fn node_mut(&mut self, id: BrokerId) -> &mut RollNode {
        let node = self.roll.plan.nodes.iter_mut().find(|node| node.id == id);
        node.expect("a step has only planned nodes")
    }

    pub(super) fn unix_time_ms(&self) -> u64 {
        let now = (self.roll.options.clock)().duration_since(SystemTime::UNIX_EPOCH);
        u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }
}
