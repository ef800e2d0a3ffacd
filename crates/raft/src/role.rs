//! The roles of a node. An observer (a non-voter) is always `Unattached` or `Follower`. It has no
//! election timeout, so it never becomes a candidate.

mod leader;
mod votes;

use std::time::Duration;

use klamm_protocol::BrokerId;

pub(crate) use self::leader::{Fetch, Leader, Parked, Replica};
pub(crate) use self::votes::Votes;
use crate::{Endpoints, OffsetAndEpoch, ReplicaKey};

/// A node's Raft role, as defined by KIP-595 and extended for pre-vote by KIP-996.
#[derive(Debug)]
pub(crate) enum Role {
    Unattached(Unattached),
    Prospective(Prospective),
    Candidate(Candidate),
    Leader(Box<Leader>),
    Follower(Follower),
    Resigned(Resigned),
}

/// The node is waiting to discover the leader or to start an election. It may have voted.
#[derive(Debug)]
pub(crate) struct Unattached {
    /// The epoch's leader, if its id is known but its endpoint is not.
    pub(crate) leader: Option<BrokerId>,
    pub(crate) voted: Option<ReplicaKey>,
    /// When to start an election; `None` for an observer.
    pub(crate) election_at: Option<Duration>,
}

/// The node is requesting pre-votes, without bumping the epoch (KIP-996).
#[derive(Debug)]
pub(crate) struct Prospective {
    pub(crate) leader: Option<BrokerId>,
    pub(crate) endpoints: Endpoints,
    pub(crate) voted: Option<ReplicaKey>,
    pub(crate) votes: Votes,
    pub(crate) election_at: Duration,
}

/// The node has bumped the epoch and is requesting votes.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) votes: Votes,
    pub(crate) election_at: Duration,
}

/// The node fetches from the leader.
#[derive(Debug)]
pub(crate) struct Follower {
    pub(crate) leader: BrokerId,
    pub(crate) endpoints: Endpoints,
    pub(crate) voted: Option<ReplicaKey>,
    /// The fetch deadline, after which a voter starts an election.
    pub(crate) fetch_until: Duration,
    /// Whether a fetch has succeeded since the node became a follower. If so, the leader is
    /// presumed alive and pre-votes are rejected. Cleared when the leader resigns or is down.
    pub(crate) has_fetched: bool,
    /// Whether the log reached the leader's high watermark in the last successful fetch.
    pub(crate) is_caught_up: bool,
    /// Whether the last request to the leader failed.
    pub(crate) has_failed: bool,
    /// Whether the leader has accepted this voter's UpdateRaftVoter request.
    pub(crate) has_updated_leader: bool,
    /// The earliest time for the next request to add, remove or update this node as a voter.
    pub(crate) membership_request_at: Duration,
    /// The activity of the voter that auto-join would replace, according to this leader.
    pub(crate) conflict: Option<VoterActivity>,
    /// The snapshot being fetched and the number of bytes received.
    pub(crate) snapshot: Option<(OffsetAndEpoch, u64)>,
}

/// A voter's fetch activity, taken from successive DescribeQuorum responses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoterActivity {
    pub(crate) voter: ReplicaKey,
    /// The time of the voter's last Fetch on the leader's clock, or -1 if there was none.
    pub(crate) last_fetch_ms: i64,
    /// When this node first received that value.
    pub(crate) since: Duration,
    /// Whether the value was unchanged a fetch timeout later.
    pub(crate) is_down: bool,
}

impl Follower {
    /// Records a successful Fetch or FetchSnapshot.
    pub(crate) fn fetch_succeeded(&mut self, next_deadline: Duration, is_caught_up: bool) {
        self.fetch_until = next_deadline;
        self.has_fetched = true;
        self.is_caught_up = is_caught_up;
        self.has_failed = false;
    }
}

/// The node has resigned as leader of this epoch.
#[derive(Debug)]
pub(crate) struct Resigned {
    /// The voters that have not acknowledged EndQuorumEpoch.
    pub(crate) unacknowledged: Vec<BrokerId>,
    /// The preferred successors, best first.
    pub(crate) successors: Vec<ReplicaKey>,
    pub(crate) election_at: Duration,
}

impl Role {
    /// The leader of the current epoch, if known. A resigned leader is still returned until the
    /// epoch changes.
    pub(crate) fn leader(&self, local: BrokerId) -> Option<BrokerId> {
        match self {
            Self::Unattached(role) => role.leader,
            Self::Prospective(role) => role.leader,
            Self::Candidate(_) => None,
            Self::Leader(_) | Self::Resigned(_) => Some(local),
            Self::Follower(role) => Some(role.leader),
        }
    }

    /// The candidate that this node voted for in the current epoch, if any. Returns `None` on a
    /// leader. This matches Apache Kafka, where a leader's persisted state has no vote.
    pub(crate) fn voted(&self, local: ReplicaKey) -> Option<ReplicaKey> {
        match self {
            Self::Unattached(role) => role.voted,
            Self::Prospective(role) => role.voted,
            Self::Follower(role) => role.voted,
            Self::Candidate(_) => Some(local),
            Self::Leader(_) | Self::Resigned(_) => None,
        }
    }

    /// Whether to grant a vote or pre-vote to `candidate`. `up_to_date` is true if the candidate's
    /// log is at least as up to date as the local log.
    pub(crate) fn grants(&self, candidate: ReplicaKey, pre_vote: bool, up_to_date: bool) -> bool {
        let (leader, voted) = match self {
            Self::Leader(_) => return false,
            Self::Follower(role) => return pre_vote && up_to_date && !role.has_fetched,
            Self::Candidate(_) | Self::Resigned(_) => return pre_vote && up_to_date,
            Self::Unattached(role) => (role.leader, role.voted),
            Self::Prospective(role) => (role.leader, role.voted),
        };
        match voted {
            _ if pre_vote => up_to_date,
            Some(voted) => voted.stands_for(candidate),
            None => leader.is_none() && up_to_date,
        }
    }
}
