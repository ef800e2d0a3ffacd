//! The flags, the prompt and the output of the commands that execute a plan: `drain`, `restore`,
//! `transfer`, `balance` and `apply`. Each builds a request, which [`Session`] passes to the library's
//! [`PlanRun`](klamm_client::leadership::PlanRun).

mod admission;
mod args;
mod load;
mod maintenance;
mod notices;
mod obstacle;
mod overrides;
mod pace;
mod problems;
mod records;
mod render;
mod results;
mod scope;
mod session;
mod topic_summary;

use klamm_client::leadership::LeadershipError;
use klamm_client::{ApiKey, ClientError, ElectLeadersError, ErrorCode};
use klamm_plan::Cluster;

pub(crate) use admission::{
    AdmissionRow, Trials, caveats, harm, note_untested, proven_leaders, refusal_problem, untested,
    warn_about_demotion, warn_about_gaps, warn_about_preview, warn_about_unfit,
};
pub(crate) use args::{CommonArgs, EPILOGUE, ExecutionArgs};
pub(crate) use maintenance::warn_about_drains;
pub(crate) use obstacle::obstacle_advice;
pub(crate) use pace::{
    PaceArgs, not_serving_advice, note_backoff, show_paced_time, stall_advice, warn_about_lag,
};
pub(crate) use problems::{open_problem, overwrite_problem, save_problem};
pub(crate) use records::{Fault, Procedure, REPEAT, deletion};
pub(crate) use scope::{brokers_in_rack, require_matches, warn_if_unmatched};
pub(crate) use session::Session;
pub(crate) use topic_summary::{PartitionResult, summarize_by_topic};

use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::output::Output;
use crate::ui::patterns::{TopicArg, any_matches};

/// Returns a copy of the cluster metadata with only the topics that match `--topic`. Fails if a
/// name or pattern matches no topic.
pub(crate) fn select(cluster: &Cluster, topics: &[TopicArg]) -> Result<Cluster, Problem> {
    if let Some(unmatched) = topics
        .iter()
        .find(|arg| !cluster.topics.keys().any(|name| arg.matches(name)))
    {
        return Err(no_topic_matches(unmatched));
    }
    let mut selected = cluster.clone();
    selected.topics.retain(|name, _| any_matches(topics, name));
    Ok(selected)
}

pub(crate) fn no_topic_matches(arg: &TopicArg) -> Problem {
    Problem::failure(format!("no topic matches {arg}"))
        .next("list topics with 'klamm leaders --partitions'")
}

/// Combines the result of a run with that of writing its report. If both failed, the run decides
/// the exit status, and the other problem is printed first.
pub(crate) fn conclude(
    run: Result<Exit, Problem>,
    written: Result<(), Problem>,
    out: &Output,
) -> Result<Exit, Problem> {
    match (run, written) {
        (Err(stopped), Err(problem)) => {
            out.problem(&problem);
            Err(stopped)
        }
        (run, written) => written.and(run),
    }
}

/// Explains an error that stopped a command while it changed the cluster.
pub(crate) fn execution_problem(what: &str, next: &str, error: LeadershipError) -> Problem {
    match error {
        LeadershipError::Client(ClientError::NotAuthorized {
            api: ApiKey::ALTER_PARTITION_REASSIGNMENTS,
            code,
            ..
        })
        | LeadershipError::Election(ElectLeadersError::NotAuthorized { code, .. }) => {
            not_authorized(what, code)
        }
        LeadershipError::NotServing { broker, .. } => Problem::failure(what)
            .because(error.to_string())
            .next(not_serving_advice(broker)),
        LeadershipError::Stalled { leader, .. } => Problem::failure(what)
            .because(error.to_string())
            .next(format!("{}; after that, {next}", stall_advice(leader))),
        error => Problem::failure(what).because(error.to_string()).next(next),
    }
}

/// Explains a request for a change that the cluster did not authorize.
pub(crate) fn not_authorized(what: &str, code: ErrorCode) -> Problem {
    Problem::failure(what)
        .because(format!(
            "this user is not authorized to alter the cluster: {code}"
        ))
        .next("run as a user with ALTER on the cluster, or have an administrator grant it")
}
