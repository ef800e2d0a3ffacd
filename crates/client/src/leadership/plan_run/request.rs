//! What a caller asks of a [`PlanRun`](super::PlanRun).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_plan::{LoadUnit, matches_glob};

use crate::BrokerId;
use crate::leadership::{DrainDeadline, DrainFile};

/// The goal of a [`PlanRun`](super::PlanRun). Each variant is the `klamm` command of that name.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum PlanRequest {
    /// Moves leadership off brokers.
    Drain(DrainRequest),
    /// Undoes the plan in a file, or returns drained brokers. Brokers that have no default file on
    /// this host get their share of each topic.
    Restore(DrainFile),
    /// Makes a chosen replica the leader of some partitions.
    Transfer(TransferRequest),
    /// Evens out leadership.
    Balance(BalanceRequest),
    /// Executes the plan in this file.
    Apply(PathBuf),
}

/// The brokers and the partitions of a drain.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DrainRequest {
    /// The brokers to drain.
    pub brokers: BTreeSet<BrokerId>,
    /// The racks whose brokers are drained too, including the fenced ones.
    pub racks: Vec<String>,
    /// The topics to drain.
    pub topics: TopicFilter,
    /// If this is not empty, only the replicas in these log directories are drained. The drain must
    /// then have one broker.
    pub log_dirs: Vec<PathBuf>,
    /// The brokers that take over only as a last resort.
    pub avoided: BTreeSet<BrokerId>,
    /// Makes the drain a [`Handover`](crate::leadership::Handover), for brokers that will stop
    /// anyway. It keeps the replica orders, and continues even if it cannot save its plan.
    pub deadline: Option<DrainDeadline>,
    /// The plan file. Without one, the drain uses the default file of its brokers.
    pub file: Option<PathBuf>,
}

/// The partitions of a transfer, and their new leader.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TransferRequest {
    /// The topic's name.
    pub topic: String,
    /// The indexes of the partitions, or `None` for all partitions of the topic.
    pub partitions: Option<Vec<i32>>,
    /// The new leader.
    pub leader: BrokerId,
    /// The plan file. Without one, the plan is not saved.
    pub file: Option<PathBuf>,
}

/// The measure and the limits of a balance. The default evens out the counts of all topics.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BalanceRequest {
    /// The quantity to even out.
    pub weight: BalanceWeight,
    /// The topics to balance. The traffic of an excluded topic still counts as load.
    pub topics: TopicFilter,
    /// The brokers to keep leadership off.
    pub excluded_brokers: BTreeSet<BrokerId>,
    /// The racks to place leaders in, wherever one of them has an in-sync replica.
    pub preferred_racks: Vec<String>,
    /// The most leaders to change, including those that an interrupted run has changed.
    pub max_moves: Option<usize>,
    /// The plan file. Without one, the plan is not saved.
    pub file: Option<PathBuf>,
}

/// The quantity that a balance evens out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum BalanceWeight {
    /// The leaders of each broker, and then those of each topic.
    #[default]
    Count,
    /// Only the leaders of each broker, which takes fewer changes.
    TotalCount,
    /// The sizes of the leaders' logs.
    Size,
    /// The rate at which the leaders are written.
    Traffic {
        /// What the rate counts.
        unit: LoadUnit,
        /// How long the rate is measured.
        sample: Duration,
    },
}

/// Selects topics by names or [patterns](matches_glob). The default selects all topics.
#[derive(Clone, Debug, Default)]
pub struct TopicFilter {
    /// If this is not empty, a topic must match one of these. Each of them must match a topic.
    pub included: Vec<String>,
    /// A topic must match none of these. Not even the demotion of a refused broker changes the
    /// replica orders of an excluded topic.
    pub excluded: Vec<String>,
}

impl PlanRequest {
    /// Returns the plan file that the request names.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::Drain(DrainRequest { file, .. })
            | Self::Transfer(TransferRequest { file, .. })
            | Self::Balance(BalanceRequest { file, .. }) => file.as_deref(),
            Self::Restore(DrainFile::Named(path)) | Self::Apply(path) => Some(path),
            Self::Restore(DrainFile::Default(_)) => None,
        }
    }

    /// Returns the deadline of a drain that has one.
    pub fn deadline(&self) -> Option<DrainDeadline> {
        match self {
            Self::Drain(drain) => drain.deadline,
            _ => None,
        }
    }

    pub(super) fn excluded_topics(&self) -> &[String] {
        match self {
            Self::Drain(DrainRequest { topics, .. })
            | Self::Balance(BalanceRequest { topics, .. }) => &topics.excluded,
            Self::Restore(_) | Self::Transfer(_) | Self::Apply(_) => &[],
        }
    }
}

impl DrainRequest {
    /// Creates a lasting drain of all partitions of `brokers`, which uses their default file.
    pub fn new(brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        Self {
            brokers: brokers.into_iter().collect(),
            racks: Vec::new(),
            topics: TopicFilter::default(),
            log_dirs: Vec::new(),
            avoided: BTreeSet::new(),
            deadline: None,
            file: None,
        }
    }

    /// Whether this drain must name a [file](Self::file), and does not. Only a dry run accepts that.
    ///
    /// A default file is for the drain of whole brokers. An excluded topic accepts an outage, so a
    /// drain without it still prepares the stop of the whole broker.
    pub fn lacks_file(&self) -> bool {
        let is_whole = self.topics.included.is_empty() && self.log_dirs.is_empty();
        !is_whole && self.file.is_none() && self.deadline.is_none()
    }
}

impl TransferRequest {
    /// Creates a transfer of all partitions of `topic` to `leader`.
    pub fn new(topic: impl Into<String>, leader: BrokerId) -> Self {
        Self {
            topic: topic.into(),
            partitions: None,
            leader,
            file: None,
        }
    }
}

impl TopicFilter {
    pub(super) fn includes(&self, topic: &str) -> bool {
        self.included.is_empty() || matches_any(&self.included, topic)
    }

    pub(super) fn excludes(&self, topic: &str) -> bool {
        matches_any(&self.excluded, topic)
    }
}

fn matches_any(patterns: &[String], topic: &str) -> bool {
    // A name needs no matcher, which would be built again for each partition.
    patterns.iter().any(|pattern| {
        pattern == topic || (pattern.contains(['*', '?']) && matches_glob(pattern, topic))
    })
}
