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

pub mod admission;
mod error;
mod glob;
mod health;
mod leaders;
pub mod limits;
pub mod pacing;
mod recovery;
mod replicas;
mod roll;
mod view;

pub use error::PlanError;
pub use glob::matches_glob;
pub use health::advice;
pub use health::certificate::Certificate;
pub use health::check::{Finding, FindingKind, Quorum};
pub use health::maintenance::{Correction, MaintenanceRisk};
pub use health::verdict::{Assessment, Cause, Verdict};
pub use klamm_protocol::BrokerId;
pub use klamm_replica::{EpochLookup, LogHistory, LogPosition};
pub use leaders::balance::{Balance, BalanceOptions, Goal, SkewedTopic, Withheld, plan_balance};
pub use leaders::drain::{DrainReason, RestoreCondition, drained_by_order};
pub use leaders::drain::{drain, drain_selected, staying_behind};
pub use leaders::effect::Effect;
pub use leaders::forecast::{forecast_preferred, forecast_unclean};
pub use leaders::format::FormatError;
pub use leaders::handover::{Successor, Successors, TemporaryOrder};
pub use leaders::load::{LoadSample, LoadUnit, Rate};
pub use leaders::plan::{Move, Obstacle, Operation, Plan, State, Step};
pub use leaders::planners::{elect, transfer_partitions};
pub use leaders::policy;
pub use leaders::refusals::{Refusal, Refusals};
pub use recovery::{
    JournalEntry, RecoveryElection, RecoveryJournal, RecoveryObstacle, RecoveryOptions,
    RecoveryPlan, RecoveryReplica, ReplicaLogs, ReplicaState, SurvivingLog, UncleanObstacle,
    UnreadCause, UnreadLog, plan_recovery,
};
pub use replicas::placement::{
    Assignment, BrokerUsage, DiskSpace, Filling, FullestDisk, LogDirError, PlacementObstacle,
    PlacementOptions, Rebalance, Remainder, fill_brokers, place_replicas,
};
pub use replicas::reassignment::{AdaptiveThrottle, CommitProbe, ProbeKind, Slowdown};
pub use replicas::reassignment::{
    ConfigUpdates, ConfigValues, ReassignmentEffort, ReassignmentGoal, ReassignmentJournal,
    ReassignmentPlan, ReassignmentState, TemporaryConfig, UnrecordedMinIsr, WaitCause,
};
pub use replicas::reassignment::{DirMove, DirObstacle, DirObstacles, ReplicaDirs, ReplicaId};
pub use replicas::reassignment::{HandOver, ReassignmentSchedule, Removal, ScheduleOptions};
pub use replicas::reassignment::{MoveSupport, SuspendedRetention};
pub use roll::change::{
    Change, ChangeKind, Expectation, ExpectationError, Expectations, Hazard, Mismatch, NodeProfile,
    SettingSource,
};
pub use roll::{ExternalRestart, RollNode, RollPhase, RollPlan, RollProgress, RollState};
pub use roll::{Listener, ListenerBaseline, ListenerFault, Listeners};
pub use view::cluster::has_internal_prefix;
pub use view::cluster::{Cluster, Partition, Topic};
pub use view::eligibility::Leadership;
pub use view::gap::{
    FirstCovered, Gap, LogLimits, LookupLimit, RecordSearch, TimedOffset, UnjudgedCause,
    UnjudgedReplica,
};
pub use view::merge::{Difference, Snapshots};
pub use view::replication::StalledLink;
pub use view::replication::{LagExplanation, LagTracker, OffsetResult, OffsetSample, ReplicaLag};
pub use view::size::LogSize;
pub use view::unfit::Unfit;
pub use view::unverified::{Ground, Subject, Unverified, UnverifiedSet};
pub use view::voters::{VoterFault, VoterFaultKind, VoterProbes};
pub use view::{BrokerState, BrokerStatus, Controllers, LogDir, PartitionId, Reassignment, View};
