//! Chooses the brokers for new replicas.
//!
//! A greedy pass alone can leave the last partitions with only the fullest brokers to choose from.
//! Further passes therefore move each new replica to a strictly better rack, or to a broker with a
//! strictly lower [load](Broker::load), until there is none. They terminate because a move never
//! worsens the racks, and one between equal racks lowers the higher of the two brokers' loads.
//! Two brokers of one rack then exchange new replicas if that levels their bytes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{DiskSpace, Slots};
use crate::{Topic, View};

/// The replicas with which an exchange of each new replica is tried. This keeps the search linear.
const PROBES: usize = 16;

pub(super) struct Spreader {
    /// The brokers that may get replicas, sorted by id.
    candidates: Vec<Broker>,
    /// Each live broker's index into `in_rack`. The brokers without a rack share one.
    racks: BTreeMap<BrokerId, usize>,
    /// The number of replicas in each rack, of the partition that is being placed.
    in_rack: Vec<usize>,
    /// The number of partitions placed in earlier topics.
    placed: usize,
}

/// A partition whose new replicas are being placed.
pub(super) struct Draft {
    pub(super) slots: Slots,
    /// The indexes of the slots that get new replicas.
    open: Vec<usize>,
    bytes: u64,
}

/// The index of a [`Draft`], and that of one of its open slots.
type OpenSlot = (usize, usize);

struct Broker {
    id: BrokerId,
    rack: usize,
    space: Option<DiskSpace>,
    /// The size of the present replicas.
    hosted_bytes: u128,
    /// The size of the new replicas, in a type in which their sum cannot overflow.
    incoming_bytes: u128,
    /// The number of replicas of the topic that is being placed.
    in_topic: usize,
    /// The number of partitions of which it is the preferred leader.
    leaders: usize,
    total: usize,
}

impl Draft {
    pub(super) fn new(slots: Slots, bytes: u64) -> Self {
        let open = (0..slots.len())
            .filter(|&slot| slots[slot].is_none())
            .collect();
        Self { slots, open, bytes }
    }
}

impl Spreader {
    pub(super) fn new(view: &View, candidates: &BTreeSet<BrokerId>) -> Self {
        let brokers = &view.cluster.brokers;
        let indexes: BTreeMap<_, _> = brokers.values().zip(0..).collect();
        let racks: BTreeMap<_, _> = brokers
            .iter()
            .map(|(&id, rack)| (id, indexes[rack]))
            .collect();

        let space = view.disk_space();
        let candidates = racks.iter().filter(|(id, _)| candidates.contains(id));
        let candidates = candidates.map(|(&id, &rack)| Broker {
            id,
            rack,
            space: space.get(&id).cloned(),
            hosted_bytes: hosted_bytes(view, id),
            incoming_bytes: 0,
            in_topic: 0,
            leaders: 0,
            total: 0,
        });
        let mut spreader = Self {
            candidates: candidates.collect(),
            racks,
            in_rack: vec![0; brokers.len()],
            placed: 0,
        };

        let lists = || {
            view.cluster
                .partitions()
                .map(|(.., partition)| &partition.replicas)
        };
        spreader.count(lists().flatten(), |broker| &mut broker.total);
        spreader.count(lists().filter_map(|list| list.first()), |broker| {
            &mut broker.leaders
        });
        spreader
    }

    /// Fills the empty slots of `drafts`, which belong to `topic`. There must be enough candidates.
    pub(super) fn fill(&mut self, topic: &Topic, drafts: &mut [Draft]) {
        let mut open = Vec::new();
        for (index, draft) in drafts.iter().enumerate() {
            open.extend(draft.open.iter().map(|&slot| (index, slot)));
        }
        // Preferred leaders and large replicas go first, while the choice of brokers is widest.
        open.sort_by_key(|&(index, slot)| (slot > 0, Reverse(drafts[index].bytes)));

        let replicas = topic
            .partitions
            .iter()
            .flat_map(|partition| &partition.replicas);
        self.count(replicas, |broker| &mut broker.in_topic);
        self.settle(drafts, &open);
        if self.level_sizes(drafts, &open) {
            // An exchange may have made room for a replica of a nearly full broker.
            self.settle(drafts, &open);
        }

        self.placed += drafts.len();
        for draft in drafts.iter_mut().filter(|draft| draft.open.contains(&0)) {
            self.choose_leader(draft);
        }
    }

    /// Places the `open` slots until none has a better broker.
    fn settle(&mut self, drafts: &mut [Draft], open: &[OpenSlot]) {
        let mut has_moved = true;
        while has_moved {
            has_moved = false;
            for &(index, slot) in open {
                has_moved |= self.place(&mut drafts[index], slot, self.placed + index);
            }
        }
    }

    /// Offers each new replica in exchange for smaller ones. Returns whether any was exchanged.
    fn level_sizes(&mut self, drafts: &mut [Draft], open: &[OpenSlot]) -> bool {
        let mut has_exchanged = false;
        // Preferred leaders are exchanged only with each other, and so are followers.
        for peers in open.chunk_by(|(_, slot), (_, next)| (*slot == 0) == (*next == 0)) {
            let step = peers.len().div_ceil(PROBES);
            for (rank, &large) in peers.iter().enumerate() {
                for &small in peers[rank + 1..].iter().step_by(step) {
                    has_exchanged |= self.exchange(drafts, large, small);
                }
            }
        }
        has_exchanged
    }

    /// Swaps the brokers of two slots, if they share a rack and that levels their bytes.
    fn exchange(&mut self, drafts: &mut [Draft], large: OpenSlot, small: OpenSlot) -> bool {
        let locate = |(index, slot): OpenSlot| self.position(drafts[index].slots[slot]?);
        let Some((from, to)) = locate(large).zip(locate(small)) else {
            return false;
        };
        let giver = &self.candidates[from];
        let taker = &self.candidates[to];

        let (large_draft, large_slot) = large;
        let (small_draft, small_slot) = small;
        let difference = drafts[large_draft].bytes - drafts[small_draft].bytes;
        let levels_bytes = difference > 0 && taker.bytes() + u128::from(difference) < giver.bytes();
        if !levels_bytes || taker.rack != giver.rack {
            return false;
        }

        let (nearly_full_percent, _) = taker.load(difference);
        let repeats_broker = drafts[large_draft].slots.contains(&Some(taker.id))
            || drafts[small_draft].slots.contains(&Some(giver.id));
        if nearly_full_percent.is_some() || repeats_broker {
            return false;
        }

        drafts[large_draft].slots[large_slot] = Some(taker.id);
        drafts[small_draft].slots[small_slot] = Some(giver.id);
        self.candidates[from].incoming_bytes -= u128::from(difference);
        self.candidates[to].incoming_bytes += u128::from(difference);
        true
    }

    /// Puts the best broker in a slot, and returns whether the slot changed. Ties rotate with
    /// `turn`, so that one broker's partitions do not all fail over to the same peer.
    fn place(&mut self, draft: &mut Draft, slot: usize, turn: usize) -> bool {
        let slots = &mut draft.slots;
        let bytes = draft.bytes;
        let is_leader = slot == 0;
        let current = slots[slot].take().and_then(|id| self.position(id));
        if let Some(current) = current {
            self.candidates[current].remove(bytes, is_leader);
        }

        self.in_rack.fill(0);
        for &rack in slots.iter().flatten().filter_map(|id| self.racks.get(id)) {
            self.in_rack[rack] += 1;
        }

        let count = self.candidates.len();
        let start = (turn + turn / count) % count;
        let (best, _) = (start..count)
            .chain(0..start)
            .map(|position| (position, &self.candidates[position]))
            .filter(|(_, broker)| !slots.contains(&Some(broker.id)))
            .min_by_key(|&(position, broker)| {
                let is_move = current != Some(position);
                let size = (bytes > 0).then_some(broker.bytes());
                let tie_break = (
                    is_move,
                    is_leader.then_some(broker.leaders),
                    broker.total,
                    size,
                );
                (self.in_rack[broker.rack], broker.load(bytes), tie_break)
            })
            .expect("the caller has counted the candidates");

        self.candidates[best].add(bytes, is_leader);
        slots[slot] = Some(self.candidates[best].id);
        current != Some(best)
    }

    /// Swaps the new replica with the fewest leaderships into the first slot, which must be open.
    fn choose_leader(&mut self, draft: &mut Draft) {
        let locate = |&slot: &usize| Some((slot, self.position(draft.slots[slot]?)?));
        let new: Vec<_> = draft.open.iter().filter_map(locate).collect();
        let (_, first) = new[0];
        self.candidates[first].leaders -= 1;

        let (slot, best) = new
            .into_iter()
            .min_by_key(|&(_, position)| self.candidates[position].leaders)
            .expect("the first slot has a new replica");
        self.candidates[best].leaders += 1;
        draft.slots.swap(0, slot);
    }

    /// Sets a counter of each candidate to its number of occurrences in `replicas`.
    fn count<'a>(
        &mut self,
        replicas: impl Iterator<Item = &'a BrokerId>,
        counter: impl Fn(&mut Broker) -> &mut usize,
    ) {
        for broker in &mut self.candidates {
            *counter(broker) = 0;
        }
        for &id in replicas {
            if let Some(position) = self.position(id) {
                *counter(&mut self.candidates[position]) += 1;
            }
        }
    }

    fn position(&self, id: BrokerId) -> Option<usize> {
        self.candidates
            .binary_search_by_key(&id, |broker| broker.id)
            .ok()
    }
}

fn hosted_bytes(view: &View, id: BrokerId) -> u128 {
    let dirs = view.brokers[&id].log_dirs.iter().flatten();
    dirs.flat_map(|dir| dir.replicas.values())
        .map(|&bytes| u128::from(bytes))
        .sum()
}

impl Broker {
    fn bytes(&self) -> u128 {
        self.hosted_bytes + self.incoming_bytes
    }

    /// Ranks the broker for a replica of this size. Disk usage counts only from 90%.
    fn load(&self, bytes: u64) -> (Option<u128>, usize) {
        let incoming = u64::try_from(self.incoming_bytes + u128::from(bytes)).unwrap_or(u64::MAX);
        let percent = self
            .space
            .as_ref()
            .and_then(|space| space.nearly_full_percent(incoming, 0));
        (percent, self.in_topic)
    }

    fn add(&mut self, bytes: u64, is_leader: bool) {
        self.incoming_bytes += u128::from(bytes);
        self.in_topic += 1;
        self.leaders += usize::from(is_leader);
        self.total += 1;
    }

    fn remove(&mut self, bytes: u64, is_leader: bool) {
        self.incoming_bytes -= u128::from(bytes);
        self.in_topic -= 1;
        self.leaders -= usize::from(is_leader);
        self.total -= 1;
    }
}
