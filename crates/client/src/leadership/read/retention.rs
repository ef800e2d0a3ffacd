//! Compares the logs of a follower with those of its leaders, to find its [`Gap`]s.
//!
//! Each stage reads only the partitions that the previous one has left:
//!
//! | Partitions | Reads |
//! | --- | --- |
//! | All | Both log starts, which brokers serve from memory |
//! | The follower starts later | Its topic configs, and [lookups] by timestamp on the leader |
//! | It lacks a covered record | Its size and first timestamp, and the leader's log start |
//! | A size limit may explain that | Its log end, and the leader's size and local log start |

mod error;
mod logs;
mod lookups;
mod topic_configs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_plan::advice::is_internal_topic;
use klamm_plan::{Cluster, Gap, LogLimits, LogSize, LookupLimit, UnjudgedCause, UnjudgedReplica};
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
    /// another gap of the broker [confirms](Gap::confirms_others) them.
    pub(crate) doubtful_gaps: Vec<Gap>,
    /// Sorted by partition.
    pub(crate) unjudged: Vec<UnjudgedReplica>,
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
type Offsets = BTreeMap<TopicPartition, i64>;
type Sizes = BTreeMap<TopicPartition, i64>;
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
            report.unjudged.sort();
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
                report.unjudged.extend(found.unjudged);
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

        let has_room = |name: &TopicPartition| match limited.get(name) {
            Some(limits) => sizes.get(name).is_some_and(|&size| !limits.is_full(size)),
            None => true,
        };
        gaps.retain(|name, _| has_room(name));
        inconclusive.retain(has_room);
        untimed.retain(has_room);

        let mut candidates = replicas.clone();
        candidates.retain(|name, replica| {
            let is_hidden = replica.limits.compacts() && inconclusive.contains(name);
            gaps.contains_key(name) || is_hidden
        });
        let doubtful =
            find_possibly_full(&follower, &leader, candidates, &sizes, &mut report).await;

        let mut unjudged = BTreeMap::new();
        for name in untimed {
            unjudged.insert(name, UnjudgedCause::NoTimestamps);
        }
        for name in inconclusive.extract_if(.., |name| doubtful.contains(name)) {
            unjudged.insert(name, UnjudgedCause::SizeLimit);
        }
        if let Some((first, others)) = inconclusive.split_first() {
            report.fail(LogError::inconclusive(leader.broker(), first, others.len()));
        }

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
        let suspects = gaps.keys().chain(unjudged.keys()).cloned().collect();
        let starts = report.keep_offsets(leader.starts(suspects).await?);
        let is_still_later = |name: &TopicPartition| {
            let is_deleted = starts.get(name) >= Some(&replicas[name].missing.end);
            !is_deleted && !report.unreadable.contains_key(name)
        };
        gaps.retain(|name, _| is_still_later(name));
        unjudged.retain(|name, _| is_still_later(name));

        for (name, cause) in unjudged {
            let partition = (name.topic, name.partition.0);
            let replica = UnjudgedReplica::new(self.follower, partition, cause);
            report.unjudged.push(replica);
        }

        for (name, mut gap) in gaps {
            let own = first.get(&name).and_then(|covered| covered.record);
            let newest_ms = own.map(|own| own.timestamp_ms).filter(|&ms| ms >= 0);
            let limits = replicas[&name].limits;
            gap.ends_in = limits.time_to_expiry(newest_ms.unwrap_or(now_ms), now_ms);
            gap.is_deletable = limits.allows_deletion() && !is_internal_topic(&name.topic);
            gap.confirms_others = !limits.can_shrink();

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
    /// Whether one of the gaps [confirms](Gap::confirms_others) the broker's doubtful ones.
    pub(crate) fn has_confirming_gap(&self) -> bool {
        self.gaps.iter().any(|gap| gap.confirms_others)
    }

    /// Makes gaps of the [doubtful](Self::doubtful_gaps) ones.
    pub(crate) fn confirm_gaps(&mut self) {
        self.gaps.append(&mut self.doubtful_gaps);
        self.gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
    }

    /// Lists the replicas whose [doubtful](Self::doubtful_gaps) gaps are unconfirmed as unjudged.
    pub(crate) fn leave_unjudged(&mut self) {
        for gap in self.doubtful_gaps.drain(..) {
            let replica = UnjudgedReplica::new(gap.broker, gap.partition, UnjudgedCause::SizeLimit);
            self.unjudged.push(replica);
        }
        self.unjudged.sort();
    }

    /// Returns the value of `result`, or records its error.
    fn keep<T>(&mut self, result: Result<T, LogError>) -> Option<T> {
        result.map_err(|error| self.fail(error)).ok()
    }

    /// Keeps the most severe error, so that a denial hides no failure.
    pub(crate) fn fail(&mut self, error: LogError) {
        self.failure = self.failure.take().max(Some(error));
    }

    fn keep_offsets(&mut self, results: OffsetResults) -> Offsets {
        let mut offsets = Offsets::new();
        for (name, result) in results {
            match result {
                Ok(found) => offsets.extend([(name, found.offset.0)]),
                Err(cause) => self.unreadable.extend([(name, cause)]),
            }
        }
        offsets
    }
}

/// Returns the `candidates` that [may have been full](LogLimits::may_have_been_full). A failed read
/// rules nothing out.
async fn find_possibly_full(
    follower: &Logs,
    leader: &Logs,
    mut candidates: LateReplicas,
    follower_sizes: &Sizes,
    report: &mut LogReport,
) -> BTreeSet<TopicPartition> {
    candidates.retain(|_, replica| replica.limits.may_have_been_full(LogSize::Unknown));

    // Retention by size never empties a log, and compaction leaves both ends of a log in place.
    let names = candidates.keys().cloned().collect();
    let ends = follower.offsets(names, ReplicaOffsetKind::LogEnd).await;
    let ends = report.keep(ends).unwrap_or_default();
    let ends = report.keep_offsets(ends);
    candidates.retain(|name, replica| ends.get(name) != Some(&replica.missing.end));

    let is_small = |name: &TopicPartition, replica: &LateReplica, sizes: &Sizes| {
        let size = sizes
            .get(name)
            .map(|bytes| LogSize::Known(bytes.unsigned_abs()));
        !replica
            .limits
            .may_have_been_full(size.unwrap_or(LogSize::Unknown))
    };
    let mut small = candidates.clone();
    small.retain(|name, replica| is_small(name, replica, follower_sizes));

    let leader_sizes = leader.sizes(&small, &mut report.unreadable).await;
    let leader_sizes = report.keep(leader_sizes).unwrap_or_default();
    small.retain(|name, replica| is_small(name, replica, &leader_sizes));

    // The size of a tiered log counts only if the leader's local segments have all records of the
    // follower. This is read after the size, because a local log start only advances.
    let tiered = small.keys().filter(|name| small[*name].limits.uploads());
    let tiered = tiered.cloned().collect();
    let local_starts = leader.local_starts(tiered, &mut report.unreadable).await;
    let local_starts = report.keep(local_starts).unwrap_or_default();
    small.retain(|name, replica| {
        let local_start = local_starts.get(name);
        let is_local = local_start.is_some_and(|start| start.offset <= replica.missing.end);
        is_local || !replica.limits.uploads()
    });

    candidates.retain(|name, _| !small.contains_key(name));
    candidates.into_keys().collect()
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
    let own = report.keep_offsets(follower.starts(all).await?);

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
            .keep_offsets(results)
            .into_iter()
            .filter_map(|(name, leader_start)| {
                let start = *own.get(&name)?;
                (start > leader_start).then_some((name, leader_start..start))
            });
        later.push((leader, starts.collect()));
    }
    Ok(later)
}
