//! The plan of a rolling restart: its nodes, and their progress. `step` chooses the next ones.

mod canary;
pub(crate) mod change;
mod comparison;
mod drain;
mod external;
mod listeners;
mod lost;
mod node;
mod phase;
mod progress;
mod records;
mod repair;
mod step;

use std::collections::BTreeSet;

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
use crate::{Cause, Controllers, FormatError, Plan, PlanError, Refusals, View};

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
    /// The brokers' listeners before their restarts.
    #[serde(default, skip_serializing_if = "ListenerBaseline::is_empty")]
    pub listeners: ListenerBaseline,
    /// The same for the voters' controller listeners.
    #[serde(default, skip_serializing_if = "ListenerBaseline::is_empty")]
    pub voter_listeners: ListenerBaseline,
    /// The replica orders that the roll may have changed, and must restore.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "drain")]
    drain: Option<Plan>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unverified: Vec<MissingEvidence>,
    /// The brokers that may have compacted their replicas.
    #[serde(default, skip_serializing_if = "Refusals::is_empty")]
    #[serde(rename = "refused_brokers")]
    pub refusals: Refusals,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    untested_leaders: BTreeSet<i32>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    lost_brokers: BTreeSet<i32>,
    /// The last step before the latest correction or revert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    corrected_after_step: Option<usize>,
    /// The number of steps that the pending nodes need, unless each needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pending_steps: Option<usize>,
}

impl RollPlan {
    /// Plans to restart the `named` nodes, or all brokers if there are none, and with `controllers`
    /// also all voters. The nodes of a `stored` plan keep their progress; only its untouched ones
    /// are left out if others are named, or if they are down and no longer have replicas. A
    /// restarted broker leaves the plan only if it is [lost](Self::lost_brokers).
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

        let brokers = view.cluster.broker_ids();
        let voters = voters(view);
        let mut selected = if named.is_empty() { &brokers } else { named }.clone();
        if controllers {
            selected.extend(&voters);
        }

        let mut plan = stored.cloned().unwrap_or_else(|| Self::empty(view));
        plan.remove_lost_brokers(view);
        let selected = &selected - &plan.lost_brokers();

        plan.nodes.retain(|node| {
            let exists = node.is_controller || brokers.contains(&node.id);
            node.is_touched() || (named.is_empty() && exists)
        });

        let mut added = selected.clone();
        added.retain(|&id| plan.node(id).is_none());
        view.cluster.require_brokers(added.difference(&voters))?;

        let skips_selected_node = added.len() < selected.len();
        if stored.is_some_and(Self::are_all_finished) && !added.is_empty() && skips_selected_node {
            return Err(PlanError::FinishedRoll(added.into_iter().collect()));
        }

        for id in added {
            let rack = view.cluster.brokers.get(&id).and_then(Option::as_ref);
            plan.nodes.push(RollNode {
                is_broker: brokers.contains(&id),
                is_controller: voters.contains(&id),
                rack: rack.map(ToString::to_string),
                ..RollNode::pending(id)
            });
        }
        plan.nodes.sort_by_key(|node| node.id);

        plan.klamm_roll_version = VERSION;
        Ok(plan.with_migrated_refusals())
    }

    fn empty(view: &View) -> Self {
        Self {
            klamm_roll_version: VERSION,
            cluster_id: view.cluster.id.clone(),
            nodes: Vec::new(),
            listeners: ListenerBaseline::default(),
            voter_listeners: ListenerBaseline::default(),
            drain: None,
            unverified: Vec::new(),
            refusals: Refusals::default(),
            untested_leaders: BTreeSet::new(),
            lost_brokers: BTreeSet::new(),
            corrected_after_step: None,
            pending_steps: None,
        }
    }

    fn are_all_finished(&self) -> bool {
        self.nodes
            .iter()
            .all(|node| node.state == RollState::Finished)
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

    /// Like [`Self::repeat`], but the node [awaits a repair](RollNode::awaits_repair) even if it
    /// has not failed.
    pub fn revert(&mut self, id: BrokerId) -> Result<(), PlanError> {
        self.repeat_for(id, Purpose::Revert)
    }

    fn repeat_for(&mut self, id: BrokerId, purpose: Purpose) -> Result<(), PlanError> {
        let node = self
            .nodes
            .iter_mut()
            .find(|node| node.id == id && node.is_touched())
            .ok_or(PlanError::NotRestarted(id))?;
        node.record_checks();

        // An untested correction may be bad too, so its node must again precede the others.
        let is_untested = (RollPhase::Starting..RollPhase::Leading).contains(&node.phase());
        if node.is_repeated() && is_untested {
            let cause = "the checks after its last restart did not finish";
            node.failure.get_or_insert_with(|| cause.to_owned());
        }

        node.enter(RollPhase::Waiting);
        node.purpose = purpose;
        node.spent_ms = 0;
        node.external = None;
        self.unverified.retain(|item| item.node != Some(id.0));
        self.corrected_after_step = Some(self.latest_step());
        Ok(())
    }

    /// Returns when the last node finished, in Unix milliseconds, if all nodes have. For a plan
    /// without finish times, this is when the last restart was requested.
    pub fn finished_at_ms(&self) -> Option<u64> {
        if self.drain.is_some() || !self.are_all_finished() {
            return None;
        }

        self.nodes
            .iter()
            .map(|node| node.finished_at_ms.or(node.requested_at_ms).unwrap_or(0))
            .max()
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
        let is_quorum_denied = matches!(view.controllers, Controllers::Denied(_));

        for node in self.in_state(RollState::Pending) {
            // The repair of a node that is down stops nothing.
            if node.is_touched() && node.is_down(view) {
                continue;
            }

            let is_permanent = |cause: &Cause| match cause {
                Cause::NoQuorum if is_quorum_denied => view.is_usable(node.id),
                Cause::NoQuorum => node.is_controller && is_quorum_small,
                Cause::TooFewReplicas | Cause::Unreadable => true,
                _ => false,
            };
            let mut problems = view.check_stop(&[node.id].into()).problems.into_iter();
            if let Some((cause, finding)) = problems.find(|(cause, _)| is_permanent(cause)) {
                return Err(PlanError::CannotStop {
                    id: node.id,
                    reason: finding.to_string(),
                    cause,
                });
            }
        }
        Ok(())
    }

    /// Iterates over the nodes in a state.
    pub fn in_state(&self, state: RollState) -> impl Iterator<Item = &RollNode> + Clone {
        self.nodes.iter().filter(move |node| node.state == state)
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

        // The state alone stores the other phases.
        let after_restart = RollPhase::Starting..RollPhase::Verified;
        for node in &plan.nodes {
            if node
                .phase
                .is_some_and(|phase| !after_restart.contains(&phase))
            {
                let id = node.id;
                let cause = format!("the phase of node {id} must be that of a restarted node");
                return Err(FormatError::Invalid(cause));
            }
        }

        Ok(plan.with_migrated_refusals())
    }
}

fn voters(view: &View) -> BTreeSet<BrokerId> {
    match &view.controllers {
        Controllers::Quorum(quorum) => quorum.voters.clone(),
        _ => BTreeSet::new(),
    }
}
