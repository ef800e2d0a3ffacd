//! Leader state: replica progress, high watermark and delayed fetches.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use klamm_protocol::{BrokerId, LeaderEpoch, Offset};

use crate::raft::VoterChange;
use crate::time::Now;
use crate::{AnswerId, Endpoints, OffsetAndEpoch, ReplicaKey, Voter, VoterSet};

/// How long an observer is tracked after its last Fetch.
const OBSERVER_SESSION: Duration = Duration::from_millis(300_000);

/// The maximum number of observers that the leader tracks. The limit bounds memory, because Fetch
/// requests can carry arbitrary replica ids.
const MAX_OBSERVERS: usize = 10_000;

/// The state of the epoch's leader.
#[derive(Debug)]
pub(crate) struct Leader {
    /// The epoch start offset. The high watermark advances only once a majority is past it.
    pub(crate) epoch_start: Offset,
    pub(crate) voters: BTreeMap<BrokerId, Replica>,
    pub(crate) observers: BTreeMap<ReplicaKey, Replica>,
    /// The high watermark; `None` until a majority has replicated a record of this epoch.
    pub(crate) high_watermark: Option<Offset>,
    /// The voters that have fetched since the check-quorum timer was reset.
    pub(crate) fetched: BTreeSet<BrokerId>,
    /// The check-quorum deadline. The leader resigns unless a majority of voters has fetched by
    /// this time.
    pub(crate) check_quorum_at: Duration,
    /// When to resend BeginQuorumEpoch.
    pub(crate) begin_epoch_at: Duration,
    /// The period in which a Fetch from a later epoch makes this leader move past that epoch. The
    /// first such Fetch sets its start, and the latest one its end.
    pub(crate) skip_epoch_during: Option<Range<Duration>>,
    /// Whether a replica has shown a record from a later epoch. This leader has then been replaced,
    /// or the quorum has lost metadata.
    pub(crate) is_superseded: bool,
    pub(crate) parked: Vec<Parked>,
    /// The voter change whose response is pending.
    pub(crate) change: Option<VoterChange>,
    /// The details that static voters have reported with UpdateRaftVoter: directory id, endpoints
    /// and supported versions. A `kraft.version` upgrade needs these details to write the voter
    /// set.
    pub(crate) reported: BTreeMap<BrokerId, Voter>,
}

/// A delayed Fetch that is waiting for data.
#[derive(Debug)]
pub(crate) struct Parked {
    pub(crate) id: AnswerId,
    pub(crate) fetch: Fetch,
    pub(crate) until: Duration,
}

/// The parameters of a Fetch request.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    pub(crate) listener: String,
    pub(crate) version: i16,
    pub(crate) replica: ReplicaKey,
    pub(crate) epoch: LeaderEpoch,
    /// The end of the fetching replica's log: its fetch offset and last fetched epoch.
    pub(crate) tip: OffsetAndEpoch,
    pub(crate) max_bytes: u32,
    /// The high watermark known to the fetching replica. Set to the largest possible offset if the
    /// request's version lacks this field.
    pub(crate) high_watermark: Offset,
}

/// The leader's view of a replica's progress.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    pub(crate) key: ReplicaKey,
    pub(crate) endpoints: Endpoints,
    /// The replica's flushed log end offset.
    pub(crate) end: Option<Offset>,
    pub(crate) last_fetch: Option<Now>,
    /// The leader's log end offset at the replica's last Fetch.
    end_at_last_fetch: Offset,
    /// When the replica last had all of the leader's records.
    pub(crate) caught_up: Option<Now>,
}

impl Replica {
    fn new(key: ReplicaKey, endpoints: Endpoints) -> Self {
        Self {
            key,
            endpoints,
            end: None,
            last_fetch: None,
            end_at_last_fetch: Offset(-1),
            caught_up: None,
        }
    }

    pub(crate) fn was_caught_up_within(&self, window: Duration, now: Now) -> bool {
        self.caught_up
            .is_some_and(|last| !now.is_past(last.after(window)))
    }

    fn has_fetched_lately(&self, now: Now) -> bool {
        self.last_fetch
            .is_some_and(|last| now.elapsed < last.after(OBSERVER_SESSION))
    }

    fn fetched(&mut self, now: Now, from: Offset, leader_end: Offset) {
        if from >= leader_end {
            self.caught_up = Some(now);
        } else if self.end_at_last_fetch > Offset(0) && from >= self.end_at_last_fetch {
            // The replica reached the leader's end offset as of its previous Fetch, so it was
            // caught up at that time.
            self.caught_up = self.last_fetch;
        }
        self.end_at_last_fetch = leader_end;
        self.last_fetch = Some(now);
        self.end = Some(from);
    }
}

impl Leader {
    pub(crate) fn new(epoch_start: Offset, voters: &VoterSet, check_quorum_at: Duration) -> Self {
        let mut leader = Self {
            epoch_start,
            voters: BTreeMap::new(),
            observers: BTreeMap::new(),
            high_watermark: None,
            fetched: BTreeSet::new(),
            check_quorum_at,
            begin_epoch_at: Duration::ZERO,
            skip_epoch_during: None,
            is_superseded: false,
            parked: Vec::new(),
            change: None,
            reported: BTreeMap::new(),
        };
        leader.set_voters(voters);
        leader
    }

    /// Replaces the voter set. An observer that becomes a voter keeps its progress.
    pub(crate) fn set_voters(&mut self, voters: &VoterSet) {
        self.fetched.clear();
        let mut old = std::mem::take(&mut self.voters);
        for voter in voters.iter() {
            let known = old
                .remove(&voter.key.id)
                .filter(|replica| replica.key.stands_for(voter.key))
                .or_else(|| self.observers.remove(&voter.key));
            let mut replica =
                known.unwrap_or_else(|| Replica::new(voter.key, voter.endpoints.clone()));
            replica.key = voter.key;
            replica.endpoints = voter.endpoints.clone();
            self.voters.insert(voter.key.id, replica);
        }
        for (_, mut replica) in old {
            replica.endpoints = Endpoints::default();
            self.observers.insert(replica.key, replica);
        }
    }

    pub(crate) fn is_voter(&self, key: ReplicaKey) -> bool {
        self.voters
            .get(&key.id)
            .is_some_and(|voter| voter.key.stands_for(key))
    }

    /// The number of voters, besides this leader, needed to form a majority. The leader counts
    /// towards the majority only if it is in the voter set.
    fn others_for_majority(&self, local: ReplicaKey) -> usize {
        let majority = self.voters.len() / 2 + 1;
        majority - usize::from(self.is_voter(local))
    }

    /// Records the local flushed offset. Returns whether the high watermark advanced.
    pub(crate) fn flushed(&mut self, local: ReplicaKey, end: Offset) -> bool {
        if let Some(voter) = self.voters.get_mut(&local.id)
            && voter.key.stands_for(local)
        {
            voter.end = Some(end);
        }
        self.advance()
    }

    /// Records a replica's fetch offset. Returns whether the high watermark advanced.
    pub(crate) fn fetched(
        &mut self,
        replica: ReplicaKey,
        from: Offset,
        leader_end: Offset,
        now: Now,
    ) -> bool {
        if self.is_voter(replica) {
            if let Some(voter) = self.voters.get_mut(&replica.id) {
                voter.fetched(now, from, leader_end);
            }
            // After a disk replacement, an upgrade must not write the voter's old directory id.
            self.reported
                .retain(|&id, voter| id != replica.id || replica.stands_for(voter.key));
            return self.advance();
        }
        if !self.observers.contains_key(&replica) {
            self.forget_observers(now);
            if self.observers.len() >= MAX_OBSERVERS {
                self.forget_oldest_observer();
            }
        }
        self.observers
            .entry(replica)
            .or_insert_with(|| Replica::new(replica, Endpoints::default()))
            .fetched(now, from, leader_end);
        false
    }

    /// Whether the leader has new records or a newer high watermark to return for this Fetch. `end`
    /// is the leader's log end offset. Any new record counts for a voter. Only committed records
    /// count for an observer, so the observer gets the records and the new high watermark in one
    /// response.
    pub(crate) fn has_data(&self, fetch: &Fetch, end: Offset) -> bool {
        let reach = match self.is_voter(fetch.replica) {
            true => Some(end),
            false => self.high_watermark,
        };
        reach.is_some_and(|reach| fetch.tip.offset < reach)
            || (self.high_watermark).is_some_and(|known| known > fetch.high_watermark)
    }

    /// Counts a voter's Fetch, and resets the check-quorum timer once a majority has fetched.
    pub(crate) fn update_check_quorum(
        &mut self,
        replica: ReplicaKey,
        local: ReplicaKey,
        next_check: Duration,
    ) {
        if self.is_voter(replica) {
            self.fetched.insert(replica.id);
        }
        if self.fetched.len() >= self.others_for_majority(local) {
            self.fetched.clear();
            self.check_quorum_at = next_check;
        }
    }

    /// The observers (non-voting replicas) whose last Fetch is within the observer session timeout.
    pub(crate) fn observers(&self, now: Now) -> impl Iterator<Item = &Replica> {
        let observers = self.observers.values();
        observers.filter(move |observer| observer.has_fetched_lately(now))
    }

    /// Removes expired observers.
    pub(crate) fn forget_observers(&mut self, now: Now) {
        self.observers
            .retain(|_, observer| observer.has_fetched_lately(now));
    }

    fn forget_oldest_observer(&mut self) {
        let oldest = self
            .observers
            .iter()
            .min_by_key(|(_, observer)| observer.last_fetch.map(|last| last.elapsed))
            .map(|(key, _)| *key);
        if let Some(oldest) = oldest {
            self.observers.remove(&oldest);
        }
    }

    /// Advances the high watermark to the offset that a majority of the voters has reached. Returns
    /// whether it advanced.
    fn advance(&mut self) -> bool {
        let mut ends: Vec<Option<Offset>> = self.voters.values().map(|voter| voter.end).collect();
        ends.sort_unstable_by_key(|end| Reverse(*end));
        let Some(&Some(reached)) = ends.get(self.voters.len() / 2) else {
            return false;
        };
        // Records of earlier epochs commit only together with one of this epoch. Otherwise a later
        // leader might lack them (Raft, section 5.4.2).
        let grows = self.high_watermark.is_none_or(|known| known < reached);
        if reached <= self.epoch_start || !grows {
            return false;
        }
        self.high_watermark = Some(reached);
        true
    }

    /// The preferred successors for EndQuorumEpoch: the other voters, by descending log end offset.
    pub(crate) fn successors(&self, local: ReplicaKey) -> Vec<ReplicaKey> {
        let mut others: Vec<&Replica> = self
            .voters
            .values()
            .filter(|voter| !voter.key.stands_for(local))
            .collect();
        others.sort_by_key(|voter| (Reverse(voter.end), voter.key));
        others.into_iter().map(|voter| voter.key).collect()
    }
}
