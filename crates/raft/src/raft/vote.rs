//! Vote and pre-vote handling.

use klamm_protocol::messages::vote::{VoteRequest, VoteResponse};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, Request as _, Uuid};

use super::Raft;
use super::responses::ResponseInfo;
use crate::role::Role;
use crate::time::Now;
use crate::{Inbound, METADATA_TOPIC, OffsetAndEpoch, ReplicaKey, Response, SendError};

impl Raft {
    /// Handles a vote or pre-vote request.
    pub(super) fn vote_request(&mut self, inbound: &Inbound, request: &VoteRequest, now: Now) {
        if !self.has_cluster_id(request.cluster_id.as_deref()) {
            let response = VoteResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID.0,
                ..VoteResponse::default()
            };
            return self.answer(inbound.id, Response::Vote(response));
        }
        let partition = match request.topics.as_slice() {
            [topic] if &*topic.topic_name == METADATA_TOPIC => match topic.partitions.as_slice() {
                [partition] if partition.partition_index == 0 => Some(partition),
                _ => None,
            },
            _ => None,
        };
        let Some(partition) = partition else {
            let response = VoteResponse {
                error_code: ErrorCode::INVALID_REQUEST.0,
                ..VoteResponse::default()
            };
            return self.answer(inbound.id, Response::Vote(response));
        };
        let pre_vote = partition.pre_vote;
        let (epoch, last_epoch) = (partition.replica_epoch, partition.last_offset_epoch);
        // A candidate cannot have records of its new epoch. A pre-vote does not bump the epoch, so
        // its sender can.
        let is_early = if pre_vote {
            last_epoch > epoch
        } else {
            last_epoch >= epoch
        };
        if partition.last_offset < 0 || last_epoch < 0 || is_early {
            return self.respond_to_vote(inbound, ErrorCode::INVALID_REQUEST, false);
        }
        let candidate = ReplicaKey::new(
            BrokerId(partition.replica_id),
            partition.replica_directory_id,
        );
        let epoch = LeaderEpoch(epoch);
        if let Err(error) = self.check_voter(candidate.id, epoch) {
            return self.respond_to_vote(inbound, error, false);
        }
        if epoch > self.epoch {
            self.become_unattached(epoch, None, now);
        }
        if !self.is_addressed_to_self(request.voter_id, partition.voter_directory_id) {
            return self.respond_to_vote(inbound, ErrorCode::INVALID_VOTER_KEY, false);
        }
        let tip = OffsetAndEpoch {
            epoch: LeaderEpoch(last_epoch),
            offset: Offset(partition.last_offset),
        };
        let granted = self.role.grants(candidate, pre_vote, tip >= self.log.tip());
        if granted && !pre_vote && self.role.voted(self.settings.replica()).is_none() {
            self.vote_for(candidate, now);
        }
        if granted && pre_vote {
            self.yield_pre_vote(candidate.id, tip, now);
        }
        self.respond_to_vote(inbound, ErrorCode::NONE, granted);
    }

    /// Whether the request's voter key matches this node. Older versions omit the key.
    pub(super) fn is_addressed_to_self(&self, voter_id: i32, directory: Uuid) -> bool {
        match BrokerId(voter_id).known() {
            None => true,
            Some(id) => ReplicaKey::new(id, directory).stands_for(self.settings.replica()),
        }
    }

    pub(super) fn vote_response(
        &mut self,
        node: BrokerId,
        response: &VoteResponse,
        now: Now,
    ) -> bool {
        let partition = match response.topics.as_slice() {
            [topic] => match topic.partitions.as_slice() {
                [partition] if partition.partition_index == 0 => partition,
                _ => return self.malformed(node),
            },
            _ => return self.malformed(node),
        };
        let endpoints = response.node_endpoints.iter();
        let endpoints = endpoints.map(|node| (node.node_id, &*node.host, node.port));
        let said = ResponseInfo {
            node,
            api: VoteRequest::KEY,
            error: ErrorCode(partition.error_code),
            leader: BrokerId(partition.leader_id).known(),
            epoch: LeaderEpoch(partition.leader_epoch),
            endpoints: self.endpoints_in(partition.leader_id, endpoints),
        };
        if let Some(handled) = self.common_response(said, now) {
            return handled;
        }
        let granted = partition.vote_granted;
        match &mut self.role {
            Role::Prospective(role) => {
                role.votes.record(node, granted);
                if role.votes.is_won() {
                    self.become_candidate(now);
                } else if role.votes.is_lost() {
                    self.lose_pre_vote(now);
                }
                // Retry after a backoff: the voter may not have noticed the leader's failure yet.
                return granted;
            }
            Role::Candidate(role) => {
                role.votes.record(node, granted);
                if role.votes.is_won() {
                    self.become_leader(now);
                } else if !granted {
                    self.shorten_election(now);
                }
            }
            _ => {}
        }
        true
    }

    /// Handles a request that failed without a response. Returns false if requests to the
    /// destination should back off.
    pub(super) fn handle_send_error(&mut self, node: BrokerId, error: SendError, now: Now) -> bool {
        match error {
            SendError::UnsupportedVersion if matches!(self.role, Role::Prospective(_)) => {
                // A voter does not support pre-vote, so fall back to a standard election.
                self.become_candidate(now);
                true
            }
            SendError::UnsupportedVersion => false,
            SendError::Unreachable => {
                self.suspect_leader(node, now);
                false
            }
        }
    }
}
