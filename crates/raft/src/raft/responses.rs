//! Response handling common to all APIs: epoch and leader discovery, and stale epoch errors.

use klamm_protocol::{ApiKey, BrokerId, ErrorCode, LeaderEpoch};

use super::Raft;
use super::answers::endpoint_of;
use crate::role::Role;
use crate::time::Now;
use crate::{Endpoints, Incident, Response};

/// The quorum state reported in a response.
#[derive(Debug)]
pub(super) struct ResponseInfo {
    pub(super) node: BrokerId,
    pub(super) api: ApiKey,
    pub(super) error: ErrorCode,
    pub(super) leader: Option<BrokerId>,
    pub(super) epoch: LeaderEpoch,
    /// The leader's endpoints from the response, falling back to the voter set.
    pub(super) endpoints: Endpoints,
}

impl Raft {
    /// Dispatches a response. Returns false if requests to the node should back off.
    pub(super) fn dispatch_response(
        &mut self,
        node: BrokerId,
        response: Response,
        now: Now,
    ) -> bool {
        let (error, api) = match &response {
            Response::Vote(response) => (response.error_code, ApiKey::VOTE),
            Response::BeginQuorumEpoch(response) => {
                (response.error_code, ApiKey::BEGIN_QUORUM_EPOCH)
            }
            Response::EndQuorumEpoch(response) => (response.error_code, ApiKey::END_QUORUM_EPOCH),
            Response::Fetch(response) => (response.error_code, ApiKey::FETCH),
            Response::FetchSnapshot(response) => (response.error_code, ApiKey::FETCH_SNAPSHOT),
            Response::DescribeQuorum(response) => (response.error_code, ApiKey::DESCRIBE_QUORUM),
            Response::AddRaftVoter(response) => (response.error_code, ApiKey::ADD_RAFT_VOTER),
            Response::RemoveRaftVoter(response) => (response.error_code, ApiKey::REMOVE_RAFT_VOTER),
            Response::UpdateRaftVoter(response) => (response.error_code, ApiKey::UPDATE_RAFT_VOTER),
        };
        let error = ErrorCode(error);
        match response {
            Response::AddRaftVoter(_)
            | Response::RemoveRaftVoter(_)
            | Response::UpdateRaftVoter(_) => self.membership_response(node, api, error, now),
            _ if !error.is_ok() => self.unexpected(node, api, error),
            Response::DescribeQuorum(response) => self.track_conflicting_voter(&response, now),
            Response::Vote(response) => self.vote_response(node, &response, now),
            Response::BeginQuorumEpoch(response) => self.begin_epoch_response(node, &response, now),
            Response::EndQuorumEpoch(response) => self.end_epoch_response(node, &response, now),
            Response::Fetch(response) => self.fetch_response_from(node, response, now),
            Response::FetchSnapshot(response) => self.snapshot_response(node, &response, now),
        }
    }

    /// Handles the fields that all responses share: the epoch, the leader and the error code.
    /// Returns `None` if the caller must continue with API-specific handling. `Some` means that the
    /// response is fully handled. `Some(false)` also tells the caller to back off before contacting
    /// that node again.
    pub(super) fn common_response(&mut self, said: ResponseInfo, now: Now) -> Option<bool> {
        let ResponseInfo {
            node,
            api,
            error,
            leader,
            epoch,
            endpoints,
        } = said;
        if epoch < self.epoch || error == ErrorCode::UNKNOWN_LEADER_EPOCH {
            // The peer has a stale epoch.
            return Some(false);
        }
        if epoch > self.epoch && self.is_disk_stalled() {
            // The new epoch cannot be persisted.
            return Some(false);
        }
        let is_stale = matches!(
            error,
            ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::NOT_LEADER_OR_FOLLOWER
        );
        if epoch > self.epoch || is_stale || !self.is_consistent(epoch, leader) {
            if epoch == self.epoch {
                self.suspect_leader(node, now);
            }
            // A role change cancels the backoff. Without one, a retry would be a busy loop.
            self.learn(epoch, leader, endpoints, now);
            return Some(false);
        }
        // An unattached node may know the leader's id, but not its endpoint.
        let seeks_leader = self.leader().is_none() || matches!(self.role, Role::Unattached(_));
        if leader.is_some() && seeks_leader {
            // An observer can discover the leader and receive records in the same Fetch.
            let is_handled = self.learn(epoch, leader, endpoints, now);
            let should_continue =
                is_handled && error.is_ok() && matches!(self.role, Role::Follower(_));
            return (!should_continue).then_some(is_handled);
        }
        match error {
            ErrorCode::BROKER_NOT_AVAILABLE => Some(false),
            ErrorCode::NONE => None,
            error => Some(self.unexpected(node, api, error)),
        }
    }

    /// The leader's endpoints from the response, falling back to the voter set.
    pub(super) fn endpoints_in<'a>(
        &self,
        leader: i32,
        mut nodes: impl Iterator<Item = (i32, &'a str, u16)>,
    ) -> Endpoints {
        match nodes.find(|(id, ..)| *id == leader) {
            Some((_, host, port)) => endpoint_of(&self.settings.listener, host, port),
            None => self.voters().endpoints(BrokerId(leader)),
        }
    }

    pub(super) fn malformed(&mut self, node: BrokerId) -> bool {
        self.incident(Incident::Malformed { node });
        false
    }

    pub(super) fn unexpected(&mut self, node: BrokerId, api: ApiKey, error: ErrorCode) -> bool {
        // This error is expected from a node that is shutting down.
        if error != ErrorCode::BROKER_NOT_AVAILABLE {
            self.incident(Incident::UnexpectedError { node, api, error });
        }
        false
    }
}
