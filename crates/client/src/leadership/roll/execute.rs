//! Executes a roll's drains and elections, and decides whether an incomplete one is retried.
//!
//! It is retried until the wait expires, unless a permission, a policy or a missing API rules it
//! out.

use std::time::Duration;

use klamm_plan::{Obstacle, Operation, Plan, PlanError, RollNode, Step, Unverified, View};
use klamm_protocol::ErrorCode;
use tokio::time::Instant;

use super::run::{Run, first};
use super::{RollEvent, StopCause};
use crate::error::is_authorization;
use crate::leadership::admission::{Terms, incoming_of};
use crate::leadership::{
    AdmissionResult, Event, ExecuteOptions, Execution, Executor, LeadershipError, Outcome,
};
use crate::{ClientError, ElectLeadersError, TopicPartition};

/// Why a plan is executed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Move,
    /// The election of a trial. No view follows it, because the trial's requests would wait behind
    /// that view's, for longer than the ISR may last.
    Trial,
}

/// Why leadership has not moved.
pub(super) enum Setback {
    /// Another attempt may succeed.
    Retry(String),
    Stop(LeadershipError),
}

impl<E: Into<LeadershipError>> From<E> for Setback {
    fn from(error: E) -> Self {
        let error = error.into();
        if is_permanent(&error) {
            Self::Stop(error)
        } else {
            Self::Retry(error.to_string())
        }
    }
}

/// Whether another attempt would fail in the same way. Each attempt plans its moves from a new view,
/// so an error about the state of a broker or a partition is not permanent.
fn is_permanent(error: &LeadershipError) -> bool {
    match error {
        LeadershipError::Client(cause)
        | LeadershipError::Election(ElectLeadersError::Call { cause, .. }) => match cause {
            ClientError::Unsupported { .. } | ClientError::Stopped => true,
            cause => cause.code().is_some_and(is_refusal),
        },
        LeadershipError::Election(ElectLeadersError::Partition { error, .. }) => {
            is_refusal(error.code)
        }
        LeadershipError::Election(ElectLeadersError::NotAuthorized { .. })
        | LeadershipError::Plan(PlanError::ForeignCluster { .. } | PlanError::Unrestored(_))
        | LeadershipError::Platform(_)
        | LeadershipError::Journal(_)
        | LeadershipError::Roll { .. } => true,
        // Another attempt would find no move to make, and would not see the stall.
        LeadershipError::Stalled { .. } => true,
        _ => false,
    }
}

/// Whether the controller refuses such a request, whatever the state of the partition.
fn is_refusal(code: ErrorCode) -> bool {
    is_authorization(code)
        || matches!(
            code,
            ErrorCode::INVALID_REQUEST
                | ErrorCode::POLICY_VIOLATION
                | ErrorCode::UNSUPPORTED_VERSION
        )
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Executes a plan on a `view` that has just been read.
    pub(super) async fn execute(
        &mut self,
        plan: Plan,
        view: View,
        purpose: Purpose,
    ) -> Result<(), Setback> {
        if plan.moves().is_empty() {
            return Ok(());
        }
        let drained = match plan.operation() {
            Operation::Drain(brokers) if !plan.is_restore() => Some(first(brokers)),
            _ => None,
        };
        let steps = plan.moves().iter().map(|it| plan.step(it, &view.cluster));
        let total = steps
            .filter(|it| matches!(it, Step::Change { elect: true, .. }))
            .count();
        let read_at = Instant::now().into_std();
        if purpose == Purpose::Move {
            self.screen(&view, &incoming_of(&plan, &view), drained)
                .await?;
        }
        let mut executor = Executor::with_view(self.roll.admin, plan, view, read_at);
        let mut terms = Terms {
            checks_result: purpose == Purpose::Move,
            ..Default::default()
        };
        if let Some(id) = drained {
            // A successor with the same change is no worse, and must not block the repair of both.
            let repeated = self.roll.select(RollNode::is_repeat_pending);
            if repeated.contains(&id) {
                terms.admitted = &repeated - &self.roll.select(|it| it.failure.is_some());
            }
        } else {
            // The roll has run their trials itself.
            terms.admitted = self.roll.select(|_| true);
            if !self.roll.options.strict {
                // These brokers were just as unreachable when they last led.
                terms.firewalled = self.roll.select(|it| it.is_firewalled && !it.is_reachable);
            }
            if total > 0 {
                self.emit(RollEvent::Electing { done: 0, total });
            }
        }
        // The roll does the waiting, so that it also watches the rest of the cluster.
        let options = ExecuteOptions {
            pace: self.roll.options.pace && purpose == Purpose::Move,
            leader_wait: Some(Duration::ZERO),
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };
        let mut tested = Vec::new();
        let run = executor.run_with(options, terms, |event| match event {
            Event::Trial { broker } => {
                tested.push(broker);
                self.emit(RollEvent::Trial(broker));
            }
            Event::TrialEnded => self.emit(RollEvent::TrialEnded),
            Event::Paced {
                done,
                total,
                time_left,
                ..
            } if done > 0 => {
                self.emit(RollEvent::ElectionTimeLeft(time_left));
                self.emit(RollEvent::Electing { done, total });
            }
            _ => {}
        });
        let result = Box::pin(run).await;
        let execution = executor.finish();
        // A later error can hide a trial's result. A refusal without a trial has stalled no
        // partition, so it is retried like any other error.
        let refusals = (execution.admissions.iter())
            .filter(|it| !it.is_admitted() && tested.contains(&it.broker));
        if let Some(refusal) = refusals.min_by_key(|it| it.result != AdmissionResult::Failed) {
            let node = drained.unwrap_or(refusal.broker);
            return Err(self.refuse_successor(node, refusal).into());
        }
        if result.is_err() && !tested.is_empty() {
            self.emit(RollEvent::TrialEnded);
        }
        match result {
            Ok(()) => self.require_complete(execution, drained.is_some()),
            Err(error @ LeadershipError::NotServing { broker, .. })
                if self.roll.is_touched(broker) =>
            {
                let detail = error.to_string();
                Err(self.fail(broker, StopCause::NodeFailed, detail).into())
            }
            Err(error) => {
                // The executor may have seen a problem that the roll's partial views lack.
                self.roll.views.reset();
                Err(error.into())
            }
        }
    }

    /// Fails if a move that the roll needs has not happened. Reports the missing evidence.
    #[allow(
        clippy::result_large_err,
        reason = "released error types cannot be boxed"
    )]
    fn require_complete(&mut self, execution: Execution, is_drain: bool) -> Result<(), Setback> {
        // These results are final, so a strict roll would gain no evidence by stopping.
        let mut notes = Vec::from_iter(execution.lagging_leaders.iter().map(|&id| {
            let subject = format!("that broker {id} has the latest acks=1 records");
            let reason = "all followers of a drained leader were behind";
            Unverified::new(Some(id), subject, reason)
        }));
        let moves = execution.plan.moves().iter().zip(&execution.outcomes);
        for (change, outcome) in moves {
            let partition = format!("{}-{}", change.topic, change.partition);
            match outcome {
                // The check of the stop covers these partitions.
                Outcome::Skipped(
                    Obstacle::NoOtherReplica
                    | Obstacle::NotInSync(_)
                    | Obstacle::Offline
                    | Obstacle::LinkStalled { .. }
                    | Obstacle::Reassigning,
                ) if is_drain => {}
                // Another tool's later change takes precedence.
                Outcome::Skipped(obstacle @ (Obstacle::Reassigned | Obstacle::Reordered))
                    if execution.plan.is_restore() =>
                {
                    let subject = "that all partitions have their original replica order";
                    let reason = format!("{partition}: {obstacle}");
                    notes.push(Unverified::new(None, subject, reason));
                }
                Outcome::Skipped(Obstacle::UnknownPartition) => {}
                _ if execution.is_settled(change, outcome) => {}
                Outcome::Failed(error) => {
                    let partition = TopicPartition::new(change.topic.clone(), change.partition);
                    let error = error.clone();
                    return Err(ElectLeadersError::Partition { partition, error }.into());
                }
                _ => {
                    return Err(Setback::Retry(Execution::describe_omission(
                        change, outcome,
                    )));
                }
            }
        }
        for item in execution.view.unverified {
            self.emit(RollEvent::Unverified(item));
        }
        for item in notes {
            self.emit(RollEvent::Inconclusive(item));
        }
        Ok(())
    }
}
