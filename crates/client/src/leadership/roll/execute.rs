//! Executes a roll's drains and elections, and decides whether an incomplete one is retried.
//!
//! It is retried until the wait expires, unless a permission, a policy, a missing API or an invalid
//! replica list rules it out.

use std::time::Duration;

use klamm_plan::{
    Obstacle, Operation, Plan, PlanError, RollNode, RollPhase, Step, Subject, Unverified, View,
};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode};
use tokio::time::Instant;

use super::run::{Run, first};
use super::{Roll, RollEvent, RollWait, StopCause};
use crate::leadership::admission::Terms;
use crate::leadership::moves::plan::Purpose;
use crate::leadership::{
    Admission, AdmissionResult, Event, ExecuteOptions, Execution, Executor, LeadershipError,
    Outcome, PlatformError,
};
use crate::raw::is_authorization;
use crate::{ClientError, ElectLeadersError, TopicPartition};

/// Why leadership has not moved.
pub(super) enum Setback {
    /// Another attempt may succeed.
    Retry(String),
    /// Like [`Self::Retry`], because of evidence against this broker that forcing it would accept.
    Held(BrokerId, String),
    Stop(LeadershipError),
}

impl Setback {
    /// Returns the wait that precedes another attempt, which `describe` makes from the cause.
    pub(super) fn into_wait(
        self,
        roll: &Roll<'_>,
        describe: impl FnOnce(String) -> RollWait,
    ) -> Result<RollWait, LeadershipError> {
        match self {
            Self::Retry(cause) => Ok(describe(cause)),
            Self::Held(broker, cause) => Ok(describe(cause).waived_by(roll.waive_broker(broker))),
            Self::Stop(error) => Err(error),
        }
    }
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

/// Whether another attempt would fail in the same way. Each attempt plans its moves from a new
/// view, so an error about the state of a broker or a partition is not permanent.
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

/// Whether `error`, which has ended a drain, says that the cluster accepts no such replica orders. A
/// missing permission would keep leadership from returning too.
pub(super) fn rejects_reorder(error: &LeadershipError) -> bool {
    const REORDER: ApiKey = ApiKey::ALTER_PARTITION_REASSIGNMENTS;
    let is_rejection = |code| is_refusal(code) && !is_authorization(code);

    match error {
        LeadershipError::Client(ClientError::Unsupported { .. }) => true,
        LeadershipError::Client(cause) => cause.code().is_some_and(is_rejection),
        LeadershipError::Election(ElectLeadersError::Partition { error, .. }) => {
            is_rejection(error.code)
        }
        LeadershipError::Platform(PlatformError::MissingApi { api, .. }) => *api == REORDER,
        _ => false,
    }
}

/// Whether the controller refuses such a request, whatever the state of the partition.
fn is_refusal(code: ErrorCode) -> bool {
    is_authorization(code)
        || matches!(
            code,
            ErrorCode::INVALID_REQUEST
                | ErrorCode::INVALID_REPLICA_ASSIGNMENT
                | ErrorCode::POLICY_VIOLATION
                | ErrorCode::UNSUPPORTED_VERSION
        )
}

impl<N: FnMut(RollEvent)> Run<'_, '_, N> {
    /// Executes a drain, a restore, or the preferred leader elections of a step.
    pub(super) async fn move_leaders(&mut self, plan: Plan, view: View) -> Result<(), Setback> {
        let purpose = match drained_broker(&plan) {
            Some(_) => Purpose::Drain(self.roll.policy()),
            None => Purpose::Move(self.roll.policy()),
        };
        self.execute(plan, view, purpose).await
    }

    /// Executes a plan on a `view` that has just been read.
    pub(super) async fn execute(
        &mut self,
        mut plan: Plan,
        view: View,
        purpose: Purpose,
    ) -> Result<(), Setback> {
        if plan.moves().is_empty() {
            return Ok(());
        }

        let drained = drained_broker(&plan);
        let elections = count_elections(&plan, &view);
        let read_at = Instant::now().into_std();

        plan.refusals_mut().clone_from(&self.roll.plan.refusals);
        let mut executor = Executor::with_view(self.roll.admin, plan, view, read_at);
        let terms = self.roll.terms(drained);
        // The roll does the waiting, so that it also watches the rest of the cluster.
        let options = ExecuteOptions {
            pace: self.roll.options.pace,
            leader_wait: Some(Duration::ZERO),
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };

        let start = Box::pin(executor.begin(purpose, options, terms, &mut drop)).await;
        let mut start = start.map_err(|error| self.handle_executor_error(error))?;
        let (refusals, admissions) = executor.screening();
        self.conclude_screening(refusals, admissions, start.end_screening(), drained)
            .await?;

        if drained.is_none() && elections > 0 {
            self.emit(RollEvent::Electing {
                done: 0,
                total: elections,
            });
        }
        let mut tested = Vec::new();
        let notify = |event| {
            if let Event::Trial { broker } = event {
                tested.push(broker);
            }
            self.forward(event);
        };
        let result = Box::pin(executor.proceed(start, notify)).await;
        let execution = executor.finish();
        self.report_followers(&execution.followers);

        // A later error can hide a trial's result, so that result is examined first.
        if let Some(refusal) = refusal_after_trial(&execution, &tested) {
            let node = drained.unwrap_or(refusal.broker);
            return Err(self.refuse_successor(node, refusal).into());
        }

        if let Err(error) = result {
            if !tested.is_empty() {
                self.emit(RollEvent::TrialEnded);
            }
            return Err(self.handle_executor_error(error));
        }

        self.require_complete(execution, drained.is_some())
    }

    /// Reports the trials and the progress of the executor.
    fn forward(&mut self, event: Event) {
        match event {
            Event::Trial { broker } => self.emit(RollEvent::Trial(broker)),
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
        }
    }

    /// Fails a restarted broker that does not serve its partitions. Any other error is no node's
    /// failure.
    fn handle_executor_error(&mut self, error: LeadershipError) -> Setback {
        if let LeadershipError::NotServing { broker, .. } = error
            && self.roll.is_touched(broker)
        {
            return self
                .fail(broker, StopCause::NodeFailed, error.to_string())
                .into();
        }

        // The executor may have seen a problem that the roll's partial views lack.
        self.roll.views.reset();
        error.into()
    }

    /// Fails if a move that the roll needs has not happened. Reports the missing evidence.
    fn require_complete(&mut self, execution: Execution, is_drain: bool) -> Result<(), Setback> {
        // These results are final, so a strict roll would gain no evidence by stopping.
        let mut notes = Vec::new();
        for &id in &execution.lagging_leaders {
            let subject = Subject::LatestRecords(id);
            let reason = "all followers of a drained leader were behind";
            notes.push(Unverified::new(Some(id), subject, reason));
        }

        let mut unrestored = Vec::new();
        for (change, outcome) in execution.plan.moves().iter().zip(&execution.outcomes) {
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
                Outcome::Skipped(Obstacle::Reassigned | Obstacle::Reordered)
                    if execution.plan.is_restore() =>
                {
                    unrestored.push(change);
                }
                // The roll continues, and its plan keeps this move for a later restore.
                Outcome::Skipped(Obstacle::Gap(_)) if !is_drain => {}
                Outcome::Skipped(Obstacle::UnknownPartition) => {}
                _ if execution.is_settled(change, outcome) => {}
                Outcome::Failed(error) => {
                    let partition = TopicPartition::new(change.topic.clone(), change.partition);
                    let error = error.clone();
                    return Err(ElectLeadersError::Partition { partition, error }.into());
                }
                Outcome::Skipped(Obstacle::Lagging(id) | Obstacle::BadAddress(id)) => {
                    let cause = Execution::describe_omission(change, outcome);
                    return Err(Setback::Held(*id, cause));
                }
                _ => {
                    let cause = Execution::describe_omission(change, outcome);
                    return Err(Setback::Retry(cause));
                }
            }
        }

        if let Some(first) = unrestored.first() {
            let subject = "that all partitions have their original replica order";
            let reason = format!(
                "another command has reordered or reassigned {} of them, such as {}-{}, and the \
                 roll keeps that change",
                unrestored.len(),
                first.topic,
                first.partition
            );
            notes.push(Unverified::new(None, subject, reason));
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

impl Roll<'_> {
    /// Returns what the executor may assume about the new leaders. `drained` is a broker that is
    /// being drained, unless leadership is returning.
    fn terms(&self, drained: Option<BrokerId>) -> Terms {
        let mut terms = Terms {
            forced: self.forced_from(RollPhase::Verified),
            ..Default::default()
        };

        if let Some(id) = drained {
            // A successor with the same change is no worse, and must not block the repair of both.
            let repeated = self.select(RollNode::is_repeat_pending);
            if repeated.contains(&id) {
                terms.admitted = &repeated - &self.select(|node| node.failure.is_some());
            }
            return terms;
        }

        // The roll has run their trials itself.
        terms.admitted = self.select(|_| true);
        if !self.options.strict {
            // These brokers were just as unreachable when they last led.
            terms.firewalled = self.select(|node| node.is_firewalled && !node.is_reachable);
        }
        terms
    }
}

/// Returns the broker that represents a drain. There is none while leadership returns.
fn drained_broker(plan: &Plan) -> Option<BrokerId> {
    match plan.operation() {
        Operation::Drain(brokers) if !plan.is_restore() => Some(first(brokers)),
        _ => None,
    }
}

fn count_elections(plan: &Plan, view: &View) -> usize {
    plan.moves()
        .iter()
        .map(|change| plan.step(change, &view.cluster))
        .filter(|step| matches!(step, Step::Change { elect: true, .. }))
        .count()
}

/// Returns the refusal of one of the `tested` brokers, preferring one that has failed its trial. A
/// refusal without a trial has stalled no partition, so it is retried like any other error.
fn refusal_after_trial<'a>(execution: &'a Execution, tested: &[BrokerId]) -> Option<&'a Admission> {
    execution
        .admissions
        .iter()
        .filter(|admission| !admission.is_admitted() && tested.contains(&admission.broker))
        .min_by_key(|admission| admission.result != AdmissionResult::Failed)
}
