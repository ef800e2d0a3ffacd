//! Why a [`PlanRun`](super::PlanRun) does not begin, or does not succeed.

use std::io;
use std::path::PathBuf;

use klamm_plan::{PlanError, Unverified};
use thiserror::Error;

use crate::leadership::{LeadershipError, PlanFileError};
use crate::{BrokerId, ErrorCode};

/// Why a [`PlanRun`](super::PlanRun) has not begun. The cluster is unchanged.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PlanRunError {
    /// The cluster could not be read or measured.
    #[error(transparent)]
    Read(#[from] LeadershipError),
    /// A strict run lacks this evidence.
    #[error("not verified: {}", list(.0))]
    Unverified(Vec<Unverified>),
    /// The request or the saved plan does not match the cluster.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The plan file cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// This name or pattern matches no topic.
    #[error("no topic matches {0}")]
    NoTopic(String),
    /// The log directories of a drain cannot be used.
    #[error(transparent)]
    LogDir(#[from] LogDirError),
    /// The new leader of a transfer is not a replica of one of its several partitions.
    #[error("partition {partition}: {source}")]
    NotAReplica {
        /// The index of the first such partition.
        partition: i32,
        /// The planner's error, which lists the replicas.
        source: PlanError,
    },
    /// The plan to restore was saved by a dry run.
    #[error("this plan has never been applied")]
    NeverApplied,
    /// The deadline of a drain has passed during its planning.
    #[error("the deadline passed before the drain could begin")]
    DeadlinePassed,
}

/// Why a run that has begun has not succeeded. It may have changed the cluster.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PlanFailure {
    /// The run has stopped, has refused a broker, or has not passed its final check.
    #[error(transparent)]
    Stopped(#[from] LeadershipError),
    /// The caller has cancelled the run.
    #[error("the run was cancelled")]
    Cancelled,
    /// The run has ended without [reaching its goal](super::PlanReport::is_complete).
    #[error("the plan is incomplete")]
    Incomplete,
    /// A strict restore has found no change in its plan, although its brokers
    /// [appear drained](super::PlanReport::still_drained).
    #[error("the plan records no change, but its brokers still appear drained")]
    StillDrained,
    /// The progress of the run could not be saved. Only
    /// [`PlanReport::into_result`](super::PlanReport::into_result) returns this.
    #[error(transparent)]
    NotSaved(StoreError),
}

/// Why a [`PlanStore`](super::PlanStore) cannot keep a plan.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StoreError {
    /// A default file is needed, but the store has no directory.
    #[error("there is no directory for the plan")]
    NoDirectory,
    /// The drain [must name a file](super::DrainRequest::lacks_file).
    #[error("a drain of some topics or log directories requires a plan file")]
    FileRequired,
    /// The file to restore or to apply has no plan.
    #[error("plan {} does not exist, or is empty", .0.display())]
    Missing(PathBuf),
    /// The file could not be locked or read.
    #[error("failed to open plan {}: {source}", path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: PlanFileError,
    },
    /// A new plan would replace one that could then no longer be restored.
    #[error("refusing to overwrite {}: {source}", path.display())]
    Overwrite {
        /// The file.
        path: PathBuf,
        /// Why the two plans cannot be merged.
        source: PlanError,
    },
    /// The file could not be written.
    #[error("failed to save plan {}: {source}", path.display())]
    Save {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: PlanFileError,
    },
    /// The default file of a complete restore could not be deleted.
    #[error("failed to delete the restored plan {}: {source}", path.display())]
    Delete {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A drain that is not urgent cannot use its default file. It could still name another file.
    #[error(transparent)]
    DefaultFile(Box<StoreError>),
    /// An urgent drain could not create a temporary file.
    #[error("failed to create a temporary file: {0}")]
    Temporary(io::Error),
    /// A default file still records the compaction of a broker that has copied its replicas again.
    #[error("failed to end a recorded compaction in a drain's default file: {0}")]
    Compaction(PlanFileError),
    /// The file does not record a drain with a deadline, for this reason.
    #[error("{0}")]
    Unrecorded(String),
}

/// Why the [log directories](super::DrainRequest::log_dirs) of a drain cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LogDirError {
    /// The drain has several brokers.
    #[error("a drain of log directories must have exactly one broker")]
    SeveralBrokers,
    /// The broker's directories could not be read.
    #[error("broker {0} did not report its log directories")]
    Unreported(BrokerId),
    /// The broker has no such directory.
    #[error("broker {broker} has no log directory {}", path.display())]
    Unknown {
        /// The broker.
        broker: BrokerId,
        /// The requested directory.
        path: PathBuf,
        /// The broker's directories.
        known: Vec<String>,
    },
    /// The directory has failed, and so lists no replicas.
    #[error("log directory {} of broker {broker} has failed: {code}", path.display())]
    Failed {
        /// The broker.
        broker: BrokerId,
        /// The directory.
        path: PathBuf,
        /// The error that the broker reports.
        code: ErrorCode,
    },
}

fn list(items: &[Unverified]) -> String {
    let texts: Vec<_> = items.iter().map(ToString::to_string).collect();
    texts.join("; ")
}
