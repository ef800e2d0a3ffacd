//! Verdicts on a verified view: whether the cluster is healthy, or nodes can stop, and if not, why.

mod cause;
mod findings;
mod health;
mod reachability;
mod stop;

use klamm_protocol::BrokerId;

pub(crate) use self::findings::faulty;
use crate::{BrokerStatus, Finding, FindingKind, Unverified};

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assessment {
    /// The problems with their causes, most severe first.
    pub problems: Vec<(Cause, Finding)>,
    /// The missing evidence that the check depends on.
    pub unverified: Vec<Unverified>,
    /// The problems that an override has accepted.
    pub accepted: Vec<Finding>,
}

/// The conclusion of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// All evidence was collected, and shows no problem.
    Safe,
    /// There is a problem.
    Unsafe,
    /// No problem was found, but some evidence could not be collected.
    Unverified,
}

/// The cause of a [`Finding`]. A partition with several causes gets a broker's failure first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// The controllers have no majority, would have none after the stop, or do not know the
    /// running brokers.
    NoQuorum,
    /// A leader or an in-sync follower lacks the listener to which the client is connected.
    MissingListener,
    /// The broker is fenced or not registered.
    BrokerDown(BrokerId),
    /// The broker is listed as live, but is not usable.
    BrokerFaulty(BrokerId, BrokerStatus),
    /// One of the broker's log directories has failed.
    LogDirFailed(BrokerId),
    /// The voter is down or lagging.
    VoterLagging(BrokerId),
    /// The broker works, but its replicas are out of sync.
    ReplicasLagging(BrokerId),
    /// A running reassignment has added replicas that are not in sync yet.
    Reassignment,
    /// A partition has no leader although all its brokers work.
    NoEligibleLeader,
    /// Even with all replicas in sync, too few would be left.
    TooFewReplicas,
    /// The user may not describe a topic or its configuration.
    Unreadable,
    /// The broker is fenced, but fetches the metadata log.
    BrokerStarting(BrokerId),
    /// A follower receives no records from a leader, and the evidence fits a fault of either.
    ReplicationStalled {
        /// The leader.
        leader: BrokerId,
        /// The follower.
        follower: BrokerId,
    },
    /// The broker's replicas are behind, and a replication throttle applies to them.
    Throttled(BrokerId),
    /// With all replicas in sync, each node could stop alone, but not all of them together.
    TooManyNodes,
    /// The broker rejects the requests for partitions in whose ISRs it is.
    NotServing(BrokerId),
    /// A partition of this leader commits nothing, and the offsets do not show which follower has
    /// stalled.
    CommitsStalled(BrokerId),
    /// This leader does not add a follower that keeps up with it to the ISR.
    IsrStuck(BrokerId),
    /// This broker leads a partition of `__consumer_offsets`, but serves none of its groups.
    CoordinatorDead(BrokerId),
    /// This broker would take over after the stop, but has failed its comparison with the leader.
    UnfitSuccessor(BrokerId),
    /// This broker's address refuses connections or leads elsewhere, while most others work.
    BrokenAddress(BrokerId),
    /// This voter keeps up with the quorum, but the other voters cannot connect to it.
    BrokenVoter(BrokerId),
}

impl Assessment {
    /// Returns the conclusion.
    pub fn verdict(&self) -> Verdict {
        if !self.problems.is_empty() {
            Verdict::Unsafe
        } else if !self.unverified.is_empty() {
            Verdict::Unverified
        } else {
            Verdict::Safe
        }
    }

    /// Adds the refusal of a broker that would take over.
    pub fn refuse_successor(&mut self, broker: BrokerId, kind: FindingKind, detail: String) {
        let finding = Finding::general(kind, detail);
        self.problems.push((Cause::UnfitSuccessor(broker), finding));
    }

    fn new(mut problems: Vec<(Cause, Finding)>, unverified: Vec<Unverified>) -> Self {
        problems.sort_by_key(|(_, finding)| finding.kind);
        Self {
            problems,
            unverified,
            accepted: Vec::new(),
        }
    }
}

impl Cause {
    /// Whether a broker or one of its disks does not work.
    fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::BrokerDown(_)
                | Self::BrokerFaulty(..)
                | Self::LogDirFailed(_)
                | Self::BrokerStarting(_)
                | Self::ReplicationStalled { .. }
        )
    }
}

impl Verdict {
    /// Returns a stable identifier for use in reports: `safe`, `unsafe` or `unverified`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::Unsafe => "unsafe",
            Self::Unverified => "unverified",
        }
    }
}
