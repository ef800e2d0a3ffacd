//! The algorithm of a roll. [`next_action`] chooses, and [`Run::run_phases`] executes and saves.
//!
//! ```text
//! Waiting → Stopping → Starting → InSync → Compared → Tested → Leading → Verified
//!      Restart             AwaitSync  Compare     Test     Elect     Verify
//! ```
//!
//! Any failure ends the run. If it is attributed to a broker, `failure` then drains that broker.
//!
//! # After an interruption
//!
//! Each phase is saved before its next action begins, and each drain before its first request. A
//! run that is killed or cancelled undoes nothing, and drains no failed broker. The next run
//! continues from the saved phase of each node:
//!
//! - **`Waiting`:** No restart is outstanding, so the run chooses the next step anew. A broker that
//!   is already drained stays so until its `Test` and `Elect`, or until the final `Restore`.
//! - **`Stopping`:** The restart command may or may not have run. The run calls it again, even if
//!   the node has restarted meanwhile, and before that of any running node in `Waiting`. It first
//!   finishes the checks of the restarted nodes, and waits until the node runs and can stop safely.
//!   If the node stays down, that wait expires. Only a correction or a revert restarts a node that
//!   is down, at once and without a check of the stop: that is `Repair`.
//! - **`Starting` to `Leading`:** The old process has ended, so the node is not restarted again.
//!   [`Run::new`] returns it to `Starting`, and it repeats every check, including the trial. If
//!   `AwaitSync` finds the old process after all, the run fails and leaves the node in `Stopping`.
//! - **`Verified`:** The node is neither restarted nor tested again, but each wait requires it to
//!   be in sync. If it fails, the run ends and leaves it in `Starting`. It also returns there if it
//!   has a risky change that the options of this run do not accept.
//!
//! The next run also drains a broker in `Starting` to `Leading` that leads and serves no follower,
//! as after an interrupted trial. That takes one stalled follower before `Tested`, and two from
//! then on.
//!
//! The options of the next run can change a saved phase before any of this applies. `again` and
//! [`RollPart::Before`] return a node to `Waiting`, for a correction or a revert.
//! [`RollPart::After`] moves it from `Stopping` to `Starting`, because the caller has restarted it.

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
    /// Applies a correction or a revert to a node that is down. Its restart stops nothing, so it
    /// needs no check.
    Repair(BrokerId),
    /// Restarts the next nodes, once they can stop safely.
    Restart,
    /// Waits until the new processes are in sync, and the cluster has settled.
    AwaitSync(Nodes),
    /// Compares the nodes' settings with their baselines.
    Compare(Nodes),
    /// Probes the listeners, and gives each broker its trial as a leader.
    Test(Nodes),
    /// Restores the brokers' drains, and runs their preferred leader elections.
    Elect(Nodes),
    /// Probes the listeners again, and runs the caller's verification.
    Verify(Nodes),
    /// Restores the brokers that are still drained at the end. This ends the run.
    Restore,
}

/// Returns what a run does next, or `None` once it has finished.
fn next_action(plan: &RollPlan, down: &Nodes, part: RollPart) -> Option<Action> {
    let to_restart = nodes_to_restart(plan, part);

    // 1. Other nodes may be unable to get in sync while a node that awaits its correction is down.
    let needs_repair = |node: &RollNode| node.is_repeated() && down.contains(&node.id);
    if let Some(node) = to_restart.iter().find(|node| needs_repair(node)) {
        return Some(Action::Repair(node.id));
    }

    // The first half of a step ends at `Stopping`, and leaves all checks to the second.
    if let RollPart::Before(_) = part {
        return (!to_restart.is_empty()).then_some(Action::Restart);
    }

    // 2. The restarted nodes pass their checks before another node stops.
    if let Some(nodes) = nodes_in(plan, &[Starting]) {
        return Some(Action::AwaitSync(nodes));
    }
    if let Some(nodes) = nodes_in(plan, &[InSync]) {
        return Some(Action::Compare(nodes));
    }
    if let Some(nodes) = nodes_in(plan, &[Compared]) {
        return Some(Action::Test(nodes));
    }
    if nodes_in(plan, &[Tested]).is_some() {
        // The latest repair may have let the earlier brokers into further ISRs.
        return nodes_in(plan, &[Tested, Leading]).map(Action::Elect);
    }

    // 3. The caller's verification may test the whole cluster, and would then fail while a node
    // still has a bad change. An unverified node may be the cause of another node's failure.
    let may_be_bad =
        |node: &&RollNode| node.awaits_repair() || node.is_repeat_pending() && !node.was_verified();
    let is_verification_deferred = to_restart.iter().any(may_be_bad);
    if !is_verification_deferred && let Some(nodes) = nodes_in(plan, &[Leading]) {
        return Some(Action::Verify(nodes));
    }

    // 4. The next step begins, or the roll ends.
    if !to_restart.is_empty() {
        return Some(Action::Restart);
    }

    let is_complete = plan.nodes.iter().all(|node| node.phase() == Verified);
    (is_complete && !plan.drained().is_empty()).then_some(Action::Restore)
}

/// Returns the nodes whose restart this run has yet to request.
fn nodes_to_restart(plan: &RollPlan, part: RollPart) -> Vec<&RollNode> {
    let needs_restart = |node: &&RollNode| match part {
        // A node is in `Stopping` here only if an earlier run has not confirmed its restart.
        RollPart::Whole => matches!(node.phase(), Waiting | Stopping),
        RollPart::Before(id) => node.id == id && node.phase() == Waiting,
        RollPart::After(_) => false,
    };

    plan.nodes.iter().filter(needs_restart).collect()
}

/// Returns the nodes that are in one of the `phases`, unless there are none.
fn nodes_in(plan: &RollPlan, phases: &[RollPhase]) -> Option<Nodes> {
    let nodes: Nodes = plan
        .nodes
        .iter()
        .filter(|node| phases.contains(&node.phase()))
        .map(|node| node.id)
        .collect();

    (!nodes.is_empty()).then_some(nodes)
}

/// What an [`Action`] has established.
enum Effect {
    /// The watched nodes can be restarted now.
    MayStop(Vec<Watch>),
    /// The nodes have reached this phase, which has yet to be saved.
    Reached(Nodes, RollPhase),
    NoNewPhase,
    /// The run has restored everything that it can.
    Restored,
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Performs actions until none remains, or until the first error.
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
                _ = failures.wait_for(|failed| !failed.is_empty()) => Effect::NoNewPhase,
                effect = Box::pin(self.perform(action, verify)) => effect?,
            };
            self.require_no_failure()?;

            let result = match effect {
                Effect::MayStop(watches) => self.restart(watches, restart).await,
                Effect::Reached(nodes, phase) => self.advance(&nodes, phase),
                Effect::NoNewPhase => Ok(()),
                Effect::Restored => break,
            };

            // A node's failure is recorded even if another error ends the run.
            let monitored = self.require_no_failure();
            result?;
            monitored?;
        }

        // The caller of half a step must be able to continue with its next node.
        match self.roll.gaps.first() {
            Some(gap) if self.roll.options.part == RollPart::Whole => {
                let what = "all nodes have restarted, but some partitions were not restored";
                Err(self.stop_for_gaps(gap.broker, what))
            }
            _ => Ok(()),
        }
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
                Effect::Restored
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
            let next_step = plan.next_step(&view(), &view().cluster, None, NonZeroUsize::MIN);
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
            let ids: String = nodes.iter().map(|id| format!(" {id}")).collect();
            trace.extend(name.map(|name| format!("{name}{ids}")));
            for node in plan
                .nodes
                .iter_mut()
                .filter(|node| nodes.contains(&node.id))
            {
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
