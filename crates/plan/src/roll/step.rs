//! Chooses the nodes that a roll restarts next.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use klamm_protocol::BrokerId;

use super::{RollNode, RollPhase, RollPlan, RollState};
use crate::{BrokerStatus, Cluster, View};

/// The in-sync replicas that must keep running if a step stops several replicas of a partition.
/// With Kafka's default min ISR of 1, the check of a stop alone would accept a single copy.
const MIN_COPIES: usize = 2;

impl RollPlan {
    /// Returns a node that is to be [restarted again](Self::repeat) and is down. Its restart stops
    /// nothing, so it needs no check.
    pub fn next_repair(&self, view: &View) -> Option<&RollNode> {
        self.nodes
            .iter()
            .find(|node| node.is_repeat_pending() && node.is_down(view))
    }

    /// Returns the nodes to restart next, which is none at the end. The caller must wait until
    /// [`View::check_stop`] accepts them.
    ///
    /// [Repairs](Self::next_repair) come first, then interrupted and repeated restarts. A running
    /// broker that is out of sync is next if it can stop, because its peers often cannot. So is
    /// one with [earlier changes](RollNode::earlier_changes), which must not spread. Brokers follow
    /// by rack, then dedicated controllers, and the `active` controller.
    ///
    /// A step has one broker until a broker has passed all its checks, and again after a
    /// correction. It then has up to `parallel` brokers of one rack that can stop together, and
    /// leave two in-sync replicas of each partition that they share. An unreachable broker restarts
    /// alone: the client may depend on it to see the others restart.
    ///
    /// `whole` also has the topics that `view` omits because they may become unavailable. They keep
    /// their two replicas too.
    pub fn next_step(
        &self,
        view: &View,
        whole: &Cluster,
        active: Option<BrokerId>,
        parallel: NonZeroUsize,
    ) -> BTreeSet<BrokerId> {
        if let Some(node) = self.next_repair(view) {
            return [node.id].into();
        }

        let has_passed_canary = self.has_passed_canary(view);
        let mut interrupted = self.interrupted_step(view, whole, parallel);
        if !has_passed_canary {
            interrupted = interrupted.into_iter().take(1).collect();
        }
        if !interrupted.is_empty() {
            return interrupted;
        }

        let mut pending: Vec<_> = self.in_state(RollState::Pending).collect();
        pending.sort_by_key(|&node| (Some(node.id) == active, !node.is_broker, &node.rack));
        let Some((first, others)) = pending.split_first() else {
            return BTreeSet::new();
        };

        if let Some(id) = most_urgent_repeat(&pending, view) {
            return [id].into();
        }
        if let Some(id) = stoppable_impaired_broker(&pending, view) {
            return [id].into();
        }

        let has_earlier_changes = |node: &&&RollNode| {
            !node.earlier_changes().is_empty() || !node.comparison.missing_listeners.is_empty()
        };
        if let Some(node) = pending.iter().find(has_earlier_changes) {
            return [node.id].into();
        }

        if !has_passed_canary && parallel.get() > 1 {
            let candidates = pending
                .iter()
                .copied()
                .filter(|node| Some(node.id) != active);
            return [self.choose_canary(candidates, view).unwrap_or(first.id)].into();
        }

        let is_unreachable = |id| view.status(id) == Some(BrokerStatus::Unreachable);
        let mut step = BTreeSet::from([first.id]);
        if is_unreachable(first.id) {
            return step;
        }

        for node in others {
            let is_reachable_broker =
                view.brokers.contains_key(&node.id) && !is_unreachable(node.id);
            let may_join =
                is_reachable_broker && node.rack == first.rack && Some(node.id) != active;
            if !may_join || step.len() >= parallel.get() {
                continue;
            }

            let mut larger = step.clone();
            larger.insert(node.id);
            if leaves_two_copies(&larger, whole, view)
                && view.check_stop(&larger).problems.is_empty()
            {
                step = larger;
            }
        }

        step
    }

    /// Returns the restarts that an earlier run has requested, and has not confirmed. That run may
    /// have had other limits, which matter only for the nodes that are still running.
    fn interrupted_step(
        &self,
        view: &View,
        whole: &Cluster,
        parallel: NonZeroUsize,
    ) -> BTreeSet<BrokerId> {
        let (down, running): (Vec<_>, Vec<_>) = self
            .in_state(RollState::Restarting)
            .partition(|node| node.is_down(view));

        let mut step: BTreeSet<_> = down.iter().map(|node| node.id).collect();
        for node in running {
            let larger = &step | &[node.id].into();
            if larger.len() <= parallel.get() && leaves_two_copies(&larger, whole, view) {
                step = larger;
            }
        }
        step
    }

    /// Predicts the results of [`Self::next_step`], if every node passes and `view` stays the same.
    pub fn forecast(
        &self,
        view: &View,
        whole: &Cluster,
        active: Option<BrokerId>,
        parallel: NonZeroUsize,
    ) -> Vec<BTreeSet<BrokerId>> {
        // The restarted nodes pass their checks before another node stops.
        let mut plan = self.clone();
        for node in &mut plan.nodes {
            if node.state == RollState::Restarted {
                node.enter(RollPhase::Verified);
            }
        }

        let mut steps = Vec::new();
        loop {
            let step = plan.next_step(view, whole, active, parallel);
            if step.is_empty() {
                return steps;
            }

            let number = plan.latest_step().saturating_add(1);
            for node in plan.nodes.iter_mut().filter(|node| step.contains(&node.id)) {
                node.step = Some(number);
                node.enter(RollPhase::Verified);
            }
            steps.push(step);
        }
    }

    /// Names a node for which `step` must wait even if [`View::check_stop`] accepts it, and says
    /// why. `initial` is the view at the start of the roll.
    pub fn obstacle(
        &self,
        step: &BTreeSet<BrokerId>,
        view: &View,
        initial: &View,
    ) -> Option<(BrokerId, String)> {
        for node in self.nodes.iter().filter(|node| step.contains(&node.id)) {
            // A bad change may be what keeps this node down, or out of sync.
            if node.is_repeat_pending() {
                continue;
            }

            if let Some(absence) = node.absence(view) {
                let reason = format!("{absence}; a roll restarts only running nodes");
                return Some((node.id, reason));
            }
            if let Some(reason) = node.awaited_replica(view) {
                return Some((node.id, reason));
            }
        }

        // A topic may have been created or reassigned since the step was chosen.
        if let Some(&id) = step
            .last()
            .filter(|_| !leaves_two_copies(step, &view.cluster, view))
        {
            let reason = "its step would leave a partition fewer than two in-sync replicas";
            return Some((id, reason.to_owned()));
        }

        if let Some(id) = self.awaiting_copy().find(|id| !step.contains(id)) {
            let reason = format!("a failover could elect broker {id}, which may lack records");
            return Some((id, reason));
        }

        // The step's partitions could fail over to a broker that clients cannot reach.
        for &id in view.brokers.keys().filter(|id| !step.contains(id)) {
            // Waiting does not help if that broker awaits its own repair.
            let is_repeat_pending = self.node(id).is_some_and(RollNode::is_repeat_pending);
            if !is_repeat_pending && let Some(finding) = view.newly_unreachable(initial, id) {
                return Some((id, finding.detail));
            }
        }

        None
    }
}

/// Whether each partition with several replicas in `step` keeps [`MIN_COPIES`] outside it, or loses
/// none because those brokers are already down.
fn leaves_two_copies(step: &BTreeSet<BrokerId>, cluster: &Cluster, view: &View) -> bool {
    cluster.partitions().all(|(.., partition)| {
        let stopping = || partition.replicas.iter().filter(|id| step.contains(id));
        let remaining = partition
            .isr
            .iter()
            .filter(|&&id| !step.contains(&id) && view.is_usable(id));

        stopping().count() < 2
            || remaining.count() >= MIN_COPIES
            || !stopping().any(|id| view.brokers.contains_key(id))
    })
}

/// Returns the first of the `pending` nodes to be restarted again.
///
/// A faulty broker keeps the others from stopping, even if the roll has stopped at one of them. So
/// can one that is out of sync, for which an interrupted run records no failure. But a node that
/// cannot stop may be waiting for the repair of one that can, or of a stalled link's leader, which
/// may also be why it is out of sync. Among equals, an unverified node comes first, because the roll
/// may not know what its restart has changed.
fn most_urgent_repeat(pending: &[&RollNode], view: &View) -> Option<BrokerId> {
    let repeated = pending.iter().filter(|node| node.is_touched());
    let most_urgent = repeated.min_by_key(|node| {
        let is_faulty = view.fault(node.id).is_some();
        let has_failed = node.failure.is_some();
        let is_out_of_sync = node.lag(view).is_some();
        let can_stop = node
            .check_repeated_stop(view, &view.cluster)
            .problems
            .is_empty();
        let leads_stalled_link = view.stalled_links.iter().any(|link| link.leader == node.id);

        Reverse((
            is_faulty,
            has_failed,
            can_stop,
            can_stop && is_out_of_sync,
            leads_stalled_link,
            !node.was_verified(),
        ))
    })?;

    Some(most_urgent.id)
}

/// Returns the first of the `pending` nodes that is an [impaired broker](impaired_brokers), and can
/// stop now.
fn stoppable_impaired_broker(pending: &[&RollNode], view: &View) -> Option<BrokerId> {
    let impaired = impaired_brokers(view);
    let can_stop = |node: &RollNode| {
        node.absence(view).is_none()
            && node.awaited_replica(view).is_none()
            && view.check_stop(&[node.id].into()).problems.is_empty()
    };

    pending
        .iter()
        .find(|node| impaired.contains(&node.id) && can_stop(node))
        .map(|node| node.id)
}

/// Returns the running brokers that are faulty, or are missing from an ISR outside a reassignment.
fn impaired_brokers(view: &View) -> BTreeSet<BrokerId> {
    let mut impaired: BTreeSet<_> = view.faulty_brokers().map(|(id, _)| id).collect();

    for (&id, broker) in &view.brokers {
        if !broker.unserved.is_empty() {
            impaired.insert(id);
        }
    }

    for (_, _, partition) in view.cluster.partitions() {
        let has_usable_leader = partition.leader.is_some_and(|id| view.is_usable(id));
        if has_usable_leader && !partition.reassigning {
            let replicas = partition.replicas.iter();
            impaired.extend(replicas.filter(|id| !partition.isr.contains(id)));
        }
    }

    impaired.retain(|&id| view.status(id) != Some(BrokerStatus::Silent));
    impaired
}
