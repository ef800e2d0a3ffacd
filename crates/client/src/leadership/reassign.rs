//! Executes reassignments. [`ReassignmentSchedule`] makes the decisions, and this module sends the
//! requests.
//!
//! - `prepare` validates the targets, the new brokers, the permissions and the config changes.
//! - `run` then repeats one round: read the cluster, update the journal and the `configs`, start
//!   the copies and the moves between `dirs` that fit, and `finish` the copies that are in sync.
//! - Beside the rounds of a paced run, the `regulator` lowers the rates while producers are delayed.
//!
//! The journal is stored before each change, and each round skips what the cluster already shows. A
//! second run therefore continues an interrupted one.

mod alter_dirs;
mod cancel;
mod cancel_run;
pub(super) mod configs;
mod differences;
mod dirs;
mod finish;
mod originals;
mod prepare;
mod probe;
mod rates;
mod refresh;
mod regulator;
mod remove;
mod report;
mod request;
mod retention;
mod run;
mod screening;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use klamm_plan::policy::Overrides;
use klamm_plan::{
    Assignment, Change, ConfigUpdates, ConfigValues, DirObstacles, PartitionId, PlacementObstacle,
    ReassignmentGoal, ReassignmentPlan, ReassignmentSchedule, ReplicaDirs, TemporaryConfig,
    UnrecordedMinIsr, Unverified, View,
};
use thiserror::Error;
use tokio::time::Instant;

pub use cancel::{CancelOptions, CancelResult, Cancellation};
pub use cancel_run::{CancelError, CancelRun, CancelSelection, CancelShortfall, JournalUse};
pub use report::{ReassignReport, ReassignShortfall};

use self::regulator::Regulator;
use super::{Admission, DrainFiles, Event, LeadershipError, ReassignmentJournalFile, read_view};
use crate::leadership::read::view::Refresher;
use crate::{Admin, BrokerId, ClientError, ConfigResource, ItemError, TopicPartition};

/// Executes reassignments. Requires ALTER on the cluster, and ALTER_CONFIGS on the cluster and the
/// topics.
///
/// ```no_run
/// use klamm_client::leadership::{ReassignOptions, Reassigner, ReassignmentJournalFile};
/// use klamm_client::{Admin, BrokerId};
///
/// # async fn reassign(admin: &Admin) -> Result<(), Box<dyn std::error::Error>> {
/// let journal = ReassignmentJournalFile::open("journal.json")?;
/// let mut reassigner = Reassigner::new(admin, journal).await?;
/// let targets = [(("audit".into(), 0), vec![BrokerId(1), BrokerId(2)])].into();
/// reassigner.prepare(&targets, ReassignOptions::default()).await?;
/// reassigner.start().await?;
/// reassigner.run(std::time::Duration::from_secs(3600), |_| {}).await?;
///
/// let report = reassigner.report();
/// for ((topic, index), state) in &report.partitions {
///     println!("{topic}-{index}: {state:?}");
/// }
/// if !report.is_complete() {
///     return Err("the reassignment is incomplete".into());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Reassigner<'a> {
    admin: &'a Admin,
    file: ReassignmentJournalFile,
    view: View,
    /// The latest view that has measured replication, if it has a stalled link.
    stalled_view: Option<View>,
    refresher: Refresher,
    options: ReassignOptions,
    plan: ReassignmentPlan,
    schedule: ReassignmentSchedule,
    /// When the schedule was created.
    scheduled_at: Instant,
    foreign_rates: ConfigValues,
    unrecorded: Vec<UnrecordedMinIsr>,
    unverified: Vec<Unverified>,
    inconclusive: Vec<Unverified>,
    admissions: Vec<Admission>,
    warnings: Vec<String>,
    rate_warnings: rates::RateWarnings,
    differences: BTreeMap<BrokerId, Vec<Change>>,
    /// The cordoned brokers whose stand-ins have been compared.
    cordoned: BTreeSet<BrokerId>,
    /// The partitions whose leaders did not respond when their new replicas were compared.
    uncompared: BTreeSet<PartitionId>,
    /// The configs that the last round has found or put into effect.
    applied: ConfigValues,
    /// The configs that another tool has reset once.
    reset: BTreeSet<TemporaryConfig>,
    restored: ConfigUpdates,
    /// Adapts the rates of a paced run, from its start until its rounds end.
    regulator: Option<Regulator>,
    /// The lists of throttled leaders of the other topics that have lagging replicas.
    foreign_lists: ConfigUpdates,
}

/// Options of [`Reassigner::prepare`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReassignOptions {
    /// The most bytes per second that each broker sends, and that each receives. Without a value,
    /// the rate is that of an unfinished run, or else [`Reassigner::DEFAULT_THROTTLE`].
    pub throttle: Option<u64>,
    /// Whether to copy a few partitions at a time, to lower the rate while producers are delayed,
    /// and to move leadership gradually. The default is true. A new leader passes its
    /// [admission](Admission) either way.
    pub pace: bool,
    /// The most copies in which one broker takes part at once.
    pub batch_size: Option<NonZeroUsize>,
    /// Whether missing evidence fails the run with [`LeadershipError::Unverified`].
    pub strict: bool,
    /// What the run may accept about the new brokers. The key `broker.rack` accepts fewer racks.
    pub overrides: Overrides,
    /// The goal from which the targets were generated. The run is not
    /// [complete](ReassignReport::is_complete) while a broker to remove has a selected replica.
    pub goal: ReassignmentGoal,
    /// The log directories of target replicas. A replica without one stays where it is, or gets its
    /// broker's emptiest directory if it is new.
    pub log_dirs: ReplicaDirs,
    /// The partitions that only move between log directories. Each keeps its present order if it
    /// has the target's replicas, so that the run ends no drain.
    pub keep_order: BTreeSet<PartitionId>,
    /// Whether to skip a target whose partition does not exist. Set this if the names have been
    /// valid before. A topic that is deleted during the run is always skipped.
    pub skip_deleted: bool,
    /// The id that each topic had when the targets were chosen. A topic that has another one was
    /// recreated, possibly with another replication factor, and is skipped as deleted.
    pub topic_ids: BTreeMap<String, String>,
    /// The arguments of a command that continues this run. The journal stores them for its readers.
    pub command: Vec<String>,
    /// The default files of drains, in which earlier commands have recorded compactions and failed
    /// trials.
    pub drain_files: DrainFiles,
}

impl Default for ReassignOptions {
    fn default() -> Self {
        Self {
            throttle: None,
            pace: true,
            batch_size: None,
            strict: false,
            overrides: Overrides::default(),
            goal: ReassignmentGoal::default(),
            log_dirs: ReplicaDirs::new(),
            keep_order: BTreeSet::new(),
            skip_deleted: false,
            topic_ids: BTreeMap::new(),
            command: Vec::new(),
            drain_files: DrainFiles::default(),
        }
    }
}

/// A notification of [`Reassigner::run`].
#[derive(Debug)]
#[non_exhaustive]
pub enum ReassignEvent {
    /// The state after a new view.
    Progress(ReassignReport),
    /// A round has failed, and will be repeated.
    Retrying(ReassignError),
    /// The progress of a hand-over. Cancelling the run during a trial is unsafe.
    HandOver(Event),
    /// Another tool has reset this config, and the run sets it again.
    ConfigReset(TemporaryConfig),
    /// The run is about to fail, and first returns the unfinished partitions to their original
    /// replicas.
    BackingOut,
}

/// Why a [`Reassigner`] stopped.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReassignError {
    /// These partitions cannot be reassigned. Nothing was changed.
    #[error("some partitions cannot be reassigned")]
    Refused(BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>),
    /// These partitions cannot get their log directories. Nothing was changed.
    #[error("some replicas cannot get their log directories")]
    LogDirs(DirObstacles),
    /// A move between log directories may still be running, for this reason. A run retries its
    /// cancellation.
    #[error("failed to cancel the move of {0} between the log directories of broker {1}: {2}")]
    DirMove(TopicPartition, BrokerId, String),
    /// The cluster rejected a config change.
    #[error("failed to change the configs of {0}: {1}")]
    Config(ConfigResource, ItemError),
    /// A request failed, the journal cannot be used, or a broker was not admitted as a leader.
    #[error(transparent)]
    Leadership(#[from] LeadershipError),
    /// These brokers would not serve their new partitions as the present leaders do.
    #[error("some brokers would not serve their new partitions as the present leaders do")]
    Incompatible(Vec<Admission>),
    /// Some partitions would lose a fit replica, and keep an [unfit](Admission::unfit) one on these
    /// brokers. Nothing was changed.
    #[error("some partitions would lose a fit replica, and keep an unfit one")]
    KeepsUnfit(Vec<Admission>),
    /// These partitions would be in fewer racks, although they keep enough replicas for more.
    /// Nothing was changed.
    #[error("some partitions would be in fewer racks")]
    FewerRacks(Vec<PartitionId>),
    /// The settings or the logs of these brokers could not be compared. A run retries the
    /// comparison.
    #[error("failed to compare a broker with the present leaders: {}", .0[0].detail)]
    Uncompared(Vec<Admission>),
    /// Another tool has twice reset a config that a copy needs.
    #[error("another tool keeps resetting {0}")]
    ConfigReset(TemporaryConfig),
    /// A hand-over has changed no leader, for example for this partition and reason. A run retries
    /// it.
    #[error("failed to move the leadership of {0}: {1}")]
    HandOver(TopicPartition, String),
}

impl From<ClientError> for ReassignError {
    fn from(error: ClientError) -> Self {
        Self::Leadership(error.into())
    }
}

impl<'a> Reassigner<'a> {
    /// The default rate, in bytes per second for each broker.
    pub const DEFAULT_THROTTLE: u64 = 50_000_000;

    /// The key with which the [`Overrides`] accept fewer racks.
    pub const RACK_KEY: &'static str = "broker.rack";

    /// Reads the cluster. Fails if the journal belongs to another one.
    pub async fn new(
        admin: &'a Admin,
        file: ReassignmentJournalFile,
    ) -> Result<Self, LeadershipError> {
        let view = read_view(admin, Default::default()).await?;
        file.journal().require_cluster(&view.cluster)?;

        let options = ReassignOptions {
            throttle: file.journal().throttle,
            command: file.journal().command.clone(),
            ..Default::default()
        };
        Ok(Self {
            admin,
            file,
            stalled_view: (!view.stalled_links.is_empty()).then(|| view.clone()),
            refresher: Refresher::default(),
            view,
            options,
            plan: ReassignmentPlan::default(),
            schedule: ReassignmentSchedule::default(),
            scheduled_at: Instant::now(),
            foreign_rates: ConfigValues::new(),
            unrecorded: Vec::new(),
            unverified: Vec::new(),
            inconclusive: Vec::new(),
            admissions: Vec::new(),
            warnings: Vec::new(),
            rate_warnings: Default::default(),
            differences: BTreeMap::new(),
            cordoned: BTreeSet::new(),
            uncompared: BTreeSet::new(),
            applied: ConfigValues::new(),
            reset: BTreeSet::new(),
            restored: ConfigUpdates::new(),
            regulator: None,
            foreign_lists: ConfigUpdates::new(),
        })
    }

    /// Returns the latest view. After [`Self::prepare`], it has the min ISRs of the plan's topics.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the prepared plan.
    pub fn plan(&self) -> &ReassignmentPlan {
        &self.plan
    }

    /// Returns the prepared rate, in bytes per second for each broker.
    pub fn throttle(&self) -> u64 {
        self.options.throttle.unwrap_or(Self::DEFAULT_THROTTLE)
    }

    /// Returns the rates that another tool has set, and that apply instead of the throttle.
    pub fn foreign_rates(&self) -> &ConfigValues {
        &self.foreign_rates
    }

    /// Returns the assignments that undo the plan's unfinished partitions. To keep a way back,
    /// store them before [`Self::start`].
    pub fn originals(&self) -> Vec<Assignment> {
        self.schedule.originals()
    }

    /// Returns the log directories that belong to [`Self::originals`].
    pub fn original_dirs(&self) -> ReplicaDirs {
        self.schedule.original_dirs(&self.view)
    }

    /// Returns what the preparation and the hand-overs could not verify, apart from the evidence
    /// that the first [view](Self::view) lacked.
    pub fn unverified(&self) -> &[Unverified] {
        &self.unverified
    }

    /// Returns the listeners whose probe also fails on a present leader, as behind a firewall, the
    /// leaders whose trial may have been interrupted, and the doubts of the final check. They do
    /// not fail a strict run.
    pub fn inconclusive(&self) -> &[Unverified] {
        &self.inconclusive
    }

    /// Returns the settings in which each new broker differs from all the others, whose value is
    /// [`Change::before`]. They do not fail a run.
    pub fn differences(&self) -> &BTreeMap<BrokerId, Vec<Change>> {
        &self.differences
    }

    /// Returns the decisions about the new leaders that were not known to work.
    pub fn admissions(&self) -> &[Admission] {
        &self.admissions
    }
}
