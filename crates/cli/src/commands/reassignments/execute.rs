//! `klamm reassignments --execute`: confirms a reassignment file, and runs it to its end.

mod preview;
mod status;
mod summary;
mod unrecorded;

use std::path::Path;
use std::time::Duration;

use klamm_client::leadership::{
    LeadershipError, PlanFileError, ReassignError, ReassignReport, Reassigner,
};
use klamm_client::{Admin, ElectLeadersError, ErrorCode};
use klamm_plan::ReassignmentState;

use self::status::Status;
use self::summary::Summary;
use super::file::{File, Targets};
use super::generate::refusal;
use super::volume::Volume;
use super::{ReassignmentsArgs, by_cause, journal};
use crate::connect::{block_on, broker_target, read_problem};
use crate::engines::leadership::conclude;
use crate::ui::duration::Shown;
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Format, Output, show};
use crate::ui::table::plural;

const DEFAULT_WAIT: Duration = Duration::from_secs(24 * 60 * 60);
const DENIED: [ErrorCode; 2] = [
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
];
const NOT_STARTED: &str = "no reassignment was started";
const UNFINISHED: &str =
    "the reassignment is unfinished, and its throttles and any lowered min ISR may remain";
const CONTINUE: &str = "repeat this command to continue, or back out with 'klamm reassignments \
                        --cancel --topic NAME', adding any --journal. Either restores the configs";

pub(super) fn run(path: &Path, args: &ReassignmentsArgs, out: &Output) -> Result<Exit, Problem> {
    let file = File::read(path)?;
    let targets = file.targets(path)?;
    let target = broker_target(&args.connection, out)?;
    block_on(async {
        let mut interrupt = Interrupt::new();
        let interrupted = |by| Problem::interrupted(by, NOT_STARTED);
        let admin = interrupt
            .race(target.connect())
            .await
            .map_err(interrupted)??;
        let confirmed = interrupt.race(async {
            let described = admin.describe_cluster(Default::default()).await;
            let described = described.map_err(|error| read_problem(error.into()))?;
            let cluster_id = described.cluster_id.unwrap_or_default();
            file.require_cluster(path, &cluster_id)?;
            let journal = journal::path(args, &cluster_id)?;
            confirm(&admin, (path, &file), &targets, &journal, args, out).await
        });
        let mut reassigner = confirmed.await.map_err(interrupted)??;
        let mut summary = Summary::new(&reassigner);
        if args.dry_run {
            return summary.show(args.output, out).map(|()| Exit::Done);
        }

        let lowered = unrecorded::problem(&file, path, &reassigner);
        let wait = args.wait.unwrap_or(DEFAULT_WAIT);
        let executed = interrupt.race(async {
            let mut status = Status::new(out);
            reassigner.start().await?;
            reassigner
                .wait(wait, |progress| status.update(progress))
                .await
        });
        let executed = executed.await;
        executed
            .map_err(|by| Problem::interrupted(by, UNFINISHED).next(CONTINUE))?
            .map_err(execution_problem)?;
        let report = reassigner.report();
        let omission = if targets.is_empty() && !reassigner.view().reassignments.is_empty() {
            // --generate omits the partitions that are already on their way.
            let what = "the file has no partitions, but reassignments are still running";
            Some(Problem::failure(what).next("wait with 'klamm reassignments --wait 24h'"))
        } else {
            lowered
        };
        summary.add_results(&report, report.is_complete() && omission.is_none());
        let shown = summary.show(args.output, out);
        journal::warn_of_unrestored(&report, out);
        let result = require_reassigned(&report, wait).and_then(|()| match omission {
            Some(problem) => Err(problem),
            None => require_restored(&report, args.strict.strict),
        });
        conclude(result.map(|()| Exit::Done), shown, out)
    })
}

/// Prepares the run, shows what it will do, and has the user confirm any new reassignment.
async fn confirm<'a>(
    admin: &'a Admin,
    (path, file): (&Path, &File),
    targets: &Targets,
    journal: &Path,
    args: &ReassignmentsArgs,
    out: &Output,
) -> Result<Reassigner<'a>, Problem> {
    let throttle = args.throttle.map(i64::unsigned_abs);
    let prepare = async |mut reassigner: Reassigner<'a>| {
        args.strict.enforce(&reassigner.view().unverified, out)?;
        file.require_no_directory_move(path, reassigner.view())?;
        if let Err(error) = reassigner.prepare(targets, throttle).await {
            // A file that has become invalid must not keep an earlier run's configs in place.
            if !args.dry_run && !reassigner.report().unrestored.is_empty() {
                journal::clean_up(&mut reassigner, out).await?;
            }
            return Err(preparation_problem(error));
        }
        args.strict
            .enforce(unrecorded::unverified(&reassigner).as_slice(), out)?;
        Volume::new(reassigner.view(), &reassigner.plan().pending).require_space(NOT_STARTED)?;
        Ok(reassigner)
    };
    let reassigner = journal::open(admin, journal, out).await?;
    let changed = reassigner.report().unrestored.len();
    if changed > 0 {
        out.note(&format!(
            "an earlier run has yet to restore {}; finish this run, or use --cancel",
            plural(changed, "config")
        ));
    }
    let reassigner = prepare(reassigner).await?;
    let render = |look| preview::render(&reassigner, journal, look);
    if args.dry_run && args.output == Format::Table {
        show(&render(out.look()), out)?;
    } else {
        out.talk(render(out.talk_look()).trim_end());
    }
    preview::warn(&reassigner, out);
    if args.dry_run || args.yes || reassigner.plan().pending.is_empty() {
        return Ok(reassigner);
    }
    if !out.confirm("Start the reassignment?").await {
        return Err(Problem::failure(NOT_STARTED).because("the reassignment was not confirmed"));
    }
    // The prompt may have been open for a long time.
    let confirmed = reassigner.plan().clone();
    drop(reassigner);
    let reassigner = prepare(journal::open(admin, journal, out).await?).await?;
    let plan = reassigner.plan();
    if plan.pending != confirmed.pending || plan.min_isrs != confirmed.min_isrs {
        return Err(Problem::failure(NOT_STARTED)
            .because("the partitions changed during the prompt")
            .next("repeat this command"));
    }
    Ok(reassigner)
}

fn preparation_problem(error: ReassignError) -> Problem {
    match error {
        ReassignError::Refused(obstacles) => {
            refusal(NOT_STARTED, &obstacles, "or generate the file again")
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
                _ => "if a value is too long, split the topic's partitions over several files",
            };
            Problem::failure(NOT_STARTED)
                .because(error.to_string())
                .next(next)
        }
    }
}

fn execution_problem(error: ReassignError) -> Problem {
    let next = match error {
        ReassignError::Leadership(LeadershipError::Journal(PlanFileError::Locked)) => {
            return Problem::failure(NOT_STARTED)
                .because(error.to_string())
                .next("wait for the other klamm reassignments to finish");
        }
        ReassignError::Leadership(LeadershipError::Journal(_)) => {
            "make the journal's directory writable, or free space in it, and repeat this command"
        }
        _ => CONTINUE,
    };
    Problem::failure(UNFINISHED)
        .because(error.to_string())
        .next(next)
}

fn require_restored(report: &ReassignReport, strict: bool) -> Result<(), Problem> {
    if report.is_complete() && (!strict || report.unrestored.is_empty()) {
        return Ok(());
    }
    Err(journal::unrestored_problem())
}

fn require_reassigned(report: &ReassignReport, wait: Duration) -> Result<(), Problem> {
    let running = format!("still running after {}", Shown(wait));
    let partitions = report.partitions.iter();
    let causes = by_cause(partitions.filter_map(|((name, index), state)| {
        let cause = match state {
            ReassignmentState::Completed => return None,
            ReassignmentState::Stuck(cause) | ReassignmentState::Failed(cause) => cause,
            _ => &running,
        };
        Some((format!("{name}-{index}"), cause))
    }));
    if causes.is_empty() {
        return Ok(());
    }
    let next = match report.unrestored.is_empty() {
        true => {
            "the journal has no config to restore; run 'klamm check', and then repeat this command"
        }
        false => CONTINUE,
    };
    Err(Problem::failure("not all partitions were reassigned")
        .because(causes.join("\n"))
        .next(next))
}
