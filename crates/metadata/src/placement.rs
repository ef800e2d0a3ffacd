//! Rack-aware replica placement for new partitions.
//!
//! The rules match Apache Kafka's `StripedReplicaPlacer`, so operators see a familiar distribution.
//! Each partition's first replica comes from the next rack with an unfenced broker, and the others
//! from the racks in round-robin order. Brokers rotate within a rack, unfenced ones first. Racks
//! and brokers are reshuffled after as many partitions as there are unfenced brokers.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;
use thiserror::Error;

use crate::Replicas;

#[cfg(test)]
mod tests;

/// A broker that may get replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsableBroker {
    /// The broker id.
    pub id: BrokerId,
    /// The broker's rack, if it has one.
    pub rack: Option<Box<str>>,
    /// Whether the broker is fenced. Fenced brokers are used last, and never as the first replica.
    pub fenced: bool,
}

/// A caller-supplied source of random numbers.
pub trait Random {
    /// Returns a number in `0..bound`. `bound` is positive.
    fn below(&mut self, bound: usize) -> usize;
}

impl<F: FnMut(usize) -> usize> Random for F {
    fn below(&mut self, bound: usize) -> usize {
        self(bound)
    }
}

/// Why replicas cannot be placed. In Kafka all of these are INVALID_REPLICATION_FACTOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PlacementError {
    /// The replication factor is zero or less.
    #[error("the replication factor must be positive, not {0}")]
    NotPositive(i32),
    /// Every broker is fenced, or none is registered.
    #[error("no unfenced broker is available")]
    AllFenced,
    /// There are fewer brokers than replicas.
    #[error("replication factor {wanted} exceeds the number of usable brokers ({registered})")]
    TooFewBrokers {
        /// The replication factor.
        wanted: i32,
        /// The number of usable brokers.
        registered: usize,
    },
}

/// Assigns replicas to partitions, one partition at a time.
#[derive(Clone, Debug)]
pub struct Placer<R> {
    racks: Vec<Rack>,
    brokers: usize,
    unfenced: usize,
    /// The rack to try first for the next partition's first replica, as an index into `racks`.
    start: usize,
    /// How many partitions were placed since the last shuffle.
    round: usize,
    random: R,
}

impl<R: Random> Placer<R> {
    /// Creates a placer that starts at a random rack, and within each rack at a random broker.
    pub fn new(brokers: impl IntoIterator<Item = UsableBroker>, mut random: R) -> Self {
        let mut racks: BTreeMap<Option<Box<str>>, Rack> = BTreeMap::new();
        for broker in brokers {
            let rack = racks.entry(broker.rack).or_default();
            let list = if broker.fenced {
                &mut rack.fenced
            } else {
                &mut rack.unfenced
            };
            list.brokers.push(broker.id);
        }
        let mut racks: Vec<Rack> = racks.into_values().collect();
        for list in racks.iter_mut().flat_map(Rack::lists) {
            list.brokers.sort_unstable();
            if !list.brokers.is_empty() {
                list.start = random.below(list.brokers.len());
            }
        }
        let unfenced = racks.iter().map(|rack| rack.unfenced.brokers.len()).sum();
        let fenced: usize = racks.iter().map(|rack| rack.fenced.brokers.len()).sum();
        Self {
            start: if racks.is_empty() {
                0
            } else {
                random.below(racks.len())
            },
            brokers: unfenced + fenced,
            unfenced,
            racks,
            round: 0,
            random,
        }
    }

    /// The replicas of the next partition. The first is never a fenced broker.
    pub fn place(&mut self, replication_factor: i32) -> Result<Replicas, PlacementError> {
        let count = self.check(replication_factor)?;
        if self.round == self.unfenced && self.unfenced > 1 {
            self.shuffle();
        }
        let racks = self.racks.len();
        let start = self.start % racks;
        let round = self.round;
        let mut replicas = Vec::with_capacity(count);
        let mut leading = start;
        while replicas.is_empty() {
            replicas.extend(self.racks[leading].unfenced.next(round));
            leading = (leading + 1) % racks;
        }
        // Skip the first replica's rack once.
        let mut skip = Some((leading + racks - 1) % racks);
        let mut rack = start;
        while replicas.len() < count {
            if skip.take_if(|skipped| *skipped == rack).is_none() {
                replicas.extend(self.racks[rack].next(round));
            }
            rack = (rack + 1) % racks;
        }
        self.round += 1;
        self.start = start + 1;
        Ok(replicas.into_iter().collect())
    }

    fn check(&self, replication_factor: i32) -> Result<usize, PlacementError> {
        let positive = usize::try_from(replication_factor)
            .ok()
            .filter(|count| *count > 0);
        let count = positive.ok_or(PlacementError::NotPositive(replication_factor))?;
        if self.unfenced == 0 {
            return Err(PlacementError::AllFenced);
        }
        if count > self.brokers {
            return Err(PlacementError::TooFewBrokers {
                wanted: replication_factor,
                registered: self.brokers,
            });
        }
        Ok(count)
    }

    fn shuffle(&mut self) {
        shuffle(&mut self.racks, &mut self.random);
        for list in self.racks.iter_mut().flat_map(Rack::lists) {
            shuffle(&mut list.brokers, &mut self.random);
        }
        self.round = 0;
    }
}

#[derive(Clone, Debug, Default)]
struct Rack {
    unfenced: RoundRobin,
    fenced: RoundRobin,
}

impl Rack {
    fn lists(&mut self) -> [&mut RoundRobin; 2] {
        [&mut self.unfenced, &mut self.fenced]
    }

    fn next(&mut self, round: usize) -> Option<BrokerId> {
        self.unfenced
            .next(round)
            .or_else(|| self.fenced.next(round))
    }
}

/// Selects brokers in round-robin order. Each partition is placed in its own round. A round yields
/// each broker at most once, and starts one broker later than the previous round.
#[derive(Clone, Debug, Default)]
struct RoundRobin {
    brokers: Vec<BrokerId>,
    start: usize,
    taken: usize,
    round: usize,
}

impl RoundRobin {
    fn next(&mut self, round: usize) -> Option<BrokerId> {
        if self.brokers.is_empty() {
            return None;
        }
        if self.round != round {
            self.round = round;
            self.taken = 0;
            self.start = (self.start + 1) % self.brokers.len();
        }
        let turn = (self.taken < self.brokers.len())
            .then(|| self.brokers[(self.start + self.taken) % self.brokers.len()]);
        self.taken += usize::from(turn.is_some());
        turn
    }
}

fn shuffle<T>(items: &mut [T], random: &mut impl Random) {
    for last in (1..items.len()).rev() {
        items.swap(last, random.below(last + 1));
    }
}
