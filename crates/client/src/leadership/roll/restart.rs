//! Takes the nodes of a step through [`RollPhase::Stopping`].
//!
//! A node enters that phase before its restart command is called. It leaves it only once the
//! command has returned and the old process has ended. If the run ends between the two saves, the
//! next run calls the command again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{ExternalRestart, RollNode, RollPhase, RollState, Subject};
use klamm_protocol::BrokerId;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::exit_proof::{Stop, Watch};
use super::run::{REPORT_INTERVAL, Run};
use super::{RestartError, RollEvent, RollPart, StopCause, Topics, WaitReason};
use crate::ClientError;
use crate::leadership::LeadershipError;

/// The time within which a broker that a failed command has signalled leaves its ISRs.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(5);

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
        let original_sessions: BTreeMap<_, _> = watches
            .iter()
            .filter_map(|watch| Some((watch.node, original_session(self.node(watch.node), watch)?)))
            .collect();
        let step = self.record_request(&watches);
        self.advance(&step, RollPhase::Stopping)?;

        // The caller restarts the node itself. The fetch session stays open, so that the second
        // half can recognize the old process.
        if self.roll.options.part != RollPart::Whole {
            return Ok(());
        }

        self.emit(RollEvent::Restarting(step));
        let wait = self.roll.options.wait;
        let mut restarts = JoinSet::new();
        for mut watch in watches {
            let command = restart(self.node(watch.node));
            restarts.spawn(async move {
                let mut has_returned = false;
                let command = async {
                    let result = command.await;
                    has_returned = true;
                    result
                };
                (watch.supervise(command, wait).await, watch, has_returned)
            });
        }

        let mut result = Ok(());
        loop {
            let Ok(joined) = timeout(REPORT_INTERVAL, restarts.join_next()).await else {
                self.report_running_restart();
                continue;
            };
            let (exit, mut watch, has_returned) = match joined {
                Some(Ok(supervised)) => supervised,
                Some(Err(_)) => return Err(ClientError::Stopped.into()),
                None => return result,
            };

            let recorded = match exit {
                Ok(stop) => self.record_exit(&watch, stop),
                Err(detail) => {
                    let error = self.fail(watch.node, StopCause::Restart, detail);

                    // A command that has not returned may still restart the node.
                    if has_returned
                        && let Some(&session) = original_sessions.get(&watch.node)
                        && self.keeps_running(&mut watch, session).await
                    {
                        // The open session lets the next run prove the same.
                        self.roll.not_restarted.insert(watch.node);
                    } else {
                        watch.close().await;
                    }
                    Err(error)
                }
            };
            result = result.and(recorded);
        }
    }

    /// Whether the process with this fetch `session` still runs, and is not shutting down. A broker
    /// serves Fetch throughout its controlled shutdown, but leaves its ISRs first.
    async fn keeps_running(&mut self, watch: &mut Watch, session: i32) -> bool {
        sleep(SHUTDOWN_DELAY).await;

        let id = watch.node;
        let is_in_sync = self.read(id, Topics::Checked).await.is_ok_and(|view| {
            let has_left_isr = view.cluster.partitions().any(|(.., partition)| {
                partition.replicas.contains(&id) && !partition.reported_isr.contains(&id)
            });
            view.brokers.contains_key(&id) && !has_left_isr
        });
        is_in_sync && watch.finds_session(session).await
    }

    fn report_running_restart(&mut self) {
        let node = self.roll.plan.in_state(RollState::Restarting).next();
        let id = node.expect("a restart is running").id;

        let reason = "the restart command has not returned, or klamm has not seen the node stop";
        self.report(WaitReason::Restart.at(id, reason));
    }

    /// Records what a later run must know if this one ends during the restart. Returns the step.
    fn record_request(&mut self, watches: &[Watch]) -> BTreeSet<BrokerId> {
        let now_ms = self.unix_time_ms();
        let roll = &mut *self.roll;
        let step: BTreeSet<_> = watches.iter().map(|watch| watch.node).collect();

        let step_number = roll.plan.latest_step().saturating_add(1);
        let only_followers = roll.select(|node| {
            let is_first_restart = step.contains(&node.id) && !node.is_touched();
            is_first_restart
                && node.is_broker
                && roll.partitions_of(roll.latest_view(), node.id).is_empty()
        });

        // The caller has accepted what these brokers lack so far. Any later record is the restart's.
        for &id in step.intersection(&roll.options.forced_brokers) {
            if !roll.is_touched(id) {
                roll.plan.refusals.confirm_copy(id);
            }
        }

        let is_external = roll.options.part != RollPart::Whole;
        let view = roll.views.view().unwrap_or(&self.view);

        for node in &mut roll.plan.nodes {
            let Some(watch) = watches.iter().find(|watch| watch.node == node.id) else {
                continue;
            };

            let first_request_ms =
                outstanding_request_ms(node, now_ms, roll.options.wait).unwrap_or(now_ms);
            node.requested_at_ms = Some(first_request_ms);
            node.repeated_after_ms = now_ms.abs_diff(first_request_ms);

            node.step = Some(step_number);
            node.led_nothing |= only_followers.contains(&node.id);
            node.had_replicas |= view
                .cluster
                .partitions()
                .any(|(.., partition)| partition.replicas.contains(&node.id));
            node.failure = None;
            node.is_reachable |= watch.is_reachable;
            node.old_session = watch.session();
            node.external = is_external.then(|| ExternalRestart::new(node, view));
        }

        step
    }

    /// Records that a node's process has ended.
    fn record_exit(&mut self, watch: &Watch, stop: Stop) -> Result<(), LeadershipError> {
        let id = watch.node;
        let node = self.node_mut(id);
        node.old_session = watch.session();
        // Only a command that returns before the node stops can leave a second stop outstanding.
        if !stop.is_after_command {
            node.repeated_after_ms = 0;
        }

        let lacks_session = node.is_broker && watch.is_reachable && node.old_session.is_none();
        self.advance(&[id].into(), RollPhase::Starting)?;

        if lacks_session {
            let subject = Subject::NewBrokerProcess(id);
            let reason = "it kept no fetch session, so klamm only saw it disconnect and leave";
            self.note(id, subject, reason);
        }

        // The run ends, but the node is in `Starting`, so the next run does not restart it again.
        if let Some(error) = stop.disconnect {
            let detail = format!("{error}, but the node has stopped, as in a reboot");
            return Err(self.fail(id, StopCause::Restart, detail));
        }
        Ok(())
    }
}

/// Returns the fetch session that marks the process which `node` ran before the roll. After a failed
/// command, the recorded session is still open only if it marks that process.
fn original_session(node: &RollNode, watch: &Watch) -> Option<i32> {
    if !node.is_touched() {
        return watch.session();
    }

    let has_only_failed = node.failure.is_some() && !node.is_repeated();
    node.old_session.filter(|_| has_only_failed)
}

/// Returns when an earlier run requested a restart of `node` that may still take effect.
fn outstanding_request_ms(node: &RollNode, now_ms: u64, wait: Duration) -> Option<u64> {
    if node.phase() != RollPhase::Stopping {
        return None;
    }

    // An earlier command that has not stopped the node within the limit never will.
    let requested_at_ms = node.requested_at_ms?;
    let age = Duration::from_millis(now_ms.abs_diff(requested_at_ms));
    (age < wait).then_some(requested_at_ms)
}
