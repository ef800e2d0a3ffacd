//! The requests of a comparison of logs. No request is sent for an empty list.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use klamm_plan::{Cluster, LogLimits, TimedOffset};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use klamm_protocol::{BrokerId, SmallString};

use crate::ReplicaOffsetKind::LogStart;
use crate::call::{Call, Effect, Verdict};
use crate::client::Route;
use crate::leadership::read::profile::read_settings;
use crate::leadership::read::view::{evidence_timeout, pinned};
use crate::leadership::weights::{Samples, log_sizes};
use crate::types::by_topic;
use crate::{
    Admin, ConfigResource, ConfigSource, DescribeConfigsOptions, ErrorCode, PartitionError,
    ReplicaOffset, TopicPartition,
};

/// The ListOffsets timestamps that stand for the two ends of a log.
pub(super) const EARLIEST: i64 = -2;
pub(super) const LATEST: i64 = -1;

/// The replica id for which a follower serves ListOffsets too.
const DEBUGGING_REPLICA: i32 = -2;

/// The lookups in one request. Each reads an old segment, and blocks a request handler meanwhile.
const MAX_LOOKUPS: usize = 50;

pub(super) type StartResults = BTreeMap<TopicPartition, Result<ReplicaOffset, PartitionError>>;

/// The partitions for which a broker has returned an error.
pub(super) type Unreadable = BTreeMap<TopicPartition, PartitionError>;

/// A topic's limits, and the source of its cleanup policy.
type TopicLimits = Result<(LogLimits, Option<ConfigSource>), String>;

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
    ) -> Result<StartResults, String> {
        if partitions.is_empty() {
            return Ok(StartResults::new());
        }

        let admin = self.admin()?;
        let timeout = admin.deadline(None).total();
        let results = admin
            .replica_offsets(self.broker, &partitions, LogStart, timeout)
            .await;
        results.map_err(|error| self.failure("the log starts", error))
    }

    /// Finds the first record of each partition whose timestamp is at least `timestamp`. The result
    /// omits a partition without such a record, and one that this adds to `unreadable`.
    pub(super) async fn look_up<T>(
        &self,
        partitions: &BTreeMap<TopicPartition, T>,
        timestamp: impl Fn(&TopicPartition) -> i64,
        unreadable: &mut Unreadable,
    ) -> Result<BTreeMap<TopicPartition, TimedOffset>, String> {
        let lookups: Vec<_> = partitions
            .keys()
            .map(|name| (name, timestamp(name)))
            .collect();
        let mut records = BTreeMap::new();
        for chunk in lookups.chunks(MAX_LOOKUPS) {
            for topic in self.list_offsets(chunk).await?.topics {
                for found in topic.partitions {
                    let name = TopicPartition::new(topic.name.clone(), found.partition_index);
                    if !partitions.contains_key(&name) {
                        continue;
                    }

                    if let Err(error) = PartitionError::check(found.error_code, None) {
                        unreadable.insert(name, error);
                    } else if found.offset >= 0 {
                        let record = TimedOffset {
                            offset: found.offset,
                            timestamp_ms: found.timestamp,
                        };
                        records.insert(name, record);
                    }
                }
            }
        }
        Ok(records)
    }

    async fn list_offsets(
        &self,
        lookups: &[(&TopicPartition, i64)],
    ) -> Result<ListOffsetsResponse, String> {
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
        match call(admin)
            .make(&admin.client, request, |_, _| Verdict::Take)
            .await
        {
            Ok(reply) => Ok(reply.response),
            Err(error) => Err(self.failure("the offsets", error)),
        }
    }

    /// Returns the size of each partition's log in bytes, or adds the partition to `unreadable`.
    pub(super) async fn sizes<T>(
        &self,
        partitions: &BTreeMap<TopicPartition, T>,
        unreadable: &mut Unreadable,
    ) -> Result<Samples, String> {
        if partitions.is_empty() {
            return Ok(Samples::new());
        }

        let admin = self.admin()?;
        let names: Vec<_> = partitions.keys().cloned().collect();
        let sizes = log_sizes(admin, call(admin), &names).await;
        let sizes = sizes.map_err(|error| self.failure("the log sizes", error))?;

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
    ) -> Result<BTreeMap<SmallString, TopicLimits>, String> {
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }

        let resources: Vec<_> = topics.iter().cloned().map(ConfigResource::topic).collect();
        let options = DescribeConfigsOptions {
            keys: Some(LogLimits::KEYS.map(Into::into).into()),
            ..Default::default()
        };
        let described = self.admin()?.poll_topic_configs(&resources, &options).await;
        let described = described.map_err(|error| self.failure("the topic configs", error))?;

        let mut results = BTreeMap::new();
        for (topic, configs) in described {
            let result = match configs {
                Ok(configs) => {
                    let limits = LogLimits::of_topic(|key| configs.get(key)?.value.as_deref());
                    Ok((
                        limits,
                        configs.get("cleanup.policy").map(|entry| entry.source),
                    ))
                }
                Err(error) => Err(self.failure(format!("the retention of {topic}"), error)),
            };
            results.insert(topic.name, result);
        }
        Ok(results)
    }

    pub(super) async fn default_limits(&self) -> Result<LogLimits, String> {
        match read_settings(self.admin()?, self.broker).await {
            Ok(profile) => Ok(LogLimits::of_broker(&profile)),
            Err(cause) => Err(self.failure("the retention", cause)),
        }
    }

    fn admin(&self) -> Result<&Admin, String> {
        self.admin
            .as_ref()
            .ok_or_else(|| self.failure("the logs", "it is fenced or faulty"))
    }

    pub(super) fn failure(&self, subject: impl Display, cause: impl Display) -> String {
        format!(
            "failed to read {subject} on broker {}: {cause}",
            self.broker
        )
    }
}

fn call(pinned: &Admin) -> Call {
    Call::new(Route::Any, Effect::Read, pinned.deadline(None))
}
