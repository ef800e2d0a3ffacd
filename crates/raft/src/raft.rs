//! The Raft state machine and its public interface.

mod answers;
mod describe;
mod epoch;
mod failover;
mod fetch;
mod fetched;
mod future_epoch;
mod invariants;
mod membership;
mod records;
mod requests;
mod responses;
mod snapshot;
mod stall;
mod timers;
mod transitions;
mod upgrade;
mod vote;
mod voter_changes;

use std::collections::VecDeque;
use std::time::Duration;

use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};

use crate::log_shape::LogShape;
use crate::peers::Peers;
use crate::role::{Parked, Role, Unattached};
use crate::time::{Now, Random};
pub use describe::VoterProgress;
use stall::FlushWait;
pub use upgrade::UpgradeError;
pub(crate) use voter_changes::VoterChange;

use crate::voter_history::VoterHistory;
use crate::{
    AppendId, ControlRecord, Diagnostic, ElectionState, Endpoint, Inbound, Incident, KRaftVersion,
    Leadership, Node, OffsetAndEpoch, Output, ReplicaKey, Request, RequestId, Response, SendError,
    Settings, VoterSet,
};

/// The maximum number of queued diagnostics. The caller need not poll them.
const MAX_DIAGNOSTICS: usize = 16;

/// One node of the metadata quorum.
///
/// # Contract
///
/// The state machine performs no I/O and holds no records. The caller must:
///
/// - Create it from the on-disk state with [`Raft::new`].
/// - Feed it inputs: [`Raft::handle_request`], [`Raft::handle_response`], [`Raft::append`],
///   [`Raft::flushed`], [`Raft::tick`], [`Raft::resign`], [`Raft::snapshot_made`], [`Raft::trim`].
/// - Drain [`Raft::poll_output`] after every input and process the outputs in order. A response
///   that follows [`Output::Persist`] must wait until that write is durable, and records must be
///   appended before a response reads them.
/// - Call [`Raft::tick`] at [`Raft::deadline`]. Early or extra ticks are harmless.
///
/// Appends may be flushed asynchronously. This node's records count towards the high watermark only
/// after [`Raft::flushed`] reports them durable.
///
/// Input from peers never causes a panic. Protocol violations are reported as [`Output::Incident`],
/// and problems with the node's environment by [`Raft::poll_diagnostic`].
#[derive(Debug)]
pub struct Raft {
    settings: Settings,
    voters: VoterHistory,
    log: LogShape,
    epoch: LeaderEpoch,
    role: Role,
    /// The highest known high watermark. It never decreases.
    high_watermark: Option<Offset>,
    peers: Peers,
    /// The number of elections that this node has started since it last knew a leader.
    elections: u32,
    /// The number of leaders that this voter has suspected since it last fetched or committed.
    failed_leaders: u32,
    /// The epoch of the last of those leaders.
    failed_epoch: Option<LeaderEpoch>,
    flush_wait: Option<FlushWait>,
    /// Whether auto-join is pending: this node has yet to add itself to the voter set.
    is_joining: bool,
    /// The endpoint of an unresponsive leader that this observer is avoiding, and a deadline. Until
    /// the deadline, the observer sends its Fetch requests to other controllers.
    avoided: Option<(Endpoint, Duration)>,
    random: Random,
    outputs: VecDeque<Output>,
    diagnostics: VecDeque<Diagnostic>,
    /// The current content of the `quorum-state` file.
    persisted: ElectionState,
    announced: Option<Leadership>,
    /// The snapshot that the caller is installing in place of the log.
    installing: Option<OffsetAndEpoch>,
    /// The Fetch requests that were still waiting when this node lost leadership. They fail with
    /// `NOT_LEADER_OR_FOLLOWER` once the node has entered its new role.
    refused: Vec<Parked>,
    /// The voter set change that was in progress when this node lost leadership. It is aborted once
    /// the node has entered its new role.
    refused_change: Option<VoterChange>,
}

/// The on-disk state and configuration that a node starts with.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The contents of the `quorum-state` file, if it exists.
    pub election: Option<ElectionState>,
    /// The offsets, epochs and snapshots of the on-disk log, all of which must already be durable.
    pub log: LogShape,
    /// The control records in the latest snapshot and the log after it. They are in log order, each
    /// with its offset. A record from the snapshot gets the last offset that the snapshot covers.
    /// For the bootstrap snapshot, that offset is -1.
    pub control: Vec<(Offset, ControlRecord)>,
    /// `controller.quorum.voters`, used until the log contains a voter set.
    pub static_voters: VoterSet,
}

impl Raft {
    /// Creates a node and restores its previous role. A former leader starts as resigned: it may
    /// have lost unflushed records, and must not reuse their offsets in the same epoch.
    pub fn new(settings: Settings, start: Start, now: Now) -> Self {
        let mut voters = VoterHistory::new(start.static_voters);
        for (offset, record) in &start.control {
            voters.append(*offset, record);
        }
        let mut log = start.log;
        log.all_flushed();
        // A snapshot contains only committed records.
        let snapshot = log.latest_snapshot().map(|id| id.offset);
        let mut raft = Self {
            is_joining: settings.auto_join,
            random: Random::new(settings.seed),
            settings,
            voters,
            log,
            epoch: LeaderEpoch(0),
            role: Role::Unattached(Unattached {
                leader: None,
                voted: None,
                election_at: None,
            }),
            high_watermark: snapshot.filter(|offset| *offset > Offset(0)),
            peers: Peers::default(),
            elections: 0,
            failed_leaders: 0,
            failed_epoch: None,
            flush_wait: None,
            avoided: None,
            outputs: VecDeque::new(),
            diagnostics: VecDeque::new(),
            persisted: start.election.unwrap_or_default(),
            announced: None,
            installing: None,
            refused: Vec::new(),
            refused_change: None,
        };
        raft.restore(start.election.unwrap_or_default(), now);
        raft.advance(now);
        raft
    }

    /// Handles a request. The response is emitted as [`Output::Answer`], immediately or later.
    pub fn handle_request(&mut self, inbound: Inbound, now: Now) {
        if let Some(refusal) = self.refusal_while_stalled(&inbound.request) {
            return self.answer(inbound.id, refusal);
        }
        match inbound.request {
            Request::Vote(ref request) => self.vote_request(&inbound, request, now),
            Request::BeginQuorumEpoch(ref request) => {
                self.begin_epoch_request(&inbound, request, now);
            }
            Request::EndQuorumEpoch(ref request) => self.end_epoch_request(&inbound, request, now),
            Request::Fetch(_) => self.fetch_request(inbound, now),
            Request::FetchSnapshot(ref request) => {
                self.fetch_snapshot_request(&inbound, request, now);
            }
            Request::DescribeQuorum(ref request) => self.describe_request(&inbound, request, now),
            Request::AddRaftVoter(ref request) => self.add_voter_request(&inbound, request, now),
            Request::RemoveRaftVoter(ref request) => {
                self.remove_voter_request(&inbound, request, now)
            }
            Request::UpdateRaftVoter(ref request) => {
                self.update_voter_request(&inbound, request, now);
            }
        }
        self.advance(now);
    }

    /// Handles the response to an outbound request, or its failure.
    pub fn handle_response(
        &mut self,
        id: RequestId,
        response: Result<Response, SendError>,
        now: Now,
    ) {
        let Some(node) = self.peers.waiting(id) else {
            // The request timed out or belongs to a previous role.
            return;
        };
        let is_good = match response {
            response if self.probe() == Some(id) => self.probe_finished(response, now),
            Ok(response) => self.dispatch_response(node, response, now),
            Err(error) => self.handle_send_error(node, error, now),
        };
        let backoff = (!is_good).then(|| now.after(self.settings.retry_backoff));
        self.peers.finished(id, backoff);
        self.advance(now);
    }

    /// Reports that `append` and all earlier appends are durable. Records that were truncated in
    /// the meantime are ignored.
    pub fn flushed(&mut self, append: AppendId, now: Now) {
        self.log.flushed_append(append);
        self.update_local_end_offset();
        self.advance(now);
    }

    /// Processes expired timers.
    pub fn tick(&mut self, now: Now) {
        self.advance(now);
    }

    /// Resigns if this node is the leader of `epoch`, and prompts the other voters to elect a
    /// successor.
    pub fn resign(&mut self, epoch: LeaderEpoch, now: Now) {
        if epoch == self.epoch && self.is_leader() {
            self.become_resigned(now);
            self.advance(now);
        }
    }

    /// Removes and returns the next output.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Removes and returns the next diagnostic. Only the latest few are kept.
    pub fn poll_diagnostic(&mut self) -> Option<Diagnostic> {
        self.diagnostics.pop_front()
    }

    /// The time at which the caller must next call [`Raft::tick`]. It uses the same monotonic clock
    /// as [`Now::elapsed`].
    pub fn deadline(&self) -> Option<Duration> {
        self.next_deadline()
    }

    /// The latest epoch that the node knows.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The leader of the current epoch, if known. A resigned leader is still returned until the
    /// epoch changes.
    pub fn leader(&self) -> Option<BrokerId> {
        self.role.leader(self.settings.id)
    }

    /// The leader and its controller listener endpoint, if both are known.
    pub fn leader_node(&self) -> Option<Node> {
        let (id, endpoint) = self.leader_endpoint(&self.settings.listener)?;
        Some(Node { id, endpoint })
    }

    /// Whether this node is the leader and may append.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this node is a voter.
    pub fn is_voter(&self) -> bool {
        self.voters.voters().contains(self.settings.replica())
    }

    /// Whether this node is a follower or observer whose last request to the leader succeeded.
    pub fn is_following(&self) -> bool {
        matches!(&self.role, Role::Follower(role) if role.has_fetched && !role.has_failed)
    }

    /// Whether this node is following the leader and has reached the leader's reported high
    /// watermark.
    pub fn is_caught_up(&self) -> bool {
        self.is_following() && matches!(&self.role, Role::Follower(role) if role.is_caught_up)
    }

    /// Returns the voter that has this node's id but a different directory id, if any. Such a voter
    /// means that this node's disk was replaced, or that two nodes have the same id.
    pub fn conflicting_voter(&self) -> Option<ReplicaKey> {
        let voter = self.voters().voter(self.settings.id)?;
        (!self.is_voter()).then_some(voter.key)
    }

    /// The offset below which all records are committed, or `None` if it is not known yet.
    pub fn high_watermark(&self) -> Option<Offset> {
        self.high_watermark
    }

    /// The log's offsets, epochs and snapshots.
    pub fn log(&self) -> &LogShape {
        &self.log
    }

    /// The latest set of voters in the log.
    pub fn voters(&self) -> &VoterSet {
        self.voters.voters()
    }

    /// The level of `kraft.version`.
    pub fn kraft_version(&self) -> KRaftVersion {
        self.voters.version()
    }

    fn incident(&mut self, incident: Incident) {
        self.outputs.push_back(Output::Incident(incident));
    }

    fn diagnose(&mut self, diagnostic: Diagnostic) {
        if self.diagnostics.len() == MAX_DIAGNOSTICS {
            self.diagnostics.pop_front();
        }
        self.diagnostics.push_back(diagnostic);
    }

    /// Persists the election state if it changed.
    fn persist(&mut self) {
        let state = ElectionState {
            epoch: self.epoch,
            leader: self.leader(),
            voted: self.role.voted(self.settings.replica()),
        };
        self.assert_transition(state);
        if std::mem::replace(&mut self.persisted, state) == state {
            return;
        }
        // A new epoch and a vote in it share one fsync.
        let mut outputs = self.outputs.iter_mut();
        match outputs.rfind(|output| !matches!(output, Output::Leadership(_))) {
            Some(Output::Persist(unwritten)) if state.voted.is_some() => *unwritten = state,
            _ => self.outputs.push_back(Output::Persist(state)),
        }
    }

    /// Notifies the caller of a new epoch or leader.
    fn announce(&mut self) {
        let start = match &self.role {
            Role::Leader(leader) => Some(leader.epoch_start),
            _ => None,
        };
        let leadership = Leadership {
            epoch: self.epoch,
            // A resigned leader still names itself to voters, but not to the caller.
            leader: self
                .leader()
                .filter(|_| !matches!(self.role, Role::Resigned(_))),
            start,
        };
        if self.announced != Some(leadership) {
            self.announced = Some(leadership);
            self.outputs.push_back(Output::Leadership(leadership));
        }
    }

    /// Advances the high watermark.
    fn commit(&mut self, offset: Offset) {
        if self.high_watermark.is_none_or(|known| known < offset) {
            self.high_watermark = Some(offset);
            self.outputs.push_back(Output::HighWatermark(offset));
        }
    }

    fn has_cluster_id(&self, id: Option<&str>) -> bool {
        id.is_none_or(|id| id == self.settings.cluster_id)
    }

    /// Checks that this node is the leader and that a request's `epoch` is the current epoch.
    fn check_leader(&self, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        if epoch < self.epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else if epoch > self.epoch {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        } else if !self.is_leader() {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        } else {
            Ok(())
        }
    }

    /// Validates the sender and epoch of an election request.
    fn check_voter(&self, from: BrokerId, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        if epoch < self.epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else if from.known().is_none() {
            Err(ErrorCode::INVALID_REQUEST)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests;
