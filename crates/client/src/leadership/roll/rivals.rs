//! Notices restarts that this roll did not request.
//!
//! Kafka has no lock for two operators. A roll is silent for one settling time before it returns
//! leadership and for one after, so a cluster that is quiet for three has probably no other roll.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Controllers, RollNode, RollState, View};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

pub(super) const QUIET_PERIODS: u32 = 3;

/// The evidence of another roll.
#[derive(Default)]
pub(super) struct Rivals {
    /// The nodes that were down in the latest view, without this roll having stopped them.
    down: BTreeSet<BrokerId>,
    /// The time of the latest foreign restart, or of a leader change after it.
    active_at: Option<Instant>,
    /// The nodes that another roll may have restarted, and whose leadership it would return.
    pub(super) restarted: BTreeSet<BrokerId>,
}

impl Rivals {
    /// Returns the nodes that have returned since the previous call. `earlier` is the latest view
    /// that the roll accepted.
    pub(super) fn observe(
        &mut self,
        view: &View,
        earlier: &View,
        nodes: &[RollNode],
    ) -> Vec<BrokerId> {
        if matches!(view.controllers, Controllers::Unavailable(_)) {
            return Vec::new();
        }
        let is_open = |it: &&RollNode| it.is_touched() && it.state != RollState::Finished;
        let own = nodes.iter().filter(is_open);
        let mut down = view.cluster.broker_ids();
        down.extend(earlier.brokers.keys());
        down.retain(|&id| matches!(view.status(id), None | Some(BrokerStatus::Silent)));
        let mut running = BTreeSet::from_iter(view.brokers.keys());
        // Any voter can lag for a moment when this roll restarts the quorum leader.
        if let Controllers::Quorum(quorum) = &view.controllers
            && !own.clone().any(|node| node.is_controller)
        {
            down.extend(quorum.voters.difference(&quorum.caught_up));
            running.extend(&quorum.caught_up);
        }
        down.retain(|&id| own.clone().all(|node| node.id != id));
        let returned = self
            .down
            .difference(&down)
            .filter(|id| running.contains(id));
        let returned = Vec::from_iter(returned.copied());
        if !returned.is_empty() || self.active_at.is_some() && has_new_leader(view, earlier) {
            self.active_at = Some(Instant::now());
        }
        self.down = down;
        self.restarted.extend(&returned);
        returned
    }

    /// Returns how much longer the cluster must be quiet. Once it has been, the suspicion ends.
    pub(super) fn remaining(&mut self, settle: Duration) -> Option<Duration> {
        let quiet = settle.saturating_mul(QUIET_PERIODS);
        let left = quiet.checked_sub(self.active_at?.elapsed());
        if left.is_none() {
            (self.active_at, self.restarted) = (None, BTreeSet::new());
        }
        left
    }
}

fn has_new_leader(view: &View, earlier: &View) -> bool {
    view.cluster.partitions().any(|(name, _, now)| {
        let before = earlier.cluster.partition(name, now.index);
        before.is_some_and(|it| it.leader != now.leader && !it.reassigning)
    })
}
