use std::collections::BTreeMap;

use serde::Serialize;

use crate::connect::cluster::Cluster;
use crate::ui::chart::BrokerRow;
use klamm_client::{BrokerId, ErrorCode, TopicPartition};

use super::advice::detail;
use super::args::ElectionType;
use super::outcome::{Failure, Outcome};
use super::plan::{Forecast, forecast};
use super::request::{Request, Scope};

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
    pub(crate) rows: Vec<Row>,
    /// Each broker's leader count before and after the election; `None` without metadata.
    pub(crate) brokers: Option<Vec<BrokerRow>>,
}

/// The result for one partition.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) partition: TopicPartition,
    pub(crate) outcome: Outcome,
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

    /// Looks up a partition's leader.
    pub(crate) fn of(cluster: Option<&Cluster>, partition: &TopicPartition) -> Self {
        match cluster.and_then(|cluster| cluster.partitions.get(partition)) {
            None => Self::Unknown,
            Some(state) => state.leader.into(),
        }
    }
}

impl From<Option<BrokerId>> for Leader {
    fn from(leader: Option<BrokerId>) -> Self {
        leader.map_or(Self::None, |id| Self::Broker(id.0))
    }
}

impl Report {
    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for row in &self.rows {
            match row.outcome {
                Outcome::Elected => counts.elected += 1,
                Outcome::NotNeeded => counts.not_needed += 1,
                Outcome::Failed(_) => counts.failed += 1,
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
        before: Leader::of(before, &partition),
        after: Leader::of(after, &partition),
        detail: outcome.failure().and_then(|failure| {
            let cluster = after.or(before)?;
            detail(
                request.election,
                failure,
                cluster,
                cluster.partitions.get(&partition)?,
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
        visible_only: request.scope == Scope::All && request.batch_size.is_some(),
        rows: results.into_iter().map(row).collect(),
        brokers: before
            .zip(after)
            .map(|(before, after)| broker_rows(before, after)),
    }
}

/// The report of what an election would do.
pub(crate) fn dry_run(
    request: &Request,
    partitions: &[TopicPartition],
    before: &Cluster,
) -> Report {
    let mut after = before.clone();
    let mut rows = Vec::new();
    for tp in partitions {
        let state = before.partitions.get(tp);
        let Forecast { outcome, leader } = if before.unauthorized.contains(&*tp.topic) {
            Forecast {
                outcome: Outcome::Failed(Failure::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, None)),
                leader: None,
            }
        } else {
            forecast(request.election, before, state)
        };
        if let Some(partition) = after.partitions.get_mut(tp) {
            partition.leader = leader;
        }
        rows.push(Row {
            before: Leader::of(Some(before), tp),
            after: Leader::of(Some(&after), tp),
            detail: outcome
                .failure()
                .and_then(|failure| detail(request.election, failure, before, state?)),
            partition: tp.clone(),
            outcome,
        });
    }
    Report {
        election: request.election,
        dry_run: true,
        interrupted: false,
        is_all: request.scope == Scope::All,
        visible_only: request.scope == Scope::All,
        rows,
        brokers: Some(broker_rows(before, &after)),
    }
}

/// Compares leader counts. Both snapshots must cover the same topics.
fn broker_rows(before: &Cluster, after: &Cluster) -> Vec<BrokerRow> {
    let counts = |cluster: &Cluster| {
        let mut counts = cluster.leads();
        for id in cluster.broker_ids() {
            counts.entry(id).or_default();
        }
        counts
    };
    BrokerRow::compare(&counts(before), &counts(after))
}
