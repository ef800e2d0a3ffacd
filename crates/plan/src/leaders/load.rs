//! The measured write rates of partitions.

use std::collections::BTreeMap;

use klamm_protocol::SmallString;

/// The rate at which each partition was written during a sample.
///
/// A partition without a rate was not measured. Its load is unknown, not zero.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadSample {
    unit: LoadUnit,
    rates: BTreeMap<SmallString, BTreeMap<i32, Rate>>,
}

/// What a [`LoadSample`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LoadUnit {
    /// The bytes that the leader stores, after compression.
    Bytes,
    /// Offsets, which include transaction markers.
    Records,
}

/// The write rate of a partition, in [units](LoadUnit) per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Rate {
    /// The rate over the whole sample.
    pub whole: f64,
    /// The rates over the first and the second half of the sample.
    pub halves: [f64; 2],
}

impl LoadSample {
    /// Creates a sample in which no partition is measured.
    pub fn new(unit: LoadUnit) -> Self {
        Self {
            unit,
            rates: BTreeMap::new(),
        }
    }

    /// Returns what the rates count.
    pub fn unit(&self) -> LoadUnit {
        self.unit
    }

    /// Records the rate of a partition.
    pub fn insert(&mut self, topic: &SmallString, partition: i32, rate: Rate) {
        let rates = self.rates.entry(topic.clone()).or_default();
        rates.insert(partition, rate);
    }

    /// Returns the rate of a partition, or `None` if it was not measured.
    pub fn rate(&self, topic: &str, partition: i32) -> Option<Rate> {
        self.rates.get(topic)?.get(&partition).copied()
    }
}

impl Rate {
    /// Creates a rate from those of the whole sample and of its halves.
    pub fn new(whole: f64, halves: [f64; 2]) -> Self {
        Self { whole, halves }
    }
}
