//! The requests of a comparison of logs. No request is sent for an empty list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use klamm_plan::{Cluster, LogLimits, RecordSearch, TimedOffset};
use klamm_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};
use klamm_protocol::{BrokerId, SmallString};

use super::error::{Cause, LogError};
use crate::leadership::read::view::{describe_log_dirs, evidence_timeout, pinned};
use crate::leadership::{session, topic_partition};
use crate::raw::{Call, Effect, Route, Verdict, by_topic};
use crate::{
    Admin, ConfigResource, ConfigSource, DescribeConfigsOptions, ErrorCode, ItemError,
    PartitionError, ReplicaOffset, ReplicaOffsetKind, ServerAddress, TopicPartition,
};

/// The first ListOffsets version that can find the newest record.
const NEWEST_VERSION: i16 = 7;

/// The timestamp that stands for the local log start, and the first version that has it (KIP-405).
const LOCAL_START: i64 = -4;
const LOCAL_START_VERSION: i16 = 8;

/// The replica id for which a follower serves ListOffsets too.
const DEBUGGING_REPLICA: i32 = -2;

/// A request gets the time of an ordinary read for each of its lookups, up to this number. Cached
/// segments can make a broker seem fast, and a request that has timed out still blocks a handler.
const MAX_TIMEOUT_FACTOR: usize = 6;

pub(super) type OffsetResults = BTreeMap<TopicPartition, Result<ReplicaOffset, PartitionError>>;

/// The partitions for which a broker has returned an error.
pub(super) type Unreadable = BTreeMap<TopicPartition, PartitionError>;

/// A topic's limits, and the source of its cleanup policy.
type TopicLimits = Result<(LogLimits, Option<ConfigSource>), ItemError>;

/// The logs of one broker. An error is the reason why they are not verified.
#[derive(Clone)]
pub(super) struct Logs {
    broker: BrokerId,
    address: Option<ServerAddress>,
    admin: Option<Admin>,
}

impl Logs {
    pub(super) fn new(admin: &Admin, cluster: &Cluster, broker: BrokerId) -> Self {
        let address: Option<ServerAddress> = cluster
            .addresses
            .get(&broker)
            .and_then(|text| text.parse().ok());
        let pin = |address| pinned(admin, address, evidence_timeout(admin));
        Self {
            broker,
            admin: address.clone().map(pin),
            address,
        }
    }

    pub(super) fn broker(&self) -> BrokerId {
        self.broker
    }

    /// Returns these logs on a connection of their own. That of `earlier` is kept if it has the
    /// same address.
    pub(super) fn isolated(&self, earlier: Option<Self>) -> Self {
        if let Some(earlier) = earlier.filter(|earlier| earlier.address == self.address) {
            return earlier;
        }

        let admin = self.admin.as_ref().map(|admin| Admin {
            client: session::isolated(&admin.client),
        });
        Self {
            admin,
            ..self.clone()
        }
    }

    pub(super) async fn starts(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<OffsetResults, LogError> {
        self.offsets(partitions, ReplicaOffsetKind::LogStart).await
    }

    pub(super) async fn offsets(
        &self,
        partitions: Vec<TopicPartition>,
        kind: ReplicaOffsetKind,
    ) -> Result<OffsetResults, LogError> {
        if partitions.is_empty() {
            return Ok(OffsetResults::new());
        }

        let admin = self.admin()?;
        let timeout = admin.deadline(None).total();
        let results = admin
            .replica_offsets(self.broker, &partitions, kind, timeout)
            .await;
        results.map_err(|error| self.failure("the log starts", &error))
    }

    /// Returns the first offset that each log has on the broker's own disk, like [`Self::look_up`].
    pub(super) async fn local_starts(
        &self,
        partitions: Vec<TopicPartition>,
        unreadable: &mut Unreadable,
    ) -> Result<BTreeMap<TopicPartition, TimedOffset>, LogError> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }

        let lookups = partitions
            .into_iter()
            .map(|name| (name, LOCAL_START))
            .collect();
        self.look_up(&lookups, unreadable).await
    }

    /// Looks up a timestamp in each partition, with one request. The result omits a partition whose
    /// lookup finds no record, and one that this adds to `unreadable`.
    pub(super) async fn look_up(
        &self,
        lookups: &BTreeMap<TopicPartition, i64>,
        unreadable: &mut Unreadable,
    ) -> Result<BTreeMap<TopicPartition, TimedOffset>, LogError> {
        let mut responses = BTreeMap::new();
        for topic in self.list_offsets(lookups).await?.topics {
            for found in topic.partitions {
                let name = TopicPartition::new(topic.name.clone(), found.partition_index);
                responses.insert(name, found);
            }
        }

        let mut records = BTreeMap::new();
        for name in lookups.keys() {
            match found_record(responses.get(name)) {
                Ok(record) => records.extend(record.map(|record| (name.clone(), record))),
                Err(mut error) => {
                    // Otherwise, the follower that is being compared would seem to be at fault.
                    let place = format!("in a lookup by timestamp on broker {}", self.broker);
                    error.message = Some(place.into());
                    unreadable.insert(name.clone(), error);
                }
            }
        }
        Ok(records)
    }

    async fn list_offsets(
        &self,
        lookups: &BTreeMap<TopicPartition, i64>,
    ) -> Result<ListOffsetsResponse, LogError> {
        let partition = |partition_index, &timestamp| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let topics: Vec<_> = by_topic(lookups, partition)
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic {
                name,
                partitions,
                ..Default::default()
            })
            .collect();
        let request = |_version, timeout_ms| ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA,
            topics: topics.clone(),
            timeout_ms,
            ..Default::default()
        };

        let admin = self.admin()?;
        let timeout = admin.deadline(None).total() * lookups.len().min(MAX_TIMEOUT_FACTOR) as u32;
        let client = admin
            .client
            .configured(|config| config.request_timeout = timeout);

        let mut call = Call::new(Route::Any, Effect::Read, admin.deadline(Some(timeout)));
        call.is_polled = true;
        if lookups.values().any(|&ms| ms == RecordSearch::NEWEST) {
            call = call.needing(NEWEST_VERSION, "finding the newest record");
        } else if lookups.values().any(|&ms| ms == LOCAL_START) {
            call = call.needing(LOCAL_START_VERSION, "reading the local log start");
        }

        let reply = call.make(&client, request, |_, _| Verdict::Take).await;
        reply.map(|reply| reply.response).map_err(|error| {
            let what = format_args!(
                "a lookup by timestamp has failed on broker {}, which has the reference log (if \
                 its disk is slow, raise --timeout)",
                self.broker
            );
            LogError::new(what, &error)
        })
    }

    /// Returns the size of each partition's log in bytes, or adds the partition to `unreadable`.
    pub(super) async fn sizes<T>(
        &self,
        partitions: &BTreeMap<TopicPartition, T>,
        unreadable: &mut Unreadable,
    ) -> Result<BTreeMap<TopicPartition, i64>, LogError> {
        let mut sizes = BTreeMap::new();
        if partitions.is_empty() {
            return Ok(sizes);
        }

        let topics = by_topic(partitions, |index, _| index)
            .into_iter()
            .map(|(topic, partitions)| DescribableLogDirTopic {
                topic,
                partitions: partitions.into(),
                ..Default::default()
            })
            .collect();
        let dirs = describe_log_dirs(self.admin()?, Some(topics)).await;
        let dirs = dirs.map_err(|error| self.failure("the log sizes", &error))?;

        for (id, bytes) in dirs.into_iter().flat_map(|dir| dir.replicas) {
            sizes.insert(topic_partition(&id), bytes.try_into().unwrap_or(i64::MAX));
        }
        for name in partitions.keys().filter(|name| !sizes.contains_key(name)) {
            let error = PartitionError {
                code: ErrorCode::REPLICA_NOT_AVAILABLE,
                message: Some(
                    format!("DescribeLogDirs of broker {} does not list it", self.broker).into(),
                ),
            };
            unreadable.insert(name.clone(), error);
        }
        Ok(sizes)
    }

    pub(super) async fn topic_limits(
        &self,
        topics: &BTreeSet<SmallString>,
    ) -> Result<BTreeMap<SmallString, TopicLimits>, LogError> {
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }

        let resources: Vec<_> = topics.iter().cloned().map(ConfigResource::topic).collect();
        let options = DescribeConfigsOptions {
            keys: Some(LogLimits::KEYS.map(Into::into).into()),
            ..Default::default()
        };
        let described = self.admin()?.poll_topic_configs(&resources, &options).await;
        let described = described.map_err(|error| self.failure("the topic configs", &error))?;

        let mut results = BTreeMap::new();
        for (topic, configs) in described {
            let result = configs.map(|configs| {
                let limits = LogLimits::of_topic(|key| configs.get(key)?.value.as_deref());
                let policy_source = configs.get("cleanup.policy").map(|entry| entry.source);
                (limits, policy_source)
            });
            results.insert(topic.name, result);
        }
        Ok(results)
    }

    fn admin(&self) -> Result<&Admin, LogError> {
        self.admin
            .as_ref()
            .ok_or_else(|| LogError::faulty(self.broker))
    }

    fn failure(&self, subject: impl Display, cause: &impl Cause) -> LogError {
        let what = format_args!("failed to read {subject} on broker {}", self.broker);
        LogError::new(what, cause)
    }

    pub(super) fn topic_failure(&self, topic: &str, error: &ItemError) -> LogError {
        self.failure(format!("the retention of topic {topic}"), error)
    }
}

/// Interprets the `response` to a lookup. Only an explicit response shows that it has no result.
fn found_record(
    response: Option<&ListOffsetsPartitionResponse>,
) -> Result<Option<TimedOffset>, PartitionError> {
    let response = response.ok_or_else(PartitionError::left_out)?;

    // Before Kafka 4.0, a topic can have a message format without timestamps.
    if response.error_code == ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT.0 {
        return Ok(None);
    }
    PartitionError::check(response.error_code, None)?;

    Ok((response.offset >= 0).then_some(TimedOffset {
        offset: response.offset,
        timestamp_ms: response.timestamp,
    }))
}
