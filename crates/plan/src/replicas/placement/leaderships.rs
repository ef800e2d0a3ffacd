//! Reorders replicas, to give some brokers their share of the preferred leaderships.
//!
//! A share is the mean of all brokers, rounded down. Each topic is levelled first. A topic with few
//! partitions gives nothing at that stage, so the totals are levelled next. Every change goes from
//! another broker to a receiver, so the stages can be repeated until neither finds one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_protocol::{BrokerId, SmallString};

use crate::{Cluster, Partition, View};

/// The index of all topics' counts in [`Sharer::counts`].
const TOTAL: usize = 0;

struct Sharer<'a> {
    receivers: &'a BTreeSet<BrokerId>,
    brokers: usize,
    lists: Vec<List<'a>>,
    /// The preferred leaderships of each broker, in total and in each topic.
    counts: Vec<BTreeMap<BrokerId, usize>>,
}

struct List<'a> {
    partition: &'a mut Partition,
    /// The index of its topic's counts.
    topic: usize,
    is_pinned: bool,
}

/// The lists in which one receiver is an in-sync follower, by their preferred leader.
type Offers = BTreeMap<BrokerId, Vec<usize>>;

/// Gives `receivers` their share of the selected partitions of `cluster`, as far as they have the
/// replicas. The pinned partitions only count towards the shares.
pub(super) fn share_leaderships(
    view: &View,
    cluster: &mut Cluster,
    receivers: &BTreeSet<BrokerId>,
    is_pinned: impl Fn(&SmallString, i32) -> bool,
    is_selected: impl Fn(&str, i32) -> bool,
) {
    let open_brokers = cluster.brokers.keys().filter(|&&id| !view.is_cordoned(id));
    let mut sharer = Sharer {
        receivers,
        brokers: open_brokers.count().max(1),
        lists: Vec::new(),
        counts: vec![BTreeMap::new()],
    };

    let mut scopes = Vec::new();
    for (name, topic) in &mut cluster.topics {
        let start = sharer.lists.len();
        sharer.counts.push(BTreeMap::new());
        for partition in &mut topic.partitions {
            if is_selected(name, partition.index) {
                let is_pinned = is_pinned(name, partition.index);
                sharer.add(partition, is_pinned);
            }
        }
        scopes.push((sharer.counts.len() - 1, start..sharer.lists.len()));
    }
    scopes.push((TOTAL, 0..sharer.lists.len()));

    let mut has_changed = true;
    while has_changed {
        has_changed = false;
        for (scope, lists) in &scopes {
            has_changed |= sharer.level(*scope, lists.clone());
        }
    }
}

impl<'a> Sharer<'a> {
    /// Adds a partition to the last topic.
    fn add(&mut self, partition: &'a mut Partition, is_pinned: bool) {
        let Some(leader) = partition.preferred_leader() else {
            return;
        };

        let topic = self.counts.len() - 1;
        for scope in [topic, TOTAL] {
            *self.counts[scope].entry(leader).or_default() += 1;
        }
        self.lists.push(List {
            partition,
            topic,
            is_pinned,
        });
    }

    /// Passes leaderships from the broker with the most to the receiver with the fewest, for as
    /// long as there is any. Returns whether there was.
    fn level(&mut self, scope: usize, lists: Range<usize>) -> bool {
        let share = lists.len() / self.brokers;
        if share == 0 {
            return false;
        }

        let mut offers = self.offers(lists);
        let mut queue: BTreeSet<_> = offers
            .keys()
            .map(|&id| (self.rank(scope, id), id))
            .collect();

        let mut has_changed = false;
        while let Some(([count, _], receiver)) = queue.pop_first() {
            if count < share
                && let Some(offers) = offers.get_mut(&receiver)
                && let Some(list) = self.choose(scope, receiver, offers)
            {
                self.promote(list, receiver);
                queue.insert((self.rank(scope, receiver), receiver));
                has_changed = true;
            }
        }
        has_changed
    }

    fn offers(&self, lists: Range<usize>) -> BTreeMap<BrokerId, Offers> {
        let mut offers: BTreeMap<_, Offers> = BTreeMap::new();
        for index in lists {
            let list = &self.lists[index];
            let leader = list.partition.replicas[0];
            if list.is_pinned || self.receivers.contains(&leader) {
                continue;
            }

            for id in &list.partition.replicas {
                if self.receivers.contains(id) && list.partition.isr.contains(id) {
                    let own = offers.entry(*id).or_default();
                    own.entry(leader).or_default().push(index);
                }
            }
        }
        offers
    }

    /// Takes the next list out of a receiver's `offers`. The receiver must not overtake its leader,
    /// in the scope or in the list's topic.
    fn choose(&self, scope: usize, receiver: BrokerId, offers: &mut Offers) -> Option<usize> {
        loop {
            let leader = *offers.keys().max_by_key(|&&id| self.rank(scope, id))?;
            if self.count(scope, leader) <= self.count(scope, receiver) + 1 {
                return None;
            }

            let lists = offers.get_mut(&leader)?;
            while let Some(index) = lists.pop() {
                let list = &self.lists[index];
                let is_unchanged = list.partition.replicas[0] == leader;
                let has_more = self.count(list.topic, leader) > self.count(list.topic, receiver);
                if is_unchanged && has_more {
                    return Some(index);
                }
            }
            offers.remove(&leader);
        }
    }

    fn promote(&mut self, index: usize, receiver: BrokerId) {
        let list = &mut self.lists[index];
        let replicas = &mut list.partition.replicas;
        for scope in [list.topic, TOTAL] {
            *self.counts[scope].entry(replicas[0]).or_default() -= 1;
            *self.counts[scope].entry(receiver).or_default() += 1;
        }
        replicas.sort_by_key(|&id| id != receiver);
    }

    /// Orders the brokers by their leaderships in one scope, and then by their totals.
    fn rank(&self, scope: usize, id: BrokerId) -> [usize; 2] {
        [self.count(scope, id), self.count(TOTAL, id)]
    }

    fn count(&self, scope: usize, id: BrokerId) -> usize {
        self.counts[scope].get(&id).copied().unwrap_or_default()
    }
}
