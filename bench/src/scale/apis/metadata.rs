//! Describes brokers and topics.

use std::collections::BTreeSet;

use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use klamm_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, ResponseCursor,
};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use klamm_protocol::{ErrorCode, SmallString, SmallVec};

use super::Handler;
use crate::Result;
use crate::scale::cluster::{Cluster, HOST, SharedCluster, Status, Topic};

const CLUSTER_ID: &str = "a2xhbW0tc2NhbGUtbW9jaw";
const BROKER_ENDPOINTS: i8 = 1;
/// Kafka's default `max.request.partition.size.limit`.
const MAX_PAGE: i32 = 2_000;

impl Handler for MetadataRequest {
    fn handle(self, cluster: &SharedCluster, broker: i32) -> Result<MetadataResponse> {
        let cluster = &cluster.read();
        let find = |requested: MetadataRequestTopic| -> Result<_> {
            let name = requested.name.filter(|_| requested.topic_id.is_zero());
            let name = name.ok_or("Metadata by topic id is not modelled")?;
            Ok(match cluster.topic(&name) {
                Some(topic) => describe(cluster, topic),
                None => MetadataResponseTopic {
                    error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                    name: Some(name),
                    ..Default::default()
                },
            })
        };
        let topics = match self.topics {
            None => cluster
                .topics
                .iter()
                .map(|it| describe(cluster, it))
                .collect(),
            Some(requested) => requested.into_iter().map(find).collect::<Result<_>>()?,
        };
        let running = cluster
            .brokers
            .iter()
            .filter(|it| it.status != Status::Down);
        let brokers = running.map(|it| MetadataResponseBroker {
            node_id: it.id,
            host: HOST.into(),
            port: it.port.into(),
            rack: Some(it.rack_name()),
            ..Default::default()
        });
        Ok(MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some(CLUSTER_ID.into()),
            controller_id: broker,
            topics,
            ..Default::default()
        })
    }
}

fn describe(cluster: &Cluster, topic: &Topic) -> MetadataResponseTopic {
    let partitions = (0..)
        .zip(&topic.partitions)
        .map(|(index, it)| MetadataResponsePartition {
            partition_index: index,
            leader_id: it.leader,
            leader_epoch: it.leader_epoch,
            replica_nodes: SmallVec::from(&it.replicas[..]),
            isr_nodes: cluster.replicas_with(it, Status::InSync),
            offline_replicas: cluster.replicas_with(it, Status::Down),
            ..Default::default()
        });
    MetadataResponseTopic {
        name: Some(topic.name.clone()),
        topic_id: topic.id,
        partitions: partitions.collect(),
        ..Default::default()
    }
}

impl Handler for DescribeClusterRequest {
    fn handle(self, cluster: &SharedCluster, broker: i32) -> Result<DescribeClusterResponse> {
        if self.endpoint_type != BROKER_ENDPOINTS {
            return Ok(DescribeClusterResponse {
                error_code: ErrorCode::MISMATCHED_ENDPOINT_TYPE.0,
                ..Default::default()
            });
        }
        let cluster = cluster.read();
        let brokers = cluster.brokers.iter().map(|it| DescribeClusterBroker {
            broker_id: it.id,
            host: HOST.into(),
            port: it.port.into(),
            rack: Some(it.rack_name()),
            is_fenced: it.status == Status::Down,
            ..Default::default()
        });
        let listed = brokers.filter(|it| self.include_fenced_brokers || !it.is_fenced);
        Ok(DescribeClusterResponse {
            cluster_id: CLUSTER_ID.into(),
            controller_id: broker,
            brokers: listed.collect(),
            ..Default::default()
        })
    }
}

impl Handler for DescribeTopicPartitionsRequest {
    fn handle(self, cluster: &SharedCluster, _: i32) -> Result<Self::Response> {
        let cluster = &cluster.read();
        let named = BTreeSet::from_iter(self.topics.iter().map(|it| &it.name));
        if let Some(cursor) = &self.cursor
            && (cursor.partition_index < 0
                || !named.is_empty() && !named.contains(&cursor.topic_name))
        {
            return Err("DescribeTopicPartitions has an invalid cursor".into());
        }
        let cursor = self.cursor.unwrap_or_default();
        let (first, start) = (&cursor.topic_name, cursor.partition_index as usize);
        let limit = self.response_partition_limit.clamp(1, MAX_PAGE) as usize;
        let with_start = |name| (name, if name == first { start } else { 0 });
        Ok(if named.is_empty() {
            let topics = &cluster.topics[cluster.topics.partition_point(|it| it.name < *first)..];
            page(cluster, topics.iter().map(|it| with_start(&it.name)), limit)
        } else {
            let names = named.into_iter().filter(|&name| name >= first);
            page(cluster, names.map(with_start), limit)
        })
    }
}

/// Describes up to `limit` partitions of `topics`, each of which comes with its first index.
fn page<'a>(
    cluster: &Cluster,
    topics: impl Iterator<Item = (&'a SmallString, usize)>,
    mut limit: usize,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse::default();
    for (name, start) in topics {
        let cursor_at = |partition_index| ResponseCursor {
            topic_name: name.clone(),
            partition_index,
            ..Default::default()
        };
        if limit == 0 {
            response.next_cursor.get_or_insert(cursor_at(0));
            break;
        }
        let mut entry = DescribeTopicPartitionsResponseTopic {
            name: Some(name.clone()),
            ..Default::default()
        };
        if let Some(topic) = cluster.topic(name) {
            let mut partitions = describe(cluster, topic).partitions.into_iter().skip(start);
            entry.topic_id = topic.id;
            entry.partitions = partitions
                .by_ref()
                .take(limit)
                .map(with_empty_elr)
                .collect();
            response.next_cursor = partitions.next().map(|it| cursor_at(it.partition_index));
        } else {
            entry.error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
        }
        limit -= entry.partitions.len();
        response.topics.push(entry);
    }
    response
}

/// No ISR of the mock falls below its minimum.
fn with_empty_elr(
    partition: MetadataResponsePartition,
) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition {
        partition_index: partition.partition_index,
        leader_id: partition.leader_id,
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replica_nodes,
        isr_nodes: partition.isr_nodes,
        eligible_leader_replicas: Some(SmallVec::new()),
        last_known_elr: Some(SmallVec::new()),
        offline_replicas: partition.offline_replicas,
        ..Default::default()
    }
}
