//! Compares the logs of a follower with those of its leaders, to find its [`Gap`]s.
//!
//! Each stage reads only the partitions that the previous one has left:
//!
//! | Partitions | Reads |
//! | --- | --- |
//! | All | Both log starts, which brokers serve from memory |
//! | The follower starts later | Its topic configs, and [lookups] by timestamp on the leader |
//! | It lacks a covered record | Its size and first timestamp, and the leader's log start |

mod error;
mod logs;
mod lookups;
mod topic_configs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_plan::advice::is_internal_topic;
use klamm_plan::{Cluster, Gap, LogLimits, LookupLimit, UntimedReplica};
use klamm_protocol::{BrokerId, LeaderEpoch, SmallString, Uuid};
use tokio::task::JoinSet;

pub(crate) use self::error::{Cause, LogError};
use self::logs::{Logs, OffsetResults, Unreadable};
pub(crate) use self::lookups::Lookups;
pub(crate) use self::topic_configs::TopicConfigs;
use crate::leadership::session::Session;
use crate::{Admin, ConfigSource, ErrorCode, ItemError, ReplicaOffsetKind, TopicPartition};

/// The compared partitions, by the broker that has their reference logs: usually the leader.
pub(crate) type References = BTreeMap<BrokerId, Vec<TopicPartition>>;

/// A comparison of one follower's logs.
#[derive(Clone, Copy)]
pub(crate) struct LogQuery {
    pub(crate) follower: BrokerId,
    pub(crate) topic_configs: TopicConfigs,
}

/// The result of a [`LogQuery`].
#[derive(Debug, Default)]
pub(crate) struct LogReport {
    /// Sorted by partition.
    pub(crate) gaps: Vec<Gap>,
    /// The gaps in logs that [may have been full](LogLimits::may_have_been_full). They count only if
    /// the broker has another one.
    pub(crate) doubtful_gaps: Vec<Gap>,
    /// Sorted by partition.
    pub(crate) untimed: Vec<UntimedReplica>,
    /// Why some partitions were not compared.
    pub(crate) failure: Option<LogError>,
    /// The partitions for which a broker has returned an error. They have no gap.
    pub(crate) unreadable: Unreadable,
}

/// A replica that starts later than its reference.
#[derive(Clone)]
struct LateReplica {
    /// From the reference's log start to its own.
    missing: Range<i64>,
    limits: LogLimits,
    version: LogVersion,
}

/// A topic id and a leader epoch. While both last, a log only grows, or loses its oldest records.
type LogVersion = (Option<Uuid>, Option<LeaderEpoch>);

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
        let versions: BTreeMap<_, _> = references
            .values()
            .flatten()
            .map(|name| (name.clone(), log_version(cluster, name)))
            .collect();
        let references: Vec<_> = references
            .into_iter()
            .map(|(id, partitions)| (Logs::new(admin, cluster, id), partitions))
            .collect();
        let admin = admin.clone();

        async move {
            let mut report = LogReport::default();
            let result = self
                .compare(&admin, follower, references, &versions, &mut report)
                .await;
            report.keep(result);
            report.gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
            report.untimed.sort();
            report
        }
    }

    async fn compare(
        self,
        admin: &Admin,
        follower: Logs,
        references: ReferenceLogs,
        versions: &BTreeMap<TopicPartition, LogVersion>,
        report: &mut LogReport,
    ) -> Result<(), LogError> {
        let later = later_starts(&follower, references, report).await?;
        let partitions = later.iter().flat_map(|(_, starts)| starts.keys());
        let topics: BTreeSet<_> = partitions.map(|name| name.topic.clone()).collect();
        if topics.is_empty() {
            return Ok(());
        }

        self.topic_configs.permit(admin).await?;
        let mut limits = BTreeMap::new();
        for (topic, result) in follower.topic_limits(&topics).await? {
            match result {
                Ok((own, _)) => limits.extend([(topic, own)]),
                Err(error) if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
                Err(error) => report.fail(follower.topic_failure(&topic, &error)),
            }
        }

        let mut searches = JoinSet::new();
        for (leader, starts) in later {
            let replicas = starts.into_iter().filter_map(|(name, missing)| {
                let replica = LateReplica {
                    missing,
                    limits: *limits.get(&name.topic)?,
                    version: *versions.get(&name)?,
                };
                Some((name, replica))
            });
            let session = Session::of(admin).clone();
            searches.spawn(self.find_gaps(session, follower.clone(), leader, replicas.collect()));
        }

        for result in searches.join_all().await {
            if let Some(found) = report.keep(result) {
                report.gaps.extend(found.gaps);
                report.doubtful_gaps.extend(found.doubtful_gaps);
                report.untimed.extend(found.untimed);
                report.unreadable.extend(found.unreadable);
                report.failure = report.failure.take().max(found.failure);
            }
        }
        Ok(())
    }

    async fn find_gaps(
        self,
        session: Session,
        follower: Logs,
        leader: Logs,
        replicas: LateReplicas,
    ) -> Result<LogReport, LogError> {
        let mut report = LogReport::default();
        let Session { lookups, clock, .. } = &session;
        let searches = lookups.first_covered(&leader, &replicas, clock, &mut report);
        let searched = searches.await;
        let now_ms = clock.now_ms();

        let mut gaps = BTreeMap::new();
        let mut inconclusive = Vec::new();
        let mut untimed = Vec::new();
        for (name, covered) in searched {
            let start = replicas[&name].missing.end;
            let partition = (name.topic.clone(), name.partition.0);
            let gap = covered
                .record
                .and_then(|record| Gap::find(self.follower, partition, record, start, now_ms));

            match (gap, covered.limit) {
                (Some(gap), _) => gaps.extend([(name, gap)]),
                (None, Some(LookupLimit::HiddenRecords)) => inconclusive.push(name),
                (None, Some(LookupLimit::NoTimestamps)) => untimed.push(name),
                (None, None) => {}
            }
        }

        let compacted = inconclusive
            .iter()
            .filter(|name| replicas[*name].limits.compacts());
        let mut limited: BTreeMap<_, _> = gaps
            .keys()
            .chain(compacted)
            .chain(&untimed)
            .map(|name| (name.clone(), replicas[name].limits))
            .collect();
        limited.retain(|_, limits| limits.has_size_limit());
        let sizes = follower.sizes(&limited, &mut report.unreadable).await;
        let sizes = report.keep(sizes).unwrap_or_default();

        let doubtful = find_possibly_full(&leader, &limited, &sizes, &mut report).await;
        inconclusive.retain(|name| !doubtful.contains(name));
        if let Some((first, others)) = inconclusive.split_first() {
            report.fail(LogError::inconclusive(leader.broker(), first, others.len()));
        }

        let has_room = |name: &TopicPartition| match limited.get(name) {
            Some(limits) => sizes.get(name).is_some_and(|&size| !limits.is_full(size)),
            None => true,
        };
        gaps.retain(|name, _| has_room(name));
        untimed.retain(has_room);

        // The missing records precede the follower's first one, so they expire no later. Only the
        // message depends on this lookup.
        let whole_logs = gaps
            .keys()
            .map(|name| (name.clone(), replicas[name].own_log()))
            .collect();
        let ignored = &mut LogReport::default();
        let first = lookups
            .first_covered(&follower, &whole_logs, clock, ignored)
            .await;

        // The leader may have deleted the records since the first lookup.
        let suspects = gaps.keys().chain(&untimed).cloned().collect();
        let starts = report.keep_starts(leader.starts(suspects).await?);
        let is_still_later = |name: &TopicPartition| {
            let is_deleted = starts.get(name) >= Some(&replicas[name].missing.end);
            !is_deleted && !report.unreadable.contains_key(name)
        };
        gaps.retain(|name, _| is_still_later(name));
        untimed.retain(is_still_later);

        for name in untimed {
            let partition = (name.topic, name.partition.0);
            let replica = UntimedReplica::new(self.follower, partition);
            report.untimed.push(replica);
        }

        for (name, mut gap) in gaps {
            let own = first.get(&name).and_then(|covered| covered.record);
            let newest_ms = own.map(|own| own.timestamp_ms).filter(|&ms| ms >= 0);
            let limits = replicas[&name].limits;
            gap.ends_in = limits.time_to_expiry(newest_ms.unwrap_or(now_ms), now_ms);
            gap.is_deletable = limits.allows_deletion() && !is_internal_topic(&name.topic);

            if doubtful.contains(&name) {
                report.doubtful_gaps.push(gap);
            } else {
                report.gaps.push(gap);
            }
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
            && self.topic_configs.permit(admin).await.is_ok()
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

        let names: Vec<_> = hosted.keys().cloned().collect();
        let starts = logs.starts(names.clone()).await;
        let ends = logs.offsets(names, ReplicaOffsetKind::LogEnd).await;
        if let (Ok(starts), Ok(ends)) = (starts, ends) {
            hosted.retain(|name, _| match (starts.get(name), ends.get(name)) {
                (Some(Ok(start)), Some(Ok(end))) => start.offset != end.offset,
                _ => true,
            });
        }
        Some(hosted.into_keys().collect())
    }
}

impl LateReplica {
    /// Describes the replica's own log, so that a search finds its first record.
    fn own_log(&self) -> Self {
        Self {
            missing: self.missing.end..self.missing.end,
            limits: LogLimits::UNLIMITED,
            version: self.version,
        }
    }
}

impl LogReport {
    /// Makes gaps of the [doubtful](Self::doubtful_gaps) ones.
    pub(crate) fn confirm_gaps(&mut self) {
        self.gaps.append(&mut self.doubtful_gaps);
        self.gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
    }

    /// Returns the value of `result`, or records its error.
    fn keep<T>(&mut self, result: Result<T, LogError>) -> Option<T> {
        result.map_err(|error| self.fail(error)).ok()
    }

    /// Keeps the most severe error, so that a denial hides no failure.
    pub(crate) fn fail(&mut self, error: LogError) {
        self.failure = self.failure.take().max(Some(error));
    }

    fn keep_starts(&mut self, results: OffsetResults) -> Starts {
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

/// Returns the `limited` logs that [may have been full](LogLimits::may_have_been_full). The leader's
/// size is read only where the follower's is too small for that, and a failed read rules nothing out.
async fn find_possibly_full(
    leader: &Logs,
    limited: &BTreeMap<TopicPartition, LogLimits>,
    follower_sizes: &BTreeMap<TopicPartition, i64>,
    report: &mut LogReport,
) -> BTreeSet<TopicPartition> {
    let may_have_been_full = |name: &TopicPartition, sizes: &BTreeMap<_, i64>| {
        limited[name].may_have_been_full(sizes.get(name).copied().unwrap_or(i64::MAX))
    };

    let mut small = limited.clone();
    small.retain(|name, limits| limits.compacts() && !may_have_been_full(name, follower_sizes));
    let leader_sizes = leader.sizes(&small, &mut report.unreadable).await;
    let leader_sizes = report.keep(leader_sizes).unwrap_or_default();

    // A log that is not small has no size in `leader_sizes`, and so counts as large.
    limited
        .keys()
        .filter(|name| may_have_been_full(name, &leader_sizes))
        .cloned()
        .collect()
}

fn log_version(cluster: &Cluster, name: &TopicPartition) -> LogVersion {
    let topic_id = cluster.topics.get(&name.topic).and_then(|topic| topic.id);
    let partition = cluster.partition(&name.topic, name.partition.0);
    (topic_id, partition.and_then(|found| found.leader_epoch))
}

/// Whether a topic's configs are unavailable for a harmless reason: the topic has been deleted, or
/// the user lacks a permission that an election does not require.
pub(crate) fn is_unavailable_topic(error: &ItemError) -> bool {
    matches!(
        error.code,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

/// Returns a future that finds the partitions in which `follower` starts no later than its reference.
/// It omits those that it cannot read, and can be spawned.
pub(crate) fn complete_logs(
    admin: &Admin,
    cluster: &Cluster,
    follower: BrokerId,
    references: References,
) -> impl Future<Output = Vec<TopicPartition>> + Send + use<> {
    let follower = Logs::new(admin, cluster, follower);
    let logs = references
        .iter()
        .map(|(&id, partitions)| (Logs::new(admin, cluster, id), partitions.clone()))
        .collect();

    async move {
        let mut report = LogReport::default();
        let later = later_starts(&follower, logs, &mut report).await;

        let mut complete = Vec::new();
        for (leader, missing) in later.unwrap_or_default() {
            let is_complete = |name: &&TopicPartition| {
                !missing.contains_key(name) && !report.unreadable.contains_key(name)
            };
            let compared = &references[&leader.broker()];
            complete.extend(compared.iter().filter(is_complete).cloned());
        }
        complete
    }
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
