//! The requests of a comparison of logs. No request is sent for an empty list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use klamm_plan::{Cluster, LogLimits, TimedOffset};
use klamm_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};
use klamm_protocol::{BrokerId, SmallString};

use super::error::{Cause, LogError};
use crate::ReplicaOffsetKind::LogStart;
use crate::leadership::read::view::{describe_log_dirs, evidence_timeout, pinned};
use crate::leadership::topic_partition;
use crate::raw::{Call, Effect, Route, Verdict, by_topic};
use crate::{
    Admin, ConfigResource, ConfigSource, DescribeConfigsOptions, ErrorCode, ItemError,
    PartitionError, ReplicaOffset, TopicPartition,
};

/// The ListOffsets timestamps that stand for the two ends of a log.
pub(super) const EARLIEST: i64 = -2;
pub(super) const LATEST: i64 = -1;

/// The timestamp that stands for the record with the largest one (KIP-734), and its first version.
pub(super) const NEWEST: i64 = -3;
const NEWEST_VERSION: i16 = 7;

/// The replica id for which a follower serves ListOffsets too.
const DEBUGGING_REPLICA: i32 = -2;

/// The lookups in one request. Each reads an old segment, and blocks a request handler meanwhile.
const MAX_LOOKUPS: usize = 50;

pub(super) type StartResults = BTreeMap<TopicPartition, Result<ReplicaOffset, PartitionError>>;

/// The partitions for which a broker has returned an error.
pub(super) type Unreadable = BTreeMap<TopicPartition, PartitionError>;

/// A topic's limits, and the source of its cleanup policy.
type TopicLimits = Result<(LogLimits, Option<ConfigSource>), ItemError>;

/// The logs of one broker. An error is the reason why they are not verified.
#[derive(Clone)]
pub(super) struct Logs {
    broker: BrokerId,
    admin: Option<Admin>,
}

impl Logs {
    pub(super) fn new(admin: &Admin, cluster: &Cluster, broker: BrokerId) -> Self {
        let address = cluster
            .addresses
            .get(&broker)
            .and_then(|text| text.parse().ok());
        let admin = address.map(|address| pinned(admin, address, evidence_timeout(admin)));
        Self { broker, admin }
    }

    pub(super) async fn starts(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<StartResults, LogError> {
        if partitions.is_empty() {
            return Ok(StartResults::new());
        }

        let admin = self.admin()?;
        let timeout = admin.deadline(None).total();
        let results = admin
            .replica_offsets(self.broker, &partitions, LogStart, timeout)
            .await;
        results.map_err(|error| self.failure("the log starts", &error))
    }

    /// Finds the first record of each partition whose timestamp is at least `timestamp`. The result
    /// omits a partition without such a record, and one that this adds to `unreadable`.
    pub(super) async fn look_up<T>(
        &self,
        partitions: &BTreeMap<TopicPartition, T>,
        timestamp: impl Fn(&TopicPartition) -> i64,
        unreadable: &mut Unreadable,
    ) -> Result<BTreeMap<TopicPartition, TimedOffset>, LogError> {
        let lookups: Vec<_> = partitions
            .keys()
            .map(|name| (name, timestamp(name)))
            .collect();
        let mut responses = BTreeMap::new();
        for chunk in lookups.chunks(MAX_LOOKUPS) {
            for topic in self.list_offsets(chunk).await?.topics {
                for found in topic.partitions {
                    let name = TopicPartition::new(topic.name.clone(), found.partition_index);
                    responses.insert(name, found);
                }
            }
        }

        let mut records = BTreeMap::new();
        for (name, timestamp) in lookups {
            match found_record(responses.get(name), timestamp) {
                Ok(record) => records.extend(record.map(|record| (name.clone(), record))),
                Err(error) => unreadable.extend([(name.clone(), error)]),
            }
        }
        Ok(records)
    }

    async fn list_offsets(
        &self,
        lookups: &[(&TopicPartition, i64)],
    ) -> Result<ListOffsetsResponse, LogError> {
        let partition = |partition_index, timestamp| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let topics: Vec<_> = by_topic(lookups.iter().copied(), partition)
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
        let mut call = Call::new(Route::Any, Effect::Read, admin.deadline(None));
        if lookups.iter().any(|&(_, timestamp)| timestamp == NEWEST) {
            call = call.needing(NEWEST_VERSION, "finding the newest record");
        }
        match call
            .make(&admin.client, request, |_, _| Verdict::Take)
            .await
        {
            Ok(reply) => Ok(reply.response),
            Err(error) => Err(self.failure("the offsets", &error)),
        }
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

/// Interprets the `response` to a lookup of `timestamp`. Only an explicit response shows that the
/// log has no such record.
fn found_record(
    response: Option<&ListOffsetsPartitionResponse>,
    timestamp: i64,
) -> Result<Option<TimedOffset>, PartitionError> {
    let response = response.ok_or_else(PartitionError::left_out)?;
    PartitionError::check(response.error_code, None)?;

    match (response.offset, timestamp) {
        // Even an empty log has both ends.
        (..0, EARLIEST | LATEST) => Err(PartitionError::left_out()),
        (..0, _) => Ok(None),
        (offset, _) => Ok(Some(TimedOffset {
            offset,
            timestamp_ms: response.timestamp,
        })),
    }
}
