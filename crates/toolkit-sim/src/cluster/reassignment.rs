//! The reassignments that another tool starts.

use klamm_controller::alter_partition_reassignments;
use klamm_protocol::BrokerId;
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};

use super::Cluster;

impl Cluster {
    /// Replaces the last replica of a partition that was created with `id` as its first, if a broker
    /// is spare.
    pub(super) fn begin_reassignment(&mut self, id: BrokerId) {
        let Some(partition) = self.partitions.values_mut().find(|it| {
            let has_spare = (2..self.spec.brokers as usize).contains(&it.assignment.len());
            it.assignment[0] == id && has_spare && it.reassigned_at.is_none()
        }) else {
            return;
        };
        partition.reassigned_at = Some(self.now);
        let mut target = partition.assignment.to_wire();
        let last = target.last_mut().expect("the partition has replicas");
        *last = self.spec.broker_after(BrokerId(*last), 1).0;
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: partition.topic.as_str().into(),
                partitions: vec![ReassignablePartition {
                    partition_index: partition.index,
                    replicas: Some(target),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.commit(alter_partition_reassignments(
            &self.controller.view(),
            &request,
        ));
    }
}
