//! Replaces a failed leader without waiting for the fetch and election timeouts.
//!
//! This module changes only the timing of a node's requests, so it cannot affect Raft's safety.
//! Voters that can still fetch from the leader reject pre-votes. A healthy leader is therefore
//! replaced only if a majority of the voters cannot fetch from it.

use std::cmp::Reverse;
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::Raft;
use crate::role::Role;
use crate::time::Now;
use crate::{Diagnostic, Endpoint, Node, OffsetAndEpoch};

/// The initial backoff between a rejected Vote request and the candidate's next election. The
/// backoff doubles with each consecutive election.
const ELECTION_BACKOFF: Duration = Duration::from_millis(40);

/// The number of successive unreachable leaders that suggests a wrong address, not a crash.
const REPORTED_LEADERS: u32 = 3;

impl Raft {
    /// Records that `node` is unreachable or has denied being the leader. If this happens twice in
    /// a row with the current leader, a voter schedules an early pre-vote. One failure is not
    /// enough, because it may be only a dropped connection.
    pub(super) fn suspect_leader(&mut self, node: BrokerId, now: Now) {
        if !self.is_voter() {
            return;
        }
        // All followers notice at the same time, so they take turns in the order of their ids.
        let ids = self.voters().iter().map(|voter| voter.key.id);
        let rank = ids
            .filter(|id| *id != node && *id < self.settings.id)
            .count();
        let delay = self
            .random
            .spread(self.settings.retry_backoff / 2)
            .saturating_mul(rank as u32);
        let Role::Follower(role) = &mut self.role else {
            return;
        };
        if role.leader != node || !std::mem::replace(&mut role.has_failed, true) {
            return;
        }
        let is_new = self.failed_epoch.replace(self.epoch) != Some(self.epoch);
        self.failed_leaders = self.failed_leaders.saturating_add(is_new.into());
        // If leaders advertise addresses that do not work, no election helps. The backoff doubles
        // with each unreachable leader after the first, until the fetch timeout applies.
        let doublings = self.failed_leaders.saturating_sub(1).min(16);
        let backoff = ELECTION_BACKOFF * ((1 << doublings) - 1);
        role.has_fetched = false;
        role.fetch_until = (role.fetch_until).min(now.after(delay.saturating_add(backoff)));
        if is_new
            && self.failed_leaders >= REPORTED_LEADERS
            && let Some(Node { id, endpoint }) = self.leader_node()
        {
            self.diagnose(Diagnostic::LeadersUnreachable {
                leader: id,
                endpoint,
            });
        }
    }

    /// Abandons this node's pre-vote if `rival` is a better candidate. `tip` is the end of the
    /// rival's log. The more up-to-date log wins, and the lower node id breaks a tie. If both nodes
    /// continued, both could win their pre-votes and then split the vote.
    pub(super) fn yield_pre_vote(&mut self, rival: BrokerId, tip: OffsetAndEpoch, now: Now) {
        if (tip, Reverse(rival)) > (self.log.tip(), Reverse(self.settings.id)) {
            self.lose_pre_vote(now);
        }
    }

    /// Shortens this candidate's election timeout after a voter rejects its Vote request. A
    /// rejection may mean a split vote. If the failed leader holds the deciding vote, waiting for
    /// the full timeout is pointless. The shortened timeout doubles with each election, so that
    /// repeated elections do not use up epochs.
    pub(super) fn shorten_election(&mut self, now: Now) {
        let base = ELECTION_BACKOFF * (1 << self.elections.saturating_sub(1).min(16));
        let longest = self.settings.election_backoff_max / 2;
        if let Role::Candidate(role) = &mut self.role {
            // An election that can still be won must eventually get its full timeout.
            let base = if role.votes.is_lost() {
                base.min(longest)
            } else {
                base
            };
            role.election_at = role.election_at.min(now.after(self.random.spread(base)));
        }
    }

    /// Handles an observer's fetch timeout. For one election timeout, the observer avoids the
    /// leader and fetches from the other controllers. The leader may be hung, and each request to
    /// it would then block the observer for a full request timeout.
    pub(super) fn avoid_silent_leader(&mut self, now: Now) {
        let Some(leader) = self.leader_node() else {
            return;
        };
        let has_others = self
            .discovery_nodes()
            .iter()
            .any(|node| node.endpoint != leader.endpoint);
        let until = now.after(self.settings.election_timeout);
        self.avoided = has_others.then_some((leader.endpoint, until));
        if let Role::Follower(role) = &mut self.role {
            role.fetch_until = until.saturating_add(self.settings.fetch_timeout);
            role.has_fetched = false;
        }
    }

    pub(super) fn avoids(&self, endpoint: &Endpoint, now: Now) -> bool {
        self.avoided
            .as_ref()
            .is_some_and(|(avoided, until)| avoided == endpoint && !now.is_past(*until))
    }
}
