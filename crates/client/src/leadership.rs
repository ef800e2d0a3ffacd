//! Reads a cluster, and executes elections and the plans of [`klamm_plan`] against it. Requires the
//! `leadership` feature.
//!
//! | To | Start at |
//! | --- | --- |
//! | Drain, restore, transfer, balance, or apply a saved plan | [`PlanRun`] |
//! | Elect the preferred leaders | [`Election`] |
//! | Restart the nodes one after the other | [`Roll`] |
//! | Move replicas | [`Reassigner`] |
//! | Give offline partitions a leader | [`Recovery`] |
//!
//! These are the operations of the `klamm` commands. [`Drain`], [`Executor`] and [`Handover`] are the
//! parts of a [`PlanRun`], for a program that keeps its plans in another way.
//!
//! Decisions need [`read_view`], which verifies the metadata. For display, [`observe()`] reads one
//! broker's metadata, and [`observe_merged`] that of all brokers. [`Check`] decides whether a
//! cluster is healthy, or whether nodes can stop, and [`ReadinessCheck`] whether a broker is back in
//! its ISRs.

mod admission;
mod check;
mod clock;
mod event;
mod file;
mod gaps;
mod moves;
mod pending;
mod plan_run;
mod poll;
mod postcondition;
mod read;
mod readiness;
mod reassign;
mod recovery;
mod reorder;
mod request;
mod roll;
mod session;
mod simulation;
mod traffic;
mod weights;

use std::pin::Pin;
use std::time::Duration;

use klamm_plan::{Finding, PartitionId, PlanError, Unverified};
use thiserror::Error;

pub use admission::{Admission, AdmissionResult, AdmissionStep, Deferral, ShortRetention};
pub use check::{Check, CheckEvent, CheckOptions, CheckOutcome};
pub use event::Event;
pub use file::drains::{DrainFile, DrainFiles};
pub use file::reassignment::ReassignmentJournalFile;
pub use file::{JournalFile, PlanFile, PlanFileError, RollFile};
pub use gaps::{GapList, find_unfit, list_gaps};
pub use klamm_plan as plan;
pub use klamm_plan::pacing::Pacing;
pub use moves::batched::WaveOptions;
pub use moves::drain::Drain;
pub use moves::election::{Election, ReplicaComparison, Selected, Selection, WholeCluster};
pub use moves::estimate_paced_time;
pub use moves::execution::Execution;
pub use moves::handover::{DrainDeadline, Handover};
pub use moves::plan::{ExecuteOptions, Executor};
pub use pending::{PendingChange, pending_change};
pub use plan_run::{
    Activity, BalanceRequest, BalanceWeight, DrainRequest, LogDirError, Notice, PlanFailure,
    PlanOptions, PlanReport, PlanRequest, PlanRun, PlanRunError, PlanStore, StoreError,
    TopicFilter, TransferRequest, brokers_in_rack,
};
pub use poll::Poller;
pub use read::metadata::{observe, observe_with_elr};
pub use read::progress::{comparison_progress, report_download};
pub use read::quorums::separate_quorums;
pub use read::view::fetch_age;
pub use read::view::{
    PlatformError, ViewOptions, ViewPoller, confirm_quorum, observe_merged, read_min_isr, read_view,
};
pub use read::voters::{unreachable_voters, voter_faults};
pub use readiness::{Readiness, ReadinessCheck};
pub use reassign::{
    CancelError, CancelOptions, CancelResult, CancelRun, CancelSelection, CancelShortfall,
    Cancellation, JournalUse, ReassignError, ReassignEvent, ReassignOptions, ReassignReport,
    ReassignShortfall, Reassigner,
};
pub use recovery::{
    Aftermath, GroupsBeyondEnd, PartitionAftermath, PartitionRecovery, Recovery, RecoveryOutcome,
    compare_replicas,
};
pub use request::Outcome;
pub use roll::{
    RestartError, Roll, RollAdvice, RollChoice, RollEvent, RollOptions, RollPart, RollWait,
    StopCause, WaitReason, Waiver,
};
#[cfg(feature = "testing")]
pub use simulation::simulate;
pub use traffic::{TrafficSample, require_readable_logs, sample_traffic};
pub use weights::weigh_by_size;

use crate::{Admin, BrokerId, ClientError, ElectLeadersError, ElectionType, TopicPartition};

/// Why reading a cluster or executing a plan failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LeadershipError {
    /// A request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An ElectLeaders request failed.
    #[error(transparent)]
    Election(#[from] ElectLeadersError),
    /// The plan does not match the cluster.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// A response lacks required information, such as the cluster id or a topic's min ISR, for
    /// which there is no safe default.
    #[error("failed to read {subject}: {cause}")]
    Unreadable {
        /// The information that could not be read, such as "the cluster id".
        subject: String,
        /// The reason why the information could not be read.
        cause: String,
    },
    /// The cluster's health degraded during the run, so any remaining partitions were not changed.
    #[error("the cluster got worse: {0}")]
    Degraded(Finding),
    /// A strict run stopped because evidence was missing.
    #[error("not verified: {0}")]
    Unverified(Unverified),
    /// The controller accepted changes, but they did not appear in the brokers' metadata within
    /// this timeout.
    #[error("the accepted changes did not appear in the brokers' metadata within {0:?}")]
    Unconfirmed(Duration),
    /// A [`Handover`] did not finish by its deadline.
    #[error("the deadline has passed")]
    DeadlinePassed,
    /// A run stopped, because a broker that it was electing did not serve requests.
    #[error("broker {broker} does not serve its new partitions: {cause}")]
    #[non_exhaustive]
    NotServing {
        /// The broker.
        broker: BrokerId,
        /// The request that failed, and its error.
        cause: String,
    },
    /// An unclean election of the whole cluster has left out the topics that the user cannot see.
    #[error("the cluster may have offline partitions in topics that this user cannot describe")]
    HiddenTopics,
    /// A preferred election has left out the topics that the user cannot see, because a broker that
    /// may host one could delete its records.
    #[error("the topics that this user cannot describe were not elected, because {0}")]
    HiddenTopicsAtRisk(Box<ShortRetention>),
    /// After an unclean election, this partition is offline again, or its leader does not respond.
    #[error("{0} has no working leader")]
    NoWorkingLeader(TopicPartition),
    /// After an unclean election, too few followers have joined the ISR.
    #[error(
        "{partition} rejects writes with acks=all: its ISR has {in_sync} of the {min_isr} replicas \
         that min.insync.replicas requires"
    )]
    #[non_exhaustive]
    BelowMinIsr {
        /// The partition. Others may be below their min ISR too.
        partition: TopicPartition,
        /// The size of its ISR.
        in_sync: usize,
        /// Its min ISR.
        min_isr: usize,
    },
    /// The journal of a recovery, or a plan, could not be written.
    #[error("failed to save the journal: {0}")]
    Journal(#[source] PlanFileError),
    /// A roll stopped at this node.
    #[error("the roll stopped at node {node}: {cause}")]
    Roll {
        /// The node.
        node: BrokerId,
        /// What failed, or what the roll waited for in vain.
        cause: String,
    },
    /// A run did not elect this broker. The other brokers have received their leaderships.
    #[error("{0}")]
    NotAdmitted(Box<Admission>),
    /// The cluster runs on a platform that klamm would misjudge, or cannot change.
    #[error(transparent)]
    Platform(#[from] PlatformError),
    /// A partition for which the run is responsible cannot commit, because of a
    /// [stalled link](klamm_plan::StalledLink).
    #[error(
        "{partition} cannot commit records: for {}, {} has not replicated from its leader, broker \
         {leader}",
        klamm_net::seconds(*waited),
        follower.map_or("a follower".to_owned(), |id| format!("broker {id}"))
    )]
    #[non_exhaustive]
    Stalled {
        /// The partition. Others may have stalled too.
        partition: TopicPartition,
        /// Its leader.
        leader: BrokerId,
        /// The follower, if the offsets show which one has stalled.
        follower: Option<BrokerId>,
        /// How long the link stood still.
        waited: Duration,
    },
}

impl LeadershipError {
    fn unreadable(subject: impl Into<String>, cause: impl ToString) -> Self {
        Self::Unreadable {
            subject: subject.into(),
            cause: cause.to_string(),
        }
    }
}

/// Fails unless the user has ALTER on the cluster, which an election of no partitions tests.
async fn require_alter(admin: &Admin) -> Result<(), LeadershipError> {
    let mut election = Election::new(admin, ElectionType::Preferred);
    election.run(&[], Default::default(), |_| {}).await
}

/// A future whose type is erased. A caller that spawns a run must prove that it is `Send`, which
/// would exceed the compiler's default recursion limit if it had to follow every nested future.
type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

fn topic_partition((topic, index): &PartitionId) -> TopicPartition {
    TopicPartition::new(topic.clone(), *index)
}
