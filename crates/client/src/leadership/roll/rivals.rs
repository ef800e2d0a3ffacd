//! Notices restarts that this roll did not request.
//!
//! Kafka has no lock for two operators. A roll changes nothing for one settling time before it
//! returns leadership, and for one after. If no node restarts and no leader changes for three
//! settling times, there is probably no other roll.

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

        let own: Vec<_> = nodes
            .iter()
            .filter(|node| node.is_touched() && node.state != RollState::Finished)
            .collect();

        let mut running: BTreeSet<_> = view.brokers.keys().copied().collect();
        let mut down = view.cluster.broker_ids();
        down.extend(earlier.brokers.keys());
        down.retain(|&id| matches!(view.status(id), None | Some(BrokerStatus::Silent)));

        // Any voter can lag for a moment when this roll restarts the quorum leader.
        let restarts_voter = own.iter().any(|node| node.is_controller);
        if !restarts_voter && let Controllers::Quorum(quorum) = &view.controllers {
            down.extend(quorum.voters.difference(&quorum.caught_up));
            running.extend(&quorum.caught_up);
        }
        down.retain(|&id| own.iter().all(|node| node.id != id));

        let returned: Vec<_> = self
            .down
            .difference(&down)
            .filter(|id| running.contains(id))
            .copied()
            .collect();

        // A leader change counts only after a foreign restart.
        let is_suspected = self.active_at.is_some();
        if !returned.is_empty() || (is_suspected && has_new_leader(view, earlier)) {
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
            self.active_at = None;
            self.restarted.clear();
        }
        left
    }
}

fn has_new_leader(view: &View, earlier: &View) -> bool {
    view.cluster.partitions().any(|(name, _, now)| {
        let before = earlier.cluster.partition(name, now.index);
        before.is_some_and(|before| before.leader != now.leader && !before.reassigning)
    })
}
