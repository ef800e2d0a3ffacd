//! Plans changes of partition leadership. This crate does no I/O; `klamm-client` executes the plans.
//!
//! This crate is meant for applications, together with `klamm-client`.
//!
//! Kafka has no request that names a new leader. A [`Plan`] therefore reorders replica lists, which
//! copies no data, and runs preferred leader elections. It records each original order, so it also
//! serves as the journal from which the change is resumed or restored.
//!
//! ```
//! use klamm_plan::{BrokerId, Cluster, Partition, Topic};
//!
//! let [one, two] = [BrokerId(1), BrokerId(2)];
//! let mut cluster = Cluster::new("example");
//! cluster.brokers.extend([(one, None), (two, None)]);
//! let partitions = vec![Partition::new(0, vec![one, two])];
//! cluster.topics.insert("orders".into(), Topic::new(None, partitions));
//!
//! let plan = klamm_plan::drain(&cluster, &[one].into(), &[].into(), None)?;
//! assert_eq!(plan.moves()[0].target, [two, one]);
//! assert_eq!(plan.forecast(&cluster).leader_counts()[&one], 0);
//! # Ok::<(), klamm_plan::PlanError>(())
//! ```

pub mod advice;
mod assign;
mod balance;
mod certificate;
mod change;
mod check;
mod cluster;
mod drain;
mod effect;
mod eligibility;
mod error;
mod forecast;
mod format;
mod gap;
mod glob;
mod hang;
mod load;
mod maintenance;
mod merge;
mod placement;
mod plan;
mod planners;
pub mod policy;
mod reassignment;
mod recovery;
mod refusals;
mod replication;
mod risks;
mod roll;
mod standing;
mod verdict;
mod view;
mod voters;

pub use balance::{Balance, BalanceOptions, Goal, SkewedTopic, Withheld, plan_balance};
pub use certificate::Certificate;
pub use change::{
    Change, ChangeKind, Expectation, ExpectationError, Expectations, Hazard, Mismatch, NodeProfile,
    SettingSource,
};
pub use check::{Finding, FindingKind, Quorum};
pub use cluster::has_internal_prefix;
pub use cluster::{Cluster, Partition, Topic};
pub use drain::{DrainReason, RestoreCondition, drain, drain_selected, drained_brokers};
pub use effect::Effect;
pub use eligibility::Leadership;
pub use error::PlanError;
pub use forecast::{forecast_preferred, forecast_unclean};
pub use format::FormatError;
pub use gap::Gap;
pub use gap::{LogLimits, TimedOffset};
pub use glob::matches_glob;
pub use klamm_protocol::BrokerId;
pub use klamm_replica::{EpochLookup, LogHistory, LogPosition};
pub use load::{LoadSample, LoadUnit, Rate};
pub use maintenance::{Correction, MaintenanceRisk};
pub use merge::{Difference, Snapshots};
pub use placement::{
    Assignment, BrokerUsage, DiskSpace, Filling, PlacementObstacle, PlacementOptions, Rebalance,
    Remainder, fill_brokers, place_replicas,
};
pub use plan::{Move, Obstacle, Operation, Plan, State, Step};
pub use planners::{elect, transfer_partitions};
pub use reassignment::{
    ConfigUpdates, ConfigValues, ReassignmentEffort, ReassignmentGoal, ReassignmentJournal,
    ReassignmentPlan, ReassignmentState, TemporaryConfig, UnrecordedMinIsr,
};
pub use reassignment::{HandOver, ReassignmentSchedule, Removal, ScheduleOptions};
pub use recovery::{
    JournalEntry, RecoveryElection, RecoveryJournal, RecoveryObstacle, RecoveryOptions,
    RecoveryPlan, RecoveryReplica, ReplicaLogs, ReplicaState, plan_recovery,
};
pub use refusals::Refusals;
pub use replication::StalledLink;
pub use replication::{LagExplanation, LagTracker, OffsetResult, OffsetSample, ReplicaLag};
pub use roll::{ExternalRestart, RollNode, RollPhase, RollPlan, RollProgress, RollState};
pub use roll::{Listener, ListenerBaseline, ListenerFault, Listeners};
pub use verdict::{Assessment, Cause, Verdict};
pub use view::{
    BrokerState, BrokerStatus, Controllers, LogDir, PartitionId, Reassignment, Unverified, View,
};
pub use voters::{VoterFault, VoterFaultKind, VoterProbes};
