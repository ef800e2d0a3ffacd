//! Removes a lost broker from a roll, which would otherwise wait for it for good.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, ErrorCode};

use super::{RollNode, RollPlan, voters};
use crate::View;

impl RollPlan {
    /// Returns the brokers that have left the plan after their restart was requested, because they
    /// are down and all their replicas have moved to other brokers.
    pub fn lost_brokers(&self) -> BTreeSet<BrokerId> {
        self.lost_brokers.iter().copied().map(BrokerId).collect()
    }

    /// Updates [`Self::lost_brokers`]. A broker that has returned can be planned again.
    pub(super) fn remove_lost_brokers(&mut self, view: &View) {
        // A finished plan must stay recognizable as the leftover of an earlier roll.
        if self.finished_at_ms().is_some() {
            return;
        }

        let existing = &view.cluster.broker_ids() | &voters(view);
        self.lost_brokers
            .retain(|&id| !existing.contains(&BrokerId(id)));

        // A topic that could not be read may have a replica on any broker.
        let mut errors = view.cluster.topic_errors.values();
        if errors.any(|&code| code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
            return;
        }

        // The move of its replicas is the operator's proof that a broker is lost. Without it, the
        // change may be what keeps the broker from starting.
        let is_lost = |node: &mut RollNode| {
            node.had_replicas && !existing.contains(&node.id) && node.is_down(view)
        };
        let lost: Vec<_> = self.nodes.extract_if(.., is_lost).collect();

        for node in lost {
            self.lost_brokers.insert(node.id.0);
            self.set_untested(node.id, false);
            self.remove_from_drain(node.id);
        }
    }
}
