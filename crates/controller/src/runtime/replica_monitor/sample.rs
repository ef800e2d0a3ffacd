//! A bounded sample of each leader's partitions, with the latest offsets of their replicas.
//!
//! Half of a leader's sample holds its stuck and most recently written partitions. The other half
//! rotates through the rest, to discover more of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{ConfigResource, Partition, Place};
use klamm_protocol::{BrokerId, Offset, PartitionEpoch, Uuid};

use super::holds::Holds;
use super::{ProbedReplica, ReplicaQuery};
use crate::{Now, View};

/// The number of sampled partitions of each leader.
pub(super) const PER_LEADER: usize = 64;
/// The most followers that one probe reads.
pub(super) const MAX_FOLLOWERS: usize = 256;
/// The most replicas of one broker that a round examines to refill its sample.
const MAX_SCANNED: usize = 512;

#[derive(Debug, Default)]
pub(super) struct Sample {
    partitions: BTreeMap<Place, Sampled>,
    /// The last partition that each leader's rotation has examined.
    cursors: BTreeMap<BrokerId, Place>,
    /// When a write was last seen to complete, by broker and log directory.
    progress: BTreeMap<(BrokerId, Uuid), Now>,
}

/// The offsets that one probe has read from a replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offsets {
    pub(super) place: Place,
    pub(super) broker: BrokerId,
    pub(super) end: Offset,
    /// Only a leader reports it.
    pub(super) high_watermark: Option<Offset>,
    /// When the probe was sent.
    pub(super) sent: Now,
}

/// What probes have shown about a partition since its leader or ISR last changed.
#[derive(Debug, Default)]
pub(super) struct Sampled {
    partition_epoch: PartitionEpoch,
    /// How many probes of the leader have finished. It takes two to see a write.
    reads: u32,
    written_at: Option<Now>,
    /// Each replica's end offset, and when the probe that read it was sent.
    pub(super) ends: BTreeMap<BrokerId, (Offset, Now)>,
    /// The high watermark, and when the probe that read it was sent.
    pub(super) high_watermark: Option<(Offset, Now)>,
    /// Since when the high watermark has stayed at its value, below the leader's end offset.
    pub(super) stuck_since: Option<Now>,
    /// The only ISR member that has not passed the stuck high watermark, and since when.
    pub(super) blocker: Option<(BrokerId, Now)>,
}

impl Sampled {
    fn new(partition: &Partition, written_at: Option<Now>) -> Self {
        Self {
            partition_epoch: partition.partition_epoch(),
            written_at,
            ..Self::default()
        }
    }

    pub(super) fn end(&self, replica: BrokerId) -> Option<Offset> {
        self.ends.get(&replica).map(|(end, _)| *end)
    }

    /// The ISR's followers that are not known to have passed the high watermark.
    pub(super) fn behind(&self, partition: &Partition) -> impl Iterator<Item = BrokerId> {
        let high_watermark = self.high_watermark.map(|(offset, _)| offset);
        let isr = partition.isr().iter().copied();
        isr.filter(move |id| *id != partition.leader() && self.end(*id) <= high_watermark)
    }

    /// Orders partitions by how much their offsets can reveal, the most useful first.
    fn rank(&self) -> impl Ord + use<> {
        let stuck = self.stuck_since;
        (stuck.is_none(), stuck, Reverse(self.written_at))
    }

    fn update_blocker(&mut self, partition: &Partition, now: Now) {
        let behind: Vec<_> = self.behind(partition).collect();
        self.blocker = match (&behind[..], self.blocker) {
            _ if self.stuck_since.is_none() => None,
            ([only], Some((known, _))) if *only == known => self.blocker,
            ([only], _) => Some((*only, now)),
            _ => None,
        };
    }
}

impl Sample {
    pub(super) fn get(&self, place: Place) -> Option<&Sampled> {
        self.partitions.get(&place)
    }

    /// The sampled partitions whose readings match their metadata.
    pub(super) fn iter<'a>(
        &'a self,
        view: &View<'a>,
    ) -> impl Iterator<Item = (Place, &'a Partition, &'a Sampled)> + use<'a> {
        let topics = view.image().topics();
        self.partitions.iter().filter_map(|(place, sampled)| {
            let partition = topics.partition(*place)?;
            let is_current = partition.partition_epoch() == sampled.partition_epoch;
            is_current.then_some((*place, partition, sampled))
        })
    }

    /// When a write was last seen to complete in the log directory of `broker`'s replica.
    pub(super) fn progress(&self, broker: BrokerId, partition: &Partition) -> Option<Now> {
        let directory = partition.directory(broker)?;
        self.progress.get(&(broker, directory)).copied()
    }

    /// Begins a round: follows the metadata, and rotates the sample. `pinned` stays in it.
    pub(super) fn refresh(&mut self, view: &View<'_>, pinned: &BTreeSet<Place>, now: Now) {
        let (topics, cluster) = (view.image().topics(), view.image().cluster());
        self.cursors.retain(|id, _| cluster.is_active(*id));
        self.progress.retain(|(id, _), _| cluster.is_active(*id));
        for place in pinned {
            self.partitions.entry(*place).or_default();
        }
        let mut by_leader: BTreeMap<BrokerId, Vec<Place>> = BTreeMap::new();
        self.partitions.retain(|place, sampled| {
            let partition = topics.partition(*place);
            let Some(partition) = partition.filter(|it| cluster.is_active(it.leader())) else {
                return false;
            };
            if sampled.partition_epoch != partition.partition_epoch() {
                *sampled = Sampled::new(partition, sampled.written_at);
            }
            if sampled.stuck_since.is_some() && may_be_stuck(view, *place, partition) {
                sampled.stuck_since = None;
            }
            sampled.update_blocker(partition, now);
            if !pinned.contains(place) {
                let places = by_leader.entry(partition.leader()).or_default();
                places.push(*place);
            }
            true
        });
        for broker in cluster.brokers().filter(|broker| broker.is_active()) {
            let places = by_leader.remove(&broker.id).unwrap_or_default();
            self.rotate(view, broker.id, places);
        }
    }

    /// Replaces the less useful half of `places`, which is the sample of `leader`.
    fn rotate(&mut self, view: &View<'_>, leader: BrokerId, mut places: Vec<Place>) {
        places.sort_by_key(|place| self.partitions[place].rank());
        let mut count = places.len();
        let mut spare = places.split_off(count.min(PER_LEADER / 2));
        spare.retain(|place| self.partitions[place].reads >= 2);

        let (topics, cursor) = (view.image().topics(), self.cursors.remove(&leader));
        let mut last = cursor;
        for (scanned, (place, partition)) in topics.of_broker_after(leader, cursor).enumerate() {
            if scanned == MAX_SCANNED || count - spare.len() >= PER_LEADER {
                self.cursors.extend(last.map(|last| (leader, last)));
                break;
            }
            last = Some(place);
            let is_replicated = partition.leader() == leader && partition.replicas().len() > 1;
            if is_replicated && !self.partitions.contains_key(&place) {
                self.partitions.insert(place, Sampled::new(partition, None));
                count += 1;
            }
        }
        for place in spare.iter().rev().take(count.saturating_sub(PER_LEADER)) {
            self.partitions.remove(place);
        }
    }

    /// What to read from each broker in this round. The followers of a partition without writes are
    /// read only if they are held.
    pub(super) fn queries(
        &self,
        view: &View<'_>,
        holds: &Holds,
    ) -> BTreeMap<BrokerId, Vec<ProbedReplica>> {
        let mut ranked: Vec<_> = self.iter(view).collect();
        ranked.sort_by_key(|(_, _, sampled)| sampled.rank());
        let mut queries: BTreeMap<_, Vec<_>> = BTreeMap::new();
        // Readmission depends on the awaited replicas, however idle their partitions are.
        for are_awaited in [true, false] {
            for (place, partition, sampled) in &ranked {
                let target = sampled.end(partition.leader());
                let is_wanted = |id: &BrokerId| {
                    *id != partition.leader()
                        && holds.awaits(*id, *place) == are_awaited
                        && (sampled.written_at.is_some() || holds.contains(*id) && target.is_some())
                };
                for id in partition.replicas().iter().copied().filter(is_wanted) {
                    let queries = queries.entry(id).or_default();
                    if queries.len() < MAX_FOLLOWERS {
                        let query = ProbedReplica::new(view, *place, ReplicaQuery::LogEnd);
                        queries.extend(query.map(|query| query.with_target(target)));
                    }
                }
            }
        }
        for (place, partition, _) in ranked {
            let query = ProbedReplica::new(view, place, ReplicaQuery::LeaderOffsets);
            queries.entry(partition.leader()).or_default().extend(query);
        }
        queries
    }

    /// Records that the leader was probed, whether or not the partition returned an error.
    pub(super) fn count_read(&mut self, place: Place) {
        if let Some(sampled) = self.partitions.get_mut(&place) {
            sampled.reads = sampled.reads.saturating_add(1);
        }
    }

    /// Records a replica's offsets, from a probe that returned `now`.
    pub(super) fn record(&mut self, partition: &Partition, offsets: Offsets, now: Now) {
        let Offsets {
            place,
            broker,
            end,
            high_watermark,
            sent,
        } = offsets;
        let sampled = self.partitions.get_mut(&place);
        let Some(sampled) = sampled.filter(|it| it.partition_epoch == partition.partition_epoch())
        else {
            return;
        };
        let mut progress = |id: BrokerId| {
            let directory = partition.directory(id);
            self.progress.extend(directory.map(|dir| ((id, dir), now)));
        };
        let previous = sampled.ends.insert(broker, (end, sent));
        if previous.is_some_and(|(previous, _)| previous < end) {
            sampled.written_at = Some(now);
            progress(broker);
        }
        let Some(offset) = high_watermark else {
            return;
        };
        let previous = sampled.high_watermark.replace((offset, sent));
        if previous.is_some_and(|(previous, _)| previous != offset) {
            (sampled.stuck_since, sampled.blocker) = (None, None);
            // This shows the progress of followers that do not respond to probes.
            partition.isr().iter().copied().for_each(progress);
        }
        if offset < end {
            sampled.written_at.get_or_insert(now);
            sampled.stuck_since.get_or_insert(now);
        }
    }
}

/// Whether the high watermark can stand still although every broker works. It does so below min
/// ISR. And after an election, a replication quota applies even to a follower in the ISR.
fn may_be_stuck(view: &View<'_>, place: Place, partition: &Partition) -> bool {
    let configs = view.image().configs();
    let has_quota = |id: &BrokerId| {
        let rate = configs.node_value(*id, "follower.replication.throttled.rate");
        rate.is_some()
    };
    view.image()
        .topics()
        .by_id(place.topic)
        .is_none_or(|topic| {
            let resource = ConfigResource::topic(topic.name());
            let throttled = configs.value(&resource, "follower.replication.throttled.replicas");
            partition.isr().len() < view.min_isr(topic)
                || throttled.is_some_and(|it| !it.is_empty())
                    && partition.isr().iter().any(has_quota)
        })
}
