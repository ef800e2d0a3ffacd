//! The error messages of a plan command that has changed nothing, and of plan files.

use std::path::Path;

use klamm_client::leadership::{LogDirError, PlanFileError, PlanRequest, PlanRunError, StoreError};
use klamm_plan::PlanError;

use super::maintenance::new_balance;
use super::no_topic_matches;
use crate::connect::read_problem;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::patterns::TopicArg;
use crate::ui::{saved_drains, state, unverified};

pub(super) const UNCHANGED: &str = "nothing was changed";

/// The next step after a drain with a deadline has failed.
pub(super) const KAFKA_MOVES_THE_REST: &str =
    "if the broker stops now, Kafka's own shutdown moves its leaders. Otherwise, run 'klamm check'";

/// Explains why the run of `request` has not begun.
pub(super) fn run_problem(error: PlanRunError, request: &PlanRequest) -> Problem {
    match error {
        PlanRunError::Read(error) => read_problem(error),
        PlanRunError::Unverified(items) => unverified::strict_problem(&items),
        PlanRunError::Plan(error @ PlanError::ElectsDrained(_)) => Problem::failure(UNCHANGED)
            .because(error.to_string())
            .next("run the balance itself with the same options, instead of a saved plan:")
            .commands(vec![new_balance("")]),
        PlanRunError::Store(error @ StoreError::Missing(_)) => Problem::misuse(error.to_string())
            .next(match request {
                PlanRequest::Restore(_) => {
                    "check the path. If the plan of a drain is lost, pass the broker's id instead"
                }
                _ => "pass a file that was saved with --plan",
            }),
        PlanRunError::Store(error) => store_problem(&error),
        PlanRunError::NoTopic(pattern) => no_topic_matches(&TopicArg::Name(pattern)),
        PlanRunError::LogDir(error) => log_dir_problem(&error),
        PlanRunError::NotAReplica { partition, source } => {
            plan_problem(source).next(format!("remove {partition} from --partition"))
        }
        PlanRunError::NeverApplied => Problem::failure(error.to_string())
            .next("restore the plan file of the command that made the change"),
        PlanRunError::DeadlinePassed => Problem::failure(UNCHANGED)
            .because(error.to_string())
            .next(KAFKA_MOVES_THE_REST),
        error => Problem::failure(error.to_string()),
    }
}

pub(super) fn store_problem(error: &StoreError) -> Problem {
    match error {
        StoreError::NoDirectory => Problem::misuse(error.to_string()).because(state::NO_DIRECTORY),
        StoreError::Open { path, source } => open_problem(path, source),
        StoreError::Overwrite { path, source } => overwrite_problem(path, source),
        StoreError::Save { path, source } => save_problem(path, source),
        StoreError::DefaultFile(cause) => store_problem(cause).next(
            "nothing was changed; remove that cause, or repeat this command with --plan FILE",
        ),
        StoreError::Compaction(cause) => saved_drains::compaction_problem(cause),
        _ => Problem::failure(error.to_string()),
    }
}

pub(crate) fn open_problem(path: &Path, error: &PlanFileError) -> Problem {
    let what = format!("failed to open plan {}", path.display());
    let problem = match error {
        PlanFileError::EndangersRecords(_) => Problem::failure(what)
            .next("continue or revert the roll, which checks the broker's logs first"),
        PlanFileError::OtherKind(_) => Problem::misuse(what)
            .next("nothing was changed; keep that file, and give this command its own"),
        PlanFileError::Locked => {
            Problem::failure(what).next("wait for the other command to finish")
        }
        _ => {
            Problem::misuse(what).next("nothing was changed; check the path, or use an intact copy")
        }
    };
    problem.because(error.to_string())
}

pub(crate) fn overwrite_problem(path: &Path, error: &PlanError) -> Problem {
    Problem::failure(format!("refusing to overwrite {}", path.display())).because(error.to_string())
}

pub(crate) fn save_problem(path: &Path, error: &PlanFileError) -> Problem {
    Problem::failure(format!("failed to save plan {}", path.display()))
        .because(error.to_string())
        .next("check that the directory exists, is writable and has free space")
}

fn log_dir_problem(error: &LogDirError) -> Problem {
    let whole_broker = "drain the whole broker instead, without --log-dir";
    let problem = Problem::failure(error.to_string());
    match error {
        LogDirError::Unknown { known, .. } => {
            problem.next(format!("use one of {}", known.join(", ")))
        }
        LogDirError::Failed { .. } => problem
            .because("a failed directory lists no replicas; Kafka moves their leaders itself")
            .next(format!("run 'klamm check', or {whole_broker}")),
        _ => problem.next(whole_broker),
    }
}
