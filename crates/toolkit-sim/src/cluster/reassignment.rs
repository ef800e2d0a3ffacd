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
        let (topic, index) = (partition.topic.clone(), partition.index);
        self.reassign(&topic, index, &target);
    }

    /// Replaces a partition's running reassignment with one that lists `first` first. Returns false
    /// if there is none.
    pub(crate) fn replace_reassignment(
        &mut self,
        topic: &str,
        index: i32,
        first: BrokerId,
    ) -> bool {
        let mut running = self
            .partitions
            .values()
            .filter(|it| it.state.is_reassigning());
        let Some(partition) = running.find(|it| it.topic == topic && it.index == index) else {
            return false;
        };
        let mut target = partition.state.replicas().to_wire();
        target.sort_by_key(|&id| id != first.0);
        self.reassign(topic, index, &target);
        true
    }

    /// Moves the replicas of a lost broker to the next broker of its rack.
    pub(crate) fn replace_broker(&mut self, lost: BrokerId) {
        let heir = self.spec.broker_after(lost, 3);

        let mut targets = Vec::new();
        for partition in self.partitions.values_mut() {
            let mut target = partition.state.replicas().to_wire();
            if let Some(replica) = target.iter_mut().find(|id| **id == lost.0) {
                *replica = heir.0;
                partition.reassigned_at = Some(self.now);
                targets.push((partition.topic.clone(), partition.index, target));
            }
        }

        for (topic, index, target) in targets {
            self.reassign(&topic, index, &target);
        }
    }

    fn reassign(&mut self, topic: &str, index: i32, target: &[i32]) {
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic {
                name: topic.into(),
                partitions: vec![ReassignablePartition {
                    partition_index: index,
                    replicas: Some(target.into()),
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
