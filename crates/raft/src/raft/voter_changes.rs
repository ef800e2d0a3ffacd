//! AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter (KIP-853), on the leader's side.
//!
//! A voter set takes effect when it is appended, and a majority of the new set commits it. Only one
//! change is in progress at a time, so the majorities of the old and the new set always overlap.
//!
//! A new voter must be an observer that caught up within the fetch timeout, and must be reachable
//! at the given endpoint. A removed leader commits its removal, and then resigns. The last voter
//! cannot be removed. An UpdateRaftVoter from the leader itself is applied, which Apache Kafka
//! fails to do.
//!
//! AddRaftVoter gets INVALID_REQUEST for the endpoint of another controller, and REQUEST_TIMED_OUT
//! for an observer that has stopped fetching. Apache Kafka adds both, the latter for up to an hour.

use klamm_protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use klamm_protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use klamm_protocol::messages::update_raft_voter::{
    CurrentLeader, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset, Uuid, VersionRange};

use super::Raft;
use crate::role::{Leader, Role};
use crate::time::Now;
use crate::{
    AnswerId, ControlRecord, Endpoint, Endpoints, Inbound, Node, Output, ReplicaKey, RequestId,
    Response, Send, SendError, Voter, VoterSet,
};

/// A voter change whose response is pending.
#[derive(Debug)]
pub(crate) struct VoterChange {
    requester: Requester,
    stage: Stage,
}

#[derive(Debug)]
enum Requester {
    Add(AnswerId),
    Remove(AnswerId),
    Update { id: AnswerId, listener: String },
}

#[derive(Debug)]
enum Stage {
    /// The leader has sent BeginQuorumEpoch to the voter being added, and is waiting for the
    /// response. A successful response proves that the voter's endpoint reaches a controller with
    /// the expected node id and directory id.
    Probing {
        request: RequestId,
        voter: Voter,
        awaits_commit: bool,
    },
    /// The leader has appended the new voter set. The change is committed once the high watermark
    /// reaches this offset.
    Committing(Offset),
}

/// The error code and message of a rejected voter change.
#[derive(Debug)]
struct Refusal {
    code: ErrorCode,
    text: String,
}

impl Refusal {
    fn new(code: ErrorCode, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { code, text }
    }

    fn not_leader() -> Self {
        Self::new(
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            "this node is not the metadata quorum leader",
        )
    }
}

impl Raft {
    pub(super) fn add_voter_request(
        &mut self,
        inbound: &Inbound,
        request: &AddRaftVoterRequest,
        now: Now,
    ) {
        let requester = Requester::Add(inbound.id);
        let (voter, to) = match self.added_voter(request, now) {
            Ok(added) => added,
            Err(refusal) => return self.respond_to_change(requester, Err(refusal)),
        };
        let id = self
            .peers
            .sent(&to, now.after(self.settings.request_timeout));
        let probe = Send {
            id,
            to,
            request: self.begin_epoch_request_to(voter.key),
        };
        self.outputs.push_back(Output::Send(probe));
        let stage = Stage::Probing {
            request: id,
            voter,
            awaits_commit: request.ack_when_committed,
        };
        self.set_change(requester, stage);
    }

    pub(super) fn remove_voter_request(
        &mut self,
        inbound: &Inbound,
        request: &RemoveRaftVoterRequest,
        now: Now,
    ) {
        let requester = Requester::Remove(inbound.id);
        match self.remaining_voters(request) {
            Ok(voters) => self.append_voters(voters, requester, true, now),
            Err(refusal) => self.respond_to_change(requester, Err(refusal)),
        }
    }

    pub(super) fn update_voter_request(
        &mut self,
        inbound: &Inbound,
        request: &UpdateRaftVoterRequest,
        now: Now,
    ) {
        let requester = Requester::Update {
            id: inbound.id,
            listener: inbound.listener.clone(),
        };
        let voter = match self.updated_voter(request) {
            Ok(voter) => voter,
            Err(code) => return self.respond_to_change(requester, Err(Refusal::new(code, ""))),
        };
        let id = voter.key.id;
        if !self.kraft_version().has_dynamic_voters() {
            if let Role::Leader(leader) = &mut self.role {
                leader.reported.insert(id, voter);
            }
        } else if self.voters().voter(id) != Some(&voter) {
            // A follower does not fetch until it has the response, and the commit may need it.
            let awaits_commit = id == self.settings.id;
            return self.append_voters(self.voters().with(voter), requester, awaits_commit, now);
        }
        self.respond_to_change(requester, Ok(()));
    }

    /// Returns the request id of the in-flight endpoint probe, if any. Before adding a voter, the
    /// leader probes that voter's endpoint with a BeginQuorumEpoch request.
    pub(super) fn probe(&self) -> Option<RequestId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        match leader.change.as_ref()?.stage {
            Stage::Probing { request, .. } => Some(request),
            Stage::Committing(_) => None,
        }
    }

    /// Fails the pending AddRaftVoter request if the new voter has not responded in time. The
    /// leader probes a new voter's endpoint with a BeginQuorumEpoch request.
    pub(super) fn expire_probe(&mut self, now: Now) {
        if self
            .probe()
            .is_some_and(|id| self.peers.waiting(id).is_none())
        {
            self.probe_finished(Err(SendError::Unreachable), now);
        }
    }

    /// Handles the result of the BeginQuorumEpoch request that checks a new voter's endpoint. On
    /// success, adds the voter and returns true. Otherwise fails the AddRaftVoter request.
    pub(super) fn probe_finished(&mut self, result: Result<Response, SendError>, now: Now) -> bool {
        let Role::Leader(leader) = &mut self.role else {
            return false;
        };
        let Some(VoterChange {
            requester,
            stage:
                Stage::Probing {
                    voter,
                    awaits_commit,
                    ..
                },
        }) = leader.change.take()
        else {
            return false;
        };
        let (code, problem) = match result.ok().and_then(probe_error) {
            Some(ErrorCode::NONE) => {
                self.append_voters(self.voters().with(voter), requester, awaits_commit, now);
                return true;
            }
            Some(ErrorCode::INVALID_VOTER_KEY | ErrorCode::INCONSISTENT_CLUSTER_ID) => {
                (ErrorCode::INVALID_REQUEST, "belongs to another node".into())
            }
            Some(error) => (ErrorCode::REQUEST_TIMED_OUT, format!("returned {error}")),
            None => (ErrorCode::REQUEST_TIMED_OUT, "does not respond".into()),
        };
        let (key, listener) = (voter.key, &self.settings.listener);
        let text = format!("the {listener} endpoint of {key} {problem}; check its host and port");
        self.respond_to_change(requester, Err(Refusal::new(code, text)));
        false
    }

    fn append_voters(
        &mut self,
        voters: VoterSet,
        requester: Requester,
        awaits_commit: bool,
        now: Now,
    ) {
        let end = self.append_control(vec![ControlRecord::Voters(voters)], now);
        let next_check = self.next_quorum_check(now);
        if let Role::Leader(leader) = &mut self.role {
            leader.check_quorum_at = next_check;
        }
        match awaits_commit {
            true => self.set_change(requester, Stage::Committing(end)),
            false => self.respond_to_change(requester, Ok(())),
        }
    }

    fn set_change(&mut self, requester: Requester, stage: Stage) {
        if let Role::Leader(leader) = &mut self.role {
            leader.change = Some(VoterChange { requester, stage });
        }
    }

    /// Responds to the pending voter change if it is committed.
    pub(super) fn complete_committed_change(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let is_committed = |change: &mut VoterChange| match change.stage {
            Stage::Committing(end) => Some(end) <= leader.high_watermark,
            Stage::Probing { .. } => false,
        };
        if let Some(change) = leader.change.take_if(is_committed) {
            self.respond_to_change(change.requester, Ok(()));
        }
    }

    /// Responds to a pending voter change with NOT_LEADER_OR_FOLLOWER after this node loses
    /// leadership. If the new voter set was already appended, the next leader may still commit it.
    pub(super) fn abort_change(&mut self, change: VoterChange) {
        self.respond_to_change(change.requester, Err(Refusal::not_leader()));
    }

    fn respond_to_change(&mut self, requester: Requester, result: Result<(), Refusal>) {
        let (error_code, error_message) = match result {
            Ok(()) => (ErrorCode::NONE.0, None),
            Err(Refusal { code, text }) => (code.0, Some(text.as_str().into())),
        };
        match requester {
            Requester::Add(id) => {
                let response = AddRaftVoterResponse {
                    error_code,
                    error_message,
                    ..Default::default()
                };
                self.answer(id, Response::AddRaftVoter(response));
            }
            Requester::Remove(id) => {
                let response = RemoveRaftVoterResponse {
                    error_code,
                    error_message,
                    ..Default::default()
                };
                self.answer(id, Response::RemoveRaftVoter(response));
            }
            Requester::Update { id, listener } => {
                let mut current_leader = CurrentLeader {
                    leader_id: self.leader_or_none(),
                    leader_epoch: self.epoch.0,
                    ..Default::default()
                };
                if let Some((_, Endpoint { host, port })) = self.leader_endpoint(&listener) {
                    current_leader.host = host.into();
                    current_leader.port = i32::from(port);
                }
                let response = UpdateRaftVoterResponse {
                    error_code,
                    current_leader,
                    ..Default::default()
                };
                self.answer(id, Response::UpdateRaftVoter(response));
            }
        }
    }

    /// Validates an AddRaftVoter request, and returns the new voter's entry and address.
    fn added_voter(
        &self,
        request: &AddRaftVoterRequest,
        now: Now,
    ) -> Result<(Voter, Node), Refusal> {
        let leader = self.check_change(request.cluster_id.as_deref())?;
        let key = voter_key(request.voter_id, request.voter_directory_id).ok_or_else(no_voter)?;
        let endpoints = endpoints(
            request
                .listeners
                .iter()
                .map(|at| (&*at.name, &*at.host, at.port)),
        );
        let listener = &self.settings.listener;
        let Some(endpoint) = endpoints.endpoint(listener).cloned() else {
            let text = format!("the new voter must have an endpoint for the listener {listener}");
            return Err(Refusal::new(ErrorCode::INVALID_REQUEST, text));
        };
        self.check_voters_may_change()?;
        if self.voters().voter(key.id).is_some() {
            let text = format!("node {} is already a voter", key.id);
            return Err(Refusal::new(ErrorCode::DUPLICATE_VOTER, text));
        }
        let (observer, window) = (leader.observers.get(&key), self.settings.fetch_timeout);
        if !observer.is_some_and(|observer| observer.was_caught_up_within(window, now)) {
            let text = format!("node {key} is not a caught-up observer; start it, and try again");
            return Err(Refusal::new(ErrorCode::REQUEST_TIMED_OUT, text));
        }
        // A node that replicates the log supports its level. UpdateRaftVoter corrects the range.
        let kraft_versions = VersionRange::new(0, self.kraft_version().0);
        let id = key.id;
        let voter = Voter {
            key,
            endpoints,
            kraft_versions,
        };
        Ok((voter, Node { id, endpoint }))
    }

    /// Validates a RemoveRaftVoter request, and returns the voter set without the removed voter.
    fn remaining_voters(&self, request: &RemoveRaftVoterRequest) -> Result<VoterSet, Refusal> {
        self.check_change(request.cluster_id.as_deref())?;
        let key = voter_key(request.voter_id, request.voter_directory_id).ok_or_else(no_voter)?;
        self.check_voters_may_change()?;
        if !self.voters().contains(key) {
            let text = format!("{key} is not among the voters");
            return Err(Refusal::new(ErrorCode::VOTER_NOT_FOUND, text));
        }
        if self.voters().len() == 1 {
            let text = format!("{key} is the only voter and cannot be removed");
            return Err(Refusal::new(ErrorCode::INVALID_REQUEST, text));
        }
        Ok(self.voters().without(key.id))
    }

    /// Validates an UpdateRaftVoter request, and returns the voter's updated entry.
    fn updated_voter(&self, request: &UpdateRaftVoterRequest) -> Result<Voter, ErrorCode> {
        if !self.has_cluster_id(request.cluster_id.as_deref()) {
            return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        self.check_leader(LeaderEpoch(request.current_leader_epoch))?;
        let key = voter_key(request.voter_id, request.voter_directory_id);
        let key = key.ok_or(ErrorCode::INVALID_REQUEST)?;
        let endpoints = endpoints(
            request
                .listeners
                .iter()
                .map(|at| (&*at.name, &*at.host, at.port)),
        );
        let levels = &request.k_raft_version_feature;
        let (min, max) = (levels.min_supported_version, levels.max_supported_version);
        if endpoints.endpoint(&self.settings.listener).is_none() || min < 0 || max < min {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.check_committed().map_err(|refusal| refusal.code)?;
        let version = self.kraft_version();
        let kraft_versions = VersionRange::new(min, max);
        if version.has_dynamic_voters() {
            self.check_voters_committed()
                .map_err(|refusal| refusal.code)?;
        }
        if !kraft_versions.contains(version.0) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        if !self.voters().contains(key) {
            return Err(ErrorCode::VOTER_NOT_FOUND);
        }
        Ok(Voter {
            key,
            endpoints,
            kraft_versions,
        })
    }

    /// Checks the cluster id and that this node is the leader.
    fn check_change(&self, cluster_id: Option<&str>) -> Result<&Leader, Refusal> {
        if !self.has_cluster_id(cluster_id) {
            let text = format!("the cluster id must be {}", self.settings.cluster_id);
            return Err(Refusal::new(ErrorCode::INCONSISTENT_CLUSTER_ID, text));
        }
        match &self.role {
            Role::Leader(leader) => Ok(leader),
            _ => Err(Refusal::not_leader()),
        }
    }

    fn check_voters_may_change(&self) -> Result<(), Refusal> {
        self.check_committed()?;
        let version = self.kraft_version();
        if !version.has_dynamic_voters() {
            let text = format!("voter changes require kraft.version 1, but it is {version}");
            return Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, text));
        }
        self.check_voters_committed()
    }

    /// Checks that all earlier voter changes are committed. No change may be pending, and the
    /// leader must have committed a record in its own epoch. Before that first commit, a new leader
    /// cannot know which earlier changes are committed.
    fn check_committed(&self) -> Result<(), Refusal> {
        match &self.role {
            Role::Leader(leader) if leader.change.is_some() => Err(Refusal::new(
                ErrorCode::REQUEST_TIMED_OUT,
                "another voter change is not committed yet; try again",
            )),
            Role::Leader(leader) if leader.high_watermark.is_some() => Ok(()),
            _ => Err(Refusal::new(
                ErrorCode::REQUEST_TIMED_OUT,
                "the leader has not committed anything in its epoch yet; try again",
            )),
        }
    }

    pub(super) fn are_voters_committed(&self) -> bool {
        self.voters
            .voters_offset()
            .is_some_and(|offset| Some(offset) < self.high_watermark)
    }

    fn check_voters_committed(&self) -> Result<(), Refusal> {
        match self.are_voters_committed() {
            true => Ok(()),
            false => Err(Refusal::new(
                ErrorCode::REQUEST_TIMED_OUT,
                "the latest set of voters is not committed yet; try again",
            )),
        }
    }
}

fn endpoints<'a>(listeners: impl Iterator<Item = (&'a str, &'a str, u16)>) -> Endpoints {
    listeners
        .map(|(name, host, port)| {
            let host = host.to_owned();
            (name.to_owned(), Endpoint { host, port })
        })
        .collect()
}

/// The error code of a BeginQuorumEpoch response; `None` if the response is malformed.
fn probe_error(response: Response) -> Option<ErrorCode> {
    let Response::BeginQuorumEpoch(response) = response else {
        return None;
    };
    Some(ErrorCode(match response.error_code {
        0 => response.topics.first()?.partitions.first()?.error_code,
        error => error,
    }))
}

fn no_voter() -> Refusal {
    let text = "the request must specify a voter id and directory id";
    Refusal::new(ErrorCode::INVALID_REQUEST, text)
}

/// Builds a voter key, or `None` if the node id or directory id is missing.
fn voter_key(id: i32, directory: Uuid) -> Option<ReplicaKey> {
    let key = ReplicaKey::new(BrokerId(id).known()?, directory);
    key.directory.is_some().then_some(key)
}
