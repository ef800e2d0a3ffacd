//! A controller whose brokers are registrations without processes: replicas need no files, and only
//! the test changes an ISR.

use std::collections::BTreeMap;

use klamm_harness::{Cluster, Phantom, Program, Spec};
use klamm_protocol::messages::alter_partition::{
    AlterPartitionRequest, BrokerState, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use klamm_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use klamm_protocol::{ErrorCode, Uuid};

use crate::wire::Wire;

pub(crate) struct Phantoms {
    pub(crate) cluster: Cluster,
    pub(crate) wire: Wire,
    brokers: BTreeMap<i32, Phantom>,
}

impl Phantoms {
    /// Brokers 1 to `count`, none of them fenced.
    pub(crate) fn start(program: &Program, count: i32) -> Self {
        // The brokers send no heartbeats after the first.
        let cluster = Spec::separate(1, 0)
            .controllers(program.clone())
            .property("broker.session.timeout.ms", "600000")
            .start();
        let mut wire = Wire::connect(&cluster.controller(101));
        let start = |id| (id, Phantom::start(&mut wire, cluster.id(), id));
        let brokers = (1..=count).map(start).collect();
        Self {
            cluster,
            wire,
            brokers,
        }
    }

    /// Another connection to the controller.
    pub(crate) fn connect(&self) -> Wire {
        Wire::connect(&self.cluster.controller(101))
    }

    /// Sends a heartbeat that requests fencing or unfencing of a broker.
    pub(crate) fn set_fenced(&mut self, id: i32, want_fence: bool) {
        self.brokers[&id].set_fenced(&mut self.wire, want_fence);
    }

    /// Unregisters a broker, and registers it again without any previous state.
    pub(crate) fn replace(&mut self, id: i32) {
        self.brokers[&id].unregister(&mut self.wire);
        let next = Phantom::start(&mut self.wire, self.cluster.id(), id);
        self.brokers.insert(id, next);
    }

    /// Creates a topic whose partitions all have these replicas. The first is the leader, and all
    /// are in sync.
    pub(crate) fn create(&mut self, topic: &str, partitions: i32, replicas: &[i32]) -> Uuid {
        let assignments = (0..partitions).map(|partition| CreatableReplicaAssignment {
            partition_index: partition,
            broker_ids: replicas.iter().copied().collect(),
            ..Default::default()
        });
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: topic.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: assignments.collect(),
                ..Default::default()
            }],
            timeout_ms: 30_000,
            ..Default::default()
        };
        let response = self.wire.call(7, &request);
        let topic = &response.topics[0];
        assert_eq!(ErrorCode(topic.error_code), ErrorCode::NONE, "{topic:?}");
        topic.topic_id
    }

    /// Reassigns every partition of a topic to these replicas. If they are already in sync, this
    /// changes the preferred leader but not the leader. Otherwise the reassignment continues until
    /// they are.
    pub(crate) fn reassign(&mut self, topic: &str, partitions: i32, replicas: &[i32]) {
        let request = reassignment(topic, partitions, replicas);
        let response = self.wire.call(0, &request);
        assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
        let mut partitions = response.responses[0].partitions.iter();
        let failed = partitions.find(|p| p.error_code != 0);
        assert!(failed.is_none(), "{failed:?}");
    }

    /// Sets a partition's ISR on behalf of its leader, whose epoch is unchanged since creation.
    pub(crate) fn set_isr(&mut self, leader: i32, topic_id: Uuid, partition: i32, isr: &[i32]) {
        let brokers = isr.iter().map(|&broker_id| BrokerState {
            broker_id,
            broker_epoch: self.brokers[&broker_id].0.epoch,
            ..Default::default()
        });
        let mut request = AlterPartitionRequest {
            broker_id: leader,
            broker_epoch: self.brokers[&leader].0.epoch,
            topics: vec![RequestTopicData {
                topic_id,
                partitions: vec![RequestPartitionData {
                    partition_index: partition,
                    new_isr_with_epochs: brokers.collect(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        // Each change increments the partition epoch, and there are only a few changes here.
        for epoch in 0..10 {
            request.topics[0].partitions[0].partition_epoch = epoch;
            let response = self.wire.call(3, &request);
            assert_eq!(ErrorCode(response.error_code), ErrorCode::NONE);
            let changed = &response.topics[0].partitions[0];
            match ErrorCode(changed.error_code) {
                ErrorCode::INVALID_UPDATE_VERSION => {}
                code => {
                    assert_eq!(code, ErrorCode::NONE, "{changed:?}");
                    assert_eq!(changed.isr[..], *isr);
                    return;
                }
            }
        }
        panic!("no partition epoch below 10 was accepted");
    }
}

/// A request to reassign every partition of a topic to these replicas.
pub(crate) fn reassignment(
    topic: &str,
    partitions: i32,
    replicas: &[i32],
) -> AlterPartitionReassignmentsRequest {
    let partitions = (0..partitions).map(|partition| ReassignablePartition {
        partition_index: partition,
        replicas: Some(replicas.iter().copied().collect()),
        ..Default::default()
    });
    AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: topic.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        timeout_ms: 30_000,
        ..Default::default()
    }
}
