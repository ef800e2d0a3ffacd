//! The state of a running roll, and the waiting that its phases share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use klamm_plan::{PartitionId, RollNode, RollPhase, RollState, Subject, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep};

use super::monitor::Monitor;
use super::rivals::Rivals;
use super::{Roll, RollEvent, RollWait, StopCause, Topics, WaitReason};
use crate::leadership::admission::{DrainRecord, TrafficWatch};
use crate::leadership::pending;
use crate::leadership::simulation::wall_clock;
use crate::leadership::{Event, LeadershipError, Poller, RollFile, report_download};
use crate::raw::Deadline;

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
    /// The traffic of the brokers that are in sync, and await their trial.
    pub(super) traffic: BTreeMap<BrokerId, TrafficWatch>,
    /// Whether a trial in this run has passed, or has waited for an idle partition's ISR to shrink.
    pub(super) has_tested_change: bool,
    /// The starting nodes that have had their [preview](Self::preview), each with whether it found
    /// a new change.
    pub(super) previews: BTreeMap<BrokerId, bool>,
    /// The remaining steps, as of the start of this one. A forecast scans the cluster many times,
    /// which must not delay a stop after its last check.
    pub(super) forecast: Vec<BTreeSet<BrokerId>>,
    /// When each new address of a restarted broker was first seen.
    pub(super) new_addresses: BTreeMap<(BrokerId, IpAddr), Instant>,
    /// The latest view that was no worse than the ones before it. Each action begins with it.
    pub(super) view: View,
    /// The nodes that were down in the latest view, even if that view was worse.
    pub(super) down: BTreeSet<BrokerId>,
    /// The nodes that have failed in this run, each with its first cause.
    pub(super) failed: BTreeMap<BrokerId, StopCause>,
    /// When a node last changed its phase.
    advanced_at: Instant,
    pub(super) file: &'a mut RollFile,
}

impl<'a, 'b, N: FnMut(RollEvent)> Run<'a, 'b, N> {
    /// Begins a run, which may continue an interrupted one. `phases` lists what follows from each
    /// saved phase.
    pub(super) fn new(roll: &'a mut Roll<'b>, file: &'a mut RollFile, notify: N) -> Self {
        let untested =
            roll.select(|node| (RollPhase::Starting..RollPhase::Tested).contains(&node.phase()));

        let unaccepted = roll.finished_with_unaccepted_change();

        // Nothing has watched the nodes in `Starting` to `Leading` since the previous run, so all
        // their checks are repeated.
        for node in &mut roll.plan.nodes {
            if node.state == RollState::Restarted || unaccepted.contains(&node.id) {
                node.enter(RollPhase::Starting);
            }
        }

        let down = roll.select(|node| node.is_down(&roll.view));
        let mut run = Self {
            view: roll.view.clone(),
            down,
            failed: BTreeMap::new(),
            advanced_at: Instant::now(),
            roll,
            notify,
            monitor: Monitor::default(),
            rivals: Rivals::default(),
            traffic: BTreeMap::new(),
            has_tested_change: false,
            previews: BTreeMap::new(),
            forecast: Vec::new(),
            new_addresses: BTreeMap::new(),
            file,
        };

        run.rivals.observe(&run.view, &run.view, run.roll.nodes());
        run.inspect_first_view(&untested);
        run
    }

    /// Looks for a failed broker at once. An interrupted trial may have left a leader that does not
    /// replicate, and whose ISR would shrink before the second view.
    fn inspect_first_view(&self, untested: &BTreeSet<BrokerId>) {
        // A repeated restart comes first, because it may remove the cause.
        if self.roll.nodes().iter().any(RollNode::is_repeat_pending) {
            return;
        }

        for node in self.roll.plan.in_state(RollState::Restarted) {
            self.monitor.inspect(node, &self.roll.view);
        }
        for &id in untested {
            self.monitor.inspect_interrupted_trial(id, &self.roll.view);
        }
    }

    /// Moves `nodes` to their next phase, and saves the plan before it reports that.
    pub(super) fn advance(
        &mut self,
        nodes: &BTreeSet<BrokerId>,
        phase: RollPhase,
    ) -> Result<(), LeadershipError> {
        let elapsed = std::mem::replace(&mut self.advanced_at, Instant::now()).elapsed();
        let finished_at_ms = (phase == RollPhase::Verified).then(|| self.unix_time_ms());
        for &id in nodes {
            let node = self.node_mut(id);
            node.enter(phase);
            node.finished_at_ms = finished_at_ms;

            let share_ms = millis(elapsed) / nodes.len() as u64;
            node.spent_ms = node.spent_ms.saturating_add(share_ms);
        }
        if phase == RollPhase::Stopping && !self.forecast.is_empty() {
            self.roll.plan.record_forecast(&self.forecast);
        }
        self.save()?;

        self.emit(RollEvent::Progress(self.roll.plan.progress()));
        for &id in nodes {
            self.emit(RollEvent::Entered(id, phase));
            match phase {
                RollPhase::Starting => self.emit(RollEvent::Restarted(id)),
                RollPhase::Verified => self.emit(RollEvent::Finished(id)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Notifies the caller, and records missing evidence in the plan.
    pub(super) fn emit(&mut self, event: RollEvent) {
        if let RollEvent::Unverified(item) | RollEvent::Inconclusive(item) = &event {
            self.roll.plan.record_unverified(item);
        }
        (self.notify)(event);
    }

    /// Reports evidence about node `id` that is missing, but that no roll requires.
    pub(super) fn note(
        &mut self,
        id: BrokerId,
        subject: impl Into<Subject>,
        reason: impl ToString,
    ) {
        let item = Unverified::new(Some(id), subject, reason);
        self.emit(RollEvent::Inconclusive(item));
    }

    /// Waits until `check` has passed for `settle`, with the restarted nodes in sync and
    /// the cluster no worse than before. After a failure, that must hold for at least the roll's
    /// settling time.
    pub(super) async fn wait_until(
        &mut self,
        poller: &mut Poller,
        node: BrokerId,
        topics: Topics,
        mut settle: Duration,
        check: impl Fn(&Roll<'_>, &View) -> Result<(), RollWait>,
    ) -> Result<(), LeadershipError> {
        let mut passing_since = None;
        loop {
            let checked = match self.read(node, topics).await {
                Ok(view) => {
                    self.preview_brokers(&view).await?;
                    self.accept_view(node, view)
                        .and_then(|()| check(self.roll, &self.view))
                }
                Err(error) => Err(WaitReason::Unreadable.at(node, error)),
            };
            self.require_no_failure()?;

            if let Err(wait) = checked {
                passing_since = None;
                settle = settle.max(self.roll.options.settle);
                self.retry(poller, wait).await?;
                continue;
            }

            self.note_new_addresses().await;
            self.watch_traffic();

            let since = passing_since.get_or_insert_with(Instant::now);
            let left = settle.saturating_sub(since.elapsed());
            if left.is_zero() {
                return Ok(());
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
    ) -> Result<(), LeadershipError> {
        let node = wait.node;
        self.report(wait);

        sleep(deadline.left().min(SETTLE_INTERVAL.max(self.pause()))).await;
        self.settle(node, Duration::ZERO).await
    }

    fn pause(&self) -> Duration {
        self.roll.views.pause().min(MAX_PAUSE)
    }

    /// Reads a view, and updates [`Self::down`]. A long download is reported as a wait of `node`.
    pub(super) async fn read(
        &mut self,
        node: BrokerId,
        topics: Topics,
    ) -> Result<View, LeadershipError> {
        let mut watched = self.rivals.restarted.clone();
        let restarted = self.roll.plan.in_state(RollState::Restarted);
        watched.extend(restarted.map(|node| node.id));

        let report = |event| {
            if let Event::Reading { bytes } = event {
                let detail = format!("reading the cluster: {} MB", bytes / 1_000_000);
                (self.notify)(RollEvent::WaitingFor(WaitReason::Reading.at(node, detail)));
            }
        };
        let view =
            report_download(self.roll.admin, self.roll.read(topics, &watched), report).await?;

        self.down = self.roll.select(|node| node.is_down(&view));
        Ok(view)
    }

    /// Waits until the restarted nodes are in sync, and the cluster is stable for `time`.
    pub(super) async fn settle(
        &mut self,
        node: BrokerId,
        time: Duration,
    ) -> Result<(), LeadershipError> {
        let mut poller = Poller::new(self.roll.options.wait);
        self.wait_until(&mut poller, node, Topics::Awaited, time, |_, _| Ok(()))
            .await
    }

    /// Replaces [`Self::view`], unless `view` is worse or a restarted node is not in sync.
    fn accept_view(&mut self, current: BrokerId, view: View) -> Result<(), RollWait> {
        for id in self.rivals.observe(&view, &self.view, self.roll.nodes()) {
            (self.notify)(RollEvent::ForeignRestart(id));
        }

        let lagging = self.inspect_restarted_nodes(&view);
        self.forget_partitions_awaiting_restart(&view);

        // A broker without replicas may have been decommissioned.
        let mut ignored = &self.view.cluster.broker_ids() - &view.cluster.broker_ids();
        ignored.extend(self.roll.select(RollNode::is_touched));

        if let Some(regression) = view.regression(&self.view, &ignored) {
            // Another node's failure comes first: it can keep a restarted node from catching up.
            let is_node_failure = regression.partition.is_none();
            if is_node_failure || lagging.is_none() {
                return Err(WaitReason::Degraded.at(current, regression));
            }
        }
        if let Some(wait) = lagging {
            return Err(wait);
        }

        self.view = view;
        Ok(())
    }

    /// Has the monitor inspect each node whose old process has ended, including the verified ones.
    /// Returns the wait for the first of them that is not in sync.
    fn inspect_restarted_nodes(&mut self, view: &View) -> Option<RollWait> {
        let plan = &self.roll.plan;
        let mut first_wait = None;
        for node in &plan.nodes {
            if node.phase() < RollPhase::Starting {
                continue;
            }

            let lag = plan.lag_of(node, view);
            let was_in_sync = node.phase() >= RollPhase::InSync;
            // An outstanding restart command may still stop the node once more.
            let may_stop_again = node.repeated_after_ms > 0;
            if was_in_sync || (lag.is_none() && !may_stop_again) {
                self.monitor.mark_running(node.id);
                self.monitor.connect(self.roll, node);
            }

            self.monitor.inspect(node, view);
            self.monitor.inspect_listener(node, view);

            if let Some(lag) = lag {
                first_wait.get_or_insert_with(|| WaitReason::NotInSync.at(node.id, lag));
            }
        }

        first_wait
    }

    /// Removes from [`Self::view`] the partitions that only another restart of their leader can
    /// repair, so that they cannot count as a regression.
    fn forget_partitions_awaiting_restart(&mut self, view: &View) {
        let leaders = self
            .roll
            .nodes()
            .iter()
            .filter(|node| node.is_repeat_pending());

        for (name, index) in leaders.flat_map(|leader| awaiting_restart(leader, view)) {
            if let Some(topic) = self.view.cluster.topics.get_mut(&name) {
                topic
                    .partitions
                    .retain(|partition| partition.index != index);
            }
        }
    }

    /// Reports a wait and pauses, or ends the roll if the wait has expired.
    pub(super) async fn retry(
        &mut self,
        poller: &mut Poller,
        wait: RollWait,
    ) -> Result<(), LeadershipError> {
        self.report(wait.clone());

        poller.postpone(self.pause());
        if !poller.tick().await {
            return Err(self.expire(wait));
        }

        pending::wait_out(self.roll.admin).await;
        Ok(())
    }

    pub(super) fn report(&mut self, wait: RollWait) {
        let detail = wait.detail.clone();
        (self.notify)(RollEvent::WaitingFor(wait));
        (self.notify)(RollEvent::Waiting(detail));
    }

    pub(super) fn save(&mut self) -> Result<(), LeadershipError> {
        self.file
            .save(&self.roll.plan)
            .map_err(LeadershipError::Journal)
    }

    pub(super) fn drain_record(&mut self) -> DrainRecord<'_> {
        DrainRecord::Roll(&mut self.roll.plan, self.file)
    }

    pub(super) fn node(&self, id: BrokerId) -> &RollNode {
        self.roll
            .plan
            .node(id)
            .expect("a step has only planned nodes")
    }

    pub(super) fn node_mut(&mut self, id: BrokerId) -> &mut RollNode {
        let node = self.roll.plan.nodes.iter_mut().find(|node| node.id == id);
        node.expect("a step has only planned nodes")
    }

    pub(super) fn unix_time_ms(&self) -> u64 {
        let now = wall_clock().duration_since(SystemTime::UNIX_EPOCH);
        millis(now.unwrap_or_default())
    }
}

/// Returns the node that represents a step in its waits.
pub(super) fn first(step: &BTreeSet<BrokerId>) -> BrokerId {
    *step.first().expect("a step has a node")
}

/// Returns the partitions that may get worse until `leader` has restarted again. If its change is
/// known to be bad, that includes those that still have their min ISR.
fn awaiting_restart(leader: &RollNode, view: &View) -> BTreeSet<PartitionId> {
    if !leader.awaits_repair() {
        return leader.unwritable(view);
    }

    view.cluster
        .partitions()
        .filter(|(.., partition)| partition.leader == Some(leader.id))
        .map(|(name, _, partition)| (name.clone(), partition.index))
        .collect()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
