use std::collections::{BTreeMap, BTreeSet};

use klamm_client::leadership::{Admission, Outcome};
use klamm_client::{BrokerId, ErrorCode, PartitionError, TopicPartition};
use klamm_plan::{Cluster, Obstacle, forecast_preferred, forecast_unclean};
use serde::Serialize;

use super::advice::detail;
use super::args::ElectionType;
use super::failure::Failure;
use super::request::{Request, Scope};
use crate::engines::leadership::{AdmissionRow, caveats, untested};
use crate::ui::chart::BrokerRow;

/// The results of an election, independent of the output format.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) election: ElectionType,
    pub(crate) dry_run: bool,
    /// Whether a signal stopped the command early.
    pub(crate) interrupted: bool,
    /// Whether the scope was the whole cluster.
    pub(crate) is_all: bool,
    /// Whether a cluster-wide election was limited to the topics that the user may describe.
    pub(crate) visible_only: bool,
    /// Whether `--exclude-topic` was given.
    pub(crate) has_exclusions: bool,
    pub(crate) rows: Vec<Row>,
    pub(crate) admissions: Vec<AdmissionRow>,
    /// The end of the last line.
    pub(crate) caveats: String,
    /// Each broker's leader count before and after the election; `None` without metadata.
    pub(crate) brokers: Option<Vec<BrokerRow>>,
}

/// The result for one partition.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) partition: TopicPartition,
    pub(crate) outcome: Outcome,
    /// Whether the outcome is a failure that `--skip-unavailable` accepts.
    pub(crate) is_skipped: bool,
    pub(crate) before: Leader,
    pub(crate) after: Leader,
    /// The cause of a failure, derived from metadata.
    pub(crate) detail: Option<String>,
}

/// A partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    /// No metadata is available for the partition.
    Unknown,
    /// The partition is leaderless.
    None,
    Broker(i32),
}

/// The number of partitions with each outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    pub(crate) elected: usize,
    pub(crate) not_needed: usize,
    pub(crate) failed: usize,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) skipped: usize,
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl Leader {
    /// The leader ID for JSON output: -1 if leaderless, as in Kafka, and `None` if unknown.
    pub(super) fn id(self) -> Option<i32> {
        match self {
            Self::Unknown => None,
            Self::None => Some(-1),
            Self::Broker(id) => Some(id),
        }
    }

    /// The leader for table and plain output: its ID, `none` if leaderless, or `-` if unknown.
    pub(super) fn word(self) -> String {
        match self {
            Self::Unknown => "-".to_owned(),
            Self::None => "none".to_owned(),
            Self::Broker(id) => id.to_string(),
        }
    }

    fn of(cluster: Option<&Cluster>, tp: &TopicPartition) -> Self {
        match cluster.and_then(|cluster| cluster.partition(&tp.topic, tp.partition.0)) {
            None => Self::Unknown,
            Some(partition) => partition.leader.map_or(Self::None, |id| Self::Broker(id.0)),
        }
    }
}

impl Row {
    pub(crate) fn failure(&self) -> Option<Failure<'_>> {
        if self.is_skipped {
            return None;
        }
        Failure::of(&self.outcome)
    }
}

impl Report {
    /// Adds the caveats of a preferred election to the last line.
    pub(crate) fn add_caveats(&mut self, proven: &BTreeSet<BrokerId>, admissions: &[Admission]) {
        let elected = self
            .rows
            .iter()
            .filter_map(|row| match (&row.outcome, row.after) {
                (Outcome::Changed, Leader::Broker(id)) => Some(BrokerId(id)),
                _ => None,
            });
        self.caveats = caveats(admissions, &untested(elected, proven, admissions));
    }

    /// Counts the elected partitions that had a leader before.
    pub(crate) fn replaced_leaders(&self) -> usize {
        let replaces = |row: &&Row| row.outcome == Outcome::Changed && row.before != Leader::None;
        self.rows.iter().filter(replaces).count()
    }

    /// Returns `before` with the leaders that the rows have afterwards.
    pub(crate) fn apply_to(&self, before: &Cluster) -> Cluster {
        let mut after = before.clone();
        for row in &self.rows {
            let name = &row.partition;
            if let Leader::Broker(id) = row.after
                && let Some(partition) = after.partition_mut(&name.topic, name.partition.0)
            {
                partition.leader = Some(BrokerId(id));
            }
        }
        after
    }

    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for row in &self.rows {
            match row.outcome {
                Outcome::Changed => counts.elected += 1,
                Outcome::NotNeeded => counts.not_needed += 1,
                _ if row.is_skipped => counts.skipped += 1,
                _ => counts.failed += 1,
            }
        }
        counts
    }
}

/// The report of an election that was carried out.
pub(crate) fn report(
    request: &Request,
    results: BTreeMap<TopicPartition, Outcome>,
    before: Option<&Cluster>,
    after: Option<&Cluster>,
    interrupted: bool,
) -> Report {
    let row = |(partition, outcome): (TopicPartition, Outcome)| Row {
        is_skipped: request.skip_unavailable && outcome.is_unavailable(),
        before: Leader::of(before, &partition),
        after: Leader::of(after, &partition),
        detail: Failure::of(&outcome).and_then(|failure| {
            if let Outcome::Skipped(obstacle) = &outcome {
                return Some(obstacle.to_string());
            }
            let cluster = after.or(before)?;
            detail(
                request.election,
                failure,
                cluster,
                cluster.partition(&partition.topic, partition.partition.0)?,
            )
        }),
        partition,
        outcome,
    };
    Report {
        election: request.election,
        dry_run: false,
        interrupted,
        is_all: request.scope == Scope::All,
        visible_only: false,
        has_exclusions: !request.excluded.is_empty(),
        rows: results.into_iter().map(row).collect(),
        admissions: Vec::new(),
        caveats: String::new(),
        brokers: before
            .zip(after)
            .map(|(before, after)| broker_rows(before, after)),
    }
}

/// The report of what an election would do, if it skips the partitions for which `find_obstacle`
/// returns one.
pub(crate) fn dry_run(
    request: &Request,
    partitions: &[TopicPartition],
    before: &Cluster,
    find_obstacle: impl Fn(&TopicPartition) -> Option<Obstacle>,
) -> Report {
    let forecast = match request.election {
        ElectionType::Preferred => forecast_preferred,
        ElectionType::Unclean => forecast_unclean,
    };
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    let mut after = before.clone();
    let outcomes = partitions.iter().map(|tp| {
        if let Some(obstacle) = find_obstacle(tp) {
            return (tp.clone(), Outcome::Skipped(obstacle));
        }
        let result = match after.partition_mut(&tp.topic, tp.partition.0) {
            Some(partition) => forecast(before, partition).map(|id| partition.leader = Some(id)),
            None if before.topic_errors.get(&tp.topic) == Some(&denied) => Err(denied),
            None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        };
        let outcome = match result {
            Ok(()) => Outcome::Changed,
            Err(ErrorCode::ELECTION_NOT_NEEDED) => Outcome::NotNeeded,
            Err(code) => Outcome::Failed(PartitionError {
                code,
                message: None,
            }),
        };
        (tp.clone(), outcome)
    });
    let outcomes = outcomes.collect();
    Report {
        dry_run: true,
        visible_only: request.scope == Scope::All,
        ..report(request, outcomes, Some(before), Some(&after), false)
    }
}

/// Compares leader counts. Both snapshots must cover the same topics.
fn broker_rows(before: &Cluster, after: &Cluster) -> Vec<BrokerRow> {
    let counts = |cluster: &Cluster| {
        let mut counts = cluster.leader_counts();
        for id in cluster.broker_ids() {
            counts.entry(id).or_default();
        }
        counts
    };
    BrokerRow::compare(&counts(before), &counts(after))
}
