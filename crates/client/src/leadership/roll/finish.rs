//! The second half of a step: checks the new processes, and returns their leadership.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use klamm_plan::{RollNode, RollState, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, timeout};

use super::exit_proof::{Mark, Probe, connect};
use super::run::{REPORT_INTERVAL, Run, SETTLE_INTERVAL};
use super::{RollEvent, StopCause, WaitReason};
use crate::leadership::{LeadershipError, Poller};
use crate::retry::Deadline;

/// How long clients may use a host's old addresses. Java caches them for 30 s, and so may the name
/// server in front of it.
const ADDRESS_CACHE_TIME: Duration = Duration::from_secs(60);

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Takes the restarted nodes to [`RollState::Finished`], once no repeated restart is pending.
    pub(super) async fn finish_restarted<V>(
        &mut self,
        verify: &mut impl FnMut(&RollNode) -> V,
    ) -> Result<(), LeadershipError>
    where
        V: Future<Output = Result<(), String>>,
    {
        let nodes = Vec::from_iter(self.roll.plan.in_state(RollState::Restarted).cloned());
        let Some(first) = nodes.first().map(|node| node.id) else {
            return Ok(());
        };
        let mut view = self.wait_for_start(&nodes).await?;
        let brokers = BTreeSet::from_iter(nodes.iter().filter(|it| it.is_broker).map(|it| it.id));
        if !brokers.is_empty() {
            self.roll.locate_brokers(&view);
            for node in &nodes {
                self.require_new_process(node).await?;
            }
            view = self.wait_for_address_caches(view, &brokers).await?;
        }
        for node in nodes.iter().filter(|it| it.is_controller) {
            view = self.check_voter_listeners(view, node.id).await?;
        }
        if !brokers.is_empty() {
            self.return_leadership(view, &brokers).await?;
            // Some faults appear only once the broker serves clients.
            view = self.settle(first, self.roll.options.settle).await?;
        }
        // A test of the whole cluster fails until the last node has its correction or revert.
        if self.roll.nodes().iter().any(RollNode::is_repeat_pending) {
            return Ok(());
        }
        let settled_at = Instant::now();
        let is_last = self.roll.plan.in_state(RollState::Pending).next().is_none();
        // No view shows whether a listener of an earlier step has broken since.
        let earlier = self
            .roll
            .nodes()
            .iter()
            .filter(|it| is_last && it.is_broker);
        let checked = earlier.map(|it| it.id).chain(brokers).collect();
        self.check_listeners(&view, checked).await?;
        self.roll.locate_brokers(&view);
        for node in &nodes {
            let verification = verify(self.node_mut(node.id));
            self.verify(node.id, verification).await?;
        }
        // After any other step, the check of the next stop reads the whole cluster.
        let reads_all = is_last && self.roll.views.is_partial();
        if reads_all {
            self.roll.views.reset();
        }
        if reads_all || settled_at.elapsed() >= SETTLE_INTERVAL {
            self.settle(first, Duration::ZERO).await?;
        }
        let now = self.unix_time_ms();
        for node in &nodes {
            let node = self.node_mut(node.id);
            (node.state, node.failure) = (RollState::Finished, None);
            node.finished_at_ms = Some(now);
        }
        self.save()?;
        let finished = nodes.iter().map(|node| RollEvent::Finished(node.id));
        finished.for_each(&mut self.notify);
        Ok(())
    }

    /// Waits until the new processes are in sync, and the cluster is stable.
    async fn wait_for_start(&mut self, nodes: &[RollNode]) -> Result<View, LeadershipError> {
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
        let view = self.settle(nodes[0].id, settle).await?;
        for node in nodes {
            self.node_mut(node.id).repeated_after_ms = 0;
            self.monitor.connect(self.roll, node);
        }
        Ok(view)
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
                Mark::Found => {
                    self.node_mut(id).state = RollState::Restarting;
                    let detail = format!("broker {id} has returned with its old process");
                    return Err(self.fail(id, StopCause::Restart, detail));
                }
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

    /// Gives clients time to find the brokers that have a new address. Returns the latest view.
    async fn wait_for_address_caches(
        &mut self,
        mut view: View,
        brokers: &BTreeSet<BrokerId>,
    ) -> Result<View, LeadershipError> {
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
            view = self.keep_watch(wait, deadline).await?;
        }
        // Clients now cache the new addresses, which the repair of a later crash can change again.
        self.new_addresses.clear();
        for &id in brokers {
            self.node_mut(id).old_addresses = self.roll.lookup(id).await;
        }
        Ok(view)
    }

    async fn verify(
        &mut self,
        node: BrokerId,
        verification: impl Future<Output = Result<(), String>>,
    ) -> Result<(), LeadershipError> {
        let wait = self.roll.options.wait;
        let running = format!("the verification of node {node} still runs");
        let mut verification = pin!(timeout(wait, verification));
        let cause = loop {
            match timeout(REPORT_INTERVAL, &mut verification).await {
                Ok(Ok(Ok(()))) => return Ok(()),
                Ok(Ok(Err(cause))) => break cause,
                Ok(Err(_)) => break format!("{running} after {}", klamm_net::seconds(wait)),
                Err(_) => self.report(WaitReason::Verification.at(node, &running)),
            }
        };
        Err(self.fail(node, StopCause::Verification, cause))
    }
}
