//! The last checks of a step: the listeners once more, and the caller's verification.
//!
//! They follow once each broker leads its preferred partitions, the cluster has settled again,
//! these partitions can commit, and their coordinators work.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use klamm_plan::{RollNode, RollState};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, timeout};

use super::run::{REPORT_INTERVAL, Run, SETTLE_INTERVAL, first};
use super::{RollEvent, StopCause, WaitReason};
use crate::leadership::LeadershipError;

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Takes `step` to [`RollPhase::Verified`](klamm_plan::RollPhase::Verified).
    pub(super) async fn verify<V>(
        &mut self,
        step: &BTreeSet<BrokerId>,
        verify: &mut impl FnMut(&RollNode) -> V,
    ) -> Result<(), LeadershipError>
    where
        V: Future<Output = Result<(), String>>,
    {
        let settled_at = Instant::now();
        let is_last = self.roll.plan.in_state(RollState::Pending).next().is_none();

        // No view shows whether a listener of an earlier step has broken since.
        let brokers = self
            .roll
            .select(|node| node.is_broker && (is_last || step.contains(&node.id)));
        self.check_listeners(brokers).await?;

        self.roll.locate_brokers(&self.view);
        for &id in step {
            let verification = verify(self.node(id));
            self.await_verification(id, verification).await?;
        }

        // After any other step, the check of the next stop reads the whole cluster.
        let needs_full_view = is_last && self.roll.views.is_partial();
        if needs_full_view {
            self.roll.views.reset();
        }
        if needs_full_view || settled_at.elapsed() >= SETTLE_INTERVAL {
            self.settle(first(step), Duration::ZERO).await?;
        }
        Ok(())
    }

    async fn await_verification(
        &mut self,
        node: BrokerId,
        verification: impl Future<Output = Result<(), String>>,
    ) -> Result<(), LeadershipError> {
        let wait = self.roll.options.wait;
        let running = format!("the verification of node {node} still runs");
        let mut verification = pin!(timeout(wait, verification));

        let result = loop {
            match timeout(REPORT_INTERVAL, &mut verification).await {
                Ok(result) => break result,
                Err(_) => self.report(WaitReason::Verification.at(node, &running)),
            }
        };

        let cause = match result {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(cause)) => cause,
            Err(_expired) => format!("{running} after {}", klamm_net::seconds(wait)),
        };
        Err(self.fail(node, StopCause::Verification, cause))
    }
}
