//! Chooses the brokers for new replicas.
//!
//! A greedy pass alone can leave the last partitions with only the fullest brokers to choose from.
//! Further passes therefore move each new replica to a strictly better broker, until there is none.
//! They terminate because each move lowers a sum of squared replica counts.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::Slots;
use crate::{Cluster, Partition, Topic};

pub(super) struct Spreader {
    /// The live brokers, sorted by id.
    brokers: Vec<Broker>,
    /// The number of replicas in each rack, of the partition that is being placed.
    in_rack: Vec<usize>,
}

struct Broker {
    id: BrokerId,
    /// An index into [`Spreader::in_rack`]. The brokers without a rack share one.
    rack: usize,
    is_candidate: bool,
    /// The number of replicas of the topic that is being placed.
    in_topic: usize,
    total: usize,
}

impl Spreader {
    pub(super) fn new(cluster: &Cluster, candidates: &BTreeSet<BrokerId>) -> Self {
        let racks = BTreeMap::from_iter(cluster.brokers.values().zip(0..));
        let brokers = cluster.brokers.iter().map(|(&id, rack)| Broker {
            id,
            rack: racks[rack],
            is_candidate: candidates.contains(&id),
            in_topic: 0,
            total: 0,
        });
        let mut spreader = Self {
            brokers: brokers.collect(),
            in_rack: vec![0; cluster.brokers.len()],
        };
        spreader.count(cluster.partitions().map(|(.., it)| it), |it| &mut it.total);
        spreader
    }

    /// Fills the empty slots in `lists`, which belong to `topic`. There must be enough candidates.
    pub(super) fn fill(&mut self, topic: &Topic, lists: &mut [Slots]) {
        let mut open = Vec::new();
        for (list, slots) in lists.iter().enumerate() {
            let empty = (0..slots.len()).filter(|&slot| slots[slot].is_none());
            open.extend(empty.map(|slot| (list, slot)));
        }
        self.count(topic.partitions.iter(), |it| &mut it.in_topic);
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for &(list, slot) in &open {
                has_moved |= self.place(&mut lists[list], slot, list);
            }
        }
    }

    /// Puts the best broker in a slot, and returns whether the slot changed. Ties rotate with
    /// `turn`, so that one broker's partitions do not all fail over to the same peer.
    fn place(&mut self, slots: &mut Slots, slot: usize, turn: usize) -> bool {
        let current = slots[slot].take().and_then(|id| self.position(id));
        if let Some(current) = current {
            self.brokers[current].in_topic -= 1;
            self.brokers[current].total -= 1;
        }
        self.in_rack.fill(0);
        for &id in slots.iter().flatten() {
            if let Some(other) = self.position(id) {
                self.in_rack[self.brokers[other].rack] += 1;
            }
        }
        let count = self.brokers.len();
        let start = (turn + turn / count) % count;
        // The first minimum wins, so the current broker keeps a tie.
        let order = current.into_iter().chain(start..count).chain(0..start);
        let (best, _) = order
            .map(|position| (position, &self.brokers[position]))
            .filter(|(_, it)| it.is_candidate && !slots.contains(&Some(it.id)))
            .min_by_key(|(_, it)| (self.in_rack[it.rack], it.in_topic, it.total))
            .expect("the caller has counted the candidates");
        let broker = &mut self.brokers[best];
        broker.in_topic += 1;
        broker.total += 1;
        slots[slot] = Some(broker.id);
        current != Some(best)
    }

    /// Sets a counter of each broker to its number of replicas in `partitions`.
    fn count<'a>(
        &mut self,
        partitions: impl Iterator<Item = &'a Partition>,
        counter: impl Fn(&mut Broker) -> &mut usize,
    ) {
        self.brokers.iter_mut().for_each(|it| *counter(it) = 0);
        for &id in partitions.flat_map(|it| &it.replicas) {
            if let Some(position) = self.position(id) {
                *counter(&mut self.brokers[position]) += 1;
            }
        }
    }

    fn position(&self, id: BrokerId) -> Option<usize> {
        self.brokers.binary_search_by_key(&id, |it| it.id).ok()
    }
}
