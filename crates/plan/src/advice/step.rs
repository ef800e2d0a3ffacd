//! The vocabulary of the advice. The enums are exhaustive, so that a new variant must be given its
//! wording and its effect in the simulator.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::Replacement;
use crate::{Cause, Finding, PartitionId};

/// A leader and, if it is known, the follower that does not replicate from it.
pub type Link = (BrokerId, Option<BrokerId>);

/// One action of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// What to do.
    pub action: Action,
    /// The nodes that the action and the condition are about.
    pub nodes: BTreeSet<BrokerId>,
    /// The step applies only to the nodes for which this holds.
    pub condition: Option<Condition>,
    /// The causes that share the step. There are none if it concerns only missing evidence.
    pub causes: BTreeSet<Cause>,
    /// The section of the incident guide that has the rare branches.
    pub section: Option<Section>,
}

/// What a [`Step`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start the controllers that are down. The nodes are those that may be among them.
    StartQuorum {
        /// The controllers' addresses, as a broker's configuration lists them.
        addresses: Option<String>,
        /// Whether to start one at a time, the intact nodes first, and check again after each.
        is_gradual: bool,
    },
    /// Start a controller.
    StartVoter,
    /// Follow the steps of a health check for these voters, before another one stops.
    RestoreVoters,
    /// Make a controller that has a new metadata directory a voter again.
    ReplaceVoter,
    /// Start a broker.
    Start,
    /// Start a broker, and wait until its replicas of the offline partitions can be compared.
    StartReplica,
    /// Leave a dead broker stopped, and check again once it has been fenced.
    AwaitFencing,
    /// Keep the controller from electing the first replica that returns.
    DisableUncleanElection,
    /// Stop the last leader of offline partitions, before Kafka elects it.
    StopLastLeader,
    /// Copy the logs of these brokers, which would truncate them to the last leader's.
    CopyLogs(BTreeSet<BrokerId>),
    /// Elect the best running replicas of the offline partitions.
    Recover,
    /// Show the replicas of the offline partitions.
    PreviewRecovery,
    /// Move all leadership off a broker.
    Drain,
    /// Elect these brokers at once, so that they load the groups of these partitions.
    MoveCoordinators(BTreeMap<PartitionId, BrokerId>),
    /// Elect these brokers in a paced move, so that the partitions avoid their stalled links.
    BypassLinks(BTreeMap<PartitionId, BrokerId>),
    /// Shut a broker down, if `check --stop` passes for it.
    StopIfSafe(Shutdown),
    /// Stop a leader gracefully, so that members of the ISRs or ELRs take its partitions.
    StopLeader,
    /// Restart a broker gracefully, although no other replica can take some of its partitions.
    RestartLastReplica,
    /// Kill a fenced broker, which acknowledges writes even during a graceful shutdown.
    KillFenced,
    /// Find and repair a fault.
    Repair(Suspect),
    /// Repair a broker while it runs, because its stop would cause this problem.
    RepairRunning(Suspect, Finding),
    /// Repair a broker while it leads, because its partitions need it for their min ISR.
    RepairLeading(Suspect),
    /// Find out from the followers' logs why these links have stalled, and repair them.
    RepairLinks(BTreeSet<Link>),
    /// Repair a broker that would delete or reject records if it took over.
    RepairSuccessor(BrokerId),
    /// Wait for the check to pass.
    Wait,
    /// Replace brokers that will not return.
    Replace(Replacement),
    /// Show the progress of the reassignments.
    ListReassignments,
    /// Cancel the reassignments that make no progress.
    CancelReassignments,
    /// Add the replicas that the min ISRs need, also while the nodes are stopped.
    AddReplicas,
    /// Stop the nodes one at a time.
    StopFewerNodes,
    /// Add voters, because the quorum needs every one that it has.
    AddVoters,
    /// Repeat the check with all topics and their min ISRs, instead of taking the next step.
    CheckAllTopics,
    /// Repeat the check on a listener that every broker has.
    UseCommonListener,
    /// Let the user describe the quorum.
    AllowDescribeQuorum,
    /// Let the user describe the topics and their configurations.
    AllowDescribeTopics,
}

/// How a broker is shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// With SIGKILL, because a graceful shutdown may block.
    Kill,
    /// Gracefully, until it is repaired.
    Stop,
    /// Gracefully, and started again at once.
    Restart,
}

/// Where to look for a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspect {
    /// The controllers' disks, and the network to and between them.
    Quorum,
    /// The controllers' metadata log, which may not be the one that the brokers have followed.
    MetadataLog,
    /// The ZooKeeper ensemble, and the broker that is the controller.
    ZooKeeper,
    /// A controller's disk and network.
    Voter,
    /// A broker's host, its disks, and its connection to the controller.
    Host,
    /// The same, for a fenced broker that must not be killed, because it may be the last replica.
    LastReplica,
    /// The same, unless the broker is only starting or stopping.
    Transition,
    /// The reason why a running broker stays fenced.
    Fencing,
    /// The inter-broker listener, the network to it, and the disks.
    Replication,
    /// A follower's connections to its leaders.
    Fetchers,
    /// A leader's AlterPartition requests.
    IsrUpdates,
    /// The advertised address, and the network to it.
    Address,
    /// The connection limit, and the network between klamm and the broker.
    ConnectionLimit,
    /// The certificate and the TLS settings.
    Tls,
    /// A failed log directory.
    LogDir,
    /// The load on the disks and the network.
    Load,
    /// The replication throttle.
    Throttle,
    /// `inter.broker.protocol.version`.
    ProtocolVersion,
    /// The errors about partitions that the broker does not serve.
    Partitions,
    /// The errors about groups that the broker has not loaded.
    Groups,
}

/// A fact that only the operator can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The node's process has exited.
    Exited,
    /// The node's process was running at the time of the check.
    Running,
    /// The same, and no guard has paused it. Nothing on the wire shows a guard.
    RunningUnguarded,
    /// The operator has not stopped the node for a repair that is still unfinished.
    NotUnderRepair,
    /// The node lost power, or its disk is suspect.
    MayHaveLostData,
    /// The opposite.
    Intact,
    /// The node cannot be started.
    CannotStart,
    /// The node will never return.
    Lost,
    /// The controller's disk was replaced.
    DiskReplaced,
    /// The broker was just upgraded.
    Upgraded,
    /// Applications cannot use the broker either.
    FailsApplications,
    /// The broker does not respond on its own host, although it is below its connection limit.
    FailsLocally,
    /// The broker's log has no errors of its fetchers.
    NoFetcherErrors,
    /// The broker is not busy creating many partitions.
    NotCreatingPartitions,
    /// A restart would end the broker's fault.
    RestartRepairs,
    /// The previous step has not ended the fault, or will not end it soon.
    Persists,
    /// An offline topic has `unclean.leader.election.enable`.
    UncleanElectionEnabled,
    /// The topics that the check has left out must stay available.
    OtherTopicsMatter,
}

/// What an [`Action`] can lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The `acks=1` writes that the followers lack.
    UnreplicatedWrites,
    /// The same, and the availability of some partitions until the broker returns. With unclean
    /// elections enabled, also committed records.
    Availability,
    /// The records that only stopped brokers or failed disks have, even committed ones.
    OfflineRecords,
    /// The replicas that reassignments have added.
    NewReplicas,
}

/// A section of the incident guide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the headings")]
pub enum Section {
    LostQuorum,
    OfflinePartitions,
    StoppedBroker,
    LeaderWithoutFollowers,
    StalledFollower,
    DeadCoordinator,
    HungBroker,
    SlowBroker,
    UnreachableLeader,
    FailedDisk,
    StuckReassignment,
}

impl Step {
    pub(super) fn new(action: Action, nodes: impl IntoIterator<Item = BrokerId>) -> Self {
        Self {
            action,
            nodes: nodes.into_iter().collect(),
            condition: None,
            causes: BTreeSet::new(),
            section: None,
        }
    }

    /// Creates a step that concerns no particular node.
    pub(super) fn general(action: Action) -> Self {
        Self::new(action, [])
    }

    pub(super) fn when(mut self, condition: impl Into<Option<Condition>>) -> Self {
        self.condition = condition.into();
        self
    }
}

impl Action {
    /// Returns what the action can lose. A [`Replacement`] names its own losses.
    pub fn loss(&self) -> Option<Loss> {
        match self {
            Self::Drain | Self::StopLeader => Some(Loss::UnreplicatedWrites),
            Self::RestartLastReplica => Some(Loss::Availability),
            Self::Recover => Some(Loss::OfflineRecords),
            Self::CancelReassignments => Some(Loss::NewReplicas),
            _ => None,
        }
    }
}
