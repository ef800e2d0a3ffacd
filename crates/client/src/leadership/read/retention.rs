//! Compares the logs of a follower with those of its leaders, to find its [`Gap`]s.
//!
//! Each stage reads only the partitions that the previous one has left:
//!
//! | Partitions | Reads |
//! | --- | --- |
//! | All | Both log starts, which brokers serve from memory |
//! | The follower starts later | Its topic configs, and a lookup by timestamp on the leader |
//! | It lacks a covered record | Its size and first timestamp, and the leader's log start |

mod covered;
mod error;
mod logs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_plan::{Cluster, Gap, LogLimits};
use klamm_protocol::{BrokerId, SmallString};
use tokio::task::JoinSet;

use self::covered::first_covered;
pub(crate) use self::error::LogError;
use self::logs::{EARLIEST, LATEST, Logs, StartResults, Unreadable};
use super::view::evidence_timeout;
use crate::leadership::session::with_own_pool;
use crate::{Admin, AlterReassignmentsOptions, ConfigSource, ErrorCode, ItemError, TopicPartition};

/// The compared partitions, by the broker that has their reference logs: usually the leader.
pub(crate) type References = BTreeMap<BrokerId, Vec<TopicPartition>>;

/// A comparison of one follower's logs.
#[derive(Clone, Copy)]
pub(crate) struct LogQuery {
    pub(crate) follower: BrokerId,
    pub(crate) now_ms: i64,
    pub(crate) topic_configs: TopicConfigs,
}

/// When a comparison reads the configs of a topic. While ZooKeeper is down, each such request
/// blocks one of the broker's request handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicConfigs {
    /// For a check that is scheduled.
    Never,
    /// Only for a later log start, and once ZooKeeper has responded. An election may be scheduled.
    AfterProbe,
    Always,
}

/// The result of a [`LogQuery`].
#[derive(Debug, Default)]
pub(crate) struct LogReport {
    /// Sorted by partition.
    pub(crate) gaps: Vec<Gap>,
    /// Why some partitions were not compared.
    pub(crate) failure: Option<LogError>,
    /// The partitions for which a broker has returned an error. They have no gap.
    pub(crate) unreadable: Unreadable,
}

/// A replica that starts later than its reference.
struct LateReplica {
    /// From the reference's log start to its own.
    missing: Range<i64>,
    limits: LogLimits,
}

type ReferenceLogs = Vec<(Logs, Vec<TopicPartition>)>;
type LateReplicas = BTreeMap<TopicPartition, LateReplica>;
type Starts = BTreeMap<TopicPartition, i64>;
type MissingOffsets = BTreeMap<TopicPartition, Range<i64>>;

impl LogQuery {
    /// Returns a future that compares the logs, and can be spawned. A failure of one reference or
    /// partition does not hide the gaps that the others show.
    pub(crate) fn run(
        self,
        admin: &Admin,
        cluster: &Cluster,
        references: References,
    ) -> impl Future<Output = LogReport> + Send + use<> {
        let follower = Logs::new(admin, cluster, self.follower);
        let references: Vec<_> = references
            .into_iter()
            .map(|(id, partitions)| (Logs::new(admin, cluster, id), partitions))
            .collect();
        let admin = admin.clone();

        async move {
            let mut report = LogReport::default();
            let result = self
                .compare(&admin, follower, references, &mut report)
                .await;
            report.keep(result);
            report.gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
            report
        }
    }

    async fn compare(
        self,
        admin: &Admin,
        follower: Logs,
        references: ReferenceLogs,
        report: &mut LogReport,
    ) -> Result<(), LogError> {
        let later = later_starts(&follower, references, report).await?;
        let partitions = later.iter().flat_map(|(_, starts)| starts.keys());
        let topics: BTreeSet<_> = partitions.map(|name| name.topic.clone()).collect();
        if topics.is_empty() {
            return Ok(());
        }

        self.require_topic_configs(admin).await?;
        let mut limits = BTreeMap::new();
        for (topic, result) in follower.topic_limits(&topics).await? {
            match result {
                Ok((own, _)) if own.is_comparable() => limits.extend([(topic, own)]),
                Ok(_) => {}
                Err(error) if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
                Err(error) => report.fail(follower.topic_failure(&topic, &error)),
            }
        }

        let mut searches = JoinSet::new();
        for (leader, starts) in later {
            let replicas = starts.into_iter().filter_map(|(name, missing)| {
                let limits = *limits.get(&name.topic)?;
                Some((name, LateReplica { missing, limits }))
            });
            searches.spawn(self.find_gaps(follower.clone(), leader, replicas.collect()));
        }

        for result in searches.join_all().await {
            if let Some(found) = report.keep(result) {
                report.gaps.extend(found.gaps);
                report.unreadable.extend(found.unreadable);
                report.failure = report.failure.take().max(found.failure);
            }
        }
        Ok(())
    }

    /// Fails if a request for topic configs could block a request handler.
    async fn require_topic_configs(self, admin: &Admin) -> Result<(), LogError> {
        match self.topic_configs {
            TopicConfigs::Always => Ok(()),
            TopicConfigs::AfterProbe => probe_zookeeper(admin).await,
            TopicConfigs::Never => Err(LogError::Denied(
                "it starts later than its leaders, and the topic configs were not read".to_owned(),
            )),
        }
    }

    async fn find_gaps(
        self,
        follower: Logs,
        leader: Logs,
        replicas: LateReplicas,
    ) -> Result<LogReport, LogError> {
        let mut report = LogReport::default();
        let mut gaps = BTreeMap::new();
        for (name, covered) in first_covered(&leader, &replicas, self.now_ms, &mut report).await? {
            let partition = (name.topic.clone(), name.partition.0);
            let start = replicas[&name].missing.end;
            let gap = Gap::find(self.follower, partition, covered, start, self.now_ms);
            gaps.extend(gap.map(|gap| (name, gap)));
        }

        let unreadable = &mut report.unreadable;
        let mut limited = gaps.clone();
        limited.retain(|name, _| replicas[name].limits.has_size_limit());
        let sizes = follower.sizes(&limited, unreadable).await?;
        gaps.retain(|name, _| {
            let size = sizes.get(name);
            size.is_none_or(|&size| !replicas[name].limits.is_full(size))
        });

        // The missing records precede the follower's first one, so they expire no later. Only the
        // message depends on this lookup.
        let ignored = &mut Unreadable::new();
        let first = follower.look_up(&gaps, |_| 0, ignored).await;
        let first = first.unwrap_or_default();

        // The leader may have deleted the records since the first lookup.
        let starts = leader.look_up(&gaps, |_| EARLIEST, unreadable).await?;
        for (name, mut gap) in gaps {
            let is_deleted = starts
                .get(&name)
                .is_some_and(|start| start.offset >= gap.offsets.end);
            if is_deleted || unreadable.contains_key(&name) {
                continue;
            }

            let newest_ms = first.get(&name).map_or(self.now_ms, |own| own.timestamp_ms);
            let limits = replicas[&name].limits;
            gap.ends_in = limits.time_to_expiry(newest_ms, self.now_ms);
            report.gaps.push(gap);
        }
        Ok(report)
    }

    /// Returns the follower's replicated partitions that a default of `compact` may have compacted.
    /// Compaction leaves both ends of a log in place, so only a log that is known to be empty, or
    /// to have its own policy, is ruled out. Returns `None` while that default still applies.
    pub(crate) async fn compactable(
        self,
        admin: &Admin,
        cluster: &Cluster,
    ) -> Option<Vec<TopicPartition>> {
        let mut hosted = BTreeMap::<_, &SmallString>::new();
        for (name, _, partition) in cluster.partitions() {
            if partition.replicas.len() > 1 && partition.replicas.contains(&self.follower) {
                hosted.insert(TopicPartition::new(name.clone(), partition.index), name);
            }
        }

        let logs = Logs::new(admin, cluster, self.follower);
        let topics = hosted.values().copied().cloned().collect();
        if self.topic_configs == TopicConfigs::Always
            && let Ok(described) = logs.topic_limits(&topics).await
        {
            let mut own_policies = BTreeSet::new();
            for (topic, result) in described {
                match result {
                    Ok((_, Some(ConfigSource::DynamicTopic))) => own_policies.extend([topic]),
                    Ok((limits, _)) if limits.compacts() => return None,
                    _ => {}
                }
            }
            hosted.retain(|_, topic| !own_policies.contains(*topic));
        }

        let ignored = &mut Unreadable::new();
        let starts = logs.look_up(&hosted, |_| EARLIEST, ignored).await;
        let ends = logs.look_up(&hosted, |_| LATEST, ignored).await;
        if let (Ok(starts), Ok(ends)) = (starts, ends) {
            hosted.retain(|name, _| !ends.contains_key(name) || starts.get(name) != ends.get(name));
        }
        Some(hosted.into_keys().collect())
    }
}

impl LogReport {
    /// Returns the value of `result`, or records its error.
    fn keep<T>(&mut self, result: Result<T, LogError>) -> Option<T> {
        result.map_err(|error| self.fail(error)).ok()
    }

    /// Keeps the most severe error, so that a denial hides no failure.
    pub(crate) fn fail(&mut self, error: LogError) {
        self.failure = self.failure.take().max(Some(error));
    }

    fn keep_starts(&mut self, results: StartResults) -> Starts {
        let mut starts = Starts::new();
        for (name, result) in results {
            match result {
                Ok(start) => starts.extend([(name, start.offset.0)]),
                Err(cause) => self.unreadable.extend([(name, cause)]),
            }
        }
        starts
    }
}

/// Fails unless ZooKeeper responds. The controller serves a reassignment of no partitions on its
/// event thread, so that this request waits for ZooKeeper without holding a request handler.
async fn probe_zookeeper(admin: &Admin) -> Result<(), LogError> {
    // Responses are ordered, so a request that waits must not share the command's connections.
    let separate = Admin {
        client: with_own_pool(&admin.client),
    };
    let options = AlterReassignmentsOptions {
        timeout: Some(evidence_timeout(admin)),
        allow_replication_factor_change: true,
    };

    let nothing = BTreeMap::new();
    let result = separate.alter_partition_reassignments(&nothing, options);
    let text = "it starts later than its leaders, and the topic configs were not read, because a \
                test of ZooKeeper has failed";
    result
        .await
        .map(drop)
        .map_err(|error| LogError::new(text, &error))
}

/// Whether a topic's configs are unavailable for a harmless reason: the topic has been deleted, or
/// the user lacks a permission that an election does not require.
pub(crate) fn is_unavailable_topic(error: &ItemError) -> bool {
    matches!(
        error.code,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

/// Returns each reference with the offsets that it has before the follower's log starts.
async fn later_starts(
    follower: &Logs,
    references: ReferenceLogs,
    report: &mut LogReport,
) -> Result<Vec<(Logs, MissingOffsets)>, LogError> {
    // The follower is read first, because a leader's log start can only advance meanwhile.
    let all = references
        .iter()
        .flat_map(|(_, partitions)| partitions)
        .cloned()
        .collect();
    let own = report.keep_starts(follower.starts(all).await?);

    let mut reads = JoinSet::new();
    for (leader, mut partitions) in references {
        // A log that starts at offset 0 has deleted nothing.
        partitions.retain(|name| own.get(name).is_some_and(|&start| start > 0));
        reads.spawn(async move { Ok((leader.starts(partitions).await?, leader)) });
    }

    let mut later = Vec::new();
    for result in reads.join_all().await {
        let Some((results, leader)) = report.keep(result) else {
            continue;
        };
        let starts = report
            .keep_starts(results)
            .into_iter()
            .filter_map(|(name, leader_start)| {
                let start = *own.get(&name)?;
                (start > leader_start).then_some((name, leader_start..start))
            });
        later.push((leader, starts.collect()));
    }
    Ok(later)
}
