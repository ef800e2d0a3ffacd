//! The plan of a rolling restart: its nodes, how far each has got, and which ones go next.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use crate::{BrokerStatus, Cause, Controllers, FormatError, PlanError, View};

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
}

/// A node in a [`RollPlan`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a node object")]
#[non_exhaustive]
pub struct RollNode {
    /// The node id.
    #[serde(with = "StoredId")]
    pub id: BrokerId,
    /// Whether the node is a broker.
    pub is_broker: bool,
    /// Whether the node is a voter of the controller quorum.
    pub is_controller: bool,
    /// The advertised host, unless it is invalid or leads to another server. Kafka reports that of
    /// a controller only since 3.9.
    pub host: Option<String>,
    /// A broker's rack.
    pub rack: Option<String>,
    /// How far the restart has got.
    pub state: RollState,
    /// Whether the client could connect to the node before its restart, and so must again.
    pub is_reachable: bool,
    /// When the restart was first requested, in Unix milliseconds.
    pub requested_at_ms: Option<u64>,
    /// How much later it was requested again. A restart command may return early, and so stop the
    /// node a second time this long after the first.
    pub repeated_after_ms: u64,
}

/// The progress of a [`RollNode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RollState {
    /// The restart has not been requested.
    Pending,
    /// The restart has been requested, but there is no proof of it. A later run requests it again.
    Restarting,
    /// The restart command has succeeded, and the old process has ended.
    Restarted,
    /// The new process is in sync, and has its leadership back.
    Finished,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "BrokerId")]
struct StoredId(i32);

impl RollPlan {
    /// Plans to restart the `named` nodes, or all brokers if there are none, and with `controllers`
    /// also all voters. The nodes of a `stored` plan keep their progress; only its pending ones are
    /// left out if others are named. A finished plan is not extended if that would skip a selected
    /// node, because it is probably left over from an earlier roll.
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
        nodes.retain(|node| named.is_empty() || node.state != RollState::Pending);
        let mut selected = if named.is_empty() { &brokers } else { named }.clone();
        selected.extend(voters.iter().filter(|_| controllers));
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
            is_reachable: false,
            requested_at_ms: None,
            repeated_after_ms: 0,
        }));
        nodes.sort_by_key(|node| node.id);
        Ok(Self {
            klamm_roll_version: VERSION,
            cluster_id: view.cluster.id.clone(),
            nodes,
        })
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
        for node in self.in_state(RollState::Pending) {
            let mut problems = view.check_stop(&[node.id].into()).problems.into_iter();
            let permanent = problems.find(|(cause, _)| match cause {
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
    /// Interrupted restarts come first, then brokers by rack, dedicated controllers, and the
    /// `active` controller. A step has up to `parallel` brokers of one rack that can stop together.
    pub fn next_step(
        &self,
        view: &View,
        active: Option<BrokerId>,
        parallel: NonZeroUsize,
    ) -> BTreeSet<BrokerId> {
        let interrupted = self.in_state(RollState::Restarting);
        let mut step: BTreeSet<_> = interrupted.map(|node| node.id).collect();
        let mut pending: Vec<_> = self.in_state(RollState::Pending).collect();
        pending.sort_by_key(|&node| (Some(node.id) == active, !node.is_broker, &node.rack));
        let Some((first, others)) = pending.split_first().filter(|_| step.is_empty()) else {
            return step;
        };
        step.insert(first.id);
        for node in others {
            let may_join = step.len() < parallel.get()
                && node.rack == first.rack
                && Some(node.id) != active
                && view.brokers.contains_key(&node.id);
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
            let absence = node.absence(view);
            let absence = absence.map(|it| format!("{it}; a roll restarts only running nodes"));
            if let Some(reason) = absence.or_else(|| node.awaited_replica(view)) {
                return Some((node.id, reason));
            }
        }
        // The step's partitions could fail over to a broker that clients cannot reach.
        let mut others = view.brokers.keys().filter(|id| !step.contains(id));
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
        Ok(plan)
    }
}

impl RollNode {
    /// Returns the roles as `process.roles` lists them.
    pub fn roles(&self) -> &'static str {
        match (self.is_broker, self.is_controller) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, _) => "controller",
        }
    }

    /// Says why the node is not part of the cluster now, if it is not.
    pub fn absence(&self, view: &View) -> Option<String> {
        let id = self.id;
        let is_caught_up = match &view.controllers {
            Controllers::Quorum(quorum) => quorum.caught_up.contains(&id),
            _ => false,
        };
        if self.is_broker && !view.brokers.contains_key(&id) {
            Some(view.absence(id).1.detail)
        } else if self.is_controller && !is_caught_up {
            Some(crate::check::voter_lagging(id).detail)
        } else {
            None
        }
    }

    /// Describes a replica of this node that is catching up with a partition below its min ISR. A
    /// restart would prolong that outage, unless the broker is faulty.
    fn awaited_replica(&self, view: &View) -> Option<String> {
        let (id, cluster) = (self.id, &view.cluster);
        let (name, _, partition) = cluster.partitions().find(|&(_, topic, partition)| {
            partition.leader.is_some()
                && partition.replicas.contains(&id)
                && !partition.isr.contains(&id)
                && !partition.offline.contains(&id)
                && partition.isr.len() < cluster.min_isr(topic, partition, partition.leader)
        })?;
        let index = partition.index;
        (view.fault(id).is_none())
            .then(|| format!("{name}-{index} is below its min ISR until broker {id} catches up"))
    }

    /// Says why the node is not in sync after its restart, if it is not.
    pub fn lag(&self, view: &View) -> Option<String> {
        let id = self.id;
        if let Some(reason) = (self.absence(view)).or_else(|| Some(view.fault(id)?.detail)) {
            return Some(reason);
        }
        // After a crash, the metadata lists the old process until its session expires.
        if self.is_reachable && view.status(id) == Some(BrokerStatus::Unreachable) {
            return Some(format!("broker {id} does not respond"));
        }
        let mut behind = view.cluster.partitions().filter(|&(name, _, partition)| {
            let reassignment = || view.reassignments.get(&(name.clone(), partition.index));
            partition.replicas.contains(&id)
                && !partition.isr.contains(&id)
                && (partition.leader.is_some() || partition.offline.contains(&id))
                && !reassignment().is_some_and(|it| it.adding.contains(&id))
        });
        let (name, _, partition) = behind.next()?;
        let more = match behind.count() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let index = partition.index;
        Some(format!(
            "broker {id} is not in the ISR of {name}-{index}{more}"
        ))
    }
}

impl RollState {
    /// Returns a stable identifier for use in reports, such as `finished`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Restarting => "restarting",
            Self::Restarted => "restarted",
            Self::Finished => "finished",
        }
    }
}

fn voters(view: &View) -> BTreeSet<BrokerId> {
    match &view.controllers {
        Controllers::Quorum(quorum) => quorum.voters.clone(),
        _ => BTreeSet::new(),
    }
}
