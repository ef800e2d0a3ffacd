use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponsePartition, MetadataResponseTopic,
};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, PartitionIndex, SmallString, Uuid};

use super::{Admin, ClusterDescription};
use crate::call::{Call, Effect, Verdict};
use crate::client::{Client, Route};
use crate::error::ItemError;
use crate::metadata::{Cluster, NAMES_CONTROLLER};
use crate::retry::Deadline;
use crate::types::broker_ids;
use crate::{ClientError, TopicPartition};

/// The topics to describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicSelection {
    /// Every topic that the client is authorized to describe.
    All,
    /// The named topics.
    Named(Vec<SmallString>),
}

impl TopicSelection {
    /// Selects topics by name.
    pub fn named<T: Into<SmallString>>(names: impl IntoIterator<Item = T>) -> Self {
        Self::Named(names.into_iter().map(Into::into).collect())
    }
}

/// Options of [`Admin::describe_topics`].
#[derive(Clone, Debug, Default)]
pub struct DescribeTopicsOptions {
    /// The call's timeout; `default_api_timeout` if `None`.
    pub timeout: Option<Duration>,
    /// Whether [`TopicSelection::All`] includes internal topics such as `__consumer_offsets`. Named
    /// topics are always described.
    pub include_internal: bool,
}

/// One broker's view of the cluster and its topics. Both come from the same response, so they are
/// consistent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMetadata {
    /// The cluster and its live brokers.
    pub cluster: ClusterDescription,
    /// The requested topics.
    pub topics: BTreeMap<SmallString, Result<TopicDescription, ItemError>>,
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// The topic's name.
    pub name: SmallString,
    /// The topic id, if the server reports it.
    pub id: Option<Uuid>,
    /// Whether the topic is internal.
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<PartitionDescription>,
}

impl TopicDescription {
    /// Iterates over the partitions, each with its [`TopicPartition`].
    pub fn topic_partitions(
        &self,
    ) -> impl Iterator<Item = (TopicPartition, &PartitionDescription)> {
        self.partitions.iter().map(|partition| {
            (
                TopicPartition::new(self.name.clone(), partition.index),
                partition,
            )
        })
    }
}

/// A partition's leader and replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition index.
    pub index: PartitionIndex,
    /// The leader, or `None` if the partition is offline.
    pub leader: Option<BrokerId>,
    /// The leader epoch, if the server reports it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The assigned replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are in sync.
    pub isr: Vec<BrokerId>,
    /// The offline replicas.
    pub offline: Vec<BrokerId>,
    /// The eligible leader replicas (KIP-966), if the server reports them.
    pub elr: Option<Vec<BrokerId>>,
    /// The last known eligible leader replicas (KIP-966), if the server reports them.
    pub last_known_elr: Option<Vec<BrokerId>>,
    /// The partition's error, such as LEADER_NOT_AVAILABLE.
    pub error: Option<ErrorCode>,
}

impl PartitionDescription {
    /// Returns the first replica of the assignment.
    pub fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
    }

    /// Whether the preferred replica is the current leader.
    pub fn is_led_by_preferred(&self) -> bool {
        self.leader.is_some() && self.leader == self.preferred_leader()
    }

    /// The replicas that are not in the ISR.
    pub fn out_of_sync(&self) -> impl Iterator<Item = BrokerId> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|id| !self.isr.contains(id))
    }

    /// Whether any assigned replica is missing from the ISR.
    pub fn is_under_replicated(&self) -> bool {
        self.out_of_sync().next().is_some()
    }
}

impl Admin {
    /// Describes the leaders, replicas and ISRs of topics, from one broker's metadata.
    pub async fn describe_topics(
        &self,
        topics: &TopicSelection,
        options: DescribeTopicsOptions,
    ) -> Result<BTreeMap<SmallString, Result<TopicDescription, ItemError>>, ClientError> {
        Ok(self.metadata(topics, options).await?.topics)
    }

    /// Describes the cluster and topics, from one broker's metadata.
    pub async fn metadata(
        &self,
        topics: &TopicSelection,
        options: DescribeTopicsOptions,
    ) -> Result<ClusterMetadata, ClientError> {
        let deadline = self.deadline(options.timeout);
        let mut metadata = metadata(&self.client, topics, deadline).await?;
        if *topics == TopicSelection::All && !options.include_internal {
            let is_internal = |topic: &TopicDescription| topic.internal;
            let known = &mut metadata.topics;
            known.retain(|_, topic| !topic.as_ref().is_ok_and(is_internal));
        }
        Ok(metadata)
    }
}

/// Describes the cluster and topics, internal ones included.
pub(crate) async fn metadata(
    client: &Client,
    topics: &TopicSelection,
    deadline: Deadline,
) -> Result<ClusterMetadata, ClientError> {
    metadata_from(client, Route::Discovery, topics, deadline).await
}

/// Like [`metadata`], but `route` selects the broker that receives the Metadata request.
pub(crate) async fn metadata_from(
    client: &Client,
    route: Route,
    topics: &TopicSelection,
    deadline: Deadline,
) -> Result<ClusterMetadata, ClientError> {
    let call = Call::new(route, Effect::Read, deadline);
    let reply = call
        .make(
            client,
            |version, _timeout_ms| metadata_request(topics, version),
            |_version, response| Verdict::of(response.error_code),
        )
        .await?;
    let mut response = reply.response;
    ClientError::check::<MetadataRequest>(&reply.server, response.error_code, None)?;
    if NAMES_CONTROLLER.contains(reply.version) {
        client.learned(Cluster::from_response(&reply.server, &response));
    }
    let known = std::mem::take(&mut response.topics).into_iter();
    let mut described: BTreeMap<_, _> = known.filter_map(described).collect();
    if let TopicSelection::Named(names) = topics {
        let mut named = placeholders(names);
        for name in names {
            if let Some(topic) = described.remove(name) {
                named.insert(name.clone(), topic);
            } else if reply.version < AUTO_CREATE_FLAG_VERSION {
                // The request covered all topics, so this one does not exist.
                let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                named.insert(
                    name.clone(),
                    Err(ItemError {
                        code,
                        message: None,
                    }),
                );
            }
        }
        described = named;
    }
    Ok(ClusterMetadata {
        cluster: ClusterDescription::from(response),
        topics: described,
    })
}

/// The first Metadata version that can disable automatic topic creation.
const AUTO_CREATE_FLAG_VERSION: i16 = 4;

fn metadata_request(topics: &TopicSelection, version: i16) -> MetadataRequest {
    let allow_auto_topic_creation = version < AUTO_CREATE_FLAG_VERSION;
    let topics = match topics {
        TopicSelection::Named(names) if !allow_auto_topic_creation => {
            let names = names.iter().map(|name| MetadataRequestTopic {
                name: Some(name.clone()),
                ..Default::default()
            });
            Some(names.collect())
        }
        // In version 0, an empty list means all topics.
        _ if version == 0 => Some(Vec::new()),
        _ => None,
    };
    MetadataRequest {
        topics,
        allow_auto_topic_creation,
        ..Default::default()
    }
}

fn described(
    topic: MetadataResponseTopic,
) -> Option<(SmallString, Result<TopicDescription, ItemError>)> {
    let name = topic.name?;
    if let Err(error) = ItemError::check(topic.error_code, None) {
        return Some((name, Err(error)));
    }
    let mut partitions: Vec<_> = topic.partitions.iter().map(described_partition).collect();
    partitions.sort_by_key(|partition| partition.index);
    let id = (!topic.topic_id.is_zero()).then_some(topic.topic_id);
    let internal = topic.is_internal;
    Some((
        name.clone(),
        Ok(TopicDescription {
            name,
            id,
            internal,
            partitions,
        }),
    ))
}

fn described_partition(partition: &MetadataResponsePartition) -> PartitionDescription {
    PartitionDescription {
        index: PartitionIndex(partition.partition_index),
        leader: BrokerId(partition.leader_id).known(),
        leader_epoch: (partition.leader_epoch >= 0).then_some(LeaderEpoch(partition.leader_epoch)),
        replicas: broker_ids(&partition.replica_nodes),
        isr: broker_ids(&partition.isr_nodes),
        offline: broker_ids(&partition.offline_replicas),
        elr: None,
        last_known_elr: None,
        error: ErrorCode(partition.error_code).ok().err(),
    }
}

/// Creates a result map in which each name has a "missing from the response" error. The caller
/// overwrites the entries that the response contains.
pub(super) fn placeholders<'a, T>(
    names: impl IntoIterator<Item = &'a SmallString>,
) -> BTreeMap<SmallString, Result<T, ItemError>> {
    names
        .into_iter()
        .map(|name| (name.clone(), Err(ItemError::left_out())))
        .collect()
}
