//! Describes brokers and topics, from the metadata that the responding broker has applied.

use klamm_metadata::{Image, Partition, Topic};
use klamm_protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use klamm_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use klamm_protocol::{ErrorCode, PartitionIndex, SmallString, SmallVec};

use super::{Context, Handler};
use crate::cluster::{CLUSTER_ID, LISTENER};

impl Handler for MetadataRequest {
    fn handle(self, context: Context<'_>) -> MetadataResponse {
        let image = &*context.node().memory.metadata.image;
        let brokers = brokers(image, false).map(|it| MetadataResponseBroker {
            node_id: it.broker_id,
            host: it.host,
            port: it.port,
            rack: it.rack,
            ..Default::default()
        });
        let partition = |(index, it): (PartitionIndex, &Partition)| MetadataResponsePartition {
            error_code: it
                .leader()
                .known()
                .map_or(ErrorCode::LEADER_NOT_AVAILABLE.0, |_| 0),
            partition_index: index.0,
            leader_id: it.leader().0,
            leader_epoch: it.leader_epoch().0,
            replica_nodes: it.replicas().to_wire(),
            isr_nodes: it.isr().to_wire(),
            offline_replicas: offline(image, it),
            ..Default::default()
        };
        let names = self
            .topics
            .map(|all| all.into_iter().filter_map(|it| it.name).collect());
        let topics = topics(image, names).map(|(name, topic)| MetadataResponseTopic {
            error_code: topic.map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, |_| 0),
            name: Some(name),
            topic_id: topic.map(Topic::id).unwrap_or_default(),
            partitions: topic
                .into_iter()
                .flat_map(Topic::partitions)
                .map(partition)
                .collect(),
            ..Default::default()
        });
        MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some(CLUSTER_ID.into()),
            controller_id: context.node.0,
            topics: topics.collect(),
            ..Default::default()
        }
    }
}

impl Handler for DescribeClusterRequest {
    fn handle(self, context: Context<'_>) -> DescribeClusterResponse {
        let image = &context.node().memory.metadata.image;
        DescribeClusterResponse {
            cluster_id: CLUSTER_ID.into(),
            controller_id: context.node.0,
            brokers: brokers(image, self.include_fenced_brokers).collect(),
            ..Default::default()
        }
    }
}

/// Returns all partitions in one page.
impl Handler for DescribeTopicPartitionsRequest {
    fn handle(self, context: Context<'_>) -> DescribeTopicPartitionsResponse {
        let image = &*context.node().memory.metadata.image;
        let partition =
            |(index, it): (PartitionIndex, &Partition)| DescribeTopicPartitionsResponsePartition {
                partition_index: index.0,
                leader_id: it.leader().0,
                leader_epoch: it.leader_epoch().0,
                replica_nodes: it.replicas().to_wire(),
                isr_nodes: it.isr().to_wire(),
                eligible_leader_replicas: Some(it.elr().to_wire()),
                last_known_elr: Some(it.last_known_elr().to_wire()),
                offline_replicas: offline(image, it),
                ..Default::default()
            };
        let names = Vec::from_iter(self.topics.into_iter().map(|it| it.name));
        let names = (!names.is_empty()).then_some(names);
        let topics =
            topics(image, names).map(|(name, topic)| DescribeTopicPartitionsResponseTopic {
                error_code: topic.map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, |_| 0),
                name: Some(name),
                topic_id: topic.map(Topic::id).unwrap_or_default(),
                partitions: topic
                    .into_iter()
                    .flat_map(Topic::partitions)
                    .map(partition)
                    .collect(),
                ..Default::default()
            });
        DescribeTopicPartitionsResponse {
            topics: topics.collect(),
            ..Default::default()
        }
    }
}

fn brokers(image: &Image, include_fenced: bool) -> impl Iterator<Item = DescribeClusterBroker> {
    let listed = image
        .cluster()
        .brokers()
        .filter(move |it| include_fenced || !it.fenced);
    listed.map(|broker| {
        let endpoint = &broker.listeners[LISTENER];
        DescribeClusterBroker {
            broker_id: broker.id.0,
            host: (&*endpoint.host).into(),
            port: endpoint.port.into(),
            rack: broker.rack.as_deref().map(Into::into),
            is_fenced: broker.fenced,
            ..Default::default()
        }
    })
}

/// Looks up the named topics, or all of them.
fn topics(
    image: &Image,
    names: Option<Vec<SmallString>>,
) -> impl Iterator<Item = (SmallString, Option<&Topic>)> {
    let all = || image.topics().iter().map(|it| it.name().into()).collect();
    names.unwrap_or_else(all).into_iter().map(|name| {
        let topic = image.topics().by_name(&name);
        (name, topic)
    })
}

fn offline(image: &Image, partition: &Partition) -> SmallVec<i32, 4> {
    let is_fenced = |id| image.cluster().broker(id).is_none_or(|it| it.fenced);
    let replicas = partition.replicas().iter();
    replicas
        .filter(|&&id| is_fenced(id))
        .map(|id| id.0)
        .collect()
}
