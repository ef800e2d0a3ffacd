//! Vote counting.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use crate::{ReplicaKey, VoterSet};

/// The votes of one election, as they come in.
#[derive(Debug)]
pub(crate) struct Votes {
    by_voter: BTreeMap<BrokerId, (ReplicaKey, Option<bool>)>,
}

impl Votes {
    /// Starts counting votes among the given voters, with `local` voting for itself.
    pub(crate) fn new(voters: &VoterSet, local: ReplicaKey) -> Self {
        let by_voter = voters.iter().map(|voter| {
            let is_local = voter.key.stands_for(local);
            (voter.key.id, (voter.key, is_local.then_some(true)))
        });
        Self {
            by_voter: by_voter.collect(),
        }
    }

    /// Records a vote. A grant is final, and votes from non-voters are ignored.
    pub(crate) fn record(&mut self, voter: BrokerId, granted: bool) {
        if let Some((_, vote)) = self.by_voter.get_mut(&voter) {
            *vote = Some(granted).max(*vote);
        }
    }

    fn count(&self, kind: Option<bool>) -> usize {
        let votes = self.by_voter.values();
        votes.filter(|(_, vote)| *vote == kind).count()
    }

    fn majority(&self) -> usize {
        self.by_voter.len() / 2 + 1
    }

    /// Whether a majority is in favour.
    pub(crate) fn is_won(&self) -> bool {
        self.count(Some(true)) >= self.majority()
    }

    /// Whether so many voters have rejected the candidate that it can no longer win a majority.
    pub(crate) fn is_lost(&self) -> bool {
        self.count(Some(true)) + self.count(None) < self.majority()
    }

    /// The voters that have not responded.
    pub(crate) fn open(&self) -> Vec<ReplicaKey> {
        let votes = self.by_voter.values();
        votes
            .filter(|(_, vote)| vote.is_none())
            .map(|(key, _)| *key)
            .collect()
    }

    /// The voters that have not responded or have rejected the request.
    pub(crate) fn not_granting(&self) -> Vec<ReplicaKey> {
        let votes = self.by_voter.values();
        votes
            .filter(|(_, vote)| *vote != Some(true))
            .map(|(key, _)| *key)
            .collect()
    }

    /// The voters that granted their vote.
    pub(crate) fn granting(&self) -> Vec<ReplicaKey> {
        let votes = self.by_voter.values();
        votes
            .filter(|(_, vote)| *vote == Some(true))
            .map(|(key, _)| *key)
            .collect()
    }
}
