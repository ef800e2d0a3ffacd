//! The vocabulary of the advice. The enums are exhaustive, so that a new variant must be given its
//! wording and its effect in the simulator.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{MinIsrChange, Mitigation, Replacement};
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
    /// How the step relates to the preceding ones.
    pub place: Place,
    /// The causes that share the step. There are none if it concerns only missing evidence.
    pub causes: BTreeSet<Cause>,
    /// The section of the incident guide that has the rare branches.
    pub section: Option<Section>,
}

/// Where a report shows a [`Step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In the numbered sequence.
    Sequence,
    /// Under the preceding numbered step, for the case that it does not apply or does not help.
    Alternative,
    /// Under the preceding step, whose condition it shares.
    Continuation,
    /// Only in the incident guide and in JSON, because the case is rare.
    Guide,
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
    /// Check again once the brokers have found the new active controller.
    AwaitFailover,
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
    /// Keep a damaged last leader stopped, back up all replicas, and compare their logs.
    CompareLogs,
    /// Like [`Self::Recover`], except where the damaged last leader has the better log.
    RecoverUnlessBehind,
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
    /// Repair a broker that must not take over.
    RepairSuccessor(BrokerId),
    /// Wait for the check to pass.
    Wait,
    /// Replace brokers that will not return.
    Replace(Replacement),
    /// Let topics accept writes with their remaining in-sync replicas.
    LowerMinIsr(Vec<MinIsrChange>),
    /// Undo that, once the ISRs are full.
    RestoreMinIsr(Vec<MinIsrChange>),
    /// Show what the reassignments wait for.
    ListReassignments,
    /// Watch the reassignments for long enough to see one that a throttle starves.
    WatchReassignments,
    /// Repeat the command of the reassignment whose journal is unfinished. The nodes are the
    /// brokers that appear drained.
    ContinueReassignment,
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
    /// Remove a risk.
    Mitigate(Mitigation),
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
    /// A controller's advertised listener, and the network to it.
    VoterAddress,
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
    /// The failed controller is the only one of at least three.
    OneControllerFailed,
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
    /// The blocked writes cannot wait for the stopped brokers.
    WritesCannotWait,
    /// The broker's disk or host is at fault, and the other brokers can take its load.
    HostAtFault,
    /// A roll or a reassignment is unfinished.
    Interrupted,
    /// An operator has drained a broker.
    Drained,
    /// No broker was drained, and no roll or reassignment is unfinished.
    NoMaintenance,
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
    /// Acknowledged records at the next failure, and the ELRs at once.
    Durability,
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
            place: Place::Sequence,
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

    pub(super) fn only_in_guide(mut self) -> Self {
        self.place = Place::Guide;
        self
    }

    /// Returns the place of a step that follows `previous` in its procedure.
    pub(super) fn place_after(&self, previous: &Self) -> Place {
        let Some(condition) = self.condition else {
            return self.place;
        };
        if self.place == Place::Guide || condition.orders_steps() {
            return self.place;
        }

        // Each `Persists` refers to the step before it, so no two are the same condition.
        let is_repeated = previous.condition == self.condition && previous.nodes == self.nodes;
        if is_repeated && condition != Condition::Persists {
            Place::Continuation
        } else {
            Place::Alternative
        }
    }
}

impl Condition {
    /// Whether a step with this condition loses records or availability if it is taken out of turn.
    fn orders_steps(self) -> bool {
        matches!(
            self,
            Self::Exited
                | Self::Intact
                | Self::MayHaveLostData
                | Self::OtherTopicsMatter
                | Self::UncleanElectionEnabled
        )
    }
}

impl Action {
    /// Returns what the action can lose. A [`Replacement`] names its own losses.
    pub fn loss(&self) -> Option<Loss> {
        match self {
            Self::Drain | Self::StopLeader => Some(Loss::UnreplicatedWrites),
            Self::RestartLastReplica => Some(Loss::Availability),
            Self::Recover | Self::RecoverUnlessBehind => Some(Loss::OfflineRecords),
            Self::LowerMinIsr(_) => Some(Loss::Durability),
            Self::CancelReassignments => Some(Loss::NewReplicas),
            _ => None,
        }
    }
}
