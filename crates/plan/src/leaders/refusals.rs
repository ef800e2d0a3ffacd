//! The record of the brokers that have run with an added compaction.
//!
//! Such a broker also compacts as a follower, so correcting its settings is not enough. Unlike a
//! [`Gap`](crate::Gap), the loss does not show in its offsets.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use crate::Plan;

/// The refused brokers whose logs must be checked before they lead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Refusals(BTreeMap<i32, Refusal>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a refusal object")]
struct Refusal {
    /// False in a stored refusal for a shorter retention.
    may_be_compacted: bool,
    /// No longer read or filled, but part of a stored plan's checksum.
    incomplete_replicas: Vec<String>,
}

impl Refusals {
    /// Whether no refusal is recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `broker` is recorded.
    pub fn contains(&self, broker: BrokerId) -> bool {
        self.0.contains_key(&broker.0)
    }

    /// Whether `broker` has compacted topics by default, which no offset shows.
    pub fn may_be_compacted(&self, broker: BrokerId) -> bool {
        self.0
            .get(&broker.0)
            .is_some_and(|refusal| refusal.may_be_compacted)
    }

    /// Records the refusal of a broker with a shorter retention, or of one that `compacts`.
    pub(crate) fn insert(&mut self, broker: BrokerId, compacts: bool) {
        self.0.entry(broker.0).or_default().may_be_compacted |= compacts;
    }

    /// Records that `broker` has compacted topics by default.
    pub fn record_compaction(&mut self, broker: BrokerId) {
        self.insert(broker, true);
    }

    /// Adds the records of `other`.
    pub fn add(&mut self, other: &Self) {
        for (&id, refusal) in &other.0 {
            self.insert(BrokerId(id), refusal.may_be_compacted);
        }
    }

    /// Ends the record of `broker`.
    pub fn remove(&mut self, broker: BrokerId) {
        self.0.remove(&broker.0);
    }
}

impl Plan {
    /// Returns the refusals that the runs of this plan, and of those that it has
    /// [superseded](Self::supersede), have recorded.
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// Replaces the refusals.
    pub fn set_refusals(&mut self, refusals: Refusals) {
        self.refusals = refusals;
    }
}
