//! Keeps the [`Refusals`] of a roll. They include each broker whose retention the roll has
//! shortened, once that change has been reverted or corrected.

use std::mem::take;

use klamm_protocol::BrokerId;

use super::{RollNode, RollPlan};
use crate::{NodeProfile, Refusals};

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

        // The broker's settings no longer show what it may have deleted.
        for undone in before.iter().filter(|change| !after.contains(change)) {
            self.refusals.insert(id, undone.enables_compaction());
        }
    }

    /// Replaces the refusals, and with them the nodes' [lists](RollNode::incomplete_replicas).
    pub fn set_refusals(&mut self, refusals: Refusals) {
        for node in &mut self.nodes {
            node.comparison.incomplete_replicas = refusals.incomplete_replicas(node.id).to_vec();
        }
        self.refusals = refusals;
    }

    /// Whether the roll has restarted `node`, and its election may delete records.
    pub fn endangers_records(&self, node: &RollNode) -> bool {
        let has_refusal = node.is_touched() && self.refusals.contains(node.id);
        has_refusal || !node.shorter_retentions().is_empty()
    }

    /// Iterates over the brokers that have failed their checks, and have incomplete replicas.
    pub fn awaiting_copy(&self) -> impl Iterator<Item = BrokerId> {
        self.nodes
            .iter()
            .filter(|node| node.failure.is_some() && !node.incomplete_replicas().is_empty())
            .map(|node| node.id)
    }

    /// Accepts the caller's claim that node `id` has copied its listed replicas again.
    pub fn confirm_recopy(&mut self, id: BrokerId) {
        let node = self.node(id);
        if node.is_some_and(|node| !node.incomplete_replicas().is_empty()) {
            self.refusals.accept_compaction(id);
        }
    }

    /// Turns the records that a plan stores in its nodes into refusals.
    pub(super) fn with_migrated_refusals(mut self) -> Self {
        let mut refusals = take(&mut self.refusals);
        for node in &mut self.nodes {
            let old = &mut node.comparison;
            if take(&mut old.may_lack_records) {
                refusals.insert(node.id, take(&mut old.may_be_compacted));
                refusals.set_incomplete_replicas(node.id, take(&mut old.incomplete_replicas));
            }
        }

        self.set_refusals(refusals);
        self
    }
}
