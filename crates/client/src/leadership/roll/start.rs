//! Waits until restarted nodes have new processes that are in sync, and that clients can find.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{RollNode, RollState};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::exit_proof::connect;
use super::run::Run;
use super::{RollEvent, WaitReason};
use crate::leadership::{LeadershipError, Poller};
use crate::raw::Deadline;

/// How long clients may use a host's old addresses. Java caches them for 30 s, and so may the name
/// server in front of it.
const ADDRESS_CACHE_TIME: Duration = Duration::from_secs(60);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Takes `step` to [`RollPhase::InSync`](klamm_plan::RollPhase::InSync).
    pub(super) async fn await_sync(
        &mut self,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let nodes: Vec<_> = step.iter().map(|&id| self.node(id).clone()).collect();
        self.wait_for_start(&nodes).await?;
        self.roll.locate_brokers(&self.view);

        // Nothing has watched an external restart, so a changed setting may be its only proof.
        if nodes.iter().any(|node| node.external.is_some()) {
            self.preview(&self.view.clone(), |_| true).await?;
        }

        for node in &nodes {
            self.check_process(node).await?;
        }
        Ok(())
    }

    /// Waits until the new processes are in sync, and the cluster is stable.
    async fn wait_for_start(&mut self, nodes: &[RollNode]) -> Result<(), LeadershipError> {
        for node in nodes {
            // An outstanding restart command may stop the node once more, which is no crash.
            if node.is_broker && node.repeated_after_ms == 0 {
                self.monitor.connect(self.roll, node);
            }
        }

        // A controller that is shutting down closes its listener before it leaves the quorum.
        let mut poller = Poller::new(self.roll.options.wait);
        for node in nodes {
            if node.is_reachable && !node.is_broker {
                self.wait_for_controller_listener(node.id, &mut poller)
                    .await?;
            }
        }

        // The settling must outlast the second stop of a repeated command.
        let repeated_after_ms = nodes.iter().map(|node| node.repeated_after_ms).max();
        let second_stop = Duration::from_millis(repeated_after_ms.unwrap_or_default());
        let settle = self.roll.options.settle.saturating_add(second_stop);
        self.settle(nodes[0].id, settle).await?;

        for node in nodes {
            self.node_mut(node.id).repeated_after_ms = 0;
            self.monitor.connect(self.roll, node);
        }
        Ok(())
    }

    async fn wait_for_controller_listener(
        &mut self,
        id: BrokerId,
        poller: &mut Poller,
    ) -> Result<(), LeadershipError> {
        while let Some(address) = self.roll.addresses.get(&id)
            && let Err(error) = connect(self.roll.admin, address).await
        {
            let detail = format!("failed to connect to controller {id}: {error}");
            self.retry(poller, WaitReason::NotInSync.at(id, detail))
                .await?;

            // Its address may have changed. The quorum can be without a leader for a moment.
            let _ = self.roll.locate_voters().await;
        }
        Ok(())
    }

    /// Starts the time for which clients may cache the old addresses of the restarted brokers.
    pub(super) async fn note_new_addresses(&mut self) {
        for node in self.roll.plan.in_state(RollState::Restarted) {
            if node.old_addresses.is_empty() {
                continue;
            }

            let current = self.roll.lookup(node.id).await;
            for &address in current.difference(&node.old_addresses) {
                self.new_addresses
                    .entry((node.id, address))
                    .or_insert_with(Instant::now);
            }
        }
    }

    /// Gives clients time to find the brokers that have a new address.
    pub(super) async fn wait_for_address_caches(
        &mut self,
        brokers: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        // The host of a broker that was down when the run began has only now become known.
        self.note_new_addresses().await;

        let latest_move = self
            .new_addresses
            .iter()
            .map(|(&(id, _), seen_at)| (seen_at.elapsed(), id))
            .min();
        if let Some((elapsed, id)) = latest_move {
            let cache_time = self.roll.options.shorten(ADDRESS_CACHE_TIME);
            let deadline = Deadline::after(cache_time.saturating_sub(elapsed));

            while !deadline.is_over() {
                let left = klamm_net::seconds(deadline.left());
                let detail =
                    format!("clients may use the old address of broker {id} for another {left}");
                let wait = WaitReason::AddressCache.at(id, detail);
                self.keep_watch(wait, deadline).await?;
            }
        }

        // Clients now cache the new addresses, which the repair of a later crash can change again.
        self.new_addresses.clear();
        for &id in brokers {
            self.node_mut(id).old_addresses = self.roll.lookup(id).await;
        }
        Ok(())
    }
}
