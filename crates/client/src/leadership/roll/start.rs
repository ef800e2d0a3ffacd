//! Waits until restarted nodes have new processes that are in sync, and that clients can find.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{RollNode, RollPhase, RollState, Unverified};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use super::exit_proof::{Mark, Probe, connect};
use super::run::Run;
use super::{RollEvent, StopCause, WaitReason};
use crate::leadership::{LeadershipError, Poller};
use crate::retry::Deadline;

/// How long clients may use a host's old addresses. Java caches them for 30 s, and so may the name
/// server in front of it.
const ADDRESS_CACHE_TIME: Duration = Duration::from_secs(60);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Takes `step` to [`RollPhase::InSync`].
    pub(super) async fn await_sync(
        &mut self,
        step: &BTreeSet<BrokerId>,
    ) -> Result<(), LeadershipError> {
        let nodes = Vec::from_iter(
            step.iter()
                .filter_map(|&id| self.roll.plan.node(id).cloned()),
        );
        self.wait_for_start(&nodes).await?;
        self.roll.locate_brokers(&self.view);
        if nodes.iter().any(|it| it.external.is_some()) {
            self.preview(&self.view.clone(), |_| true).await?;
        }
        for node in &nodes {
            self.require_new_process(node).await?;
            self.corroborate_external_restart(node)?;
        }
        Ok(())
    }

    /// Waits until the new processes are in sync, and the cluster is stable.
    async fn wait_for_start(&mut self, nodes: &[RollNode]) -> Result<(), LeadershipError> {
        for node in nodes
            .iter()
            .filter(|it| it.is_broker && it.repeated_after_ms == 0)
        {
            self.monitor.connect(self.roll, node);
        }
        let mut poller = Poller::new(self.roll.options.wait);
        // A controller that is shutting down closes its listener before it leaves the quorum.
        for node in nodes.iter().filter(|it| it.is_reachable && !it.is_broker) {
            while let Some(address) = self.roll.addresses.get(&node.id)
                && let Err(error) = connect(self.roll.admin, address).await
            {
                let detail = format!("failed to connect to controller {}: {error}", node.id);
                self.retry(&mut poller, WaitReason::NotInSync.at(node.id, detail))
                    .await?;
                // Its address may have changed. The quorum can be without a leader for a moment.
                let _ = self.roll.locate_voters().await;
            }
        }
        let repeated = nodes.iter().map(|node| node.repeated_after_ms).max();
        let repeated = Duration::from_millis(repeated.unwrap_or_default());
        let settle = self.roll.options.settle.saturating_add(repeated);
        self.settle(nodes[0].id, settle).await?;
        for node in nodes {
            self.node_mut(node.id).repeated_after_ms = 0;
            self.monitor.connect(self.roll, node);
        }
        Ok(())
    }

    /// Fails if the fetch session of the old process has survived, as after a mere pause.
    async fn require_new_process(&mut self, node: &RollNode) -> Result<(), LeadershipError> {
        let (id, mut poller) = (node.id, Poller::new(self.roll.options.wait));
        while node.old_session.is_some()
            && let address = self.roll.addresses.get(&id).filter(|_| node.is_reachable)
            && let Some(mut probe) =
                Probe::new(self.roll.admin, id, address, node.old_session).await
        {
            match probe.poll().await {
                Mark::Lost => break,
                Mark::Found => return Err(self.reject_old_process(node)),
                Mark::Unreachable | Mark::Unknown => {
                    let detail = format!("broker {id} does not serve Fetch requests");
                    self.retry(&mut poller, WaitReason::NotInSync.at(id, detail))
                        .await?;
                }
            }
        }
        self.node_mut(id).old_session = None;
        Ok(())
    }

    fn reject_old_process(&mut self, node: &RollNode) -> LeadershipError {
        let id = node.id;
        self.node_mut(id).enter(RollPhase::Stopping);
        let detail = match node.external {
            Some(_) => format!("broker {id} still runs its old process, so it has not restarted"),
            None => format!("broker {id} has returned with its old process"),
        };
        self.fail(id, StopCause::Restart, detail)
    }

    /// A full cache evicts an idle fetch session, so its loss alone does not prove a restart that
    /// nothing has watched. The cluster must have lost the broker too, or a setting have changed.
    fn corroborate_external_restart(&mut self, node: &RollNode) -> Result<(), LeadershipError> {
        let Some(before) = &node.external else {
            return Ok(());
        };
        let was_down = before.was_down || node.is_down(&self.roll.view);
        if !was_down && before.has_old_epochs(&self.view) {
            return Err(self.reject_old_process(node));
        }
        let has_changed = self.previews.get(&node.id) == Some(&true);
        if !was_down && !has_changed && !before.has_new_epochs(&self.view) {
            let subject = format!("that node {} has a new process", node.id);
            let reason = match node.old_session {
                Some(_) => "its fetch session is gone, but no leader epoch confirms the restart",
                None => "klamm has no fetch session by which to recognize the old one",
            };
            let note = Unverified::new(Some(node.id), subject, reason);
            self.emit(RollEvent::Inconclusive(note));
        }
        self.node_mut(node.id).external = None;
        Ok(())
    }

    /// Starts the time for which clients may cache the old addresses of the restarted brokers.
    pub(super) async fn note_new_addresses(&mut self) {
        let restarted = self.roll.plan.in_state(RollState::Restarted);
        for node in restarted.filter(|it| !it.old_addresses.is_empty()) {
            for &address in self
                .roll
                .lookup(node.id)
                .await
                .difference(&node.old_addresses)
            {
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
        let moved = self.new_addresses.iter();
        let moved = moved
            .map(|(&(id, _), seen_at)| (seen_at.elapsed(), id))
            .min();
        let (elapsed, moved) = moved.unzip();
        let cache_time = self.roll.options.shorten(ADDRESS_CACHE_TIME);
        let deadline = Deadline::after(cache_time.saturating_sub(elapsed.unwrap_or_default()));
        while let Some(id) = moved.filter(|_| !deadline.is_over()) {
            let left = klamm_net::seconds(deadline.left());
            let detail =
                format!("clients may use the old address of broker {id} for another {left}");
            let wait = WaitReason::AddressCache.at(id, detail);
            self.keep_watch(wait, deadline).await?;
        }
        // Clients now cache the new addresses, which the repair of a later crash can change again.
        self.new_addresses.clear();
        for &id in brokers {
            self.node_mut(id).old_addresses = self.roll.lookup(id).await;
        }
        Ok(())
    }
}
