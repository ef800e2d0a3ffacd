//! The handler of the Metadata API, which also triggers topic auto-creation.

use std::collections::HashSet;

use klamm_controller::is_topic_name;
use klamm_metadata::{Operation, Partition, ResourceType, Topic, is_internal_topic};
use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use klamm_protocol::{BrokerId, ErrorCode, PartitionIndex, Uuid};

use super::call::{Call, Handler, Outcome};
use super::cluster_view::ClusterView;
use crate::rpc::Access;

/// The first Metadata version in which a null topic list means all topics. In version 0, an empty
/// list means all topics.
const NULLABLE_TOPICS: i16 = 1;
/// From this Metadata version on, the replica and ISR lists include unavailable brokers.
const NAMES_DEAD_REPLICAS: i16 = 1;
/// From this version on, clients understand LISTENER_NOT_FOUND.
const KNOWS_LISTENERS: i16 = 6;
/// From this version on, a topic in the response may have a null name.
const NULLABLE_NAMES: i16 = 12;

impl Handler for MetadataRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let auto_creates =
            self.allow_auto_topic_creation && call.broker.auto_creation.settings.is_enabled;
        let response = describe(&self, &call, auto_creates);
        let missing: Vec<&str> = response
            .topics
            .iter()
            .filter(|topic| topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0)
            .filter_map(|topic| topic.name.as_deref())
            .collect();
        if !auto_creates || missing.is_empty() {
            return Ok(response);
        }
        if call.broker.has_startup_errors {
            call.broker.start_auto_create(&missing, Some(&call));
            return Ok(response);
        }
        call.broker.auto_create(&missing, Some(&call)).await;
        Ok(describe(&self, &call, auto_creates))
    }
}

/// Returns the requested topics without duplicates. Otherwise a small request that repeats a topic
/// could cause a huge response.
fn distinct(topics: &[MetadataRequestTopic]) -> impl Iterator<Item = &MetadataRequestTopic> {
    let mut seen = HashSet::new();
    topics.iter().filter(move |topic| {
        let name = topic.name.as_deref().filter(|_| topic.topic_id.is_zero());
        seen.insert((topic.topic_id, name))
    })
}

pub(super) fn describe(
    request: &MetadataRequest,
    call: &Call,
    auto_creates: bool,
) -> MetadataResponse {
    let published = call.broker.published();
    let view = ClusterView {
        image: &published.image,
        listener: &call.origin.listener,
    };
    let access = call.access();
    let describer = Describer {
        access: &access,
        auto_creates,
        view,
        version: call.version,
        with_operations: request.include_topic_authorized_operations,
    };
    let topics = match request.topics.as_deref() {
        Some([]) if call.version < NULLABLE_TOPICS => describer.all(),
        None => describer.all(),
        Some(topics) => distinct(topics)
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
    let wanted = request.include_cluster_authorized_operations;
    MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(call.broker.cluster_id.as_str().into()),
        controller_id: view.controller(call.broker.id).0,
        topics,
        cluster_authorized_operations: access.cluster_operations(wanted),
        ..MetadataResponse::default()
    }
}

/// Describes topics for one request.
#[derive(Clone, Copy, Debug)]
struct Describer<'a> {
    access: &'a Access<'a>,
    /// Whether the request auto-creates missing topics. If so, the client must also be authorized
    /// to create them.
    auto_creates: bool,
    view: ClusterView<'a>,
    version: i16,
    with_operations: bool,
}

impl Describer<'_> {
    fn all(self) -> Vec<MetadataResponseTopic> {
        let topics = self.view.image.topics().iter_by_name();
        let is_visible = |name| {
            self.access
                .allows_quietly(Operation::Describe, ResourceType::Topic, name)
        };
        let visible = topics.filter(|topic| is_visible(topic.name()));
        visible.map(|topic| self.topic(topic)).collect()
    }

    fn look_up(self, requested: &MetadataRequestTopic) -> MetadataResponseTopic {
        match requested.name.as_deref() {
            // A topic id takes precedence: the Java client sends an empty name with it.
            Some(name) if requested.topic_id.is_zero() => self.by_name(name),
            _ => self.by_id(requested.topic_id),
        }
    }

    fn by_id(self, topic_id: Uuid) -> MetadataResponseTopic {
        let error = match self.view.image.topics().by_id(topic_id) {
            Some(topic) if self.allows(Operation::Describe, topic.name()) => {
                return self.topic(topic);
            }
            Some(_) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            None => ErrorCode::UNKNOWN_TOPIC_ID,
        };
        MetadataResponseTopic {
            error_code: error.0,
            name: (self.version < NULLABLE_NAMES).then(|| "".into()),
            topic_id,
            ..MetadataResponseTopic::default()
        }
    }

    fn by_name(self, name: &str) -> MetadataResponseTopic {
        let failed = |error: ErrorCode, is_internal| MetadataResponseTopic {
            error_code: error.0,
            name: Some(name.into()),
            is_internal,
            ..MetadataResponseTopic::default()
        };
        // Authorize first, so that the error does not reveal whether the topic exists.
        if !self.allows(Operation::Describe, name) {
            return failed(ErrorCode::TOPIC_AUTHORIZATION_FAILED, false);
        }
        if let Some(topic) = self.view.image.topics().by_name(name) {
            return self.topic(topic);
        }
        if self.auto_creates
            && !self.access.allows_on_cluster_quietly(Operation::Create)
            && !self.allows(Operation::Create, name)
        {
            return failed(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                is_internal_topic(name),
            );
        }
        let error = match is_topic_name(name) {
            true => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            false => ErrorCode::INVALID_TOPIC_EXCEPTION,
        };
        MetadataResponseTopic {
            topic_authorized_operations: self.operations(name),
            ..failed(error, is_internal_topic(name))
        }
    }

    fn allows(self, operation: Operation, topic: &str) -> bool {
        self.access.allows(operation, ResourceType::Topic, topic)
    }

    fn operations(self, topic: &str) -> i32 {
        match self.with_operations {
            true => self.access.operations(ResourceType::Topic, topic),
            false => i32::MIN,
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
            topic_authorized_operations: self.operations(topic.name()),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_request_deduplicates_repeated_topics() {
        let topic = |(id, name): (u8, &str)| MetadataRequestTopic {
            topic_id: Uuid::from_bytes([id; 16]),
            name: Some(name.into()),
            ..Default::default()
        };
        let topics = [(0, "a"), (0, "b"), (1, "c"), (0, "a"), (1, "d")].map(topic);
        assert!(distinct(&topics).eq(&topics[..3]));
    }
}
