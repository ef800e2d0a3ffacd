//! The controller quorum and the replication of metadata. While a leader has a majority, its
//! records are committed at once.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::Cluster;
use crate::fault::Fault;

/// `controller.quorum.fetch.timeout.ms`.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the leader holds a fetch for which it has no records.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// The delay of [`Fault::LateMetadata`].
const APPLY_DELAY: Duration = Duration::from_secs(7);

#[derive(Default)]
pub(crate) struct Quorum {
    pub(crate) leader: Option<BrokerId>,
    pub(crate) epoch: i32,
    /// The time and the offset of each node's last fetch from this leader.
    pub(crate) fetches: BTreeMap<BrokerId, (Duration, i64)>,
    /// The last tick that began without a leader.
    pub(super) leaderless_at: Duration,
    next_election: Duration,
}

impl Quorum {
    /// Whether the quorum has lacked a leader since `time`.
    pub(crate) fn has_failed_over_since(&self, time: Duration) -> bool {
        self.next_election > time
    }
}

impl Cluster {
    pub(crate) fn reaches_controller(&self, id: BrokerId) -> bool {
        self.quorum.leader.is_some() && self.nodes[id].is_connected()
    }

    pub(super) fn elect_quorum_leader(&mut self) {
        if self.quorum.leader.is_none() {
            self.quorum.leaderless_at = self.now;
        }

        let voters = self.nodes.voters().filter(|node| node.is_connected());
        let has_majority = voters.clone().count() >= self.nodes.majority();
        let voters = Vec::from_iter(voters.map(|node| node.id));
        match self.quorum.leader {
            Some(leader) if !has_majority || !voters.contains(&leader) => {
                self.quorum.leader = None;
                self.quorum.next_election = self.now + FETCH_TIMEOUT;
                self.trace("the quorum has no leader");
            }
            None if has_majority && self.now >= self.quorum.next_election => {
                let leader = voters[self.rng.usize(..voters.len())];
                self.quorum.leader = Some(leader);
                self.quorum.epoch += 1;
                self.quorum.fetches.clear();
                self.controller.activate(self.now);
                self.trace(format_args!("node {leader} leads the quorum"));
            }
            _ => {}
        }
    }

    pub(super) fn fetch_metadata(&mut self, id: BrokerId) {
        let (now, is_connected) = (self.now, self.reaches_controller(id));
        let (node, latest) = (&mut self.nodes[id], &self.controller.metadata);
        let is_due = |&(at, offset): &_| now >= at + FETCH_WAIT || offset < latest.offset;
        if is_connected && self.quorum.fetches.get(&id).is_none_or(is_due) {
            self.quorum.fetches.insert(id, (now, latest.offset));
            let due = if node.has(Fault::LateMetadata) {
                now + APPLY_DELAY
            } else {
                now
            };
            node.memory.unapplied.push_back((due, latest.clone()));
        }
        let applied = node.memory.metadata.offset;
        while !node.has(Fault::Pause)
            && node.memory.unapplied.front().is_some_and(|it| it.0 <= now)
            && let Some((_, metadata)) = node.memory.unapplied.pop_front()
        {
            node.memory.metadata = metadata;
        }
        if node.memory.metadata.offset == applied {
            return;
        }
        for (place, state) in node.memory.metadata.image.topics().of_broker(id) {
            if let Some(partition) = self.partitions.get_mut(&place) {
                // Followers often fetch before the new leader is ready, and then back off.
                let backoff = self.spec.fetch_backoff * self.rng.u32(0..=1);
                partition.apply(id, state, now, backoff);
            }
        }
    }
}
