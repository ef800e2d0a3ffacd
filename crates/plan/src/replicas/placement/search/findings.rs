//! What a search has achieved, and what it leaves uneven.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::SLACK;
use super::measure::Measure;
use super::model::{Model, Move};
use crate::replicas::placement::BrokerUsage;

/// The part of a share within which a broker is even.
pub(in crate::replicas::placement) const TOLERANCE: f64 = 0.1;
/// A smaller difference of two counts is only the remainder of a division.
const MIN_COUNT_GAP: f64 = 2.0;
/// The drift of one large replica does not average out, so a relief must exceed this part of it.
const DRIFT: f64 = 1.0 / 3.0;

impl Model<'_> {
    /// Returns the surplus of the fullest disk, or the slack if that is more.
    pub(super) fn ceiling(&self) -> f64 {
        let sound = (0..self.brokers.len()).filter(|&broker| !self.brokers[broker].is_bloated);
        sound
            .map(|broker| self.byte_surplus(broker))
            .fold(SLACK, f64::max)
    }

    /// Whether the steps since `earlier` are worth their copies: they clearly relieve a disk, or
    /// clearly correct a count.
    pub(in crate::replicas::placement) fn improves_on(&self, earlier: &Self) -> bool {
        let topics = self.topics.iter().zip(&earlier.topics);
        let mut counts = topics.map(|(new, old)| (&new.replicas, &old.replicas));

        self.relieves_disk(earlier)
            || self.corrects_count(&self.replicas, &earlier.replicas)
            || counts.any(|(new, old)| self.corrects_count(new, old))
    }

    fn relieves_disk(&self, earlier: &Self) -> bool {
        let mut largest = vec![0; self.brokers.len()];
        for list in &earlier.lists {
            for &broker in &list.replicas {
                largest[broker] = list.settled_bytes.max(largest[broker]);
            }
        }

        largest.into_iter().enumerate().any(|(broker, bytes)| {
            let drift = DRIFT * bytes as f64 / self.bytes.scale(&self.shares, broker);
            let relief = earlier.byte_surplus(broker) - self.byte_surplus(broker).max(0.0);
            relief > TOLERANCE.max(drift)
        })
    }

    fn corrects_count(&self, new: &Measure, old: &Measure) -> bool {
        new.holders().any(|broker| {
            let distance = |measure: &Measure| measure.surplus(&self.shares, broker, 0.0).abs();
            let change = (new.amount(broker) - old.amount(broker)).abs();
            change >= MIN_COUNT_GAP && distance(old) - distance(new) > TOLERANCE
        })
    }

    pub(in crate::replicas::placement) fn usage(&self) -> BTreeMap<BrokerId, BrokerUsage> {
        let mut usage = BTreeMap::new();
        for (index, broker) in self.brokers.iter().enumerate() {
            let own = BrokerUsage {
                replicas: self.replicas.amount(index) as usize,
                bytes: (!broker.is_unmeasured).then(|| self.bytes.amount(index) as u64),
                capacity: broker.capacity,
            };
            usage.insert(broker.id, own);
        }
        usage
    }

    pub(in crate::replicas::placement) fn bloated_brokers(&self) -> BTreeSet<BrokerId> {
        self.ids_where(|broker| self.brokers[broker].is_bloated)
    }

    /// Whether the shares of the brokers clearly differ.
    pub(in crate::replicas::placement) fn has_unequal_disks(&self) -> bool {
        let shares = self.shares.of_broker.iter().copied();
        let smallest = shares.clone().fold(f64::INFINITY, f64::min);
        shares.fold(0.0, f64::max) > smallest * (1.0 + TOLERANCE)
    }

    /// Returns the surplus of each broker, or the ceiling if that is more.
    pub(in crate::replicas::placement) fn byte_limits(&self) -> Vec<f64> {
        let ceiling = self.ceiling();
        let surpluses = (0..self.brokers.len()).map(|broker| self.byte_surplus(broker));
        surpluses.map(|surplus| surplus.max(ceiling)).collect()
    }

    /// Returns the brokers that have grown beyond their earlier [limits](Self::byte_limits).
    pub(in crate::replicas::placement) fn overfilled(&self, limits: &[f64]) -> BTreeSet<BrokerId> {
        self.ids_where(|broker| self.byte_surplus(broker) > limits[broker])
    }

    /// Returns the brokers that were denied a replica for lack of space, and lack their share.
    pub(in crate::replicas::placement) fn short_of_space(&self) -> BTreeSet<BrokerId> {
        self.ids_where(|broker| {
            self.brokers[broker].was_short_of_space.get() && self.byte_surplus(broker) < -SLACK
        })
    }

    /// Adopts the brokers that a discarded search has found short of space.
    pub(in crate::replicas::placement) fn keep_refusals_of(&mut self, other: &Self) {
        for (own, other) in self.brokers.iter_mut().zip(&other.brokers) {
            *own.was_short_of_space.get_mut() |= other.was_short_of_space.get();
        }
    }

    /// Returns the topics whose racks could still be repaired, and the brokers that could do so.
    pub(in crate::replicas::placement) fn unrepaired(
        &self,
    ) -> (BTreeSet<SmallString>, BTreeSet<BrokerId>) {
        let mut topics = BTreeSet::new();
        let mut is_needed = vec![false; self.brokers.len()];
        for topic in &self.topics {
            let mut is_unrepaired = false;
            for change in topic.lists.clone().flat_map(|list| self.repairs(list)) {
                is_unrepaired = true;
                is_needed[change.taker] = true;
            }
            if is_unrepaired {
                topics.insert(topic.name.clone());
            }
        }
        (topics, self.ids_where(|broker| is_needed[broker]))
    }

    /// Returns the brokers whose bytes are clearly off their share, apart from the bloated ones.
    pub(in crate::replicas::placement) fn uneven_disks(&self) -> BTreeSet<BrokerId> {
        self.ids_where(|broker| {
            !self.brokers[broker].is_bloated && self.byte_surplus(broker).abs() > TOLERANCE
        })
    }

    /// Returns the brokers whose number of replicas is clearly off their share.
    pub(in crate::replicas::placement) fn uneven_counts(&self) -> BTreeSet<BrokerId> {
        self.ids_where(|broker| {
            let surplus = self.replicas.surplus(&self.shares, broker, 0.0);
            surplus.abs() > TOLERANCE && self.excess(&self.replicas, broker).abs() >= MIN_COUNT_GAP
        })
    }

    /// Returns the topics of which a broker has clearly too many replicas, although the racks
    /// permit a move.
    pub(in crate::replicas::placement) fn uneven_topics(&self) -> BTreeSet<SmallString> {
        let mut uneven = BTreeSet::new();
        for topic in &self.topics {
            let mut lists = topic.lists.clone();
            if lists.any(|list| self.has_crowded_replica(&topic.replicas, list)) {
                uneven.insert(topic.name.clone());
            }
        }
        uneven
    }

    fn has_crowded_replica(&self, counts: &Measure, list: usize) -> bool {
        self.lists[list].replicas.iter().any(|&giver| {
            let excess = self.excess(counts, giver);
            if excess < 1.0 || counts.surplus(&self.shares, giver, 0.0) <= TOLERANCE {
                return false;
            }

            counts
                .lowest_takers(&self.shares)
                .take_while(|&taker| excess - self.excess(counts, taker) > MIN_COUNT_GAP)
                .any(|taker| self.rack_gain(Move { list, giver, taker }).is_some())
        })
    }

    fn excess(&self, measure: &Measure, broker: usize) -> f64 {
        measure.amount(broker) - measure.share(&self.shares, broker)
    }

    fn byte_surplus(&self, broker: usize) -> f64 {
        self.bytes.surplus(&self.shares, broker, 0.0)
    }

    fn ids_where(&self, is_included: impl Fn(usize) -> bool) -> BTreeSet<BrokerId> {
        let included = (0..self.brokers.len()).filter(|&broker| is_included(broker));
        included.map(|broker| self.brokers[broker].id).collect()
    }
}
