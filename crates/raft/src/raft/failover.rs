//! Replaces a failed leader without waiting for the fetch and election timeouts.
//!
//! These rules change only when a node sends its requests, so they cannot affect safety. A healthy
//! leader is deposed only if a majority of the voters cannot fetch from it, because the others
//! reject the pre-vote.

use std::cmp::Reverse;
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::Raft;
use crate::role::Role;
use crate::time::Now;
use crate::{Endpoint, OffsetAndEpoch};

/// The shortest wait after a candidate is rejected. It doubles with each election.
const ELECTION_BACKOFF: Duration = Duration::from_millis(40);

impl Raft {
    /// Notes that `node` is unreachable or denies being the leader. If this happens to a voter's
    /// leader twice in a row, it was not just a dropped connection, and a pre-vote is scheduled.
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
        if let Role::Follower(role) = &mut self.role
            && role.leader == node
            && std::mem::replace(&mut role.has_failed, true)
        {
            role.has_fetched = false;
            role.fetch_until = role.fetch_until.min(now.after(delay));
        }
    }

    /// Abandons this node's pre-vote in favour of a rival with a longer log or, failing that, a
    /// lower id. Otherwise both could win their pre-votes and split the vote.
    pub(super) fn yield_pre_vote(&mut self, rival: BrokerId, tip: OffsetAndEpoch, now: Now) {
        if (tip, Reverse(rival)) > (self.log.tip(), Reverse(self.settings.id)) {
            self.lose_pre_vote(now);
        }
    }

    /// Shortens the election after a rejection. The vote may be split, and the missing response may
    /// be that of the failed leader. Exponential backoff keeps candidates from using up epochs.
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

    /// After an observer's fetch timeout, polls only the other controllers for one election
    /// timeout, because each request to a frozen leader costs a request timeout. The observer then
    /// tries the leader again.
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
