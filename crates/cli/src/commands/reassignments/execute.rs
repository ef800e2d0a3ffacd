//! `klamm reassignments --execute`: confirms a reassignment file, and runs it to its end.

mod election;
mod emptied;
mod goal;
mod preview;
mod problems;
mod rollback;
mod status;
mod summary;
mod unrecorded;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use klamm_client::Admin;
use klamm_client::leadership::{
    ReassignEvent, ReassignOptions, ReassignReport, ReassignShortfall, Reassigner,
};
use klamm_plan::{DirMove, SettingSource, TemporaryConfig, UnverifiedSet, View};

use self::problems::{CONTINUE, UNFINISHED};
use self::status::Status;
use self::summary::Summary;
use super::file::{File, Targets};
use super::volume::Volume;
use super::{MAX_NAMED, ReassignmentsArgs, journal, read_cluster_id};
use crate::connect::{add_fallback_server, block_on, broker_target};
use crate::engines::leadership::{Trials, conclude, note_untested};
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::number::between;
use crate::ui::output::{Format, Output, show};
use crate::ui::saved_drains;
use crate::ui::table::{abridged, plural};
use crate::ui::{command, unverified};

const DEFAULT_WAIT: Duration = Duration::from_secs(24 * 60 * 60);
const NOT_STARTED: &str = "no reassignment was started";

#[derive(Debug, Args)]
#[command(next_help_heading = "Executing")]
#[group(requires = "execute", conflicts_with_all = ["cancel", "generate", "ConfigArgs"])]
pub(super) struct ExecuteArgs {
    /// Start the whole file at once, and keep the rate at --throttle.
    ///
    /// The new brokers are still compared with the present leaders, and an untested one still has a
    /// trial before it replaces a leader.
    #[arg(long)]
    no_pace: bool,

    /// Let each broker take part in at most this many copies at once.
    #[arg(long, value_name = "COUNT", value_parser = between(1, u32::MAX as usize))]
    batch_size: Option<usize>,
}

fn options(args: &ReassignmentsArgs) -> ReassignOptions {
    let (mut options, execution) = (ReassignOptions::default(), &args.execution);
    options.throttle = args.throttle.map(i64::unsigned_abs);
    options.pace = !execution.no_pace;
    options.drain_files = saved_drains::files();
    options.batch_size = execution.batch_size.and_then(NonZeroUsize::new);
    options.strict = args.strict.strict;
    options.overrides = args.overrides.overrides();
    options
}

/// Returns the arguments of klamm that execute `file` on the terms of this run, in any directory.
/// They omit `--force-broker`, which accepts only the present state of a broker.
fn arguments(file: &str, args: &ReassignmentsArgs) -> Vec<String> {
    let execution = &args.execution;
    let mut words = Vec::from(["reassignments", "--execute", file].map(str::to_owned));
    let switches = [
        ("--no-pace", execution.no_pace),
        ("--strict", args.strict.strict),
        ("--yes", args.yes),
    ];
    words.extend(
        switches
            .iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(flag, _)| (*flag).to_owned()),
    );
    let journal = args.journal.iter().flat_map(std::path::absolute);
    for (flag, values) in [
        (
            "--journal",
            &Vec::from_iter(journal.map(|it| it.display().to_string())),
        ),
        (
            "--batch-size",
            &Vec::from_iter(execution.batch_size.map(|it| it.to_string())),
        ),
        (
            "--expect",
            &Vec::from_iter(args.overrides.expect.iter().map(ToString::to_string)),
        ),
        ("--exclude-listener", &args.overrides.exclude_listener),
    ] {
        words.extend(values.iter().flat_map(|it| [flag.to_owned(), it.clone()]));
    }
    words
}

pub(super) fn run(path: &Path, args: &ReassignmentsArgs, out: &Output) -> Result<Exit, Problem> {
    let target = broker_target(&args.connection, out)?;
    let file = File::read(path)?;
    file.check_keys(path, out)?;
    let targets = file.targets(path)?;
    let log_dirs = file.log_dirs(path)?;
    block_on(async {
        let mut interrupt = Interrupt::new();
        let interrupted = |by| Problem::interrupted(by, NOT_STARTED);
        let admin = interrupt
            .race(target.connect())
            .await
            .map_err(interrupted)??;
        let confirmed = interrupt.race(async {
            let cluster_id = read_cluster_id(&admin).await?;
            file.require_cluster(path, &cluster_id)?;
            let journal = journal::path(args, &cluster_id)?;
            let reassigner = confirm(&admin, (path, &file), &targets, &journal, args, out).await?;
            Ok((reassigner, journal))
        });
        let (mut reassigner, journal) = confirmed.await.map_err(interrupted)??;
        let mut summary = Summary::new(&reassigner);
        if args.dry_run {
            return summary.show(args.output, out).map(|()| Exit::Done);
        }

        let goal = file.goal();
        add_fallback_server(reassigner.view(), &goal.remove_brokers);

        let lowered = unrecorded::from_file(&file, path, &reassigner);
        let rollback = rollback::keep(&reassigner, &targets, &log_dirs, &journal)?;
        if let Some(path) = &rollback {
            let steps = rollback::prerequisites(&reassigner, &targets);
            let loses_racks = rollback::loses_racks(path, reassigner.view(), &targets);
            show_rollback(path, steps, loses_racks, args, out);
        }
        let wait = args.wait.unwrap_or(DEFAULT_WAIT);
        let known: UnverifiedSet = reassigner
            .unverified()
            .iter()
            .chain(reassigner.inconclusive())
            .collect();
        let mut warned = reassigner.warnings().len();
        let prepared = reassigner.report();
        let before = reassigner.view().cluster.clone();
        let trials = Trials::new(out);
        let run = async {
            let mut status = Status::new(out, &trials);
            reassigner.start().await?;
            let notify = |event| {
                // A warning can call for a restart, and the run can take hours.
                if let ReassignEvent::Progress(report) = &event {
                    status.warn_once(&report.warnings[warned..]);
                    warned = report.warnings.len();
                }
                status.update(event);
            };
            reassigner.run(wait, notify).await
        };
        let executed = trials.race(&admin, &mut interrupt, Box::pin(run)).await;
        let executed = match executed {
            Ok(executed) => executed,
            Err(by) => {
                wind_down(&mut reassigner, out).await;
                return Err(Problem::interrupted(by, UNFINISHED).next(CONTINUE));
            }
        };
        let mut doubts = [reassigner.unverified(), reassigner.inconclusive()].concat();
        doubts.retain(|item| !known.contains(item));
        unverified::warn(&doubts, out);
        for warning in &reassigner.warnings()[warned..] {
            out.warn(warning);
        }
        note_untested(reassigner.admissions(), out);
        summary.add_evidence(rollback.as_deref(), reassigner.admissions(), &doubts);
        let stop = match executed {
            Err(error) if !error.causes_back_out() => {
                return Err(problems::of_execution(error, reassigner.view()));
            }
            executed => executed
                .err()
                .map(|it| problems::of_execution(it, reassigner.view())),
        };
        let report = reassigner.report();
        warn_of_deleted(&report, &prepared, out);
        let omission = if targets.is_empty() && !reassigner.view().reassignments.is_empty() {
            // --generate omits the partitions that are already on their way.
            let what = "the file has no partitions, but reassignments are still running";
            Some(Problem::failure(what).next("wait with 'klamm reassignments --wait 24h'"))
        } else {
            lowered
        };
        let shortfall = reassigner.shortfalls().into_iter().next();
        // The summary does not count a remaining throttle, even in a strict run.
        let is_complete =
            report.is_complete() && matches!(shortfall, None | Some(ReassignShortfall::Unrestored));
        summary.add_results(&report, is_complete && omission.is_none() && stop.is_none());
        summary.add_caveats(&before, &reassigner);
        let shown = summary.show(args.output, out);
        journal::warn_of_unrestored(&report, out);
        if let Some(stop) = stop {
            if !report.underway.is_empty() || !reassigner.view().reassignments.is_empty() {
                out.warn("reassignments remain unfinished; 'klamm reassignments' lists them");
            }
            return conclude(Err(stop), shown, out);
        }

        let problem = match shortfall {
            Some(ReassignShortfall::Unfinished) => Some(problems::unfinished(&report, wait)),
            _ if omission.is_some() => omission,
            Some(ReassignShortfall::LoweredMinIsr) => Some(unrecorded::from_throttles(&report)),
            Some(ReassignShortfall::EmptyBroker(id)) => Some(goal::empty_broker(id, &goal, args)),
            Some(ReassignShortfall::UnlistedLogDir(id, dir)) => Some(goal::unlisted_dir(id, &dir)),
            Some(ReassignShortfall::Unrestored) => Some(journal::unrestored_problem()),
            Some(ReassignShortfall::SuspendedRetention) => {
                Some(problems::suspended_retention(&report))
            }
            Some(ReassignShortfall::RemainingReplicas) => Some(goal::remaining_replicas(
                &goal,
                &report,
                reassigner.throttle(),
                args,
            )),
            None => None,
        };
        if problem.is_none() {
            election::show_remaining(path, &targets, &report, reassigner.view(), out);
            goal::show_last_steps(&goal, reassigner.view(), &report, args, out);
            emptied::show(&admin, &goal, reassigner.view(), out).await;
            show_foreign_rates(&report, reassigner.view(), out);
        }
        conclude(problem.map_or(Ok(Exit::Done), Err), shown, out)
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
    let mut options = options(args);
    options.goal = file.goal();
    options.topic_ids.clone_from(&file.topic_ids);
    options.log_dirs = file.log_dirs(path)?;
    options.keep_order = file.keep_order();
    options.skip_deleted = rollback::exists(targets, &options.log_dirs, journal);
    // A pipe cannot be read again.
    if let Some(path) = path.canonicalize().ok().filter(|it| it.is_file()) {
        options.command = arguments(&path.to_string_lossy(), args);
    }
    let prepare = async |mut reassigner: Reassigner<'a>| {
        args.strict.enforce(&reassigner.view().unverified, out)?;
        let mut options = options.clone();
        options.skip_deleted |= file.proves_deletions(&reassigner.view().cluster);
        if let Err(mut error) = reassigner.prepare(targets, options).await {
            if !args.dry_run {
                journal::abandon(&mut reassigner, &mut error, out).await?;
            }
            return Err(problems::of_preparation(error, reassigner.view()));
        }
        unverified::warn(reassigner.inconclusive(), out);
        let mut doubts = reassigner.unverified().to_vec();
        doubts.extend(unrecorded::unverified(&reassigner));
        args.strict.enforce(&doubts, out)?;
        Volume::new(reassigner.view(), &reassigner.plan().pending).require_space(NOT_STARTED)?;
        Ok(reassigner)
    };
    let reassigner = journal::open(admin, journal, out).await?;
    if !journal.exists() {
        super::unfinished::warn(reassigner.view(), out);
    }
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
    for warning in reassigner.warnings() {
        out.warn(warning);
    }
    for admission in reassigner.admissions() {
        unverified::note(admission.note().as_slice(), out);
    }
    warn_of_deleted(&reassigner.report(), &ReassignReport::default(), out);
    let plan = reassigner.plan();
    let only_continues =
        plan.pending.is_empty() && plan.dir_moves.is_empty() && plan.cancelled_dir_moves.is_empty();
    if args.dry_run || args.yes || only_continues {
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
    let confirmed_moves: BTreeSet<_> = confirmed.dir_moves.iter().map(DirMove::replica).collect();
    let is_new = |dir_move: &DirMove| !confirmed_moves.contains(&dir_move.replica());
    if plan.pending != confirmed.pending
        || plan.min_isrs != confirmed.min_isrs
        || plan.dir_moves.iter().any(is_new)
    {
        return Err(Problem::failure(NOT_STARTED)
            .because("the partitions changed during the prompt")
            .next("repeat this command"));
    }
    Ok(reassigner)
}

/// Restores the throttle and cancels the moves between log directories after a signal, unless a
/// second one arrives.
async fn wind_down(reassigner: &mut Reassigner<'_>, out: &Output) {
    const REMAINING: &str = "a move between log directories may still fill a disk; cancel it with \
                             'klamm reassignments --cancel --topic NAME'";

    let warned = reassigner.warnings().len();
    let mut is_restored = false;
    let stop = reassigner.wind_down(|_| is_restored = true);
    let stopped = Interrupt::new().race(Box::pin(stop)).await;
    if !is_restored {
        out.warn("the copies may keep a lowered rate until you repeat this command");
    }
    match stopped {
        Ok(Ok(())) => {}
        Ok(Err(error)) => out.warn(&format!("{error}; {REMAINING}")),
        Err(_) => out.warn(REMAINING),
    }
    for warning in &reassigner.warnings()[warned..] {
        out.warn(warning);
    }
}

/// Names the brokers that keep a rate of another tool, or of a run whose journal is lost.
fn show_foreign_rates(report: &ReassignReport, view: &View, out: &Output) {
    let own = report.restored.keys().chain(report.unrestored.keys());
    let own: BTreeSet<_> = own.filter_map(TemporaryConfig::broker).collect();
    let foreign: Vec<_> = view
        .brokers
        .iter()
        .filter(|(id, broker)| {
            broker.throttle_sources.contains(&SettingSource::Node) && !own.contains(id)
        })
        .map(|(id, _)| id)
        .collect();

    if !foreign.is_empty() && view.reassignments.is_empty() {
        out.warn(&format!(
            "these brokers keep a throttle that this run has not set: {}. Unless it is intended, run:",
            abridged(foreign, MAX_NAMED)
        ));
        out.commands(&[command::klamm("reassignments --clear-throttles")]);
    }
}

/// Names the topics that `report` skips, and that the `earlier` one does not.
fn warn_of_deleted(report: &ReassignReport, earlier: &ReassignReport, out: &Output) {
    let [now, before] =
        [report, earlier].map(|it| BTreeSet::from_iter(it.deleted().map(|(name, _)| name)));
    if !now.is_subset(&before) {
        out.warn(&format!(
            "skipped topics that have been deleted: {}",
            abridged(&now - &before, MAX_NAMED)
        ));
    }
}

/// Prints the command that undoes the run, after the other `steps` that it needs.
fn show_rollback(
    path: &Path,
    mut steps: Vec<String>,
    loses_racks: bool,
    args: &ReassignmentsArgs,
    out: &Output,
) {
    let mut line = format!(
        "reassignments --execute {}{}",
        quoted(&path.to_string_lossy()),
        args.kept_flags()
    );
    if loses_racks {
        line += &format!(" --expect {}", Reassigner::RACK_KEY);
    }

    steps.push("run".to_owned());
    let action = steps.join(", then ");
    out.talk(&format!("To undo this reassignment, {action}:"));
    out.commands(&[command::planned(&line)]);
}
