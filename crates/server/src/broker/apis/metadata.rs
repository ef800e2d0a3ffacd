use klamm_controller::is_topic_name;
use klamm_metadata::{Partition, Topic, is_internal_topic};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex};

use super::call::{Call, Handler, Outcome};
use super::cluster_view::{ClusterView, topic_operations};
use crate::rpc::cluster_operations;

/// From this version on, a null topic list requests all topics; before, an empty list does.
const NULLABLE_TOPICS: i16 = 1;
/// From this Metadata version on, the replica and ISR lists include unavailable brokers.
const NAMES_DEAD_REPLICAS: i16 = 1;
/// From this version on, clients understand LISTENER_NOT_FOUND.
const KNOWS_LISTENERS: i16 = 6;
/// From this version on, a topic in the response may have a null name.
const NULLABLE_NAMES: i16 = 12;

impl Handler for MetadataRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let published = call.broker.published();
        let view = ClusterView {
            image: &published.image,
            listener: &call.origin.listener,
        };
        let describer = Describer {
            view,
            version: call.version,
            with_operations: self.include_topic_authorized_operations,
        };
        let topics = match self.topics.as_deref() {
            Some([]) if call.version < NULLABLE_TOPICS => describer.all(),
            None => describer.all(),
            Some(topics) => topics
                .iter()
                .map(|topic| describer.look_up(topic))
                .collect(),
        };
        let brokers = view
            .alive()
            .map(|(broker, endpoint)| MetadataResponseBroker {
                node_id: broker.id.0,
                host: (&*endpoint.host).into(),
                port: i32::from(endpoint.port),
                rack: broker.rack.as_deref().map(Into::into),
                ..MetadataResponseBroker::default()
            });
        let wanted = self.include_cluster_authorized_operations;
        Ok(MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some(call.broker.cluster_id.as_str().into()),
            controller_id: view.controller(call.broker.id).0,
            topics,
            cluster_authorized_operations: cluster_operations(wanted, |_| true),
            ..MetadataResponse::default()
        })
    }
}

/// Describes topics for one request.
#[derive(Clone, Copy, Debug)]
struct Describer<'a> {
    view: ClusterView<'a>,
    version: i16,
    with_operations: bool,
}

impl Describer<'_> {
    fn all(self) -> Vec<MetadataResponseTopic> {
        let topics = self.view.image.topics().iter_by_name();
        topics.map(|topic| self.topic(topic)).collect()
    }

    fn look_up(self, requested: &MetadataRequestTopic) -> MetadataResponseTopic {
        let topics = self.view.image.topics();
        // A topic id takes precedence: the Java client sends an empty name with it.
        let name = requested
            .name
            .as_deref()
            .filter(|_| requested.topic_id.is_zero());
        let (found, error) = match name {
            None => (
                topics.by_id(requested.topic_id),
                ErrorCode::UNKNOWN_TOPIC_ID,
            ),
            Some(name) if is_topic_name(name) => {
                let error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                (topics.by_name(name), error)
            }
            Some(_) => (None, ErrorCode::INVALID_TOPIC_EXCEPTION),
        };
        match found {
            Some(topic) => self.topic(topic),
            None => MetadataResponseTopic {
                error_code: error.0,
                name: name
                    .or((self.version < NULLABLE_NAMES).then_some(""))
                    .map(Into::into),
                topic_id: requested.topic_id,
                is_internal: name.is_some_and(is_internal_topic),
                ..MetadataResponseTopic::default()
            },
        }
    }

    fn topic(self, topic: &Topic) -> MetadataResponseTopic {
        let partitions = topic.partitions();
        MetadataResponseTopic {
            name: Some(topic.name().into()),
            topic_id: topic.id(),
            is_internal: is_internal_topic(topic.name()),
            partitions: partitions
                .map(|(index, partition)| self.partition(index, partition))
                .collect(),
            topic_authorized_operations: match self.with_operations {
                true => topic_operations(),
                false => i32::MIN,
            },
            ..MetadataResponseTopic::default()
        }
    }

    fn partition(self, index: PartitionIndex, partition: &Partition) -> MetadataResponsePartition {
        let leader = self.view.leader(partition, self.version >= KNOWS_LISTENERS);
        let (mut replicas, mut isr) = (partition.replicas().clone(), partition.isr().clone());
        if self.version < NAMES_DEAD_REPLICAS {
            let exists = |id: BrokerId| self.view.alive().any(|(broker, _)| broker.id == id);
            replicas = replicas.filtered(exists);
            isr = isr.filtered(exists);
        }
        let is_complete =
            replicas.len() == partition.replicas().len() && isr.len() == partition.isr().len();
        let error = match leader {
            Err(error) => error,
            Ok(_) if !is_complete => ErrorCode::REPLICA_NOT_AVAILABLE,
            Ok(_) => ErrorCode::NONE,
        };
        MetadataResponsePartition {
            error_code: error.0,
            partition_index: index.0,
            leader_id: leader.unwrap_or(BrokerId::NONE).0,
            leader_epoch: partition.leader_epoch().0,
            replica_nodes: replicas.to_wire(),
            isr_nodes: isr.to_wire(),
            offline_replicas: self.view.offline(partition),
            ..MetadataResponsePartition::default()
        }
    }
}
