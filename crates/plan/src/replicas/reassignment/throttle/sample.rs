//! Chooses the partitions whose producers stand for each broker's.
//!
//! Only a log that has grown between two views is probed, so an idle cluster gets no probe. A
//! partition that is being reassigned is never probed: the throttle itself can delay its commits,
//! and a cut would make that worse.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::{BrokerId, SmallString};

use super::delay::DelayMeter;
use crate::{BrokerStatus, Partition, PartitionId, View};

const PARTITIONS_PER_BROKER: usize = 16;
/// How long a partition counts as written after its log has grown.
const WRITTEN_TIME: Duration = Duration::from_secs(60);
/// A partition displaces a sampled one only if it grows this many times as fast. A new one has no
/// baseline yet, and a delayed one grows more slowly.
const MEMBER_BONUS: u64 = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    /// The size of each leader's log in the latest complete view, by topic and partition index.
    sizes: BTreeMap<SmallString, Vec<Option<u64>>>,
    written: BTreeMap<PartitionId, Growth>,
    /// The sampled partitions with a replica on each broker.
    by_broker: BTreeMap<BrokerId, Vec<PartitionId>>,
    pub(super) members: BTreeMap<PartitionId, Member>,
    /// Whether the brokers have a hidden partition, or a written one without a follower.
    pub(super) has_blind_spot: bool,
}

#[derive(Clone, Copy, Debug)]
struct Growth {
    at: Duration,
    bytes: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) leader: BrokerId,
    /// A probe takes a log's lock, so it could block a request handler of a faulty leader. The
    /// delay is then unknown.
    pub(super) may_probe: bool,
    pub(super) meter: DelayMeter,
}

impl Sample {
    /// Finds the written partitions in a view that has read all of them.
    pub(super) fn measure_growth(&mut self, view: &View, now: Duration) {
        self.written.retain(|id, growth| {
            let is_unknown = self.members.get(id).is_some_and(|member| !member.may_probe);
            is_unknown || now < growth.at + WRITTEN_TIME
        });
        self.sizes
            .retain(|name, _| view.cluster.topics.contains_key(name));

        for (name, topic) in &view.cluster.topics {
            let sizes = self.sizes.entry(name.clone()).or_default();
            sizes.resize(topic.partitions.len(), None);

            for (partition, size) in topic.partitions.iter().zip(sizes) {
                if responding_leader(view, partition).is_none() {
                    continue;
                }

                let id = (name.clone(), partition.index);
                let before = std::mem::replace(size, view.partition_size(&id).known());
                let bytes = match (before, *size) {
                    (Some(old), Some(new)) if new > old => new - old,
                    // Without the permission to read sizes, any partition may be written.
                    (None, None) => 0,
                    _ => continue,
                };
                self.written.insert(id, Growth { at: now, bytes });
            }
        }
    }

    /// Samples the fastest growing partitions of each of the `brokers`, apart from the `moving`
    /// ones. Those must grow again afterwards, because the end of a reassignment delays them too.
    pub(super) fn choose(
        &mut self,
        view: &View,
        brokers: &BTreeSet<BrokerId>,
        moving: &BTreeSet<PartitionId>,
    ) {
        self.written
            .retain(|id, _| !moving.contains(id) && !view.reassignments.contains_key(id));

        let mut candidates: Vec<_> = self.written.iter().collect();
        candidates.sort_by_cached_key(|&(id, growth)| {
            let is_member = self.members.contains_key(id);
            let bonus = if is_member { MEMBER_BONUS } else { 1 };
            Reverse((growth.bytes.saturating_mul(bonus), is_member))
        });

        let mut previous = std::mem::take(&mut self.members);
        self.by_broker = brokers.iter().map(|&id| (id, Vec::new())).collect();
        let mut states = brokers.iter().filter_map(|id| view.brokers.get(id));
        self.has_blind_spot = states.any(|broker| !broker.hidden.is_empty());

        for (id, growth) in candidates {
            let Some(partition) = view.cluster.partition(&id.0, id.1) else {
                continue;
            };
            // Without a follower, a record is committed as soon as a probe can see it.
            if partition.reported_isr.len() <= 1 {
                let is_watched = partition.leader.is_some_and(|id| brokers.contains(&id));
                self.has_blind_spot |= is_watched && growth.bytes > 0;
                continue;
            }

            let may_probe = responding_leader(view, partition).is_some();
            let is_kept = |leader: &BrokerId| {
                may_probe || previous.get(id).is_some_and(|old| old.leader == *leader)
            };
            let Some(leader) = partition.leader.filter(is_kept) else {
                continue;
            };

            let mut is_chosen = false;
            for broker in &partition.reported_isr {
                if let Some(chosen) = self.by_broker.get_mut(broker)
                    && chosen.len() < PARTITIONS_PER_BROKER
                {
                    chosen.push(id.clone());
                    is_chosen = true;
                }
            }
            if is_chosen {
                let member = previous.remove(id).filter(|old| old.leader == leader);
                let meter = member.map(|old| old.meter).unwrap_or_default();
                self.members.insert(
                    id.clone(),
                    Member {
                        leader,
                        may_probe,
                        meter,
                    },
                );
            }
        }
    }

    /// Iterates over a broker's sampled partitions, each with its delay if that is known.
    pub(super) fn delays(
        &self,
        broker: BrokerId,
        now: Duration,
    ) -> impl Iterator<Item = (&PartitionId, Option<Duration>)> {
        let ids = self.by_broker.get(&broker).into_iter().flatten();
        ids.map(move |id| (id, self.members[id].meter.delay(now)))
    }
}

fn responding_leader(view: &View, partition: &Partition) -> Option<BrokerId> {
    partition
        .leader
        .filter(|&id| view.status(id) == Some(BrokerStatus::Responding))
}
