//! Keeps the [`Refusals`](crate::Refusals) of a roll. They include each broker to which the roll has
//! added a compaction, once that change has been reverted or corrected.

use std::mem::take;

use klamm_protocol::BrokerId;

use super::{RollNode, RollPlan};
use crate::{NodeProfile, Refusal};

impl RollPlan {
    /// Records the current profile of node `id`, or that it is unknown. The first one before the
    /// first restart becomes the baseline.
    pub fn record_profile(&mut self, id: BrokerId, profile: Option<&NodeProfile>) {
        let Some(node) = self.nodes.iter_mut().find(|node| node.id == id) else {
            return;
        };
        let before = node.shorter_retentions();
        node.record_profile(profile);
        let after = node.shorter_retentions();

        // The broker's settings no longer show what it may have compacted.
        let mut undone = before.iter().filter(|change| !after.contains(change));
        if undone.any(|change| change.enables_compaction()) {
            self.refusals.record(id, &Refusal::compaction());
        }
    }

    /// Whether the roll has restarted `node`, and its election may delete records.
    pub fn endangers_records(&self, node: &RollNode) -> bool {
        let has_refusal = node.is_touched() && self.refusals.contains(node.id);
        has_refusal || !node.shorter_retentions().is_empty()
    }

    /// Iterates over the brokers that have failed their checks, and may have compacted replicas.
    pub(super) fn awaiting_copy(&self) -> impl Iterator<Item = BrokerId> {
        self.nodes
            .iter()
            .filter(|node| node.failure.is_some() && self.refusals.may_be_compacted(node.id))
            .map(|node| node.id)
    }

    /// Turns the records that a plan stores in its nodes into refusals.
    pub(super) fn with_migrated_refusals(mut self) -> Self {
        for node in &mut self.nodes {
            let old = &mut node.comparison;
            if take(&mut old.may_lack_records) {
                let mut refusal = Refusal::default();
                refusal.may_be_compacted = take(&mut old.may_be_compacted);
                self.refusals.record(node.id, &refusal);
            }
            old.incomplete_replicas.clear();
        }
        self
    }
}
