//! Timer-driven behaviour of each role.

use std::time::Duration;

use klamm_protocol::LeaderEpoch;

use super::Raft;
use crate::role::Role;
use crate::time::Now;
use crate::{Diagnostic, Incident, Node, ReplicaKey};

impl Raft {
    /// Handles expired timers and sends the requests that are due, repeating until the node's role
    /// stops changing. The loop ends because a node cannot return to an earlier role without first
    /// waiting for a timeout.
    pub(super) fn advance(&mut self, now: Now) {
        if self.installing.is_some() {
            // The log state is unknown until the snapshot is installed.
            return;
        }
        self.peers.expire(now, self.settings.retry_backoff);
        self.finish_joining();
        while self.step(now) {}
        self.wake_parked(now);
        self.assert_invariants();
    }

    /// Handles the current role's expired timers and sends its pending requests. Returns whether
    /// the role changed.
    fn step(&mut self, now: Now) -> bool {
        self.check_flush(now);
        if self.is_suspended() {
            return false;
        }
        let (may_campaign, is_flush_overdue) = (self.may_campaign(), self.is_flush_overdue());
        match &mut self.role {
            Role::Unattached(role) => match role.election_at {
                Some(at) if may_campaign && now.is_past(at) => {
                    self.become_prospective(now);
                    return true;
                }
                // Try to discover the leader before the election timeout.
                _ => self.discover_leader(now),
            },
            Role::Prospective(role) if now.is_past(role.election_at) => {
                self.lose_pre_vote(now);
                return true;
            }
            Role::Prospective(role) => {
                let voters = role.votes.not_granting();
                self.request_votes(&voters, true, now);
            }
            Role::Candidate(role) => {
                if now.is_past(role.election_at) {
                    self.become_prospective(now);
                    return true;
                }
                if !role.votes.is_lost() {
                    let open = role.votes.open();
                    self.request_votes(&open, false, now);
                }
            }
            Role::Leader(_) => return self.lead(now),
            Role::Follower(role) if may_campaign && now.is_past(role.fetch_until) => {
                self.become_prospective(now);
                return true;
            }
            Role::Follower(role) => {
                if now.is_past(role.fetch_until) {
                    self.avoid_silent_leader(now);
                }
                self.follow(now);
            }
            Role::Resigned(role) => {
                // A removed leader gets no BeginQuorumEpoch, so it must look for its successor.
                let is_done = !may_campaign && role.unacknowledged.is_empty();
                if is_done || now.is_past(role.election_at) {
                    if is_flush_overdue {
                        return false;
                    }
                    // Bump the epoch, because an epoch has at most one leader.
                    match self.epoch.0.checked_add(1) {
                        Some(next) => self.become_unattached(LeaderEpoch(next), None, now),
                        None => self.become_unattached(self.epoch, self.leader(), now),
                    }
                    return true;
                }
                let (unacknowledged, successors) =
                    (role.unacknowledged.clone(), role.successors.clone());
                for voter in unacknowledged {
                    if let Some(node) = self.voter_node(voter) {
                        let request = self.end_epoch_request_with(&successors);
                        self.send(node, request, now);
                    }
                }
            }
        }
        false
    }

    fn lead(&mut self, now: Now) -> bool {
        if !self.may_campaign() {
            // The leader's own removal has committed.
            self.become_resigned(now);
            return true;
        }
        if self.should_resign_for_stall(now) {
            self.diagnose(Diagnostic::ResignedForStall { epoch: self.epoch });
            self.become_resigned(now);
            return true;
        }
        self.expire_probe(now);
        let alone = self.voters().is_only(self.settings.replica());
        let interval = self.settings.fetch_timeout / 2;
        let Role::Leader(leader) = &mut self.role else {
            return false;
        };
        if !alone && now.is_past(leader.check_quorum_at) {
            self.incident(Incident::QuorumLost { epoch: self.epoch });
            self.become_resigned(now);
            return true;
        }
        if now.is_past(leader.begin_epoch_at) {
            leader.begin_epoch_at = now.after(interval);
            let local = self.settings.id;
            let voters: Vec<ReplicaKey> = self.voters().iter().map(|voter| voter.key).collect();
            for voter in voters.into_iter().filter(|voter| voter.id != local) {
                if let Some(node) = self.voter_node(voter.id) {
                    let request = self.begin_epoch_request_to(voter);
                    self.send(node, request, now);
                }
            }
        }
        false
    }

    /// Sends this follower's next request to the leader. If this node is an observer and the leader
    /// is unresponsive, fetches from another controller instead.
    fn follow(&mut self, now: Now) {
        let Role::Follower(role) = &self.role else {
            return;
        };
        let endpoint = role.endpoints.endpoint(&self.settings.listener);
        let snapshot = role.snapshot;
        let node = endpoint.map(|endpoint| Node {
            id: role.leader,
            endpoint: endpoint.clone(),
        });
        let is_usable =
            |node: &Node| !self.avoids(&node.endpoint, now) && !self.peers.is_backing_off(node.id);
        match node {
            Some(node) if self.is_voter() || is_usable(&node) => {
                // The fetch offset acknowledges all earlier records, so they must be flushed.
                if self.log.is_flushed()
                    && !self.peers.any_waiting()
                    && self.peers.is_ready(node.id)
                {
                    let request = match snapshot {
                        Some((id, position)) => self.snapshot_request_now(id, position),
                        None => self
                            .membership_request(now)
                            .unwrap_or_else(|| self.fetch_request_now()),
                    };
                    self.send(node, request, now);
                }
            }
            _ => self.discover_leader(now),
        }
    }

    /// Fetches from a random controller to discover the leader.
    fn discover_leader(&mut self, now: Now) {
        if self.peers.any_waiting() || !self.log.is_flushed() {
            return;
        }
        let mut nodes = self.discovery_nodes();
        nodes.retain(|node| self.peers.is_ready(node.id) && !self.avoids(&node.endpoint, now));
        if !nodes.is_empty() {
            let node = nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
            let request = self.fetch_request_now();
            self.send(node, request, now);
        }
    }

    fn request_votes(&mut self, voters: &[ReplicaKey], pre_vote: bool, now: Now) {
        for voter in voters {
            if let Some(node) = self.voter_node(voter.id) {
                let request = self.vote_request_to(*voter, pre_vote);
                self.send(node, request, now);
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        if self.installing.is_some() {
            return None;
        }
        let may_campaign = self.may_campaign();
        let of_role = match &self.role {
            Role::Unattached(role) => role.election_at.filter(|_| may_campaign),
            Role::Prospective(role) => Some(role.election_at),
            Role::Candidate(role) => Some(role.election_at),
            Role::Follower(role) => may_campaign.then_some(role.fetch_until),
            Role::Resigned(role) => Some(role.election_at),
            Role::Leader(leader) => {
                let alone = self.voters().is_only(self.settings.replica());
                let parked = leader.parked.iter().map(|parked| parked.until);
                let check = (!alone).then_some(leader.check_quorum_at);
                let begin = (!alone).then_some(leader.begin_epoch_at);
                parked.chain(check).chain(begin).min()
            }
        };
        let of_role = of_role.filter(|_| self.is_leader() || !self.is_flush_overdue());
        let deadlines = [of_role, self.peers.deadline(), self.flush_deadline()];
        deadlines.into_iter().flatten().min()
    }
}
