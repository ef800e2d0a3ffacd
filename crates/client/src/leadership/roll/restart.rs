//! Takes the nodes of a step through [`RollPhase::Stopping`].

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{ExternalRestart, RollNode, RollPhase, RollState, Unverified};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::exit_proof::{Stop, Watch};
use super::run::{REPORT_INTERVAL, Run};
use super::{RestartError, RollEvent, RollPart, StopCause, WaitReason};
use crate::ClientError;
use crate::leadership::LeadershipError;

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Restarts the watched nodes together. A failure is returned once all commands have ended.
    pub(super) async fn restart<F>(
        &mut self,
        watches: Vec<Watch>,
        restart: &mut impl FnMut(&RollNode) -> F,
    ) -> Result<(), LeadershipError>
    where
        F: Future<Output = Result<(), RestartError>> + Send + 'static,
    {
        let step = self.record_request(&watches);
        self.advance(&step, RollPhase::Stopping)?;
        if self.roll.options.part != RollPart::Whole {
            // The fetch session stays open, so that the second half can recognize the old process.
            return Ok(());
        }
        self.emit(RollEvent::Restarting(step));
        let wait = self.roll.options.wait;
        let mut restarts = JoinSet::new();
        for mut watch in watches {
            let command = restart(self.node_mut(watch.node));
            restarts.spawn(async move { (watch.supervise(command, wait).await, watch) });
        }
        let mut result = Ok(());
        loop {
            match timeout(REPORT_INTERVAL, restarts.join_next()).await {
                Ok(None) => return result,
                Ok(Some(Ok((Ok(stop), watch)))) => {
                    result = result.and(self.record_exit(&watch, stop))
                }
                Ok(Some(Ok((Err(detail), watch)))) => {
                    result = result.and(Err(self.fail(watch.node, StopCause::Restart, detail)));
                    watch.close().await;
                }
                Ok(Some(Err(_))) => return Err(ClientError::Stopped.into()),
                Err(_) => {
                    let reason =
                        "the restart command has not returned, or klamm has not seen the node stop";
                    let node = self.roll.plan.in_state(RollState::Restarting).next();
                    let node = node.expect("a restart is running").id;
                    self.report(WaitReason::Restart.at(node, reason));
                }
            }
        }
    }

    /// Records what a later run must know if this one ends during the restart. Returns the step.
    fn record_request(&mut self, watches: &[Watch]) -> BTreeSet<BrokerId> {
        let now = self.unix_time_ms();
        let roll = &mut *self.roll;
        let followers = roll.select(|it| {
            let is_first = !it.is_touched() && watches.iter().any(|watch| watch.node == it.id);
            is_first && it.is_broker && roll.partitions_of(roll.latest_view(), it.id).is_empty()
        });
        let previous_step = roll.nodes().iter().filter_map(|it| it.step).max();
        let view = roll.views.view().unwrap_or(&self.view);
        // An earlier command that has not stopped the node within the limit never will.
        let is_outstanding =
            |at: &u64| Duration::from_millis(now.abs_diff(*at)) < roll.options.wait;
        for node in &mut roll.plan.nodes {
            let Some(watch) = watches.iter().find(|it| it.node == node.id) else {
                continue;
            };
            let is_interrupted = node.phase() == RollPhase::Stopping;
            let first = (node.requested_at_ms).filter(|at| is_interrupted && is_outstanding(at));
            let first = first.unwrap_or(now);
            node.requested_at_ms = Some(first);
            node.repeated_after_ms = now.abs_diff(first);
            node.step = Some(previous_step.unwrap_or_default().saturating_add(1));
            node.led_nothing |= followers.contains(&node.id);
            node.failure = None;
            node.is_reachable |= watch.is_reachable;
            node.old_session = watch.session();
            node.external =
                (roll.options.part != RollPart::Whole).then(|| ExternalRestart::new(node, view));
        }
        watches.iter().map(|it| it.node).collect()
    }

    /// Records that a node's process has ended.
    fn record_exit(&mut self, watch: &Watch, stop: Stop) -> Result<(), LeadershipError> {
        let id = watch.node;
        let node = self.node_mut(id);
        node.old_session = watch.session();
        if !stop.is_after_command {
            node.repeated_after_ms = 0;
        }
        let lacks_session = node.is_broker && watch.is_reachable && node.old_session.is_none();
        self.advance(&[id].into(), RollPhase::Starting)?;
        if lacks_session {
            let subject = format!("that broker {id} has a new process");
            let reason = "it kept no fetch session, so klamm only saw it disconnect and leave";
            self.emit(RollEvent::Inconclusive(Unverified::new(
                Some(id),
                subject,
                reason,
            )));
        }
        stop.disconnect.map_or(Ok(()), |error| {
            let detail = format!("{error}, but the node has stopped, as in a reboot");
            Err(self.fail(id, StopCause::Restart, detail))
        })
    }
}
