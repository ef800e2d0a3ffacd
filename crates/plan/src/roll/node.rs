//! A node of a rolling restart: its progress, and what a view shows about it.

use core::net::IpAddr;
use std::collections::BTreeSet;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::{CheckResult, Comparison, ExternalRestart, Purpose, RollPhase};
use crate::{BrokerStatus, Controllers, PartitionId, View};

/// A node in a [`RollPlan`](crate::RollPlan).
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
    /// a controller only since 3.9. A restarted broker keeps its earlier host until it responds.
    pub host: Option<String>,
    /// A broker's rack.
    pub rack: Option<String>,
    /// The progress of the restart.
    pub state: RollState,
    /// The phase within [`RollState::Restarted`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) phase: Option<RollPhase>,
    /// The reason for the latest or next restart.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) purpose: Purpose,
    /// The number of the step that last restarted the node, counted from 1 over all runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<usize>,
    /// How long the node's completed phases took. The nodes of a step share that time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spent_ms: u64,
    /// The restart that another tool performs, until the roll has found the new process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalRestart>,
    /// Whether the client could connect to the node before its restart, and so must again.
    pub is_reachable: bool,
    /// When the restart was first requested, in Unix milliseconds.
    pub requested_at_ms: Option<u64>,
    /// How much later it was requested again. A restart command may return early, and so stop the
    /// node a second time this long after the first.
    pub repeated_after_ms: u64,
    /// When the node reached [`RollState::Finished`], in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at_ms: Option<u64>,
    /// The fault of this node that stopped the roll, until the node finishes or restarts again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The result of the latest checks. Unlike the phase and the failure, it outlasts the request
    /// for another restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_checks: Option<CheckResult>,
    /// The id of a fetch session in the old process, which the new process must lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_session: Option<i32>,
    /// The host's addresses that clients may have cached.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub old_addresses: BTreeSet<IpAddr>,
    /// Whether the broker was a leader before its restart, although this client could not connect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_firewalled: bool,
    /// Whether the broker was neither a leader nor a preferred leader before its first restart.
    #[serde(default, skip_serializing_if = "is_default")]
    pub led_nothing: bool,
    /// Whether the broker had a replica when one of its restarts was requested.
    #[serde(default, skip_serializing_if = "is_default")]
    pub had_replicas: bool,
    /// A stored plan may have this key, which nothing reads.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) observation: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) comparison: Comparison,
}

/// The progress of a [`RollNode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RollState {
    /// The restart has not been requested, or is to be repeated.
    Pending,
    /// The restart has been requested, but there is no proof of it. A later run requests it again.
    Restarting,
    /// The restart command has succeeded, and the old process has ended.
    Restarted,
    /// The new process is in sync, has its leadership back, has been stable, and is verified.
    Finished,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "BrokerId")]
struct StoredId(i32);

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl RollNode {
    /// Creates a node without roles, whose restart has never been requested.
    pub(super) fn pending(id: BrokerId) -> Self {
        Self {
            id,
            is_broker: false,
            is_controller: false,
            host: None,
            rack: None,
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
            old_addresses: BTreeSet::new(),
            is_firewalled: false,
            led_nothing: false,
            had_replicas: false,
            observation: None,
            comparison: Comparison::default(),
        }
    }

    /// Returns the roles as `process.roles` lists them.
    pub fn roles(&self) -> &'static str {
        match (self.is_broker, self.is_controller) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, _) => "controller",
        }
    }

    /// Describes a failure of a restarted broker. Unless its new process `was_in_sync`, most
    /// evidence could be about the old process, or about a start that takes its time.
    pub fn fault(&self, view: &View, was_in_sync: bool) -> Option<String> {
        let Some(broker) = view.brokers.get(&self.id) else {
            return (self.is_broker && was_in_sync).then(|| view.absence(self.id).1.detail);
        };

        let has_failed = match broker.status {
            BrokerStatus::TlsFailed => true,
            BrokerStatus::Hung | BrokerStatus::Silent => was_in_sync,
            _ => false,
        };
        if !has_failed {
            return None;
        }

        Some(view.fault(self.id)?.detail)
    }

    /// Whether the node serves in none of its roles.
    pub fn is_down(&self, view: &View) -> bool {
        let is_running_broker = view.brokers.contains_key(&self.id)
            || view.cluster.unlisted_brokers().contains(&self.id);
        if is_running_broker {
            return false;
        }

        match &view.controllers {
            Controllers::Quorum(_) => !self.is_voting(view),
            // Without the quorum, nothing shows that a controller is down.
            _ => !self.is_controller,
        }
    }

    fn is_voting(&self, view: &View) -> bool {
        match &view.controllers {
            Controllers::Quorum(quorum) => quorum.caught_up.contains(&self.id),
            _ => false,
        }
    }

    /// Says why the node is not part of the cluster now, if it is not.
    pub fn absence(&self, view: &View) -> Option<String> {
        let id = self.id;
        if self.is_broker && !view.brokers.contains_key(&id) {
            Some(view.absence(id).1.detail)
        } else if self.is_controller && !self.is_voting(view) {
            Some(crate::health::check::voter_lagging(id).detail)
        } else {
            None
        }
    }

    /// Describes a replica of this node that is catching up with a partition below its min ISR. A
    /// restart would prolong that outage, unless the broker is faulty.
    pub(super) fn awaited_replica(&self, view: &View) -> Option<String> {
        let id = self.id;
        let cluster = &view.cluster;
        let (name, _, partition) = cluster.partitions().find(|&(_, topic, partition)| {
            let is_catching_up = partition.leader.is_some()
                && partition.replicas.contains(&id)
                && !partition.isr.contains(&id)
                && !partition.offline.contains(&id);

            is_catching_up
                && partition.isr.len() < cluster.min_isr(topic, partition, partition.leader)
        })?;

        if view.fault(id).is_some() {
            return None;
        }

        let index = partition.index;
        Some(format!(
            "{name}-{index} is below its min ISR until broker {id} catches up"
        ))
    }

    /// Says why the node is not in sync after its restart, if it is not.
    pub fn lag(&self, view: &View) -> Option<String> {
        self.lag_except(view, &BTreeSet::new())
    }

    /// Like [`Self::lag`], but the replication of the `ignored` partitions does not count.
    pub(super) fn lag_except(
        &self,
        view: &View,
        ignored: &BTreeSet<PartitionId>,
    ) -> Option<String> {
        let id = self.id;
        if let Some(reason) = self.absence(view) {
            return Some(reason);
        }
        if let Some(fault) = view.fault(id) {
            return Some(fault.detail);
        }
        if let Some(finding) = view.unserved(id).next() {
            return Some(finding.to_string());
        }

        // After a crash, the metadata lists the old process until its session expires.
        if self.is_reachable && view.status(id) == Some(BrokerStatus::Unreachable) {
            let reason = &view.brokers[&id].reason;
            return Some(format!("broker {id} does not respond: {reason}"));
        }

        self.describe_stalled_link(view, ignored)
            .or_else(|| self.describe_missing_isrs(view, ignored))
    }

    fn describe_stalled_link(
        &self,
        view: &View,
        ignored: &BTreeSet<PartitionId>,
    ) -> Option<String> {
        let is_awaited = |partition: &PartitionId| {
            view.cluster.topics.contains_key(&partition.0) && !ignored.contains(partition)
        };

        let link = view.stalled_links.iter().find(|link| {
            let is_follower = link.follower == Some(self.id);
            // A follower that has left the ISR, or that is hung, does not hold up its leader.
            let is_blocked_leader =
                link.leader == self.id && link.is_in_sync && view.hung_end(link).is_none();

            (is_follower || is_blocked_leader) && link.partitions.iter().any(is_awaited)
        })?;
        Some(link.to_string())
    }

    fn describe_missing_isrs(
        &self,
        view: &View,
        ignored: &BTreeSet<PartitionId>,
    ) -> Option<String> {
        let id = self.id;
        let mut behind = view.cluster.partitions().filter(|&(name, _, partition)| {
            let is_out_of_sync = partition.replicas.contains(&id) && !partition.isr.contains(&id);
            // No replica can catch up without a leader, but the broker's own offline one counts.
            let is_awaited = partition.leader.is_some() || partition.offline.contains(&id);
            if !is_out_of_sync || !is_awaited {
                return false;
            }

            let key = (name.clone(), partition.index);
            let reassignment = view.reassignments.get(&key);
            let is_being_added = reassignment.is_some_and(|moving| moving.adding.contains(&id));
            !is_being_added && !ignored.contains(&key)
        });

        let (name, _, partition) = behind.next()?;
        let index = partition.index;
        let more = match behind.count() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let offsets = match view.brokers.get(&id).and_then(|broker| broker.lag) {
            Some(lag @ 1..) => format!("; total offset lag: {lag}"),
            _ => String::new(),
        };

        Some(format!(
            "broker {id} is not in the ISR of {name}-{index}{more}{offsets}"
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
