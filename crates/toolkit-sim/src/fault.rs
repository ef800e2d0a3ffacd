//! The faults that a scenario can contain.

use std::ops::Range;
use std::time::Duration;

use klamm_client::leadership::plan::RollPhase;
use klamm_protocol::BrokerId;

/// A temporary fault of one node, or an event that is unrelated to the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// The process is killed, and starts again when the fault ends.
    Crash,
    /// The service manager restarts the broker so quickly that no poll finds it absent.
    Bounce,
    /// The process is frozen. Its port still accepts connections.
    Pause,
    /// A starting broker does not finish its log recovery.
    SlowStart,
    /// The broker's Fetch responses are late, but not late enough to shrink an ISR.
    Lag,
    /// The broker fetches the metadata log, but applies it late.
    LateMetadata,
    /// The node cannot reach the controllers.
    ControllerCut,
    /// Followers cannot reach the broker, although it can reach them.
    FollowerCut,
    /// One follower, the broker with the next id, cannot reach the broker.
    LinkCut,
    /// The same for the broker with the previous id.
    BackLinkCut,
    /// The broker fetches from no leader, but serves requests and its own followers.
    Stall,
    /// The broker's log directory stops responding to DescribeLogDirs. Its open files still work.
    HungDisk,
    /// The broker's request handlers are all blocked, but it still follows the metadata log.
    BlockedHandlers,
    /// A firewall drops the toolkit's packets to the node.
    ClientCut,
    /// The broker's client port refuses connections.
    ClosedPort,
    /// The open connections are reset.
    Reset,
    /// The open connections stop delivering data, without being closed.
    Vanish,
    /// The broker's proxy closes its connections, and refuses new ones.
    ProxyRestart,
    /// The broker's address leads to another broker.
    ReusedAddress,
    /// The broker evicts its fetch sessions, and creates no new ones until it restarts.
    FullSessionCache,
    /// The broker fails to load the groups of each partition that it begins to lead.
    LoadFailure,
    /// A topic is created on the broker, and deleted when the fault ends.
    TemporaryTopic,
    /// The controller runs its automatic preferred leader election.
    Rebalance,
    /// Another tool replaces a follower of one of the broker's partitions. The copy lasts until the
    /// fault ends.
    Reassignment,
    /// Another tool resets the topics' configs to their original values.
    ConfigReset,
    /// A topic is created on the broker, unless that is cordoned, and stays.
    TopicCreation,
    /// One of the scenario's topics is deleted. The broker's id selects it.
    TopicDeletion,
    /// The logs lose their unflushed records. This accompanies a [`Self::Crash`].
    PowerLoss,
    /// The broker fails one kind of read. Replication and the applications are not affected.
    Unreadable(Read, ReadScope),
}

/// A request that [`Fault::Unreadable`] fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Read {
    /// ListOffsets returns KAFKA_STORAGE_ERROR.
    Offsets,
    /// Fetch returns TOPIC_AUTHORIZATION_FAILED, as for a user without READ.
    Records,
    /// DescribeConfigs returns UNKNOWN_SERVER_ERROR.
    Configs,
    /// DescribeLogDirs omits the logs, or returns UNKNOWN_SERVER_ERROR for the whole broker.
    LogDirs,
}

/// The resources for which a [`Read`] fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReadScope {
    /// Partition 0 of the scenario's first topic. A partition has no configs.
    Partition,
    /// The scenario's first topic.
    Topic,
    /// Every topic, and the broker itself.
    Broker,
}

impl Fault {
    /// The faults that can affect every command.
    pub(crate) const ALL: [Self; 20] = [
        Self::Crash,
        Self::Bounce,
        Self::Pause,
        Self::SlowStart,
        Self::Lag,
        Self::LateMetadata,
        Self::ControllerCut,
        Self::FollowerCut,
        Self::LinkCut,
        Self::Stall,
        Self::ClientCut,
        Self::ClosedPort,
        Self::Reset,
        Self::Vanish,
        Self::ProxyRestart,
        Self::ReusedAddress,
        Self::FullSessionCache,
        Self::TemporaryTopic,
        Self::Rebalance,
        Self::Reassignment,
    ];

    /// These replace [`Self::Reassignment`] beside klamm's own, because two reassignments of one
    /// partition have no single right result.
    pub(crate) const BESIDE_REASSIGNMENT: [Self; 3] =
        [Self::ConfigReset, Self::TopicCreation, Self::TopicDeletion];

    /// Each read that can fail, in each of its scopes.
    pub(crate) const UNREADABLE: [(Read, ReadScope); 8] = [
        (Read::Offsets, ReadScope::Partition),
        (Read::Offsets, ReadScope::Topic),
        (Read::Offsets, ReadScope::Broker),
        (Read::Configs, ReadScope::Topic),
        (Read::Configs, ReadScope::Broker),
        (Read::LogDirs, ReadScope::Partition),
        (Read::LogDirs, ReadScope::Topic),
        (Read::LogDirs, ReadScope::Broker),
    ];

    /// Whether the broker, as a leader, fails its clients or followers, or appears to.
    pub(crate) fn impairs_leader(self) -> bool {
        self == Self::ProxyRestart
            || !self.is_harmless()
                && !matches!(
                    self,
                    Self::Lag | Self::Stall | Self::Reassignment | Self::ConfigReset
                )
    }

    /// Whether the node loses its session with the controller, or its place in the quorum.
    pub(crate) fn ends_session(self) -> bool {
        matches!(
            self,
            Self::Crash | Self::Bounce | Self::Pause | Self::ControllerCut
        )
    }

    /// Whether the broker's replicas can leave their ISRs.
    pub(crate) fn impairs_replica(self) -> bool {
        self.ends_session() || matches!(self, Self::Stall | Self::BlockedHandlers)
    }

    /// Whether the toolkit can still read the cluster and change it, through the other brokers.
    pub(crate) fn is_local(self) -> bool {
        !matches!(
            self,
            Self::Rebalance | Self::Reassignment | Self::LateMetadata | Self::ControllerCut
        )
    }

    /// Returns the length of an event, as opposed to a fault that can last.
    pub(crate) fn fixed_length(self) -> Option<Duration> {
        let is_event = matches!(
            self,
            Self::Bounce
                | Self::Reset
                | Self::Vanish
                | Self::Rebalance
                | Self::ProxyRestart
                | Self::ConfigReset
                | Self::TopicCreation
                | Self::TopicDeletion
        );
        is_event.then_some(Duration::from_millis(500))
    }

    /// Whether a running roll must finish despite this fault.
    pub(crate) fn is_harmless(self) -> bool {
        matches!(
            self,
            Self::SlowStart
                | Self::Reset
                | Self::ProxyRestart
                | Self::FullSessionCache
                | Self::TemporaryTopic
                | Self::TopicCreation
                | Self::TopicDeletion
                | Self::Rebalance
        )
    }
}

/// A fault in a scenario's schedule.
#[derive(Clone, Debug)]
pub(crate) struct ScheduledFault {
    pub(crate) fault: Fault,
    pub(crate) node: BrokerId,
    pub(crate) period: Range<Duration>,
}

/// A fault that waits for the command to reach a boundary. Its period counts from then.
#[derive(Clone, Debug)]
pub(crate) struct TriggeredFault {
    pub(crate) boundary: Boundary,
    pub(crate) fault: Fault,
    /// The steps in the ring of nodes from the one at the boundary to the faulty one.
    pub(crate) distance: i32,
    pub(crate) period: Range<Duration>,
}

/// A moment at which a command begins to rely on what it has checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Boundary {
    /// A recovery has shown its plan to the operator.
    Confirmation,
    Reorder,
    Election,
    /// A roll opens the fetch session with which it watches the next node.
    Watch,
    Phase(RollPhase),
}

impl Boundary {
    pub(crate) const OF_ROLL: [Self; 10] = [
        Self::Reorder,
        Self::Election,
        Self::Watch,
        Self::Phase(RollPhase::Stopping),
        Self::Phase(RollPhase::Starting),
        Self::Phase(RollPhase::InSync),
        Self::Phase(RollPhase::Compared),
        Self::Phase(RollPhase::Tested),
        Self::Phase(RollPhase::Leading),
        Self::Phase(RollPhase::Verified),
    ];
}

/// A failure of one call of the restart command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CommandFailure {
    /// It exits with an error, and does nothing.
    Error,
    /// Its ssh cannot connect, so it does nothing.
    NoConnection,
    /// It restarts the host, which ends its ssh in the same way.
    Reboot,
}

impl CommandFailure {
    pub(crate) const ALL: [Self; 3] = [Self::Error, Self::NoConnection, Self::Reboot];
}

/// A defect of the change that a roll deploys to the brokers, or of its restart command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BadChange {
    /// The new process has a permanent [`Fault::FollowerCut`].
    Isolates,
    /// The new process has a permanent [`Fault::LinkCut`].
    CutsLink,
    /// The new process rejects the producers' writes, as if it lacked their SASL user.
    RejectsWrites,
    /// The new process has a permanent [`Fault::ClosedPort`].
    ClosesPort,
    /// The listener that only the applications use refuses connections.
    ClosesSecondPort,
    /// The new process has a permanent [`Fault::ReusedAddress`].
    AdvertisesWrongHost,
    /// A voter still fetches the metadata log, but its controller listener refuses connections.
    ClosesControllerPort,
    FailsToStart,
    /// The new process crashes whenever it becomes a leader.
    CrashesAsLeader,
    /// The command restarts the broker's proxy, if it has one, instead of the broker.
    MissesBroker,
    /// The command only takes the broker off the network until it has been fenced.
    SuspendsBroker,
    /// The new process lacks the setting that the roll is to change.
    MissesSetting,
    /// The new process deletes old records.
    ShortensRetention,
    /// The new process compacts every topic.
    Compacts,
    /// The new process has a harmless setting that the operator has not declared.
    AddsSetting,
    /// The broker's default min ISR is three. Only the topics of an
    /// [old](crate::scenario::ClusterSpec::is_old) cluster inherit it, and no roll deploys it.
    RaisesMinIsr,
}

impl BadChange {
    /// The changes of the random scenarios. Another one would alter the meaning of every seed.
    pub(crate) const RANDOM: [Self; 13] = [
        Self::Isolates,
        Self::CutsLink,
        Self::RejectsWrites,
        Self::ClosesPort,
        Self::ClosesSecondPort,
        Self::AdvertisesWrongHost,
        Self::ClosesControllerPort,
        Self::FailsToStart,
        Self::CrashesAsLeader,
        Self::MissesBroker,
        Self::SuspendsBroker,
        Self::MissesSetting,
        Self::ShortensRetention,
    ];

    /// The defects that the steps of an admission must find.
    pub(crate) const OF_NEW_LEADER: [Self; 6] = [
        Self::ShortensRetention,
        Self::Compacts,
        Self::ClosesSecondPort,
        Self::Isolates,
        Self::CutsLink,
        Self::RejectsWrites,
    ];

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        Self::RANDOM
            .into_iter()
            .chain([Self::Compacts, Self::AddsSetting])
    }

    /// Whether a comparison with another broker finds this defect, without an election.
    pub(crate) fn shows_in_comparison(self) -> bool {
        matches!(
            self,
            Self::ShortensRetention
                | Self::Compacts
                | Self::ClosesPort
                | Self::ClosesSecondPort
                | Self::RaisesMinIsr
        )
    }

    /// Whether this is a change of settings, which shows in a comparison with the node's baseline.
    pub(crate) fn is_in_settings(self) -> bool {
        self.deletes_records() || self.is_only_unintended()
    }

    pub(crate) fn deletes_records(self) -> bool {
        matches!(self, Self::ShortensRetention | Self::Compacts)
    }

    /// Whether the node works, and differs only from what the operator has declared.
    pub(crate) fn is_only_unintended(self) -> bool {
        matches!(self, Self::MissesSetting | Self::AddsSetting)
    }

    /// Returns the fault that a process with this change has.
    pub(crate) fn fault(self) -> Option<Fault> {
        let faults = [
            (Self::Isolates, Fault::FollowerCut),
            (Self::CutsLink, Fault::LinkCut),
            (Self::ClosesPort, Fault::ClosedPort),
            (Self::AdvertisesWrongHost, Fault::ReusedAddress),
        ];
        faults.into_iter().find(|it| it.0 == self).map(|it| it.1)
    }
}
