//! The replica lists during a search, and the rules and the value of a step.
//!
//! A search tries many steps for each replica, so brokers, topics and lists are plain indexes.

mod build;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;

use klamm_protocol::{BrokerId, SmallString};

pub(in crate::replicas::placement) use self::build::Terms;
use super::leaders::Leaderships;
use super::measure::{Measure, Shares};
use crate::replicas::placement::Assignment;
use crate::replicas::placement::disks::Disks;
use crate::{Partition, PartitionId};

/// Moving a preferred leader's replica also changes the leader, so it costs this much more. It
/// costs this much less if a new broker is due that leadership.
const LEADER_COST: f64 = 1.5;

#[derive(Clone)]
pub(in crate::replicas::placement) struct Model<'a> {
    /// Sorted by id.
    pub(super) brokers: Vec<Broker<'a>>,
    pub(super) shares: Shares,
    pub(super) topics: Vec<Topic<'a>>,
    /// The partitions that may move, by topic and then by ascending size.
    pub(super) lists: Vec<List<'a>>,
    pub(super) bytes: Measure,
    pub(super) replicas: Measure,
    /// What every copy costs on top of its bytes, so that empty logs have a cost too.
    fee: f64,
    /// Only a search with a new broker counts them.
    pub(super) leaderships: Option<Leaderships>,
    /// The bytes that the planned replicas and moves must copy.
    pub(super) copied_bytes: u128,
    pub(in crate::replicas::placement) unmeasured_topics: BTreeSet<SmallString>,
}

#[derive(Clone)]
pub(super) struct Broker<'a> {
    pub(super) id: BrokerId,
    pub(super) rack: usize,
    /// Whether it may give up a replica that it already stores.
    may_give: bool,
    /// Whether it may get a new replica.
    pub(super) may_take: bool,
    pub(super) is_retiring: bool,
    is_drained: bool,
    /// Whether it is to get its share of the preferred leaderships.
    is_new: bool,
    /// Whether its replicas are far larger than those of the same partitions elsewhere.
    pub(super) is_bloated: bool,
    /// Whether it has a replica whose size is unknown.
    pub(super) is_unmeasured: bool,
    /// The further weight of its bytes above its share, if it has more than its part of the bytes
    /// that must stay.
    burden: f64,
    /// Its stored and its free bytes, if all brokers report them.
    pub(super) capacity: Option<u64>,
    /// Its disks, if it reports their free space.
    pub(super) disks: Option<Disks<'a>>,
    pub(super) was_short_of_space: Cell<bool>,
    /// The lists in which it has a replica.
    pub(super) hosted: BTreeSet<usize>,
}

#[derive(Clone)]
pub(super) struct Topic<'a> {
    pub(super) name: &'a SmallString,
    pub(super) lists: Range<usize>,
    bytes: Measure,
    pub(super) replicas: Measure,
}

#[derive(Clone)]
pub(super) struct List<'a> {
    partition: &'a Partition,
    pub(super) topic: usize,
    /// The size of the leader's log, which a new replica copies.
    copy_bytes: u64,
    /// The lower median of the in-sync replicas, to which retention and compaction take a new one.
    pub(super) settled_bytes: u64,
    /// The present replicas, each with its own size.
    stored: Vec<(usize, u64)>,
    /// The broker and the disk of each present replica, if that broker has several disks.
    pub(super) homes: Vec<(usize, usize)>,
    /// The planned replicas. A stored one always has its present position.
    pub(super) replicas: Vec<usize>,
}

/// The replacement of one replica in a list.
#[derive(Clone, Copy)]
pub(super) struct Move {
    pub(super) list: usize,
    pub(super) giver: usize,
    pub(super) taker: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Step {
    first: Move,
    /// In an exchange, the opposite move of a smaller replica of the same topic.
    back: Option<Move>,
}

impl Step {
    pub(super) fn of(first: Move) -> Self {
        Self { first, back: None }
    }

    pub(super) fn exchange(first: Move, back: Move) -> Self {
        Self {
            first,
            back: Some(back),
        }
    }

    pub(super) fn moves(self) -> impl Iterator<Item = Move> {
        std::iter::once(self.first).chain(self.back)
    }
}

impl List<'_> {
    /// Iterates over the brokers whose stored replicas the search has moved away.
    pub(super) fn former_holders(&self) -> impl Iterator<Item = usize> {
        let holders = self.stored.iter().map(|&(broker, _)| broker);
        holders.filter(|broker| !self.replicas.contains(broker))
    }

    pub(super) fn stored_slot(&self, broker: usize) -> Option<usize> {
        self.stored.iter().position(|&(holder, _)| holder == broker)
    }

    /// Returns the size that a replica has, or will have, on a broker.
    fn bytes_on(&self, broker: usize) -> f64 {
        match self.stored_slot(broker) {
            Some(slot) => self.stored[slot].1 as f64,
            None => self.settled_bytes as f64,
        }
    }

    /// Returns the bytes that a broker must copy to have a replica.
    pub(super) fn copy_to(&self, broker: usize) -> u64 {
        match self.stored_slot(broker) {
            Some(_) => 0,
            None => self.copy_bytes,
        }
    }
}

/// The rules.
impl Model<'_> {
    /// Whether levelling may take this replica from its broker.
    pub(super) fn may_give(&self, list: usize, giver: usize) -> bool {
        let broker = &self.brokers[giver];
        !broker.is_bloated && (broker.may_give || self.lists[list].stored_slot(giver).is_none())
    }

    /// Whether levelling may make a move.
    pub(super) fn permits(&self, change: Move) -> bool {
        self.rack_gain(change).is_some()
            && self.may_give(change.list, change.giver)
            && !self.brokers[change.taker].is_bloated
            && self.may_take(change)
            && self.has_space(change)
    }

    /// Returns how many fewer replicas share the taker's rack than the giver's. Returns `None` if
    /// more do, or if the taker already has a replica.
    pub(super) fn rack_gain(&self, change: Move) -> Option<usize> {
        let givers_rack = self.brokers[change.giver].rack;
        let takers_rack = self.brokers[change.taker].rack;

        let mut beside_giver = 0_usize;
        let mut beside_taker = 0;
        for &other in &self.lists[change.list].replicas {
            if other == change.taker {
                return None;
            }
            if other != change.giver {
                let rack = self.brokers[other].rack;
                beside_giver += usize::from(rack == givers_rack);
                beside_taker += usize::from(rack == takers_rack);
            }
        }
        beside_giver.checked_sub(beside_taker)
    }

    pub(super) fn may_take(&self, change: Move) -> bool {
        let list = &self.lists[change.list];
        let taker = &self.brokers[change.taker];
        if !taker.may_take && list.stored_slot(change.taker).is_none() {
            return false;
        }
        if !taker.is_drained {
            return true;
        }

        // A drained broker must not become the preferred leader, so another must come before it.
        let (first, _) = list.stored[0];
        let mut others = list.replicas.iter().filter(|&&other| other != change.giver);
        others.any(|&other| other == first || !self.brokers[other].is_drained)
    }

    /// Whether one of the taker's volumes stays below 90% with the copy. A refusal is recorded.
    pub(super) fn has_space(&self, change: Move) -> bool {
        let taker = &self.brokers[change.taker];
        let bytes = self.lists[change.list].copy_to(change.taker);
        let fits = taker
            .disks
            .as_ref()
            .is_none_or(|disks| disks.has_room(bytes));
        if !fits {
            taker.was_short_of_space.set(true);
        }
        fits
    }

    /// Whether a step takes neither of its brokers above a surplus of bytes.
    pub(super) fn stays_below(&self, step: Step, ceiling: f64) -> bool {
        self.changes_of_bytes(step).iter().all(|&(broker, change)| {
            change <= 0.0 || self.bytes.surplus(&self.shares, broker, change) <= ceiling
        })
    }
}

/// The value of a step.
impl Model<'_> {
    /// Returns the measures that propose takers for a replica, each with the replica's amount.
    /// Moving a broker's only replica of a topic cannot even out that topic.
    pub(super) fn guides(
        &self,
        list: usize,
        giver: usize,
    ) -> impl Iterator<Item = (&Measure, f64)> {
        let list = &self.lists[list];
        let topic = &self.topics[list.topic];
        let measures = [
            (&self.bytes, list.bytes_on(giver)),
            (&self.replicas, 1.0),
            (&topic.bytes, list.settled_bytes as f64),
            (&topic.replicas, 1.0),
        ];

        let has_several = topic.replicas.amount(giver) > 1.0;
        measures.into_iter().take(if has_several { 4 } else { 2 })
    }

    /// Returns the most that a step which begins with this replica is expected to gain.
    pub(super) fn highest_gain(&self, list: usize, giver: usize) -> f64 {
        let of_measures: f64 = self
            .guides(list, giver)
            .map(|(measure, amount)| measure.highest_gain(&self.shares, giver, amount))
            .sum();
        of_measures + self.burden_gain(giver, -self.lists[list].bytes_on(giver))
    }

    /// Like [`Self::highest_gain`], for the exchanges with one taker.
    pub(super) fn highest_exchange_gain(&self, first: Move) -> f64 {
        let list = &self.lists[first.list];
        let smallest = &self.lists[self.topics[list.topic].lists.start];
        if smallest.settled_bytes == list.settled_bytes {
            return 0.0;
        }
        list.settled_bytes as f64 * self.gap(first)
    }

    /// Iterates over the opposite moves whose sizes come closest to levelling the two brokers.
    pub(super) fn partners(&self, first: Move, probes: usize) -> impl Iterator<Item = Move> {
        let Move { list, giver, taker } = first;
        let size = self.lists[list].settled_bytes;
        let slope = |broker| 1.0 / self.bytes.scale(&self.shares, broker);
        let ideal_size = size as f64 - self.gap(first) / (slope(giver) + slope(taker));

        let start = self.topics[self.lists[list].topic].lists.start;
        let is_below_ideal = |other: &List| (other.settled_bytes as f64) < ideal_size;
        let ideal = start + self.lists[start..list].partition_point(is_below_ideal);

        let hosted = &self.brokers[taker].hosted;
        let smaller = hosted.range(start..ideal).rev().take(probes);
        let larger = hosted.range(ideal..list).take(probes);
        smaller
            .chain(larger)
            .filter(move |&&other| self.lists[other].settled_bytes < size)
            .map(move |&other| Move {
                list: other,
                giver: taker,
                taker: giver,
            })
    }

    /// Returns how far a step lowers the weighted sum of squares.
    pub(super) fn gain(&self, step: Step) -> f64 {
        let Move { list, giver, taker } = step.first;
        let shares = &self.shares;
        let topic = &self.topics[self.lists[list].topic];

        let mut gain = 0.0;
        for (broker, change) in self.changes_of_bytes(step) {
            gain += self.bytes.gain(shares, broker, change) + self.burden_gain(broker, change);
        }

        let mut net_bytes = self.lists[list].settled_bytes as f64;
        if let Some(back) = step.back {
            net_bytes -= self.lists[back.list].settled_bytes as f64;
        } else {
            gain += self.replicas.transfer_gain(shares, giver, taker, 1.0);
            gain += topic.replicas.transfer_gain(shares, giver, taker, 1.0);
        }
        gain + topic.bytes.transfer_gain(shares, giver, taker, net_bytes)
    }

    /// A broker with large replicas that must stay can reach its share of the bytes only with less
    /// than its share of the replicas. This gain lets the bytes prevail over that count.
    fn burden_gain(&self, broker: usize, change: f64) -> f64 {
        let excess = self.bytes.amount(broker) - self.bytes.share(&self.shares, broker);
        self.brokers[broker].burden * (excess.max(0.0) - (excess + change).max(0.0))
    }

    pub(super) fn cost(&self, step: Step) -> f64 {
        let cost = |change: Move| {
            let Move { list, giver, taker } = change;
            let is_due = |counts: &Leaderships| counts.is_due(self.lists[list].topic, giver, taker);
            let is_leadership_due = self.brokers[taker].is_new
                && self.lists[list].replicas[0] == giver
                && self.leaderships.as_ref().is_some_and(is_due);
            self.cost_of_giving(list, giver, is_leadership_due)
        };
        step.moves().map(cost).sum()
    }

    pub(in crate::replicas::placement) fn copied_bytes(&self) -> u64 {
        u64::try_from(self.copied_bytes).unwrap_or(u64::MAX)
    }

    pub(super) fn copied_bytes_after(&self, step: Step) -> u64 {
        let mut bytes = self.copied_bytes;
        for change in step.moves() {
            let list = &self.lists[change.list];
            bytes += u128::from(list.copy_to(change.taker));
            bytes -= u128::from(list.copy_to(change.giver));
        }
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    /// Returns the lowest cost of any step that begins with this replica.
    pub(super) fn least_cost(&self, list: usize, giver: usize) -> f64 {
        self.cost_of_giving(list, giver, self.leaderships.is_some())
    }

    fn cost_of_giving(&self, list: usize, giver: usize, is_leadership_due: bool) -> f64 {
        // A replica that leaves one of the emptier disks causes a later move to that disk.
        let copies = if self.is_on_emptier_disk(list, giver) {
            2.0
        } else {
            1.0
        };

        // Redirecting a planned copy adds no bytes.
        let list = &self.lists[list];
        let cost = copies * (list.copy_bytes - list.copy_to(giver)) as f64 + self.fee;
        if list.replicas[0] != giver {
            cost
        } else if is_leadership_due {
            cost / LEADER_COST
        } else {
            cost * LEADER_COST
        }
    }

    /// Returns how far the giver's surplus of bytes exceeds the taker's.
    fn gap(&self, change: Move) -> f64 {
        let surplus = |broker| self.bytes.surplus(&self.shares, broker, 0.0);
        surplus(change.giver) - surplus(change.taker)
    }

    fn changes_of_bytes(&self, step: Step) -> [(usize, f64); 2] {
        let Move { list, giver, taker } = step.first;
        let net_bytes = |broker| {
            let returned = step.back.map(|back| self.lists[back.list].bytes_on(broker));
            self.lists[list].bytes_on(broker) - returned.unwrap_or_default()
        };
        [(giver, -net_bytes(giver)), (taker, net_bytes(taker))]
    }
}

/// The changes.
impl Model<'_> {
    pub(super) fn take(&mut self, step: Step) {
        for change in step.moves() {
            self.apply(change);
        }
    }

    fn apply(&mut self, change: Move) {
        self.update_disks(change);

        let Move { giver, taker, .. } = change;
        let list = &mut self.lists[change.list];
        let topic = &mut self.topics[list.topic];

        for (broker, sign) in [(giver, -1.0), (taker, 1.0)] {
            let settled = list.settled_bytes as f64;
            let own = list.bytes_on(broker);
            self.bytes.add(&self.shares, broker, sign * own);
            self.replicas.add(&self.shares, broker, sign);
            topic.bytes.add(&self.shares, broker, sign * settled);
            topic.replicas.add(&self.shares, broker, sign);
        }
        self.copied_bytes += u128::from(list.copy_to(taker));
        self.copied_bytes -= u128::from(list.copy_to(giver));
        self.brokers[giver].hosted.remove(&change.list);
        self.brokers[taker].hosted.insert(change.list);

        let old_leader = list.replicas[0];
        let slot = list.replicas.iter().position(|&broker| broker == giver);
        let slot = slot.expect("the giver has a replica");
        list.replicas[slot] = taker;
        if let Some(stored_slot) = list.stored_slot(taker) {
            list.replicas.swap(slot, stored_slot);
        }
        if let Some(leaderships) = &mut self.leaderships {
            leaderships.transfer(list.topic, old_leader, list.replicas[0]);
        }
    }

    pub(super) fn partition_id(&self, list: usize) -> PartitionId {
        let list = &self.lists[list];
        (self.topics[list.topic].name.clone(), list.partition.index)
    }

    /// Returns the lists whose brokers have changed, sorted by partition.
    pub(in crate::replicas::placement) fn assignments(&self) -> Vec<Assignment> {
        let mut assignments = Vec::new();
        for (index, list) in self.lists.iter().enumerate() {
            if list.former_holders().next().is_none() {
                continue;
            }

            // A drained broker must also be the last one that a failover elects.
            let mut replicas = list.replicas.clone();
            let kept_leaders = usize::from(list.stored_slot(replicas[0]).is_some());
            replicas[kept_leaders..].sort_by_key(|&broker| self.brokers[broker].is_drained);

            let id = self.partition_id(index);
            let ids = replicas.iter().map(|&broker| self.brokers[broker].id);
            assignments.push(Assignment::replacing(id, list.partition, ids.collect()));
        }
        assignments.sort_by(|one, other| one.partition.cmp(&other.partition));
        assignments
    }
}
