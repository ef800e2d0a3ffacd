//! Serves the requests that a broker forwards to the active controller.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, ReplicaState,
    ResponsePartitionData, ResponseTopicData,
};
use klamm_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;

use super::{Handler, error_code};
use crate::Result;
use crate::scale::cluster::{HOST, MetadataFetch, SharedCluster};

const ACTIVE_CONTROLLER: i32 = 1_001;
const VOTERS: [i32; 3] = [ACTIVE_CONTROLLER, 1_002, 1_003];
const PREFERRED: i8 = 0;

impl Handler for ElectLeadersRequest {
    fn handle(self, cluster: &SharedCluster, _: i32) -> Result<ElectLeadersResponse> {
        let (PREFERRED, Some(topics)) = (self.election_type, self.topic_partitions) else {
            return Err("only preferred elections of named partitions are modelled".into());
        };
        let mut cluster = cluster.write();
        let results = topics.into_iter().map(|requested| {
            let partitions = requested.partitions.iter().map(|&index| PartitionResult {
                partition_id: index,
                error_code: error_code(&cluster.elect_preferred(&requested.topic, index)),
                error_message: None,
                ..Default::default()
            });
            ReplicaElectionResult {
                partition_result: partitions.collect(),
                topic: requested.topic,
                ..Default::default()
            }
        });
        Ok(ElectLeadersResponse {
            replica_election_results: results.collect(),
            ..Default::default()
        })
    }
}

impl Handler for AlterPartitionReassignmentsRequest {
    fn handle(self, cluster: &SharedCluster, _: i32) -> Result<Self::Response> {
        let mut cluster = cluster.write();
        let responses = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| {
                let result = match &it.replicas {
                    Some(target) => cluster.reassign(&topic.name, it.partition_index, target),
                    None => Err(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS),
                };
                ReassignablePartitionResponse {
                    partition_index: it.partition_index,
                    error_code: error_code(&result),
                    error_message: None,
                    ..Default::default()
                }
            });
            ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
                ..Default::default()
            }
        });
        Ok(AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: self.allow_replication_factor_change,
            responses: responses.collect(),
            ..Default::default()
        })
    }
}

/// Lists nothing, because every reassignment completes at once.
impl Handler for ListPartitionReassignmentsRequest {
    fn handle(self, _: &SharedCluster, _: i32) -> Result<Self::Response> {
        Ok(Default::default())
    }
}

impl Handler for DescribeQuorumRequest {
    fn handle(self, cluster: &SharedCluster, _: i32) -> Result<DescribeQuorumResponse> {
        let cluster = cluster.read();
        let latest = cluster.metadata_fetch();
        let voters = VOTERS.map(|id| match id {
            ACTIVE_CONTROLLER => replica(
                id,
                MetadataFetch {
                    unix_ms: cluster.unix_ms(),
                    ..latest
                },
            ),
            _ => replica(id, latest),
        });
        let observers = cluster
            .brokers
            .iter()
            .map(|it| replica(it.id, it.final_fetch.unwrap_or(latest)));
        let nodes = VOTERS.map(|node_id| Node {
            node_id,
            listeners: vec![Listener {
                name: "CONTROLLER".into(),
                host: HOST.into(),
                port: cluster.controller_port,
                ..Default::default()
            }],
            ..Default::default()
        });
        Ok(DescribeQuorumResponse {
            topics: vec![ResponseTopicData {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![ResponsePartitionData {
                    leader_id: ACTIVE_CONTROLLER,
                    leader_epoch: 1,
                    high_watermark: latest.end_offset,
                    current_voters: voters.into(),
                    observers: observers.collect(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            nodes: nodes.into(),
            ..Default::default()
        })
    }
}

fn replica(replica_id: i32, fetch: MetadataFetch) -> ReplicaState {
    ReplicaState {
        replica_id,
        log_end_offset: fetch.end_offset,
        last_fetch_timestamp: fetch.unix_ms,
        last_caught_up_timestamp: fetch.unix_ms,
        ..Default::default()
    }
}
