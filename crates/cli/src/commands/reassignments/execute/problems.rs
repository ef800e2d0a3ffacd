//! Explains why `--execute` stopped, and what to do next.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::{
    Admission, LeadershipError, PlanFileError, ReassignError, ReassignReport, Reassigner,
};
use klamm_client::{ElectLeadersError, ErrorCode};
use klamm_plan::policy::Overrides;
use klamm_plan::{DirObstacle, DirObstacles, Gap, PartitionId, ReassignmentState, View};

use super::NOT_STARTED;
use crate::commands::reassignments::generate::refusal;
use crate::commands::reassignments::{MAX_NAMED, by_cause, explain_stuck};
use crate::connect::{add_fallback_server, read_problem};
use crate::engines::leadership::{
    Procedure, REPEAT, not_serving_advice, refusal_problem, stall_advice,
};
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::table::{abridged, named_brokers};
use crate::ui::{command, overrides, saved_drains};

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

pub(super) fn of_preparation(error: ReassignError, view: &View) -> Problem {
    match error {
        ReassignError::Refused(obstacles) => {
            refusal(NOT_STARTED, &obstacles, "or generate the file again")
        }
        ReassignError::Incompatible(differences) => incompatible(NOT_STARTED, &differences, view),
        ReassignError::LogDirs(obstacles) => refused_dirs(&obstacles),
        ReassignError::FewerRacks(partitions) => fewer_racks(&partitions),
        ReassignError::Uncompared(refusals) => uncompared(&refusals),
        ReassignError::KeepsUnfit(refusals) => {
            let what = format!(
                "{NOT_STARTED}: it would remove a fit replica and keep an unfit one, which a new \
                 file from --generate avoids"
            );
            incompatible(&what, &refusals, view)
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

pub(super) fn of_execution(error: ReassignError, view: &View) -> Problem {
    let (what, next) = match &error {
        ReassignError::Incompatible(differences) => {
            return incompatible(STOPPED, differences, view);
        }
        ReassignError::Leadership(LeadershipError::NotAdmitted(admission)) => {
            add_fallback_server(view, &[admission.broker].into());
            return refusal_problem(admission, &view.cluster, Some(REPEAT));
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

/// Names the partitions that have not been reassigned within `wait`.
pub(super) fn unfinished(report: &ReassignReport, wait: Duration) -> Problem {
    let running = format!("still running after {}", Shown(wait));
    let waiting = format!("not started within {}", Shown(wait));
    let partitions = report.partitions.iter();
    let causes = by_cause(partitions.filter_map(|((name, index), state)| {
        let cause = match state {
            ReassignmentState::Completed | ReassignmentState::Deleted => return None,
            ReassignmentState::Failed(cause) => cause.clone(),
            ReassignmentState::Waiting => waiting.clone(),
            _ => explain_stuck(state).unwrap_or_else(|| running.clone()),
        };
        Some((format!("{name}-{index}"), cause))
    }));
    let next = match report.unrestored.is_empty() && report.underway.is_empty() {
        true => {
            "the journal has nothing to restore; resolve the causes, run 'klamm check', and \
             repeat this command"
        }
        false => CONTINUE,
    };
    Problem::failure("not all partitions were reassigned")
        .because(causes.join("\n"))
        .next(next)
}

/// Names the brokers that apply no retention to some replicas until they restart.
pub(super) fn suspended_retention(report: &ReassignReport) -> Problem {
    let suspended = &report.suspended_retention;
    let brokers: BTreeSet<_> = suspended.keys().map(|&(_, broker)| broker).collect();

    let replicas = suspended.iter().map(|(((name, index), broker), cause)| {
        (format!("{name}-{index} on broker {broker}"), cause)
    });
    let ids: Vec<_> = brokers.iter().map(ToString::to_string).collect();
    let roll = format!("roll {} --plan roll.json --restart COMMAND", ids.join(" "));

    let what = format!(
        "{} may apply no retention or compaction to some partitions until a restart",
        named_brokers(&brokers)
    );
    Problem::failure(what)
        .because(by_cause(replicas).join("\n"))
        .next("restart with your own COMMAND before those logs fill a disk, and then repeat this command:")
        .commands(vec![command::klamm(&roll)])
}

fn incompatible(what: &str, refusals: &[Admission], view: &View) -> Problem {
    let to_repair = refusals.iter().map(|refusal| refusal.broker);
    add_fallback_server(view, &to_repair.collect());

    let mut details = Vec::new();
    let mut procedures = Vec::new();
    for refusal in refusals {
        details.extend((!refusal.is_admitted()).then(|| refusal.detail.clone()));
        details.extend((!refusal.gaps.is_empty()).then(|| Gap::describe(&refusal.gaps)));
        details.extend(refusal.warnings.iter().cloned());
        if let Some(mut procedure) = Procedure::of(refusal, &view.cluster) {
            procedure.last_step = Some("repeat this command with the same journal");
            procedures.push(procedure);
        }
    }

    let next = match (procedures.first(), &refusals[0].saved_in) {
        (Some(procedure), _) => procedure.next_step(),
        (None, Some(file)) => format!(
            "repair the broker, run '{}', and repeat this command",
            saved_drains::restore_of(file)
        ),
        (None, None) => {
            "correct the broker's listeners, restart it, and repeat this command".to_owned()
        }
    };
    let mut lines: Vec<_> = procedures.iter().flat_map(Procedure::steps).collect();
    lines.extend(procedures.iter().flat_map(Procedure::alternatives));
    lines.push(alternative(refusals));

    Problem::failure(what)
        .because(details.join("\n"))
        .next(next)
        .commands(lines)
}

fn refused_dirs(obstacles: &DirObstacles) -> Problem {
    let blocked = obstacles.iter().flat_map(|(obstacle, partitions)| {
        let names = partitions.iter();
        names.map(move |(name, index)| (format!("{name}-{index}"), obstacle))
    });
    let causes = by_cause(blocked).join("\n");

    let is_unknown = |obstacle: &DirObstacle| matches!(obstacle, DirObstacle::Unknown(..));
    if obstacles.keys().any(is_unknown) {
        return Problem::misuse(NOT_STARTED)
            .because(causes)
            .next("in log_dirs, name a path from the broker's log.dirs, or \"any\"");
    }
    Problem::failure(NOT_STARTED)
        .because(causes)
        .next("resolve the causes, name other directories in log_dirs, or generate the file again")
}

fn fewer_racks(partitions: &[PartitionId]) -> Problem {
    let names = partitions
        .iter()
        .map(|(name, index)| format!("{name}-{index}"));

    Problem::failure(NOT_STARTED)
        .because(format!(
            "the file puts partitions into fewer racks: {}",
            abridged(names, MAX_NAMED)
        ))
        .next("correct the file, or the brokers' racks, and repeat this command")
        .commands(vec![format!(
            "# alternative: to accept that the failure of one rack can stop these partitions, add \
             --expect {}",
            Reassigner::RACK_KEY
        )])
}

fn uncompared(refusals: &[Admission]) -> Problem {
    Problem::failure(NOT_STARTED)
        .because(&refusals[0].detail)
        .next("correct that cause, or wait if it is temporary, and repeat this command")
        .commands(vec![alternative(refusals)])
}

/// Offers the narrowest overrides that accept all `refusals`.
fn alternative(refusals: &[Admission]) -> String {
    let mut needed = Overrides::default();
    let mut keys = Vec::new();
    for overrides in refusals.iter().filter_map(Admission::needed_overrides) {
        keys.extend(overrides.keys.iter().cloned());
        needed.listeners.extend(overrides.listeners);
        needed.brokers.extend(overrides.brokers);
    }
    needed.keys = keys.into_iter().collect();

    format!(
        "# alternative: to accept that {}, add {}",
        overrides::losses(&needed),
        overrides::flags(&needed).join(" ")
    )
}
