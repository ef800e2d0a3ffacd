//! The record of the brokers that a run has refused because they delete records too early.
//!
//! Such a broker also deletes them as a follower, so correcting its settings is not enough. Its
//! logs usually show that, but a narrow [`Gap`](crate::Gap) is evidence only together with this
//! record, and no offset shows a compaction.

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
    may_be_compacted: bool,
    /// The result of the latest check, for the operator who copies these replicas again.
    incomplete_replicas: Vec<String>,
}

impl Refusals {
    /// Whether no refusal is recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the logs of `broker` must be checked.
    pub fn contains(&self, broker: BrokerId) -> bool {
        self.0.contains_key(&broker.0)
    }

    /// Whether `broker` has compacted topics by default, which no offset shows.
    pub fn may_be_compacted(&self, broker: BrokerId) -> bool {
        self.0
            .get(&broker.0)
            .is_some_and(|refusal| refusal.may_be_compacted)
    }
}

impl Refusals {
    /// Records the refusal of a broker with a shorter retention, or of one that `compacts`.
    pub fn insert(&mut self, broker: BrokerId, compacts: bool) {
        self.0.entry(broker.0).or_default().may_be_compacted |= compacts;
    }

    /// Records the partitions, as `topic-index`, of which `broker` lacks records.
    pub fn set_incomplete_replicas(&mut self, broker: BrokerId, partitions: Vec<String>) {
        self.0.entry(broker.0).or_default().incomplete_replicas = partitions;
    }

    /// Returns the partitions of which `broker` lacked records in the latest comparison.
    pub fn incomplete_replicas(&self, broker: BrokerId) -> &[String] {
        let refusal = self.0.get(&broker.0);
        refusal.map_or(&[], |refusal| &refusal.incomplete_replicas)
    }

    /// Accepts that `broker` may have been compacted, which no check could rule out.
    pub fn accept_compaction(&mut self, broker: BrokerId) {
        if let Some(refusal) = self.0.get_mut(&broker.0) {
            refusal.may_be_compacted = false;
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
