//! Checks the leader rates, which a reassignment lowers while its copies delay producers.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::Reassigner;
use klamm_protocol::BrokerId;

use super::causes::{OtherCause, defect_among, other_command};
use super::relocations::lost_journal;
use super::{Check, Checker, Finding};
use crate::cluster::{Cluster, Partition};
use crate::fault::Fault;
use crate::report::JournalEntry;

/// The time for the pause between two rounds, a read of the cluster, and the change of a rate.
const REACTION_TIME: Duration = Duration::from_secs(12);
/// How long a fault can hold up a round after it has ended.
const RECOVERY_TIME: Duration = Duration::from_secs(45);

impl Checker {
    /// No rate may exceed the throttle, and none below it may hold an existing replica back.
    pub(super) fn check_rates(&mut self, cluster: &mut Cluster) {
        // The operator changes the throttle of moves between disks.
        if self.relocation.is_none() || cluster.spec.disks.is_some() {
            return;
        }

        let mut findings = Vec::new();
        for (id, rate) in cluster.leader_rates() {
            if rate > Reassigner::DEFAULT_THROTTLE {
                findings.push(Finding::new(format!("broker {id} exceeds the throttle")));
            } else if rate < Reassigner::DEFAULT_THROTTLE {
                findings.extend(self.starved_replica(cluster, id));
            }
        }
        if !findings.is_empty() {
            self.judge(cluster, Check::Relocation, findings);
        }
    }

    /// A run has just started or ended, so every rate must be the throttle, unless a fault has
    /// prevented that and klamm has said so.
    pub(crate) fn check_rates_raised(&mut self, cluster: &mut Cluster, named: &BTreeSet<BrokerId>) {
        if cluster.spec.disks.is_some() {
            return;
        }

        let rates = cluster.leader_rates();
        let lowered = rates.filter(|&(_, rate)| rate < Reassigner::DEFAULT_THROTTLE);
        let findings = lowered.map(|(id, _)| {
            let is_absent = !cluster.nodes[id].is_serving();
            let obstacle = OtherCause::first(cluster.faults_of_node(id, self.started_at))
                .or_else(|| defect_among(cluster, &[id]))
                .or_else(|| other_command(cluster, self.started_at));

            Finding::new(format!("broker {id} keeps a lowered rate"))
                .explained_by(is_absent.then_some(OtherCause::Absence(id)))
                .explained_by(obstacle.filter(|_| named.contains(&id)))
                .within(lost_journal(cluster, JournalEntry::LoweredRate))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    fn starved_replica(&self, cluster: &Cluster, leader: BrokerId) -> Option<Finding> {
        let since = cluster.now.checked_sub(REACTION_TIME)?;
        self.running_since.filter(|&started| started < since)?;

        let has_lagging_replica = |partition: &Partition| {
            partition.replicas.iter().any(|replica| {
                let is_old = !partition.state.adding().contains(&replica.broker);
                let has_run = cluster.nodes[replica.broker].unavailable_at < since;
                let is_in_sync = partition.state.isr().contains(&replica.broker);
                is_old && has_run && !is_in_sync && replica.available_at < since
            })
        };
        let partition = cluster.partitions.values().find(|partition| {
            partition.state.leader() == leader
                && cluster.is_throttled_by_leader(partition)
                && has_lagging_replica(partition)
        })?;

        // The restart that has made a replica lag explains nothing.
        let faults = cluster
            .faults_of(partition, cluster.now.saturating_sub(RECOVERY_TIME))
            .filter(|scheduled| scheduled.fault != Fault::Crash);
        let mut brokers = partition.replicas.iter().map(|replica| replica.broker);
        let absent = brokers.find(|&id| cluster.nodes[id].unavailable_at >= since);

        let finding = Finding::new(format!(
            "a lowered rate holds back a replica of {partition}"
        ));
        let finding = finding
            .explained_by(OtherCause::first(faults))
            .explained_by(absent.map(OtherCause::Absence))
            .within(lost_journal(cluster, JournalEntry::LoweredRate));
        Some(finding)
    }
}
