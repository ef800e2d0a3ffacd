//! Explains why `--execute` stopped, and what to do next.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use klamm_client::leadership::{
    AdmissionStep, Incompatibility, LeadershipError, PlanFileError, ReassignError, ReassignReport,
    ReassignmentJournalFile,
};
use klamm_client::{ElectLeadersError, ErrorCode};
use klamm_plan::ReassignmentState;

use super::NOT_STARTED;
use crate::commands::reassignments::by_cause;
use crate::commands::reassignments::generate::refusal;
use crate::connect::read_problem;
use crate::engines::leadership::{not_serving_advice, refusal_problem, stall_advice};
use crate::ui::command;
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;

pub(super) const UNFINISHED: &str =
    "the reassignment is unfinished, and its throttles and any lowered min ISR may remain";
pub(super) const CONTINUE: &str = "repeat this command to continue, or back out with 'klamm \
    reassignments --cancel --topic NAME' for each topic, adding any --journal. Either restores \
    the configs";
const STOPPED: &str = "the reassignment was stopped";
const DENIED: [ErrorCode; 2] = [
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
];

pub(super) fn of_preparation(error: ReassignError, journal: &Path) -> Problem {
    match error {
        ReassignError::Refused(obstacles) => {
            refusal(NOT_STARTED, &obstacles, "or generate the file again")
        }
        ReassignError::Incompatible(differences) => {
            incompatible(NOT_STARTED, &differences, journal)
        }
        ReassignError::Leadership(LeadershipError::Election(
            ElectLeadersError::NotAuthorized { code, .. },
        )) => Problem::failure(NOT_STARTED)
            .because(format!("this user may not reassign partitions: {code}"))
            .next("grant ALTER on the cluster"),
        ReassignError::Leadership(error) => read_problem(error),
        error => {
            let next = match &error {
                ReassignError::Config(_, it) if DENIED.contains(&it.code) => {
                    "grant ALTER_CONFIGS on the cluster and the topics"
                }
                _ => "check the cluster's policy for configs, and the topic's throttled replicas",
            };
            Problem::failure(NOT_STARTED)
                .because(error.to_string())
                .next(next)
        }
    }
}

pub(super) fn of_execution(error: ReassignError, journal: &Path) -> Problem {
    let (what, next) = match &error {
        ReassignError::Incompatible(differences) => {
            return incompatible(STOPPED, differences, journal);
        }
        ReassignError::Leadership(LeadershipError::NotAdmitted(admission)) => {
            return refusal_problem(admission);
        }
        ReassignError::Leadership(LeadershipError::NotServing { broker, .. }) => {
            (STOPPED, not_serving_advice(*broker))
        }
        ReassignError::Leadership(LeadershipError::Stalled { leader, .. }) => (
            STOPPED,
            format!(
                "{}; once that is repaired, repeat this command",
                stall_advice(*leader)
            ),
        ),
        ReassignError::ConfigReset(_) => (
            STOPPED,
            "pause the tool that manages this config, such as a topic operator, and repeat this \
             command"
                .to_owned(),
        ),
        ReassignError::Leadership(LeadershipError::Journal(PlanFileError::Locked)) => (
            NOT_STARTED,
            "wait for the other klamm reassignments to finish".to_owned(),
        ),
        ReassignError::Leadership(LeadershipError::Journal(_)) => (
            UNFINISHED,
            "make the journal's directory writable, or free space in it, and repeat this command"
                .to_owned(),
        ),
        _ => (UNFINISHED, CONTINUE.to_owned()),
    };
    Problem::failure(what).because(error.to_string()).next(next)
}

/// Fails unless every partition has been reassigned within `wait`.
pub(super) fn require_reassigned(report: &ReassignReport, wait: Duration) -> Result<(), Problem> {
    let running = format!("still running after {}", Shown(wait));
    let waiting = format!("not started within {}", Shown(wait));
    let partitions = report.partitions.iter();
    let causes = by_cause(partitions.filter_map(|((name, index), state)| {
        let cause = match state {
            ReassignmentState::Completed | ReassignmentState::Deleted => return None,
            ReassignmentState::Stuck(cause) | ReassignmentState::Failed(cause) => cause,
            ReassignmentState::Waiting => &waiting,
            _ => &running,
        };
        Some((format!("{name}-{index}"), cause))
    }));
    if causes.is_empty() {
        return Ok(());
    }
    let next = match report.unrestored.is_empty() && report.underway.is_empty() {
        true => {
            "the journal has nothing to restore; resolve the causes, run 'klamm check', and \
             repeat this command"
        }
        false => CONTINUE,
    };
    Err(Problem::failure("not all partitions were reassigned")
        .because(causes.join("\n"))
        .next(next))
}

fn incompatible(what: &str, differences: &[Incompatibility], journal: &Path) -> Problem {
    let details = Vec::from_iter(differences.iter().map(|it| it.detail.as_str()));
    let flags = BTreeSet::from_iter(differences.iter().map(|it| match it.step {
        AdmissionStep::Listeners => format!("--exclude-listener {}", quoted(&it.name)),
        _ => format!("--expect {}", quoted(&it.name)),
    }));
    let remedy = match differences.iter().all(|it| it.step == AdmissionStep::Logs) {
        true => {
            "elect the broker with no other command before it has copied these replicas again, as \
             docs/reference/admission.md describes. Then wait until it is in sync"
        }
        false => "correct the broker's configuration, restart it",
    };
    let mut next = format!(
        "{remedy}, and repeat this command with the same journal. Only if you accept this effect, \
         add {}",
        Vec::from_iter(flags).join(" ")
    );
    let commands = protective_drain(differences, journal);
    if !commands.is_empty() {
        next = format!(
            "a refused broker also deletes records as a follower, which any election can make \
             permanent. First run the commands below, which drain it and record that in a plan \
             file. Then {next}. Finally, restore the plan without --dry-run"
        );
    }
    Problem::failure(what)
        .because(details.join("\n"))
        .next(next)
        .commands(commands)
}

/// Returns the commands that keep elections from the brokers that are deleting records. No election
/// reads the journal's refusals, so the preview of the restore records them in the drain's plan.
fn protective_drain(differences: &[Incompatibility], journal: &Path) -> Vec<String> {
    let refusals = ReassignmentJournalFile::read(journal)
        .unwrap_or_default()
        .refusals;
    let deleting = (differences.iter())
        .filter(|it| it.step == AdmissionStep::Settings && refusals.contains(it.broker));
    let ids = BTreeSet::from_iter(deleting.map(|it| it.broker.to_string()));
    if ids.is_empty() {
        return Vec::new();
    }
    let ids = Vec::from_iter(ids);
    let plan = format!("drain-{}.json", ids.join("-"));
    vec![
        command::planned(&format!("drain {} --plan {plan}", ids.join(" "))),
        command::planned(&format!("restore {plan} --dry-run")),
    ]
}
