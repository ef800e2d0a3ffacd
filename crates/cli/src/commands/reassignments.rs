//! `klamm reassignments`: lists, awaits and cancels running reassignments, and generates and
//! executes new ones.

mod cancel;
mod clear_throttles;
mod config_changes;
mod configs;
mod dir_moves;
mod dir_settings;
mod effort;
mod execute;
mod file;
mod generate;
mod journal;
mod kafka_tool;
mod progress;
mod report;
mod throttle;
mod unfinished;
mod volume;
mod wait;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use klamm_client::Admin;
use klamm_client::leadership::{CancelRun, Reassigner, ViewOptions, read_view};
use klamm_plan::advice::ReassignmentTraces;
use klamm_plan::{PartitionId, Reassignment, ReassignmentState, View, WaitCause};

use crate::connect::{ConnectionArgs, block_on, broker_target, read_problem};
use crate::engines::leadership::no_topic_matches;
use crate::ui::duration;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::output::{Format, Output};
use crate::ui::overrides::OverrideArgs;
use crate::ui::partitions::PartitionSet;
use crate::ui::patterns::{TopicArg, any_matches};
use crate::ui::progress::reading;
use crate::ui::table::abridged;
use crate::ui::unverified::StrictArgs;

use configs::ConfigArgs;
use dir_moves::DirMoveRow;
use execute::ExecuteArgs;
use generate::GenerateArgs;
pub(crate) use kafka_tool::translate_kafka_flags;
use progress::Progress;
use report::Report;

const UNCHANGED: &str = "nothing was cancelled";
/// The number of partitions, topics or brokers that a message names for each cause.
const MAX_NAMED: usize = 50;

/// List, generate, execute or cancel partition reassignments.
///
/// Shows how much of the leader's log each new replica has copied, and which broker a stuck
/// reassignment waits for. Cancelling removes the new replicas and keeps the original ones. Both
/// include the moves between the log directories of a broker.
/// --generate plans another replication factor, a new broker's share of the replicas, the
/// replacement of a broker's replicas, or a rebalance of all brokers, and --execute carries it out.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("selection").multiple(true))]
#[command(mut_arg("bootstrap_controller", |arg| arg.hide(true)))]
#[command(mut_group("OverrideArgs", |group| group
    .requires("change")
    .conflicts_with_all(["list", "generate", "ConfigArgs"])))]
#[command(after_long_help = "\
More examples:
  klamm reassignments --bootstrap-server kafka-1:9092
  klamm reassignments --cancel --stuck --bootstrap-server kafka-1:9092
  klamm reassignments --generate --replication-factor 3 --topic audit > a.json
  klamm reassignments --generate --remove-broker 3 > remove-3.json
  klamm reassignments --generate --rebalance > rebalance.json

Exit status:
  0         listed, generated, executed, configured, or no selected
            reassignment remains
  1         a reassignment was not cancelled or did not finish within --wait,
            the placement is impossible, a broker was refused or still has
            replicas, or the command failed
  2         invalid arguments
  128+N     interrupted by signal N; repeat --execute to finish

Reference: docs/reference/klamm-reassignments.md")]
pub(crate) struct ReassignmentsArgs {
    /// List the running reassignments. This is the default.
    #[arg(long, conflicts_with_all = ["change", "generating", "ExecuteArgs", "ConfigArgs"])]
    #[arg(conflicts_with_all = ["throttle", "dry_run", "yes"])]
    list: bool,

    /// Select topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, short, value_name = "PATTERN", group = "selection")]
    topic: Vec<TopicArg>,

    /// Select these partitions of the topics: 0, or a list such as 0,2,5-7.
    #[arg(long, requires = "topic")]
    partition: Option<PartitionSet>,

    /// Select only reassignments that are stuck.
    #[arg(long, group = "selection")]
    stuck: bool,

    /// Select every reassignment, or with --generate every topic.
    #[arg(long, group = "selection", conflicts_with_all = ["topic", "stuck"])]
    all: bool,

    /// Cancel the selected reassignments; requires --topic, --stuck or --all.
    ///
    /// Also returns the unfinished partitions of --execute to their original replicas, and restores
    /// the configs that it changed for them. Interrupt a running --execute first.
    #[arg(long, requires = "selection", group = "change")]
    cancel: bool,

    /// Execute a reassignment file, wait for the copy, and clean up.
    ///
    /// Compares the new brokers with the present leaders, writes a rollback file, and copies a few
    /// partitions at a time. A leader's replica is removed only after its successor has been
    /// tested, unless that leader is lost or cordoned.
    ///
    /// Refuses a broker that would delete or reject records. A file that puts a partition into
    /// fewer racks needs --expect broker.rack.
    ///
    /// Moves replicas into the file's log_dirs, unless a move would fill a disk.
    ///
    /// Throttles the copy, and lowers min.insync.replicas only where writes would otherwise fail.
    /// Both are restored afterwards. Repeat the command to continue an interrupted run.
    #[arg(long, value_name = "FILE", groups = ["change", "throttled"])]
    #[arg(conflicts_with_all = ["selection", "partition"])]
    execute: Option<PathBuf>,

    /// Remove the throttle rates and the lists of throttled replicas that any tool has left.
    ///
    /// Lists them, and prints the commands that set them again. Refuses while a reassignment or a
    /// move between log directories is running.
    #[arg(long, group = "change")]
    #[arg(conflicts_with_all = ["selection", "partition", "throttle", "wait", "output"])]
    #[arg(conflicts_with_all = ["generating", "ExecuteArgs", "ConfigArgs", "OverrideArgs"])]
    clear_throttles: bool,

    /// The replication throttle, in bytes per second for each broker: 50000000, 50MB, 50MiB.
    ///
    /// The default is 50MB, but --execute keeps the throttle of a run that it continues. It lowers
    /// the rate while the copies delay producers.
    #[arg(long, value_name = "BYTES", value_parser = throttle::parse)]
    #[arg(requires = "throttled", conflicts_with_all = ["cancel", "stuck"])]
    throttle: Option<i64>,

    /// The file in which --execute keeps the original configs and replicas.
    ///
    /// The default is one file for each cluster in $XDG_STATE_HOME/klamm or ~/.local/state/klamm.
    /// Rollback files are written beside it. Listing, --generate and --cancel read it.
    #[arg(long, value_name = "FILE", conflicts_with = "ConfigArgs")]
    journal: Option<PathBuf>,

    /// Show what would be executed, cancelled or cleared, without changing the cluster.
    #[arg(long, requires = "change")]
    dry_run: bool,

    /// Execute, cancel or clear without a prompt; required without a terminal.
    #[arg(short, long, requires = "change")]
    yes: bool,

    /// Wait up to this long for the selected reassignments to finish: 10m, 24h.
    ///
    /// With --execute, the default is 24h.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    #[arg(conflicts_with_all = ["cancel", "stuck"])]
    wait: Option<Duration>,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    output: Format,

    #[command(flatten)]
    strict: StrictArgs,

    #[command(flatten)]
    execution: ExecuteArgs,

    #[command(flatten)]
    overrides: OverrideArgs,

    #[command(flatten)]
    placement: GenerateArgs,

    #[command(flatten)]
    configs: ConfigArgs,

    #[command(flatten)]
    connection: ConnectionArgs,
}

impl ReassignmentsArgs {
    /// Returns the flag of the action that needs a confirmation.
    fn change(&self) -> Option<&'static str> {
        let flags = [
            ("--cancel", self.cancel),
            ("--execute", self.execute.is_some()),
            ("--clear-throttles", self.clear_throttles),
        ];
        flags
            .into_iter()
            .find_map(|(flag, is_set)| is_set.then_some(flag))
    }

    fn throttle_or_default(&self) -> i64 {
        self.throttle
            .unwrap_or(Reassigner::DEFAULT_THROTTLE.cast_signed())
    }

    /// Returns the flags that a printed command keeps, each with a leading space.
    fn kept_flags(&self) -> String {
        let journal = self.journal.iter().map(|it| it.to_string_lossy());
        let journal = journal.map(|it| format!(" --journal {}", quoted(&it)));
        journal
            .chain(self.strict.strict.then(|| " --strict".to_owned()))
            .collect()
    }

    fn selects(&self, topic: &str, index: i32) -> bool {
        any_matches(&self.topic, topic)
            && self.partition.as_ref().is_none_or(|it| it.contains(index))
    }
}

pub(crate) fn run(args: &ReassignmentsArgs, out: &Output) -> Result<Exit, Problem> {
    if args.placement.generate {
        return generate::run(args, out);
    }
    if let Some((action, path)) = args.configs.action() {
        return configs::run(action, path, args, out);
    }
    let change = args.change().filter(|_| !args.dry_run);
    let is_changing = change.is_some();
    if let Some(flag) = change
        && !args.yes
        && !out.can_ask()
    {
        return Err(
            Problem::misuse(format!("{flag} requires --yes without a terminal"))
                .next("review the changes with --dry-run, then add --yes"),
        );
    }
    if args.clear_throttles {
        return clear_throttles::run(args, out);
    }
    if let Some(path) = &args.execute {
        return execute::run(path, args, out);
    }
    let target = broker_target(&args.connection, out)?;
    block_on(async {
        let mut interrupt = Interrupt::new();
        let interrupted = |by| Problem::interrupted(by, UNCHANGED);
        let connected = interrupt.race(target.connect()).await;
        let admin = connected.map_err(interrupted)??;

        let prepared = interrupt.race(async {
            let mut watched = None;
            if !is_changing {
                let cluster_id = read_cluster_id(&admin).await?;
                journal::mention(args, &cluster_id, out);
                if let Some(timeout) = args.wait {
                    let watch = wait::wait(&admin, &cluster_id, args, timeout, out).await?;
                    watched = Some((watch, timeout));
                }
            }
            let prepared = prepare(&admin, args, out).await?;
            Ok::<_, Problem>((prepared, watched))
        });
        let ((report, run), watched) = prepared.await.map_err(interrupted)??;
        let (true, Some(run)) = (is_changing, run) else {
            report.show(args.output, out)?;
            if let Some((watch, timeout)) = watched {
                watch.require_finished(&report, timeout)?;
                if !watch.has_goal() {
                    out.note(
                        "a failed run also leaves no reassignment; only --execute knows the result",
                    );
                }
            }
            return Ok(Exit::Done);
        };
        Box::pin(cancel::execute(
            &admin,
            run,
            report,
            args,
            &mut interrupt,
            out,
        ))
        .await
    })
}

async fn read_cluster_id(admin: &Admin) -> Result<String, Problem> {
    let described = admin.describe_cluster(Default::default()).await;
    let described = described.map_err(|error| read_problem(error.into()))?;
    Ok(described
        .cluster_id
        .as_deref()
        .unwrap_or_default()
        .to_owned())
}

/// The selected reassignments and, for `--cancel`, their cancellation.
type Selection<'a> = (Report, Option<CancelRun<'a>>);

/// Reads the selected reassignments and, for `--cancel`, has the user confirm them.
async fn prepare<'a>(
    admin: &'a Admin,
    args: &ReassignmentsArgs,
    out: &Output,
) -> Result<Selection<'a>, Problem> {
    let (confirmed, run) = observe(admin, args, out).await?;
    if !args.cancel || args.dry_run || args.yes || !confirmed.has_pending() {
        return Ok((confirmed, run));
    }
    out.talk(&confirmed.table(out.talk_look()));
    if !out.confirm("Cancel, and delete the copied data?").await {
        return Err(Problem::failure(UNCHANGED).because("the cancellation was not confirmed"));
    }
    // The prompt may have been open for a long time.
    let (report, run) = observe(admin, args, out).await?;
    let identity = |row: &Progress| (row.id(), row.original.clone(), row.target.clone());
    let replica = |row: &DirMoveRow| row.dir_move.replica();
    let has_same_rows = (confirmed.rows.iter().map(identity)).eq(report.rows.iter().map(identity));
    let confirmed_moves = confirmed.dir_moves.iter().map(replica);
    let has_same_moves = confirmed_moves.eq(report.dir_moves.iter().map(replica));
    if !has_same_rows || !has_same_moves {
        return Err(Problem::failure(UNCHANGED)
            .because("a selected reassignment started or finished during the prompt")
            .next("repeat this command"));
    }
    Ok((report, run))
}

async fn observe<'a>(
    admin: &'a Admin,
    args: &ReassignmentsArgs,
    out: &Output,
) -> Result<Selection<'a>, Problem> {
    // Listing and cancelling move no leadership.
    let mut options = ViewOptions::default();
    options.for_changes = false;
    let view = reading(admin, out, read_view(admin, options)).await;
    let mut view = view.map_err(read_problem)?;
    // Kafka lists only the partitions that are being copied.
    let journal = journal::read(args, &view, out);
    let mut unfinished = view.reassignments.clone();
    unfinished.extend(journal.copied(&view));
    let mut unstarted = journal.pending_topics(&view);
    unstarted.retain(|it| !args.stuck && any_matches(&args.topic, it));
    if args.cancel && args.partition.is_some() {
        // The journal does not say which partitions of a topic are pending.
        unstarted.clear();
    }
    let rows = select(&view, &unfinished, args)?;
    let dir_moves = view
        .dir_moves()
        .filter(|dir_move| args.selects(&dir_move.partition.0, dir_move.partition.1))
        .map(DirMoveRow::new)
        .filter(|row| !args.stuck || row.stuck.is_some())
        .collect();
    let unknown = view.unknown_dir_moves(&journal, |name, index| args.selects(name, index));
    view.unverified.extend(unknown);

    let mut report = Report {
        cluster_id: view.cluster.id.clone(),
        unstarted,
        traces: ReassignmentTraces::find(&view).filter(|_| journal.is_empty() && !args.cancel),
        cancel: args.cancel,
        dry_run: args.cancel,
        rows,
        dir_moves,
        unverified: Vec::new(),
    };

    let mut run = None;
    if args.cancel {
        let selection = cancel::select(&report);
        let prepared = CancelRun::prepare(admin, &mut view, selection, cancel::options(args)).await;
        cancel::record(&mut report, run.insert(prepared));
    }

    args.strict.enforce(&view.unverified, out)?;
    report.unverified = view.unverified.iter().map(ToString::to_string).collect();
    Ok((report, run))
}

/// Returns why a partition is stuck, if it is, and the flag that lets it continue.
fn explain_stuck(state: &ReassignmentState) -> Option<String> {
    let ReassignmentState::Stuck(cause) = state else {
        return None;
    };

    Some(match cause {
        WaitCause::OldReplicasDown(_) => {
            format!("{cause}; if they are lost, accept that leader with --force-broker ID")
        }
        WaitCause::UntestedSuccessor(_) => {
            format!("{cause}; repair the leader, or accept the new broker with --force-broker ID")
        }
        WaitCause::UnknownSize { .. } => format!(
            "{cause}; repair the leader of that copy or klamm's connection to it, or check the \
             free space yourself and add --force-broker ID. For all partitions of the run, that \
             flag also skips the broker's trial, and accepts its gaps, recorded compactions, \
             failed trials and failed reads, which can lose records"
        ),
        _ => cause.to_string(),
    })
}

/// Returns a line for each cause, with the subjects that have it.
fn by_cause(subjects: impl Iterator<Item = (String, impl Display + Ord)>) -> Vec<String> {
    let mut causes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (subject, cause) in subjects {
        causes.entry(cause).or_default().push(subject);
    }
    let line = |(cause, subjects)| format!("{cause}: {}", abridged(subjects, MAX_NAMED));
    causes.into_iter().map(line).collect()
}

fn select(
    view: &View,
    unfinished: &BTreeMap<PartitionId, Reassignment>,
    args: &ReassignmentsArgs,
) -> Result<Vec<Progress>, Problem> {
    let reassigned = view.reassignments.keys().map(|(topic, _)| topic);
    let names = view.cluster.topics.keys().chain(reassigned);
    let is_unmatched = |arg: &&TopicArg| !names.clone().any(|name| arg.matches(name));
    if let Some(arg) = args.topic.iter().find(is_unmatched) {
        return Err(no_topic_matches(arg));
    }
    let selected = (unfinished.iter()).filter(|((name, index), _)| args.selects(name, *index));
    let rows = selected.map(|(id, reassignment)| Progress::new(view, id, reassignment));
    Ok(rows
        .filter(|row| !args.stuck || row.stuck.is_some())
        .collect())
}
