//! Levels the brokers' bytes, and changes none of their counts.
//!
//! The counts decide how many replicas and leaderships each old broker gives, but not of which
//! partitions. Each move is therefore transferred to the unmoved partition that brings its two
//! brokers closest together, if there is a better one. That never makes the fuller broker fuller.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{Filler, List, TOTAL};

/// Later passes gain little.
const PASSES: usize = 3;
/// The partitions that are tried on each side of the ideal size. This keeps the search linear.
const PROBES: usize = 8;

/// A partition's only change.
#[derive(Clone, Copy)]
struct Replacement {
    from: BrokerId,
    to: BrokerId,
    /// The preferred leader that `to` succeeds, if any.
    leader: Option<BrokerId>,
}

/// The partitions that can stand in for each other: those of one topic, or all that are alone in
/// their topics, with a replica on one broker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    load: usize,
    replicas: usize,
    broker: BrokerId,
    is_leader: bool,
}

#[derive(Default)]
struct Sizes {
    by_broker: BTreeMap<BrokerId, i128>,
    /// The size and the index of each unmoved list.
    unmoved: BTreeMap<Class, BTreeSet<(u64, usize)>>,
}

impl Filler<'_> {
    pub(super) fn level_sizes(&mut self) {
        let mut sizes = Sizes::default();
        for (index, list) in self.lists.iter().enumerate() {
            sizes.add(index, list);
        }

        for _ in 0..PASSES {
            for index in 0..self.lists.len() {
                if let Some(change) = self.lists[index].replacement()
                    && let Some(better) = self.find_better(&sizes, &self.lists[index], change)
                {
                    self.transfer(&mut sizes, change, index, better);
                }
            }
        }
    }

    /// Returns the index of an unmoved list whose size suits `change` better than that of `moved`.
    fn find_better(&self, sizes: &Sizes, moved: &List, change: Replacement) -> Option<usize> {
        let bytes = |id| sizes.by_broker.get(&id).copied().unwrap_or_default();
        let ideal = i128::from(moved.bytes) + (bytes(change.from) - bytes(change.to)) / 2;
        let ideal = u64::try_from(ideal.max(0)).unwrap_or(u64::MAX);

        let unmoved = sizes.unmoved.get(&moved.class(change.from))?;
        let smaller = unmoved.range(..(ideal, 0)).rev().take(PROBES);
        let larger = unmoved.range((ideal, 0)..).take(PROBES);
        let better = smaller.chain(larger).filter(|&&(bytes, index)| {
            bytes.abs_diff(ideal) < moved.bytes.abs_diff(ideal)
                && self.may_transfer(change, moved, &self.lists[index])
        });

        let &(_, index) = better.min_by_key(|(bytes, _)| bytes.abs_diff(ideal))?;
        Some(index)
    }

    fn may_transfer(&self, change: Replacement, moved: &List, other: &List) -> bool {
        let Replacement { from, to, leader } = change;
        let incoming = self.incoming_after(to, moved, other);
        let has_space = self
            .space
            .get(&to)
            .is_none_or(|space| !space.is_exhausted_by(incoming));

        !other.replicas.contains(&to)
            && leader.is_none_or(|id| other.replicas[0] == id)
            && self.layout.keeps_rack_spread(&other.replicas, from, to)
            && has_space
    }

    /// Undoes the `change` of one list, and applies it to the `other`.
    fn transfer(&mut self, sizes: &mut Sizes, change: Replacement, moved: usize, other: usize) {
        let incoming = self.incoming_after(change.to, &self.lists[moved], &self.lists[other]);
        self.incoming_bytes.insert(change.to, incoming);

        let original = self.lists[moved].partition.replicas.clone();
        let mut changed = self.lists[other].with_replica(change.from, change.to);
        if change.leader.is_some() {
            changed.sort_by_key(|&id| id != change.to);
        }

        for (index, replicas) in [(moved, original), (other, changed)] {
            sizes.remove(index, &self.lists[index]);
            self.replace(index, replicas);
            sizes.add(index, &self.lists[index]);
        }
    }

    fn incoming_after(&self, to: BrokerId, moved: &List, other: &List) -> u64 {
        self.incoming_bytes[&to]
            .saturating_sub(moved.bytes)
            .saturating_add(other.bytes)
    }
}

impl Sizes {
    fn add(&mut self, index: usize, list: &List) {
        for &id in &list.replicas {
            *self.by_broker.entry(id).or_default() += i128::from(list.bytes);
            if !list.is_pinned && list.replicas == list.partition.replicas {
                self.unmoved
                    .entry(list.class(id))
                    .or_default()
                    .insert((list.bytes, index));
            }
        }
    }

    fn remove(&mut self, index: usize, list: &List) {
        for &id in &list.replicas {
            *self.by_broker.entry(id).or_default() -= i128::from(list.bytes);
            if let Some(unmoved) = self.unmoved.get_mut(&list.class(id)) {
                unmoved.remove(&(list.bytes, index));
            }
        }
    }
}

impl List<'_> {
    fn replacement(&self) -> Option<Replacement> {
        let old = &self.partition.replicas;
        let new = &self.replicas;
        let mut added = new.iter().filter(|id| !old.contains(id));
        let to = *added.next()?;
        let from = *old.iter().find(|id| !new.contains(id))?;

        let leader = (new[0] == to).then_some(old[0]);
        let is_only_change = added.next().is_none() && [old[0], to].contains(&new[0]);
        is_only_change.then_some(Replacement { from, to, leader })
    }

    fn class(&self, broker: BrokerId) -> Class {
        Class {
            load: if self.is_alone { TOTAL } else { self.topic },
            replicas: self.replicas.len(),
            broker,
            is_leader: self.partition.preferred_leader() == Some(broker),
        }
    }
}
