//! Administrative requests to a healthy broker.

use klamm_harness::Wire;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

/// The types of a configuration resource.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
const TIMEOUT_MS: i32 = 60_000;

pub(crate) struct Admin(pub(crate) Wire);

impl Admin {
    pub(crate) fn create_topic(&mut self, name: &str, replicas: &[impl AsRef<[i32]>]) {
        let assignments = replicas.iter().zip(0..);
        let assignments = assignments.map(|(ids, partition_index)| CreatableReplicaAssignment {
            partition_index,
            broker_ids: ids.as_ref().iter().copied().collect(),
            ..Default::default()
        });
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: assignments.collect(),
                ..Default::default()
            }],
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let result = self.0.call(7, &request).topics.remove(0);
        assert_eq!(ErrorCode(result.error_code), ErrorCode::NONE, "{result:?}");
    }

    pub(crate) fn configure(&mut self, resource_type: i8, name: &str, key: &str, value: &str) {
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type,
                resource_name: name.into(),
                configs: vec![AlterableConfig {
                    name: key.into(),
                    value: Some(value.into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let result = self.0.call(1, &request).responses.remove(0);
        assert_eq!(ErrorCode(result.error_code), ErrorCode::NONE, "{result:?}");
    }

    /// The caller must check the effect.
    pub(crate) fn elect_preferred_leaders(&mut self) {
        let request = ElectLeadersRequest {
            topic_partitions: None,
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        self.0.call(2, &request);
    }
}
