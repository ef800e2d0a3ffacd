//! The algorithm of a roll. [`next_action`] chooses, and [`Run::run_phases`] executes and saves.
//!
//! ```text
//! Waiting → Stopping → Starting → InSync → Compared → Tested → Leading → Verified
//!      Restart             AwaitSync  Compare     Test     Elect     Verify
//! ```
//!
//! Any failure ends the run, and `failure` then drains the broker. The next run repeats an
//! unconfirmed restart, and takes every other unverified node from `Starting` again.

use std::collections::BTreeSet;

use klamm_plan::RollPhase::{
    self, Compared, InSync, Leading, Starting, Stopping, Tested, Verified, Waiting,
};
use klamm_plan::{RollNode, RollPlan};
use klamm_protocol::BrokerId;

use super::exit_proof::Watch;
use super::run::Run;
use super::{RestartError, RollEvent, RollPart};
use crate::leadership::LeadershipError;

type Nodes = BTreeSet<BrokerId>;

#[derive(Debug, PartialEq, Eq)]
enum Action {
    /// Restarts a node that is down, which needs no check.
    Repair(BrokerId),
    /// Restarts the next nodes, once they can stop safely.
    Restart,
    AwaitSync(Nodes),
    Compare(Nodes),
    Test(Nodes),
    Elect(Nodes),
    Verify(Nodes),
    /// Restores the brokers that are still drained at the end.
    Restore,
}

/// Returns what a run does next, or `None` once it has finished.
fn next_action(plan: &RollPlan, down: &Nodes, part: RollPart) -> Option<Action> {
    let nodes_in = |phases: &[RollPhase]| {
        let nodes = plan.nodes.iter().filter(|it| phases.contains(&it.phase()));
        Some(Nodes::from_iter(nodes.map(|it| it.id))).filter(|it| !it.is_empty())
    };
    let to_restart = Vec::from_iter(plan.nodes.iter().filter(|it| match part {
        RollPart::Whole => it.phase() <= Stopping,
        RollPart::Before(id) => it.id == id && it.phase() == Waiting,
        RollPart::After(_) => false,
    }));

    // 1. Other nodes may be unable to get in sync while a node that awaits its correction is down.
    if let Some(node) = to_restart
        .iter()
        .find(|it| it.is_repeated() && down.contains(&it.id))
    {
        return Some(Action::Repair(node.id));
    }
    if let RollPart::Before(_) = part {
        return (!to_restart.is_empty()).then_some(Action::Restart);
    }
    // 2. The restarted nodes pass their checks before another node stops.
    if let Some(nodes) = nodes_in(&[Starting]) {
        return Some(Action::AwaitSync(nodes));
    }
    if let Some(nodes) = nodes_in(&[InSync]) {
        return Some(Action::Compare(nodes));
    }
    if let Some(nodes) = nodes_in(&[Compared]) {
        return Some(Action::Test(nodes));
    }
    if nodes_in(&[Tested]).is_some() {
        // The latest repair may have let the earlier brokers into further ISRs.
        return nodes_in(&[Tested, Leading]).map(Action::Elect);
    }
    // 3. A test of the whole cluster would fail while a node still has a bad change.
    let is_deferred = to_restart.iter().any(|it| it.awaits_repair());
    if !is_deferred && let Some(nodes) = nodes_in(&[Leading]) {
        return Some(Action::Verify(nodes));
    }
    // 4. The next step begins, or the roll ends.
    if !to_restart.is_empty() {
        return Some(Action::Restart);
    }
    let is_complete = plan.nodes.iter().all(|it| it.phase() == Verified);
    (is_complete && !plan.drained().is_empty()).then_some(Action::Restore)
}

/// What an [`Action`] has established.
enum Effect {
    MayStop(Vec<Watch>),
    Reached(Nodes, RollPhase),
    NoNewPhase,
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    pub(super) async fn run_phases<F, V>(
        &mut self,
        restart: &mut impl FnMut(&RollNode) -> F,
        verify: &mut impl FnMut(&RollNode) -> V,
    ) -> Result<(), LeadershipError>
    where
        F: Future<Output = Result<(), RestartError>> + Send + 'static,
        V: Future<Output = Result<(), String>>,
    {
        self.save()?;
        let mut failures = self.monitor.failures();
        while let Some(action) = next_action(&self.roll.plan, &self.down, self.roll.options.part) {
            // A failure interrupts everything except a restart, whose result must be recorded.
            let effect = tokio::select! {
                biased;
                _ = failures.wait_for(|it| !it.is_empty()) => Effect::NoNewPhase,
                effect = Box::pin(self.perform(action, verify)) => effect?,
            };
            self.require_no_failure()?;
            let result = match effect {
                Effect::MayStop(watches) => self.restart(watches, restart).await,
                Effect::Reached(nodes, phase) => self.advance(&nodes, phase),
                Effect::NoNewPhase => Ok(()),
            };
            result.and(self.require_no_failure())?;
        }
        Ok(())
    }

    async fn perform<V>(
        &mut self,
        action: Action,
        verify: &mut impl FnMut(&RollNode) -> V,
    ) -> Result<Effect, LeadershipError>
    where
        V: Future<Output = Result<(), String>>,
    {
        Ok(match action {
            Action::Repair(id) => match self.watch_if_down(id).await? {
                Some(watch) => Effect::MayStop(vec![watch]),
                None => Effect::NoNewPhase,
            },
            Action::Restart => Effect::MayStop(self.wait_for_safe_stop().await?),
            Action::AwaitSync(nodes) => {
                self.await_sync(&nodes).await?;
                Effect::Reached(nodes, InSync)
            }
            Action::Compare(nodes) => {
                self.compare(&nodes).await?;
                Effect::Reached(nodes, Compared)
            }
            Action::Test(nodes) => {
                self.test(&nodes).await?;
                Effect::Reached(nodes, Tested)
            }
            Action::Elect(nodes) => {
                self.return_leadership(&nodes).await?;
                Effect::Reached(nodes, Leading)
            }
            Action::Verify(nodes) => {
                self.verify(&nodes, verify).await?;
                Effect::Reached(nodes, Verified)
            }
            Action::Restore => {
                self.restore_remaining().await?;
                Effect::NoNewPhase
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;

    use klamm_plan::{Cluster, View};

    use super::*;

    fn view() -> View {
        let mut cluster = Cluster::new("test");
        cluster
            .brokers
            .extend((1..=3).map(|id| (BrokerId(id), None)));
        View::new(cluster)
    }

    /// A roll that has restarted all three brokers, of which some have `failed`.
    fn stopped(failed: &[i32]) -> RollPlan {
        let mut plan = RollPlan::new(&view(), &[].into(), false, None).unwrap();
        for node in &mut plan.nodes {
            node.requested_at_ms = Some(1);
            node.enter(Verified);
            if failed.contains(&node.id.0) {
                node.fail("crash".to_owned());
            }
        }
        plan
    }

    /// Lists the restarts, tests and verifications of a run in which every action succeeds.
    fn trace(mut plan: RollPlan, down: &Nodes) -> String {
        let mut trace = Vec::new();
        while let Some(action) = next_action(&plan, down, RollPart::Whole) {
            let next_step = plan.next_step(&view(), None, NonZeroUsize::MIN);
            let (name, nodes, phase) = match action {
                Action::Repair(id) => (Some("repair"), [id].into(), Starting),
                Action::Restart => (Some("restart"), next_step, Starting),
                Action::AwaitSync(nodes) => (None, nodes, InSync),
                Action::Compare(nodes) => (None, nodes, Compared),
                Action::Test(nodes) => (Some("test"), nodes, Tested),
                Action::Elect(nodes) => (None, nodes, Leading),
                Action::Verify(nodes) => (Some("verify"), nodes, Verified),
                Action::Restore => panic!("no broker is drained"),
            };
            let ids = String::from_iter(nodes.iter().map(|id| format!(" {id}")));
            trace.extend(name.map(|name| format!("{name}{ids}")));
            for node in plan.nodes.iter_mut().filter(|it| nodes.contains(&it.id)) {
                node.enter(phase);
            }
        }
        trace.join(", ")
    }

    #[test]
    fn correction_defers_verification_only_for_a_failed_node() {
        let mut plan = stopped(&[2, 3]);
        (1..=3).for_each(|id| plan.repeat(BrokerId(id)).unwrap());
        assert_eq!(
            trace(plan, &[].into()),
            "restart 2, test 2, restart 3, test 3, verify 2 3, restart 1, test 1, verify 1"
        );
    }

    #[test]
    fn revert_is_verified_at_its_end() {
        let mut plan = stopped(&[3]);
        (1..=3).for_each(|id| plan.revert(BrokerId(id)).unwrap());
        assert_eq!(
            trace(RollPlan::from_json(&plan.to_json()).unwrap(), &[].into()),
            "restart 3, test 3, restart 1, test 1, restart 2, test 2, verify 1 2 3"
        );
    }

    #[test]
    fn repair_precedes_the_checks_of_other_nodes() {
        let mut plan = stopped(&[1, 2]);
        plan.repeat(BrokerId(2)).unwrap();
        assert_eq!(
            trace(plan, &[BrokerId(2)].into()),
            "repair 2, test 1 2, verify 1 2"
        );
    }
}
