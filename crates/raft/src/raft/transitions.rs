//! Role transitions. Each one persists the election state.

use std::time::Duration;

use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch};

use super::Raft;
use crate::role::{Candidate, Follower, Leader, Prospective, Resigned, Role, Unattached, Votes};
use crate::time::Now;
use crate::{ElectionState, Endpoints, Incident, ReplicaKey};

impl Raft {
    /// Restores the role from the persisted election state.
    pub(super) fn restore(&mut self, saved: ElectionState, now: Now) {
        let local = self.settings.replica();
        self.epoch = saved.epoch;
        let unattached = |leader, voted| Unattached {
            leader,
            voted,
            election_at: None,
        };
        self.role = if saved.epoch < self.log.last_epoch() {
            // `quorum-state` is missing or older than the log, so leader and vote are unknown.
            self.epoch = self.log.last_epoch();
            Role::Unattached(unattached(None, None))
        } else if saved.leader == Some(local.id) {
            Role::Resigned(self.resigned(Vec::new(), now))
        } else if saved.leader.is_none() && self.is_own_vote(saved) {
            Role::Candidate(self.candidate(now))
        } else if let Some(leader) = saved.leader {
            let endpoints = self.voters().endpoints(leader);
            if endpoints.endpoint(&self.settings.listener).is_some() {
                Role::Follower(self.follower(leader, endpoints, saved.voted, now))
            } else {
                Role::Unattached(unattached(Some(leader), saved.voted))
            }
        } else {
            Role::Unattached(unattached(None, saved.voted))
        };
        self.complete_transition(now);
        if self.voters().is_only(local) && !matches!(self.role, Role::Candidate(_)) {
            self.become_candidate(now);
        } else if let Role::Candidate(role) = &self.role
            && role.votes.is_won()
        {
            self.become_leader(now);
        }
    }

    /// Transitions to Unattached, on a newer epoch or when no leader endpoint is known.
    pub(super) fn become_unattached(
        &mut self,
        epoch: LeaderEpoch,
        leader: Option<BrokerId>,
        now: Now,
    ) {
        // Keep a running election timer. Otherwise repeated epoch bumps could prevent this node
        // from ever starting an election.
        let election_at = match &self.role {
            Role::Unattached(role) => role.election_at,
            Role::Candidate(role) => Some(role.election_at),
            _ => None,
        };
        let voted = match epoch == self.epoch {
            true => self.role.voted(self.settings.replica()),
            false => None,
        };
        self.leave_role();
        self.epoch = epoch;
        self.role = Role::Unattached(Unattached {
            leader,
            voted,
            election_at,
        });
        self.complete_transition(now);
    }

    /// Records and persists this node's vote for a candidate in the current epoch.
    pub(super) fn vote_for(&mut self, candidate: ReplicaKey, now: Now) {
        // Reset the election timer to give the candidate time to win.
        let again_at = now.after(self.random.spread(self.settings.election_timeout));
        match &mut self.role {
            Role::Unattached(role) => {
                role.voted = Some(candidate);
                role.election_at = role.election_at.map(|_| again_at);
            }
            Role::Prospective(role) => role.voted = Some(candidate),
            _ => return,
        }
        self.persist();
    }

    pub(super) fn become_prospective(&mut self, now: Now) {
        let local = self.settings.replica();
        let endpoints = match &self.role {
            Role::Follower(role) => role.endpoints.clone(),
            _ => Endpoints::default(),
        };
        let votes = Votes::new(self.voters(), local);
        let is_won = votes.is_won();
        let role = Prospective {
            leader: self.leader(),
            endpoints,
            voted: self.role.voted(local),
            votes,
            election_at: now.after(self.random.spread(self.settings.election_timeout)),
        };
        self.leave_role();
        self.role = Role::Prospective(role);
        self.complete_transition(now);
        if is_won {
            self.become_candidate(now);
        }
    }

    /// Transitions to Candidate in the next epoch.
    pub(super) fn become_candidate(&mut self, now: Now) {
        let Some(next) = self.epoch.0.checked_add(1) else {
            return;
        };
        self.elections = self.elections.saturating_add(1);
        self.leave_role();
        self.epoch = LeaderEpoch(next);
        let role = self.candidate(now);
        let is_won = role.votes.is_won();
        self.role = Role::Candidate(role);
        self.complete_transition(now);
        if is_won {
            self.become_leader(now);
        }
    }

    /// Transitions to Leader after winning an election.
    pub(super) fn become_leader(&mut self, now: Now) {
        let granting = match &self.role {
            Role::Candidate(role) => {
                debug_assert!(role.votes.is_won(), "a leader has a majority of the votes");
                role.votes.granting()
            }
            _ => return,
        };
        let check_at = self.next_quorum_check(now);
        let leader = Leader::new(self.log.end(), self.voters(), check_at);
        self.leave_role();
        self.role = Role::Leader(Box::new(leader));
        self.complete_transition(now);
        self.append_epoch_start(&granting, now);
        self.update_local_end_offset();
    }

    /// Transitions to Follower. `endpoints` must include the controller listener.
    pub(super) fn become_follower(
        &mut self,
        epoch: LeaderEpoch,
        leader: BrokerId,
        endpoints: Endpoints,
        now: Now,
    ) {
        let voted = match epoch == self.epoch {
            true => self.role.voted(self.settings.replica()),
            false => None,
        };
        let follower = self.follower(leader, endpoints, voted, now);
        self.leave_role();
        self.epoch = epoch;
        self.role = Role::Follower(follower);
        self.complete_transition(now);
    }

    pub(super) fn become_resigned(&mut self, now: Now) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        let successors = leader.successors(self.settings.replica());
        self.leave_role();
        self.role = Role::Resigned(self.resigned(successors, now));
        self.complete_transition(now);
    }

    /// After a lost pre-vote, returns to Follower if the leader and its endpoints are known, or
    /// else to Unattached.
    pub(super) fn lose_pre_vote(&mut self, now: Now) {
        let Role::Prospective(role) = &self.role else {
            return;
        };
        let (leader, endpoints) = (role.leader, role.endpoints.clone());
        match leader {
            Some(leader) if !endpoints.is_empty() => {
                self.become_follower(self.epoch, leader, endpoints, now);
            }
            leader => self.become_unattached(self.epoch, leader, now),
        }
    }

    /// Adopts the epoch and leader from a message. Returns false if they conflict with local state.
    pub(super) fn learn(
        &mut self,
        epoch: LeaderEpoch,
        leader: Option<BrokerId>,
        endpoints: Endpoints,
        now: Now,
    ) -> bool {
        if !self.is_consistent(epoch, leader) {
            self.incident(Incident::InconsistentLeader {
                epoch,
                known: self.leader(),
                said: leader,
            });
            return false;
        }
        // A leader without a usable endpoint cannot be followed.
        let reachable = leader.filter(|id| {
            *id != self.settings.id && endpoints.endpoint(&self.settings.listener).is_some()
        });
        match reachable {
            Some(leader) if epoch > self.epoch || epoch == self.epoch && self.wants(&endpoints) => {
                self.become_follower(epoch, leader, endpoints, now);
            }
            None if epoch > self.epoch => self.become_unattached(epoch, leader, now),
            _ => {}
        }
        true
    }

    /// Whether this node should start following the current leader at the newly learned
    /// `endpoints`. A node that is already a follower switches only if `endpoints` has more entries
    /// than its current list.
    fn wants(&self, endpoints: &Endpoints) -> bool {
        match &self.role {
            Role::Unattached(_) | Role::Candidate(_) => true,
            Role::Prospective(role) => role.leader.is_none() || role.endpoints.is_empty(),
            Role::Follower(role) => endpoints.len() > role.endpoints.len(),
            Role::Leader(_) | Role::Resigned(_) => false,
        }
    }

    pub(super) fn is_consistent(&self, epoch: LeaderEpoch, leader: Option<BrokerId>) -> bool {
        let Some(said) = leader else {
            return true;
        };
        if said == self.settings.id {
            return epoch <= self.epoch && self.leader() == leader;
        }
        epoch != self.epoch || self.leader().is_none_or(|known| known == said)
    }

    /// Whether this node is a voter and the persisted state records a vote for itself.
    fn is_own_vote(&self, saved: ElectionState) -> bool {
        let local = self.settings.replica();
        self.is_voter() && saved.voted.is_some_and(|voted| voted.stands_for(local))
    }

    fn candidate(&mut self, now: Now) -> Candidate {
        Candidate {
            votes: Votes::new(self.voters(), self.settings.replica()),
            election_at: now.after(self.random.spread(self.settings.election_timeout)),
        }
    }

    fn follower(
        &self,
        leader: BrokerId,
        endpoints: Endpoints,
        voted: Option<ReplicaKey>,
        now: Now,
    ) -> Follower {
        Follower {
            leader,
            endpoints,
            voted,
            fetch_until: now.after(self.settings.fetch_timeout),
            has_fetched: false,
            is_caught_up: false,
            has_failed: false,
            has_updated_leader: false,
            membership_request_at: now.elapsed,
            conflict: None,
            snapshot: None,
        }
    }

    fn resigned(&mut self, successors: Vec<ReplicaKey>, now: Now) -> Resigned {
        let local = self.settings.id;
        let others = self.voters().iter().map(|voter| voter.key.id);
        Resigned {
            unacknowledged: others.filter(|id| *id != local).collect(),
            successors,
            election_at: now.after(self.random.spread(self.settings.election_timeout)),
        }
    }

    pub(super) fn next_quorum_check(&self, now: Now) -> Duration {
        // Allow 1.5 fetch timeouts, to account for network latency.
        now.after(self.settings.fetch_timeout.mul_f64(1.5))
    }

    /// Prepares for a role change by dropping all in-flight requests. A leader also saves its
    /// delayed fetches and its pending voter change. `complete_transition` later responds to those
    /// with an error.
    fn leave_role(&mut self) {
        self.peers.reset();
        if let Role::Leader(leader) = &mut self.role {
            self.refused.append(&mut leader.parked);
            self.refused_change = leader.change.take();
        }
    }

    /// Finishes a role change by persisting and announcing the new election state. An unattached
    /// voter also starts its election timer. A former leader responds with an error to its delayed
    /// fetches and its pending voter change.
    fn complete_transition(&mut self, now: Now) {
        let may_campaign = self.may_campaign();
        let random_at = now.after(self.random.spread(self.settings.election_timeout));
        if let Role::Unattached(role) = &mut self.role {
            role.election_at = match may_campaign {
                true => role.election_at.or(Some(random_at)),
                false => None,
            };
        }
        if matches!(self.role, Role::Leader(_) | Role::Follower(_)) {
            self.elections = 0;
            self.avoided = None;
        }
        self.persist();
        self.announce();
        for fetch in std::mem::take(&mut self.refused) {
            let answer = self.refusal(&fetch, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            self.answer(fetch.id, answer);
        }
        if let Some(change) = self.refused_change.take() {
            self.abort_change(change);
        }
    }
}
