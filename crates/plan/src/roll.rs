//! The plan of a rolling restart: its nodes, how far each has got, and which ones go next.

mod comparison;
mod drain;
mod external;
mod listeners;
mod node;
mod phase;
mod progress;
mod records;
mod repair;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use self::comparison::Comparison;
pub use self::external::ExternalRestart;
pub use self::listeners::{Listener, ListenerBaseline, ListenerFault, Listeners};
pub use self::node::{RollNode, RollState};
pub use self::phase::RollPhase;
use self::phase::{CheckResult, Purpose};
use self::progress::MissingEvidence;
pub use self::progress::RollProgress;
use crate::{BrokerStatus, Cause, Controllers, FormatError, Plan, PlanError, Refusals, View};

const VERSION: u32 = 1;

/// The nodes of a rolling restart, and their progress. It must be stored before each restart, so
/// that a later run can continue an interrupted one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the plan of a rolling restart")]
pub struct RollPlan {
    klamm_roll_version: u32,
    cluster_id: String,
    /// The nodes, sorted by id.
    pub nodes: Vec<RollNode>,
    /// The brokers' listeners before their restarts. This field is only for `klamm-client`.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "ListenerBaseline::is_empty")]
    pub listeners: ListenerBaseline,
    /// The same for the voters' controller listeners.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "ListenerBaseline::is_empty")]
    pub voter_listeners: ListenerBaseline,
    /// The replica orders that the roll may have changed, and must restore.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "drain")]
    drain: Option<Plan>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unverified: Vec<MissingEvidence>,
    /// The brokers that the roll has refused because they delete records too early.
    #[serde(default, skip_serializing_if = "Refusals::is_empty")]
    #[serde(rename = "refused_brokers")]
    pub refusals: Refusals,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    untested_leaders: BTreeSet<i32>,
}

impl RollPlan {
    /// Plans to restart the `named` nodes, or all brokers if there are none, and with `controllers`
    /// also all voters. The nodes of a `stored` plan keep their progress; only its untouched ones
    /// are left out if others are named, or if they are down and no longer have replicas.
    ///
    /// A finished plan is not extended if that would skip a selected node, because it is probably
    /// left over from an earlier roll.
    pub fn new(
        view: &View,
        named: &BTreeSet<BrokerId>,
        controllers: bool,
        stored: Option<&Self>,
    ) -> Result<Self, PlanError> {
        if let Some(stored) = stored {
            stored.verify_cluster(view)?;
        }
        let (brokers, voters) = (view.cluster.broker_ids(), voters(view));
        let mut nodes = stored.map_or_else(Vec::new, |stored| stored.nodes.clone());
        let exists = |node: &RollNode| node.is_controller || brokers.contains(&node.id);
        nodes.retain(|node| node.is_touched() || named.is_empty() && exists(node));
        let mut selected = if named.is_empty() { &brokers } else { named }.clone();
        if controllers {
            selected.extend(&voters);
        }
        let count = selected.len();
        selected.retain(|&id| nodes.iter().all(|node| node.id != id));
        view.cluster.require_brokers(selected.difference(&voters))?;
        let is_finished = |plan: &Self| plan.nodes.iter().all(|it| it.state == RollState::Finished);
        if stored.is_some_and(is_finished) && (1..count).contains(&selected.len()) {
            return Err(PlanError::FinishedRoll(selected.into_iter().collect()));
        }
        let rack_of = |id| view.cluster.brokers.get(&id)?.as_ref();
        nodes.extend(selected.into_iter().map(|id| RollNode {
            id,
            is_broker: brokers.contains(&id),
            is_controller: voters.contains(&id),
            host: None,
            rack: rack_of(id).map(ToString::to_string),
            state: RollState::Pending,
            phase: None,
            purpose: Purpose::First,
            step: None,
            spent_ms: 0,
            external: None,
            is_reachable: false,
            requested_at_ms: None,
            repeated_after_ms: 0,
            finished_at_ms: None,
            failure: None,
            last_checks: None,
            old_session: None,
            is_firewalled: false,
            led_nothing: false,
            old_addresses: BTreeSet::new(),
            comparison: Comparison::default(),
        }));
        nodes.sort_by_key(|node| node.id);
        let plan = Self {
            klamm_roll_version: VERSION,
            cluster_id: view.cluster.id.clone(),
            nodes,
            listeners: stored.map(|it| it.listeners.clone()).unwrap_or_default(),
            voter_listeners: stored
                .map(|it| it.voter_listeners.clone())
                .unwrap_or_default(),
            drain: stored.and_then(|it| it.drain.clone()),
            unverified: stored.map(|it| it.unverified.clone()).unwrap_or_default(),
            refusals: stored.map(|it| it.refusals.clone()).unwrap_or_default(),
            untested_leaders: stored
                .map(|it| it.untested_leaders.clone())
                .unwrap_or_default(),
        };
        Ok(plan.with_migrated_refusals())
    }

    /// Returns the node with this id.
    pub fn node(&self, id: BrokerId) -> Option<&RollNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Plans another restart of a node, to apply a correction. It precedes the other pending
    /// restarts, and the node need not be running.
    pub fn repeat(&mut self, id: BrokerId) -> Result<(), PlanError> {
        self.repeat_for(id, Purpose::Correction)
    }

    /// Like [`Self::repeat`], but the node [awaits a repair](RollNode::awaits_repair) even if it has
    /// not failed.
    pub fn revert(&mut self, id: BrokerId) -> Result<(), PlanError> {
        self.repeat_for(id, Purpose::Revert)
    }

    fn repeat_for(&mut self, id: BrokerId, purpose: Purpose) -> Result<(), PlanError> {
        let node = self
            .nodes
            .iter_mut()
            .find(|it| it.id == id && it.is_touched());
        let node = node.ok_or(PlanError::NotRestarted(id))?;
        node.record_checks();
        // An untested correction may be bad too, so its node must again precede the others.
        if node.is_repeated() && (RollPhase::Starting..RollPhase::Leading).contains(&node.phase()) {
            let cause = "the checks after its last restart did not finish";
            node.failure.get_or_insert_with(|| cause.to_owned());
        }
        node.enter(RollPhase::Waiting);
        node.purpose = purpose;
        node.spent_ms = 0;
        node.external = None;
        self.unverified.retain(|it| it.node != Some(id.0));
        Ok(())
    }

    /// Returns when the last node finished, in Unix milliseconds, if all nodes have. For a plan of
    /// klamm 0.3, this is when the last restart was requested.
    pub fn finished_at_ms(&self) -> Option<u64> {
        if self.drain.is_some() || self.nodes.iter().any(|it| it.state != RollState::Finished) {
            return None;
        }
        let times = self
            .nodes
            .iter()
            .map(|it| it.finished_at_ms.or(it.requested_at_ms));
        times.map(Option::unwrap_or_default).max()
    }

    /// Returns a node that is to be [restarted again](Self::repeat) and is down. Its restart stops
    /// nothing, so it needs no check.
    pub fn next_repair(&self, view: &View) -> Option<&RollNode> {
        (self.nodes.iter()).find(|node| node.is_repeat_pending() && node.is_down(view))
    }

    /// Fails if the plan belongs to another cluster.
    pub fn verify_cluster(&self, view: &View) -> Result<(), PlanError> {
        if self.cluster_id == view.cluster.id {
            return Ok(());
        }
        Err(PlanError::ForeignCluster {
            planned: self.cluster_id.clone(),
            actual: view.cluster.id.clone(),
        })
    }

    /// Fails if no amount of waiting would make it safe to stop one of the pending nodes.
    pub fn verify_feasible(&self, view: &View) -> Result<(), PlanError> {
        let is_quorum_small = voters(view).len() < 3;
        for node in self
            .in_state(RollState::Pending)
            .filter(|it| !(it.is_touched() && it.is_down(view)))
        {
            let mut problems = view.check_stop(&[node.id].into()).problems.into_iter();
            let permanent = problems.find(|(cause, _)| match cause {
                Cause::NoQuorum if matches!(view.controllers, Controllers::Denied(_)) => {
                    view.is_usable(node.id)
                }
                Cause::NoQuorum => node.is_controller && is_quorum_small,
                cause => matches!(cause, Cause::TooFewReplicas | Cause::Unreadable),
            });
            if let Some((cause, finding)) = permanent {
                let (id, reason) = (node.id, finding.to_string());
                return Err(PlanError::CannotStop { id, reason, cause });
            }
        }
        Ok(())
    }

    /// Iterates over the nodes in a state.
    pub fn in_state(&self, state: RollState) -> impl Iterator<Item = &RollNode> + Clone {
        self.nodes.iter().filter(move |node| node.state == state)
    }

    /// Returns the nodes to restart next, which is none at the end. The caller must wait until
    /// [`View::check_stop`] accepts them.
    ///
    /// [Repairs](Self::next_repair) come first, then interrupted and repeated restarts. A running
    /// broker that is out of sync is next if it can stop, because its peers often cannot. Brokers
    /// follow by rack, then dedicated controllers, and the `active` controller. A step has up to
    /// `parallel` brokers of one rack that can stop together. An unreachable broker restarts alone:
    /// the client may depend on it to see the others restart.
    pub fn next_step(
        &self,
        view: &View,
        active: Option<BrokerId>,
        parallel: NonZeroUsize,
    ) -> BTreeSet<BrokerId> {
        if let Some(node) = self.next_repair(view) {
            return [node.id].into();
        }
        let interrupted = self.in_state(RollState::Restarting);
        let mut step: BTreeSet<_> = interrupted.map(|node| node.id).collect();
        if !step.is_empty() {
            return step;
        }
        let mut pending: Vec<_> = self.in_state(RollState::Pending).collect();
        pending.sort_by_key(|&node| (Some(node.id) == active, !node.is_broker, &node.rack));
        let Some((first, others)) = pending.split_first() else {
            return step;
        };
        let repeated = pending.iter().filter(|node| node.is_touched());
        // A faulty broker keeps the others from stopping, even if the roll has stopped at one of them.
        // So can one that is out of sync, for which an interrupted run records no failure.
        let repeated = repeated.min_by_key(|node| {
            (
                view.fault(node.id).is_none(),
                node.failure.is_none(),
                node.lag(view).is_none(),
            )
        });
        let impaired = impaired_brokers(view);
        let can_stop = |node: &RollNode| {
            node.absence(view)
                .or_else(|| node.awaited_replica(view))
                .is_none()
                && view.check_stop(&[node.id].into()).problems.is_empty()
        };
        let mut impaired = pending.iter().filter(|node| impaired.contains(&node.id));
        if let Some(node) = repeated.or_else(|| impaired.find(|node| can_stop(node))) {
            return [node.id].into();
        }
        let is_unreachable = |id| view.status(id) == Some(BrokerStatus::Unreachable);
        step.insert(first.id);
        for node in others {
            let may_join = step.len() < parallel.get()
                && node.rack == first.rack
                && Some(node.id) != active
                && view.brokers.contains_key(&node.id)
                && ![first.id, node.id].into_iter().any(is_unreachable);
            if may_join && step.insert(node.id) && !view.check_stop(&step).problems.is_empty() {
                step.remove(&node.id);
            }
        }
        step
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
            if node.is_repeat_pending() {
                continue;
            }
            let absence = node.absence(view);
            let absence = absence.map(|it| format!("{it}; a roll restarts only running nodes"));
            if let Some(reason) = absence.or_else(|| node.awaited_replica(view)) {
                return Some((node.id, reason));
            }
        }
        if let Some(id) = self.awaiting_copy().find(|id| !step.contains(id)) {
            let reason = format!("a failover could elect the incomplete replicas of broker {id}");
            return Some((id, reason));
        }
        // The step's partitions could fail over to a broker that clients cannot reach. Waiting does
        // not help if that broker awaits its own repair.
        let is_repeated = |id| self.node(id).is_some_and(RollNode::is_repeat_pending);
        let mut others = view
            .brokers
            .keys()
            .filter(|&&id| !step.contains(&id) && !is_repeated(id));
        others.find_map(|&id| Some((id, view.newly_unreachable(initial, id)?.detail)))
    }

    /// Serializes the plan.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("strings and numbers serialize") + "\n"
    }

    /// Parses the output of [`Self::to_json`].
    pub fn from_json(text: &str) -> Result<Self, FormatError> {
        let plan: Self =
            serde_json::from_str(text).map_err(|error| FormatError::Invalid(error.to_string()))?;
        if plan.klamm_roll_version != VERSION {
            return Err(FormatError::Version(plan.klamm_roll_version));
        }
        if !plan.nodes.is_sorted_by(|a, b| a.id < b.id) {
            let cause = "the nodes must be sorted by id, and listed only once";
            return Err(FormatError::Invalid(cause.to_owned()));
        }
        let after_restart = RollPhase::Starting..RollPhase::Verified;
        let is_invalid = |it: &&RollNode| it.phase.is_some_and(|it| !after_restart.contains(&it));
        if let Some(node) = plan.nodes.iter().find(is_invalid) {
            let cause = format!(
                "the phase of node {} must be that of a restarted node",
                node.id
            );
            return Err(FormatError::Invalid(cause));
        }
        Ok(plan.with_migrated_refusals())
    }
}

/// Returns the running brokers that are faulty, or are missing from an ISR outside a reassignment.
fn impaired_brokers(view: &View) -> BTreeSet<BrokerId> {
    let mut impaired = BTreeSet::from_iter(view.faulty_brokers().map(|(id, _)| id));
    let not_serving = view.brokers.iter().filter(|it| !it.1.unserved.is_empty());
    impaired.extend(not_serving.map(|(id, _)| id));
    for (_, _, it) in view.cluster.partitions() {
        if it.leader.is_some_and(|id| view.is_usable(id)) && !it.reassigning {
            impaired.extend(it.replicas.iter().filter(|id| !it.isr.contains(id)));
        }
    }
    impaired.retain(|&id| view.status(id) != Some(BrokerStatus::Silent));
    impaired
}

fn voters(view: &View) -> BTreeSet<BrokerId> {
    match &view.controllers {
        Controllers::Quorum(quorum) => quorum.voters.clone(),
        _ => BTreeSet::new(),
    }
}
