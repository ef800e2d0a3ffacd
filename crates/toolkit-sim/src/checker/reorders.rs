//! Checks each replica list that the toolkit sets.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use klamm_protocol::{BrokerId, ErrorCode};

use super::relocations::removal_into_elr;
use super::{Check, Checker, Finding, OBSERVATION_TIME};
use crate::cluster::{Cluster, Partition, Reorder};

impl Checker {
    pub(crate) fn check_reorder(
        &mut self,
        cluster: &mut Cluster,
        request: &AlterPartitionReassignmentsRequest,
        response: &AlterPartitionReassignmentsResponse,
        sent_at: Duration,
    ) {
        self.note_unfit(cluster);

        let (mut findings, mut reorders) = (Vec::new(), Vec::new());
        for (&place, partition) in &cluster.partitions {
            let topics = request
                .topics
                .iter()
                .filter(|it| *it.name == partition.topic);
            let mut changes = topics.flat_map(|it| &it.partitions);
            let Some(change) = changes.find(|it| it.partition_index == partition.index) else {
                continue;
            };
            // A reorder may rely on the controller to reject a new replication factor.
            let results = response
                .responses
                .iter()
                .filter(|it| *it.name == partition.topic);
            let mut results = results.flat_map(|it| &it.partitions);
            let refusal = ErrorCode::INVALID_REPLICATION_FACTOR.0;
            if results.any(|it| it.partition_index == partition.index && it.error_code == refusal) {
                continue;
            }
            let reorder = Reorder {
                at: cluster.now,
                is_rivals: self.is_rival,
                from: partition.state.replicas().to_vec(),
                isr: partition.state.isr().to_vec(),
                to: change
                    .replicas
                    .iter()
                    .flatten()
                    .copied()
                    .map(BrokerId)
                    .collect(),
            };
            if let Some(rules) = &self.relocation {
                findings.extend(rules.stray_replica(cluster, partition, &reorder));
                findings.extend(rules.early_removal(cluster, partition, &reorder, sent_at));
                findings.extend(removal_into_elr(cluster, partition, &reorder));
            } else {
                findings.extend(replaced_replicas(partition, &reorder, sent_at));
                findings.extend(overwritten_order(partition, &reorder, sent_at));
            }
            let id = (partition.topic.clone(), partition.index);
            if self.is_rival || !self.confirmed.contains_key(&id) {
                findings.extend(reordered_survivors(cluster, partition, sent_at));
            }
            reorders.push((place, reorder));
        }
        let is_demotion = |(place, reorder): &(_, Reorder)| {
            let leader = cluster.partitions[place].state.leader();
            reorder.from[0] != leader && reorder.to.first() == Some(&leader)
        };
        if !reorders.iter().all(is_demotion) {
            self.reordered_at.push(cluster.now);
        }

        for (place, reorder) in reorders {
            self.check_promotion(cluster, place, &reorder);
            let partition = cluster
                .partitions
                .get_mut(&place)
                .expect("it was just read");
            partition.reorders.push(reorder);
            if self.relocation.is_some() {
                partition.reassigned_at = Some(cluster.now);
            } else if self.is_rival {
                partition.reassigned_at.get_or_insert(cluster.now);
            }
        }
        self.judge(cluster, Check::Reorder, findings);
    }

    /// Returns when the running process first requested a replica list, other than a demotion.
    pub(super) fn first_reorder(&self) -> Option<Duration> {
        let mut times = self.reordered_at.iter().copied();
        times.find(|&at| Some(at) >= self.running_since)
    }

    /// Both operators have gone back, so a list that only the rival has changed must be original.
    pub(crate) fn check_uncontested_order(&mut self, cluster: &mut Cluster) {
        // A follower goes last if a roll has raised a limit only on the other brokers.
        let is_restored = |original: &[BrokerId], present: &[BrokerId]| {
            let mut sorted = original.to_vec();
            sorted[1..].sort_by_key(|&id| cluster.has_lower_limit(id));
            present == original || present == sorted
        };
        let reordered = cluster.partitions.values().filter(|it| {
            let first = it.reorders.first();
            it.reorders.iter().all(|it| it.is_rivals)
                && first.is_some_and(|first| !is_restored(&first.from, it.state.replicas()))
        });
        let findings = reordered.map(|it| Finding::new(format!("{it} is still reordered")));
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }
}

fn replaced_replicas(
    partition: &Partition,
    reorder: &Reorder,
    sent_at: Duration,
) -> Option<Finding> {
    let brokers = BTreeSet::from_iter(&reorder.to);
    let is_reorder = brokers == BTreeSet::from_iter(&reorder.from);
    let age = sent_at.saturating_sub(partition.reassigned_at.unwrap_or_default());
    (partition.state.is_reassigning() || !is_reorder)
        .then(|| Finding::new(format!("{partition} is reassigned to {brokers:?}")).aged(age))
}

/// Only a recovery may set the order that decides an unclean election.
fn reordered_survivors(
    cluster: &Cluster,
    partition: &Partition,
    sent_at: Duration,
) -> Option<Finding> {
    let nodes = partition
        .replicas
        .iter()
        .map(|it| &cluster.nodes[it.broker]);
    let survivors = nodes.filter(|it| it.unavailable_at + OBSERVATION_TIME < sent_at);
    (partition.state.leader().known().is_none() && survivors.count() > 1).then(|| {
        Finding::new(format!("{partition} is reordered while it is offline"))
            .aged(sent_at.saturating_sub(partition.leader_since))
    })
}

/// A restore must not promote the broker that the other operator has demoted since.
fn overwritten_order(
    partition: &Partition,
    reorder: &Reorder,
    sent_at: Duration,
) -> Option<Finding> {
    let mut earlier = partition.reorders.iter();
    let first = earlier.find(|it| it.is_rivals == reorder.is_rivals)?;
    let last = earlier.next_back()?;
    let demoted = last
        .from
        .first()
        .filter(|&id| last.to.first() != Some(id))?;
    // No command can tell the rival's list from an equal one of its own.
    let mut own = partition.reorders.iter().filter(|it| !it.is_rivals);
    let is_overwritten = last.is_rivals
        && !reorder.is_rivals
        && reorder.to == first.from
        && reorder.to.first() == Some(demoted)
        && own.all(|it| it.to != last.to);
    is_overwritten.then(|| {
        Finding::new(format!(
            "restoring {partition} undoes the drain of broker {demoted}"
        ))
        .aged(sent_at.saturating_sub(last.at))
    })
}
