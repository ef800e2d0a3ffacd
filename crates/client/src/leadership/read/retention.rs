//! Compares the logs of a follower with those of its leaders, to find its [`Gap`]s.
//!
//! Each stage reads only the partitions that the previous one has left:
//!
//! | Partitions | Reads |
//! | --- | --- |
//! | All | Both log starts, which brokers serve from memory |
//! | The follower starts later | Its topic configs, and one lookup by timestamp on the leader |
//! | It lacks a record within its time limit | Its log size |
//! | It has a gap | The leader's topic configs, log size and log start, and two more lookups |

mod error;
mod logs;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_plan::policy::Evidence;
use klamm_plan::{Cluster, Gap, LogLimits};
use klamm_protocol::{BrokerId, SmallString};
use tokio::task::JoinSet;

pub(crate) use self::error::LogError;
use self::logs::{EARLIEST, LATEST, Logs, StartResults, Unreadable};
use crate::{Admin, ConfigSource, ErrorCode, ItemError, PartitionError, TopicPartition};

/// The compared partitions, by the broker that has their reference logs: usually the leader.
pub(crate) type References = BTreeMap<BrokerId, Vec<TopicPartition>>;

/// A comparison of one follower's logs.
#[derive(Clone, Copy)]
pub(crate) struct LogQuery {
    pub(crate) follower: BrokerId,
    pub(crate) now_ms: i64,
    /// The evidence, if there is any already, that the follower has had a shorter retention.
    pub(crate) evidence: Option<Evidence>,
    pub(crate) topic_configs: TopicConfigs,
}

/// When a comparison reads the configs of a topic, instead of assuming the broker's defaults. While
/// ZooKeeper is down, each such request blocks one of the broker's request handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicConfigs {
    /// For a command that may be scheduled.
    Never,
    /// If the topic seems to have a wide gap, or the follower has a recorded refusal.
    OnSuspicion,
    Always,
}

/// The result of a [`LogQuery`].
#[derive(Debug, Default)]
pub(crate) struct LogReport {
    /// Sorted by partition. Under assumed limits, only the wide ones are listed.
    pub(crate) gaps: Vec<Gap>,
    /// The topics whose configs were not read, so that the broker's defaults are assumed.
    pub(crate) assumed: BTreeSet<SmallString>,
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
type Topics = BTreeSet<SmallString>;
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

        async move {
            let mut report = self.report(follower.clone(), references.clone()).await;
            if self.topic_configs == TopicConfigs::OnSuspicion && !self.has_refusal() {
                Box::pin(self.confirm(follower, references, &mut report)).await;
            }
            report
        }
    }

    /// Whether a run has recorded the follower's refusal. No limits are then assumed.
    fn has_refusal(self) -> bool {
        self.evidence == Some(Evidence::RecordedRefusal)
    }

    async fn report(self, follower: Logs, references: ReferenceLogs) -> LogReport {
        let mut report = LogReport::default();
        let result = self.compare(follower, references, &mut report).await;
        report.keep(result);

        // A topic with a shorter retention of its own seems to have a narrow gap at each deletion.
        let mut gaps = std::mem::take(&mut report.gaps);
        gaps.retain(|gap| gap.is_wide || !report.is_assumed(gap));
        gaps.sort_by(|a, b| a.partition.cmp(&b.partition));
        LogReport { gaps, ..report }
    }

    /// Compares the topics of the gaps in `report` again, under their own limits. If that fails, the
    /// gaps stay unproven.
    async fn confirm(self, follower: Logs, mut references: ReferenceLogs, report: &mut LogReport) {
        let topics: BTreeSet<_> = report.gaps.iter().map(|gap| &gap.partition.0).collect();
        for (_, partitions) in &mut references {
            partitions.retain(|name| {
                topics.contains(&name.topic) && !report.unreadable.contains_key(name)
            });
        }

        let query = Self {
            topic_configs: TopicConfigs::Always,
            ..self
        };
        let confirmed = query.report(follower, references).await;
        if confirmed.failure.is_none() && confirmed.unreadable.is_empty() {
            report.gaps = confirmed.gaps;
            report.assumed = confirmed.assumed;
        }
    }

    async fn compare(
        self,
        follower: Logs,
        references: ReferenceLogs,
        report: &mut LogReport,
    ) -> Result<(), LogError> {
        let later = later_starts(&follower, references, report).await?;
        let partitions = later.iter().flat_map(|(_, starts)| starts.keys());
        let topics = partitions.map(|name| name.topic.clone()).collect();
        let limits = self.read_limits(&follower, topics, report).await?;

        let mut searches = JoinSet::new();
        for (leader, starts) in later {
            let mut replicas = BTreeMap::new();
            for (name, missing) in starts {
                let limits = limits[&name.topic];
                if limits.is_comparable(self.evidence.is_some()) {
                    replicas.insert(name, LateReplica { missing, limits });
                }
            }
            searches.spawn(self.find_gaps(follower.clone(), leader, replicas));
        }

        for result in searches.join_all().await {
            if let Some(found) = report.keep(result) {
                report.merge(found);
            }
        }
        Ok(())
    }

    /// Returns the limits of all `topics` on one broker. Adds those for which its defaults are
    /// assumed to `report`.
    async fn read_limits(
        self,
        logs: &Logs,
        mut topics: Topics,
        report: &mut LogReport,
    ) -> Result<BTreeMap<SmallString, LogLimits>, LogError> {
        let mut limits = BTreeMap::new();
        if self.topic_configs == TopicConfigs::Always || self.has_refusal() {
            self.require_readable(&topics)?;
            for (topic, result) in logs.topic_limits(&topics).await? {
                match result {
                    Ok((own, _)) => limits.extend([(topic, own)]),
                    Err(error) if self.has_refusal() => {
                        return Err(logs.topic_failure(&topic, &error));
                    }
                    Err(error) if is_unavailable_topic(&error) => {}
                    // The defaults may hide a gap, so they can only add evidence.
                    Err(error) => report.fail(logs.topic_failure(&topic, &error)),
                }
            }
        }

        topics.retain(|topic| !limits.contains_key(topic));
        if !topics.is_empty() {
            let defaults = logs.default_limits().await?;
            limits.extend(topics.iter().map(|topic| (topic.clone(), defaults)));
        }
        report.assumed.extend(topics);
        Ok(limits)
    }

    fn require_readable(self, topics: &Topics) -> Result<(), LogError> {
        if self.topic_configs == TopicConfigs::Never && !topics.is_empty() {
            return Err(LogError::NeedsTopicConfigs);
        }
        Ok(())
    }

    async fn find_gaps(
        self,
        follower: Logs,
        leader: Logs,
        replicas: BTreeMap<TopicPartition, LateReplica>,
    ) -> Result<LogReport, LogError> {
        let mut unreadable = Unreadable::new();
        let covered_since = |name: &_| replicas[name].limits.covered_since(self.now_ms);
        let found = leader
            .look_up(&replicas, covered_since, &mut unreadable)
            .await?;

        let mut gaps = BTreeMap::new();
        for (name, LateReplica { missing, limits }) in &replicas {
            let partition = (name.topic.clone(), name.partition.0);
            let covered =
                limits.first_covered(missing.start, found.get(name).copied(), self.now_ms);
            if !unreadable.contains_key(name)
                && let Some(covered) = covered
                && let Some(gap) = Gap::find(partition, covered, missing.end, self.now_ms)
            {
                gaps.insert(name.clone(), gap);
            }
        }

        // A partition without a size stays, because only ListOffsets reports a deleted topic.
        let sizes = follower.sizes(&gaps, &mut unreadable).await?;
        gaps.retain(|name, _| {
            sizes
                .get(name)
                .is_none_or(|&size| !replicas[name].limits.is_full(size))
        });

        let topics = gaps.keys().map(|name| name.topic.clone()).collect();
        let mut report = LogReport::default();
        let leader_limits = self.read_limits(&leader, topics, &mut report).await?;
        let leader_sizes = leader.sizes(&gaps, &mut unreadable).await?;
        let oldest = leader.look_up(&gaps, |_| 0, &mut unreadable).await?;
        let after_oldest_segment =
            |name: &TopicPartition| leader_limits[&name.topic].after_oldest_segment(oldest[name]);
        let later = leader
            .look_up(&oldest, after_oldest_segment, &mut unreadable)
            .await?;
        let ends = follower.look_up(&gaps, |_| LATEST, &mut unreadable).await?;

        // The leader may have deleted the records since the first lookup.
        let starts = leader.look_up(&gaps, |_| EARLIEST, &mut unreadable).await?;
        gaps.retain(|name, gap| {
            let is_deleted = starts
                .get(name)
                .is_some_and(|start| start.offset >= gap.offsets.end);
            !is_deleted && !unreadable.contains_key(name)
        });

        for (name, gap) in &mut gaps {
            let end = ends.get(name).map_or(i64::MAX, |end| end.offset);
            let both = leader_sizes.get(name).zip(sizes.get(name));
            let surplus = both.map_or(0, |(leader, own)| leader.saturating_sub(*own));
            let limits = &leader_limits[&name.topic];
            gap.measure(limits, surplus, later.get(name).copied(), end);
        }
        Ok(LogReport {
            gaps: gaps.into_values().collect(),
            unreadable,
            ..report
        })
    }
}

impl LogReport {
    /// Whether `gap` rests on the broker's defaults, so that its topic's own limits may explain it.
    pub(crate) fn is_assumed(&self, gap: &Gap) -> bool {
        self.assumed.contains(&gap.partition.0)
    }

    /// Returns the gaps that are wide under their topics' actual limits.
    pub(crate) fn wide_gaps(&self) -> impl Iterator<Item = &Gap> {
        self.gaps
            .iter()
            .filter(|gap| gap.is_wide && !self.is_assumed(gap))
    }

    /// Whether the comparison lacks only replicas that are still being created. The metadata lists
    /// those as in sync before their brokers serve them.
    pub(crate) fn awaits_creation(&self) -> bool {
        let is_new = |error: &PartitionError| error.code == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        self.failure.is_none()
            && !self.unreadable.is_empty()
            && self.unreadable.values().all(is_new)
    }

    /// Returns the value of `result`, or records its error.
    pub(crate) fn keep<T>(&mut self, result: Result<T, LogError>) -> Option<T> {
        result.map_err(|error| self.fail(error)).ok()
    }

    /// Adds the result for other partitions.
    pub(crate) fn merge(&mut self, other: Self) {
        self.gaps.extend(other.gaps);
        self.assumed.extend(other.assumed);
        self.unreadable.extend(other.unreadable);
        self.failure = self.failure.take().max(other.failure);
    }

    /// Keeps the most severe error, so that a denial hides no failure.
    fn fail(&mut self, error: LogError) {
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

/// Returns the replicated partitions of the follower that have records, and that only its default
/// policy keeps from being compacted. Compaction leaves both ends of a log in place, so all of them
/// are suspect if that default was different.
pub(crate) async fn compactable(
    admin: &Admin,
    cluster: &Cluster,
    query: LogQuery,
) -> Result<Vec<TopicPartition>, LogError> {
    let id = query.follower;
    let mut hosted = BTreeMap::new();
    for (name, _, partition) in cluster.partitions() {
        if partition.replicas.len() > 1 && partition.replicas.contains(&id) {
            hosted.insert(TopicPartition::new(name.clone(), partition.index), name);
        }
    }

    let logs = Logs::new(admin, cluster, id);
    let topics = hosted.values().copied().cloned().collect();
    query.require_readable(&topics)?;

    let mut inheriting = BTreeSet::new();
    for (topic, result) in logs.topic_limits(&topics).await? {
        let (limits, policy_source) = result.map_err(|error| logs.topic_failure(&topic, &error))?;
        if !limits.compacts() && policy_source != Some(ConfigSource::DynamicTopic) {
            inheriting.insert(topic);
        }
    }
    hosted.retain(|_, topic| inheriting.contains(*topic));

    let mut unreadable = Unreadable::new();
    let starts = logs.look_up(&hosted, |_| EARLIEST, &mut unreadable).await?;
    let ends = logs.look_up(&hosted, |_| LATEST, &mut unreadable).await?;
    if let Some((name, error)) = unreadable.pop_first() {
        return Err(logs.failure(name, &error));
    }

    hosted.retain(|name, _| starts.get(name) != ends.get(name));
    Ok(hosted.into_keys().collect())
}
