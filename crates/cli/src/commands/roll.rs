//! `klamm roll`: restarts nodes in steps, with the user's restart command.

mod report;
mod shell;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use klamm_client::leadership::{LeadershipError, Roll, RollFile, RollOptions};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Cause, Controllers, PlanError, RollNode, RollState};

use report::{Progress, Report};

use crate::connect::{ConnectionArgs, Target, block_on, broker_target, read_problem};
use crate::engines::leadership::{
    conclude, execution_problem, open_problem, save_problem, warn_if_unmatched,
};
use crate::ui::duration;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::interrupt::Interrupt;
use crate::ui::number::{between, node_id};
use crate::ui::output::{Format, Output, show};
use crate::ui::patterns::TopicArg;
use crate::ui::table::plural;
use crate::ui::unverified::StrictArgs;

const UNCHANGED: &str = "no node was restarted";

/// Restart brokers and controllers in turn, without making a partition unavailable.
///
/// Each step waits until its nodes can stop, runs the restart command, and continues only when the
/// old process has ended, the new one is in sync and the cluster is stable. It then returns the
/// nodes' leadership. The active controller goes last.
#[derive(Debug, Args)]
#[command(
    mut_arg("bootstrap_controller", |arg| arg.hide(true)),
    after_long_help = "\
Example:
  klamm roll --plan roll.json --bootstrap-server kafka-1:9092 \\
      --restart 'ssh \"$KLAMM_NODE_HOST\" sudo systemctl restart kafka'

Exit status:
  0         every node was restarted, or this was a dry run
  1         a restart failed, or a wait expired; run the command again to continue
  2         invalid arguments or an unreadable plan file
  128+N     interrupted by signal N; run the command again to continue

Reference: docs/guides/rolling-restart.md"
)]
pub(crate) struct RollArgs {
    /// Ids of the nodes to restart. The default is all brokers.
    #[arg(value_name = "NODE", value_delimiter = ',', value_parser = node_id)]
    nodes: Vec<BrokerId>,

    /// Shell command that restarts one node; required unless this is a dry run.
    ///
    /// It finds the node in KLAMM_NODE_ID, KLAMM_NODE_HOST, KLAMM_NODE_RACK and KLAMM_NODE_ROLES.
    #[arg(long, value_name = "COMMAND", required_unless_present = "dry_run")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    restart: Option<String>,

    /// Record the progress here, for a repeated command; required unless this is a dry run.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    plan: Option<PathBuf>,

    /// Restart all controllers too.
    #[arg(long)]
    controllers: bool,

    /// Restart up to this many brokers of one rack together, if they can stop together.
    #[arg(long, value_name = "COUNT", default_value = "1")]
    #[arg(value_parser = between(NonZeroUsize::MIN, NonZeroUsize::MIN.saturating_add(999)))]
    parallel: NonZeroUsize,

    /// Accept an outage of topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<TopicArg>,

    /// Limit of each wait: for a safe stop, for the restart, and for the node to be in sync.
    #[arg(long, value_name = "DURATION", default_value = "30m")]
    #[arg(value_parser = duration::parse_positive)]
    wait: Duration,

    /// How long the cluster must be stable after each restart.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    settle: Duration,

    #[command(flatten)]
    evidence: StrictArgs,

    /// Show the steps, without restarting a node.
    #[arg(long)]
    dry_run: bool,

    /// Do not prompt for confirmation. There is no prompt without a terminal.
    #[arg(long)]
    yes: bool,

    /// Output format.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    output: Format,

    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(crate) fn run(args: &RollArgs, out: &Output) -> Result<Exit, Problem> {
    let target = broker_target(&args.connection, out)?;
    let open = |path: &Path| RollFile::open(path).map_err(|error| open_problem(path, &error));
    let file = args.plan.as_deref().map(open).transpose()?;
    block_on(roll(args, &target, file, out))
}

async fn roll(
    args: &RollArgs,
    target: &Target,
    file: Option<RollFile>,
    out: &Output,
) -> Result<Exit, Problem> {
    let mut interrupt = Interrupt::new();
    let interrupted = |by| Problem::interrupted(by, UNCHANGED);
    let admin = interrupt.race(target.connect()).await;
    let admin = admin.map_err(interrupted)??;
    let planned = interrupt.race(plan(args, &admin, file.as_ref(), out)).await;
    let mut roll = planned.map_err(interrupted)??;

    let steps = roll.forecast();
    let forecast = Report::new(roll.nodes(), &steps, true);
    let (false, Some(command), Some(path), Some(mut file)) =
        (args.dry_run, &args.restart, &args.plan, file)
    else {
        return show(&forecast.render(args.output, out.look()), out).map(|()| Exit::Done);
    };
    let is_finished = |node: &&RollNode| node.state == RollState::Finished;
    if let finished @ 1.. = roll.nodes().iter().filter(is_finished).count() {
        let recorded = match finished == roll.nodes().len() {
            true => "a finished roll".to_owned(),
            false => format!(
                "the restart of {}, which is not repeated",
                plural(finished, "node")
            ),
        };
        let path = path.display();
        out.warn(&format!(
            "{path} records {recorded}; delete it to roll again"
        ));
    }
    if !steps.is_empty() && !args.yes && out.can_ask() {
        out.talk(forecast.render(Format::Table, out.talk_look()).trim_end());
        let confirmed = interrupt.race(out.confirm("Continue?")).await;
        if !confirmed.map_err(interrupted)? {
            return Err(Problem::failure(UNCHANGED).because("the roll was not confirmed"));
        }
    }

    let mut progress = Progress::new(out);
    let restart = |node: &_| shell::restart(command, node);
    let result = roll.run(&mut file, restart, |event| progress.update(event));
    let result = interrupt.race(result).await;
    let mut report = Report::new(roll.nodes(), &progress.steps, false);
    report.interrupted = result.is_err();
    let shown = show(&report.render(args.output, out.look()), out);
    let (what, repeat) = ("the roll is incomplete", "repeat this command to continue");
    let result = match result {
        Ok(Ok(())) => Ok(Exit::Done),
        Ok(Err(LeadershipError::Roll { node, cause })) => {
            let mut nodes = roll.nodes().iter();
            let next = match nodes.any(|it| it.id == node && it.state == RollState::Pending) {
                true => format!(
                    "follow the advice of 'klamm check' and 'klamm check --stop {node}', then {repeat}"
                ),
                false => {
                    format!("run 'klamm check', start node {node} if it is down, then {repeat}")
                }
            };
            let what = format!("the roll stopped at node {node}");
            Err(Problem::failure(what).because(cause).next(next))
        }
        Ok(Err(LeadershipError::Journal(error))) => Err(save_problem(path, &error)),
        Ok(Err(error)) => Err(execution_problem(what, repeat, error)),
        Err(by) => {
            let restarting = roll
                .nodes()
                .iter()
                .filter(|it| it.state == RollState::Restarting);
            let checks = restarting.map(|it| format!("make sure that node {} runs, then ", it.id));
            Err(Problem::interrupted(by, what).next(String::from_iter(checks) + repeat))
        }
    };
    conclude(result, shown, out)
}

async fn plan<'a>(
    args: &'a RollArgs,
    admin: &'a Admin,
    file: Option<&RollFile>,
    out: &Output,
) -> Result<Roll<'a>, Problem> {
    let mut options = RollOptions::default();
    options.nodes.extend(&args.nodes);
    (options.controllers, options.parallel) = (args.controllers, args.parallel);
    (options.wait, options.settle) = (args.wait, args.settle);
    options.strict = args.evidence.strict;
    let is_checked = |topic: &str| !args.exclude_topic.iter().any(|it| it.matches(topic));
    let roll = Roll::plan(admin, options, is_checked, file.and_then(RollFile::plan)).await;
    let roll = roll.map_err(|error| match error {
        LeadershipError::Plan(ref error @ PlanError::CannotStop { id, ref cause, .. }) => {
            let alternative = match cause {
                Cause::NoQuorum => "leave that node out",
                _ => "accept the outage with --exclude-topic",
            };
            let next = format!("run 'klamm check --stop {id}' for the remedy, or {alternative}");
            Problem::failure(UNCHANGED)
                .because(error.to_string())
                .next(next)
        }
        LeadershipError::Plan(error) => plan_problem(error),
        error => read_problem(error),
    })?;
    let pending = roll
        .nodes()
        .iter()
        .filter(|it| it.state == RollState::Pending);
    for absence in pending.filter_map(|node| node.absence(roll.view())) {
        out.warn(&format!("{absence}; the roll waits until it runs"));
    }
    warn_if_unmatched(roll.view(), &args.exclude_topic, out);
    if args.controllers && roll.view().controllers == Controllers::Unknown {
        out.warn("--controllers has no effect: the cluster has no KRaft quorum");
    }
    Ok(roll)
}
