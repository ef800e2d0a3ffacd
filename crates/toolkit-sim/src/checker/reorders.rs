//! Checks each replica list that the toolkit sets.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;

use super::{Check, Checker, Finding};
use crate::cluster::Cluster;

impl Checker {
    pub(crate) fn check_reorder(
        &mut self,
        cluster: &mut Cluster,
        request: &AlterPartitionReassignmentsRequest,
        sent_at: Duration,
    ) {
        let findings = cluster.partitions.values().filter_map(|partition| {
            let topic = request
                .topics
                .iter()
                .find(|it| *it.name == partition.topic)?;
            let change = topic
                .partitions
                .iter()
                .find(|it| it.partition_index == partition.index)?;
            let brokers = BTreeSet::from_iter(change.replicas.iter().flatten().copied());
            let is_reorder = brokers == BTreeSet::from_iter(partition.state.replicas().to_wire());
            let age = sent_at.saturating_sub(partition.reassigned_at.unwrap_or_default());
            (partition.state.is_reassigning() || !is_reorder).then(|| {
                Finding::new(format!("{partition} is reassigned to {brokers:?}")).aged(age)
            })
        });
        let findings = findings.collect();
        self.reordered_at.push(cluster.now);
        self.judge(cluster, Check::Reorder, findings);
    }
}
