//! Manages this node's own quorum membership (KIP-853). The node sends requests to update its voter
//! entry or to join the voter set automatically.

use klamm_protocol::messages::add_raft_voter::{self, AddRaftVoterRequest};
use klamm_protocol::messages::describe_quorum::{
    self, DescribeQuorumRequest, DescribeQuorumResponse,
};
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::update_raft_voter::{
    self, KRaftVersionFeature, UpdateRaftVoterRequest,
};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode};

use super::Raft;
use crate::role::{Role, VoterActivity};
use crate::time::Now;
use crate::{Endpoint, METADATA_TOPIC, ReplicaKey, Request};

impl Raft {
    pub(super) fn finish_joining(&mut self) {
        if self.is_joining
            && self.is_voter()
            && self.are_voters_committed()
            && (self.is_leader() || self.is_caught_up())
        {
            self.is_joining = false;
        }
    }

    /// Whether this node may start an election and become the leader. This is true for voters, and
    /// for a removed voter whose removal is not committed yet.
    ///
    /// The second case prevents a deadlock. Nodes that lack the removal record may still need the
    /// removed voter's vote. The removed voter rejects them, because its own log is longer. It may
    /// thus be the only node that can win.
    pub(super) fn may_campaign(&self) -> bool {
        let mut possible = self
            .voters
            .possible(self.high_watermark.unwrap_or_default());
        self.is_voter() || possible.any(|voters| voters.contains(self.settings.replica()))
    }

    /// Returns the request that this follower must send in place of its next Fetch to join the voter
    /// set or update its entry, if one is due. Only a caught-up follower sends these.
    pub(super) fn membership_request(&mut self, now: Now) -> Option<Request> {
        let Role::Follower(role) = &self.role else {
            return None;
        };
        if !self.is_caught_up() || !now.is_past(role.membership_request_at) {
            return None;
        }
        let is_dynamic = self.kraft_version().has_dynamic_voters();
        let request = if self.is_voter() {
            // A static voter's entry has no directory id, so each leader gets an update.
            let is_known = role.has_updated_leader
                || self.voters().voter(self.settings.id) == Some(&self.own_voter());
            (!is_known).then(|| self.update_self_request())
        } else {
            (self.is_joining && is_dynamic).then(|| match self.conflicting_voter() {
                Some(voter) => self.replacement_request(voter),
                None => self.add_self_request(),
            })
        };
        request.inspect(|_| self.delay_membership_request(now))
    }

    /// Returns the next request towards replacing `voter`, which has this node's id. If the voter
    /// still fetches, this node is a misconfigured duplicate and must not remove it. Each
    /// RemoveRaftVoter attempt therefore follows DescribeQuorum responses that show no activity.
    fn replacement_request(&mut self, voter: ReplicaKey) -> Request {
        if let Role::Follower(role) = &mut self.role
            && let Some(down) = role.conflict.take_if(|activity| activity.is_down)
            && down.voter == voter
        {
            return self.removal_request(voter);
        }
        Request::DescribeQuorum(DescribeQuorumRequest {
            topics: vec![describe_quorum::RequestTopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![describe_quorum::RequestPartitionData::default()],
                ..Default::default()
            }],
            ..Default::default()
        })
    }

    /// Records the activity of the voter that has this node's id. Returns false if the response
    /// lacks that voter, for example because its sender is no longer the leader.
    pub(super) fn track_conflicting_voter(
        &mut self,
        response: &DescribeQuorumResponse,
        now: Now,
    ) -> bool {
        self.delay_membership_request(now);
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let state = partitions
            .flat_map(|partition| &partition.current_voters)
            .find(|state| state.replica_id == self.settings.id.0);
        let (Role::Follower(role), Some(state)) = (&mut self.role, state) else {
            return false;
        };
        let voter = ReplicaKey::new(self.settings.id, state.replica_directory_id);
        let last_fetch_ms = state.last_fetch_timestamp;
        let since = role
            .conflict
            .filter(|known| (known.voter, known.last_fetch_ms) == (voter, last_fetch_ms))
            .map_or(now.elapsed, |known| known.since);
        role.conflict = Some(VoterActivity {
            voter,
            last_fetch_ms,
            since,
            is_down: now.elapsed.saturating_sub(since) >= self.settings.fetch_timeout,
        });
        true
    }

    /// Handles the response to this node's AddRaftVoter, RemoveRaftVoter or UpdateRaftVoter
    /// request. Returns false if requests to `node` should back off.
    pub(super) fn membership_response(
        &mut self,
        node: BrokerId,
        api: ApiKey,
        error: ErrorCode,
        now: Now,
    ) -> bool {
        self.delay_membership_request(now);
        if let Role::Follower(role) = &mut self.role {
            role.has_updated_leader = api == ApiKey::UPDATE_RAFT_VOTER && error.is_ok();
        }
        match error {
            // These errors are transient. The next Fetch brings the current leader and voters.
            ErrorCode::NONE
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::DUPLICATE_VOTER
            | ErrorCode::VOTER_NOT_FOUND => true,
            error => self.unexpected(node, api, error),
        }
    }

    fn delay_membership_request(&mut self, now: Now) {
        if let Role::Follower(role) = &mut self.role {
            role.membership_request_at = now.after(self.settings.fetch_max_wait);
        }
    }

    fn update_self_request(&self) -> Request {
        let settings = &self.settings;
        let listener = |(name, endpoint): (&str, &Endpoint)| update_raft_voter::Listener {
            name: name.into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            ..Default::default()
        };
        Request::UpdateRaftVoter(UpdateRaftVoterRequest {
            cluster_id: Some(settings.cluster_id.as_str().into()),
            current_leader_epoch: self.epoch.0,
            voter_id: settings.id.0,
            voter_directory_id: settings.directory,
            listeners: settings.endpoints.iter().map(listener).collect(),
            k_raft_version_feature: KRaftVersionFeature {
                min_supported_version: settings.kraft_versions.min,
                max_supported_version: settings.kraft_versions.max,
                ..Default::default()
            },
            ..Default::default()
        })
    }

    fn add_self_request(&self) -> Request {
        let settings = &self.settings;
        let listener = |(name, endpoint): (&str, &Endpoint)| add_raft_voter::Listener {
            name: name.into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            ..Default::default()
        };
        Request::AddRaftVoter(AddRaftVoterRequest {
            cluster_id: Some(settings.cluster_id.as_str().into()),
            timeout_ms: i32::try_from(settings.request_timeout.as_millis()).unwrap_or(i32::MAX),
            voter_id: settings.id.0,
            voter_directory_id: settings.directory,
            listeners: settings.endpoints.iter().map(listener).collect(),
            // The commit may need this node's next Fetch, which waits for the response.
            ack_when_committed: false,
            ..Default::default()
        })
    }

    fn removal_request(&self, voter: ReplicaKey) -> Request {
        Request::RemoveRaftVoter(RemoveRaftVoterRequest {
            cluster_id: Some(self.settings.cluster_id.as_str().into()),
            voter_id: voter.id.0,
            voter_directory_id: voter.directory_or_zero(),
            ..Default::default()
        })
    }
}
