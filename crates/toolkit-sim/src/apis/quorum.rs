//! Describes the controller quorum, as its leader sees it.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_quorum::{
    self, DescribeQuorumRequest, DescribeQuorumResponse, Listener, ReplicaState,
    ResponsePartitionData, ResponseTopicData,
};

use super::{Context, Handler};
use crate::cluster::{Cluster, Node};
use crate::scenario::DeniedApi;

impl Handler for DescribeQuorumRequest {
    const IS_FORWARDED: bool = true;

    fn handle(self, Context { cluster, .. }: Context<'_>) -> DescribeQuorumResponse {
        if cluster.spec.denied == Some(DeniedApi::DescribeQuorum) {
            return DescribeQuorumResponse {
                error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
                ..Default::default()
            };
        }
        let (nodes, quorum) = (&cluster.nodes, &cluster.quorum);
        let observers = nodes
            .iter()
            .filter(|it| !it.is_voter && quorum.fetches.contains_key(&it.id));
        let log = ResponsePartitionData {
            leader_id: quorum.leader.expect("the request waits for a leader").0,
            leader_epoch: quorum.epoch,
            high_watermark: cluster.controller.metadata.offset,
            current_voters: nodes.voters().map(|it| replica(cluster, it)).collect(),
            observers: observers.map(|it| replica(cluster, it)).collect(),
            ..Default::default()
        };
        DescribeQuorumResponse {
            topics: vec![ResponseTopicData {
                partitions: vec![log],
                ..Default::default()
            }],
            nodes: nodes.voters().map(endpoints).collect(),
            ..Default::default()
        }
    }
}

fn replica(cluster: &Cluster, node: &Node) -> ReplicaState {
    let fetch = match cluster.quorum.leader == Some(node.id) {
        true => Some((cluster.now, cluster.controller.metadata.offset)),
        false => cluster.quorum.fetches.get(&node.id).copied(),
    };
    let (time, offset) = fetch.map_or((-1, -1), |(at, offset)| (Cluster::unix_ms(at), offset));
    ReplicaState {
        replica_id: node.id.0,
        log_end_offset: offset,
        last_fetch_timestamp: time,
        last_caught_up_timestamp: time,
        ..Default::default()
    }
}

fn endpoints(node: &Node) -> describe_quorum::Node {
    let address = node.controller_address();
    describe_quorum::Node {
        node_id: node.id.0,
        listeners: vec![Listener {
            name: "CONTROLLER".into(),
            host: address.host().into(),
            port: address.port(),
            ..Default::default()
        }],
        ..Default::default()
    }
}
