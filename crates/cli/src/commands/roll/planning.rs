//! Connects and plans a roll, and explains why one cannot begin.

use klamm_client::Admin;
use klamm_client::leadership::{
    LeadershipError, Poller, Roll, RollFile, RollPart, ViewOptions, read_view,
};
use klamm_plan::{BrokerId, BrokerStatus, PlanError, RollPlan, RollState};

use super::UNCHANGED;
use super::advice::Advisor;
use super::variables::explained;
use crate::connect::{UNREACHABLE_ADVICE, read_problem};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::output::Output;
use crate::ui::progress::reading;

pub(super) async fn plan<'a>(
    advisor: &Advisor<'a>,
    file: Option<&RollFile>,
    retries: &mut Poller,
    out: &Output,
) -> Result<Roll<'a>, Problem> {
    let Advisor { args, admin } = *advisor;
    let stored = file.and_then(RollFile::plan);

    loop {
        let planned = Roll::plan(
            admin,
            args.options(),
            |topic| args.is_checked(topic),
            stored,
        );
        match reading(admin, out, planned).await {
            Ok(roll) => return Ok(roll),
            Err(LeadershipError::Plan(error)) => {
                return Err(explain_refusal(advisor, stored, error).await);
            }
            Err(_) if retries.tick().await => {}
            Err(error @ LeadershipError::Unreadable { .. }) if !args.again.is_empty() => {
                return Err(read_problem(error).next(
                    "without a controller quorum, klamm restarts no node; start or repair the \
                     controllers yourself, then repeat this command",
                ));
            }
            Err(error) => return Err(read_problem(error)),
        }
    }
}

async fn explain_refusal(
    advisor: &Advisor<'_>,
    stored: Option<&RollPlan>,
    error: PlanError,
) -> Problem {
    match error {
        PlanError::CannotStop { id, ref cause, .. } => {
            let remedy = advisor.infeasible(id, cause).await;
            Problem::failure(UNCHANGED)
                .because(error.to_string())
                .next(remedy.advice)
                .commands(remedy.commands)
        }
        PlanError::NotRestarted(_) => Problem::misuse(error.to_string())
            .next("pass the stopped roll's file to --plan, or remove the node from --again"),
        PlanError::Unfinished(id) => plan_problem(error)
            .next("restart no other node until it has finished:")
            .commands(advisor.finish_first(stored, id)),
        PlanError::NotPrepared(id) => Problem::misuse(error.to_string())
            .next(unprepared_advice(stored, id))
            .commands(explained(vec![
                advisor.args.command_for_part(RollPart::Before(id)),
            ])),
        PlanError::FinishedRoll(_) => plan_problem(error)
            .next("after a revert, delete the file, because its nodes lack the change"),
        PlanError::Expectation(error) => Problem::misuse(format!("invalid --expect: {error}")),
        PlanError::Incomparable(id, _) => {
            plan_problem(error).next(incomparable_advice(advisor.admin, id).await)
        }
        PlanError::Undeclared(_) => Problem::misuse(error.to_string())
            .next("repeat the --expect flags, or pass --expect none for a revert"),
        PlanError::FinishedWithout(id, _) => plan_problem(error).next(unmet_advice(stored, id)),
        _ => plan_problem(error),
    }
}

/// Returns the next step for `--after` without a preceding `--before`.
fn unprepared_advice(stored: Option<&RollPlan>, node: BrokerId) -> &'static str {
    match stored.and_then(|plan| Some(plan.node(node)?.state)) {
        Some(RollState::Finished) => "it has passed its checks; only for another restart, run:",
        _ => "check the path of the plan, or run this and then restart the node:",
    }
}

/// Returns the next step for a node that an earlier run has finished without the expected change.
fn unmet_advice(stored: Option<&RollPlan>, node: BrokerId) -> String {
    if stored.is_some_and(|plan| plan.finished_at_ms().is_some()) {
        return "the plan file records a finished roll; to start a new one, delete that file or \
                choose another --plan"
            .to_owned();
    }

    format!("correct node {node} and add it to --again, or declare its change")
}

/// Returns the next step for a node whose settings `--expect` needs, but that could not be read.
async fn incomparable_advice(admin: &Admin, node: BrokerId) -> &'static str {
    let view = read_view(admin, ViewOptions::METADATA).await;
    if view.is_ok_and(|view| view.status(node) == Some(BrokerStatus::Unreachable)) {
        return UNREACHABLE_ADVICE;
    }

    "klamm needs DESCRIBE_CONFIGS on the cluster, and must reach a dedicated controller with the \
     same security settings; otherwise, roll that node separately, without --expect"
}
