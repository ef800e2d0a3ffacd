//! `klamm drain`: moves leadership off brokers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use klamm_client::BrokerId;
use klamm_client::leadership::{DrainDeadline, DrainRequest, Execution, PlanRequest};

use crate::connect::Target;
use crate::engines::leadership::{CommonArgs, EPILOGUE, Session};
use crate::ui::command::flag;
use crate::ui::duration::{self, Shown};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::patterns::{TopicArg, patterns};
use crate::ui::table::named_brokers;

/// No leader moves in the first three seconds.
const MIN_DEADLINE: Duration = Duration::from_secs(5);

/// Move leadership off brokers, for example before a restart.
///
/// Moves the brokers to the end of every replica list and spreads their leadership evenly over the
/// other in-sync replicas. No data is copied. 'klamm restore' with the same brokers undoes the drain.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
pub(crate) struct DrainArgs {
    /// Ids of the brokers to drain.
    #[arg(value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    #[arg(required_unless_present = "rack")]
    brokers: Vec<BrokerId>,

    /// Drain all brokers in this rack; may be repeated.
    #[arg(long)]
    rack: Vec<String>,

    /// Drain only topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, short, value_name = "PATTERN")]
    topic: Vec<TopicArg>,

    /// Leave out topics that match this name or pattern; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<TopicArg>,

    /// Drain only the replicas in this log directory of one broker; may be repeated.
    #[arg(long, value_name = "PATH", conflicts_with = "rack")]
    log_dir: Vec<PathBuf>,

    /// Move leadership to this broker only as a last resort; may be repeated.
    #[arg(long, value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    exclude_broker: Vec<BrokerId>,

    /// End within this time, for a broker that will stop anyway: 30s, 2m.
    ///
    /// The drain then moves the leaders as Kafka's shutdown would, but paced, and keeps the replica
    /// orders. It takes only the partitions that the broker leads and is preferred for, and does not
    /// last: any preferred election returns them.
    #[arg(long, value_name = "DURATION", value_parser = deadline)]
    deadline: Option<Duration>,

    /// Save the plan here, for 'klamm restore'; a lasting drain of some topics or log
    /// directories requires it.
    ///
    /// The default is one file for each cluster and set of brokers, in $XDG_STATE_HOME/klamm or
    /// ~/.local/state/klamm. In a container, pass a path that outlives it. A dry run needs no file.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &DrainArgs, out: &Output) -> Result<Exit, Problem> {
    let deadline = args.deadline.map(DrainDeadline::after);
    if !args.log_dir.is_empty() && args.brokers.len() > 1 {
        return Err(Problem::misuse("--log-dir requires exactly one broker")
            .next("drain each broker's directories with a separate command"));
    }

    let mut request = DrainRequest::new(args.brokers.iter().copied());
    request.racks.clone_from(&args.rack);
    request.topics.included = patterns(&args.topic);
    request.topics.excluded = patterns(&args.exclude_topic);
    request.log_dirs.clone_from(&args.log_dir);
    request.avoided.extend(&args.exclude_broker);
    request.deadline = deadline;
    request.file.clone_from(&args.plan);
    if request.lacks_file() && !args.common.execution.dry_run {
        return Err(missing_plan(args, out));
    }

    let alternative = |execution: &Execution| without_refused(args, execution).unwrap_or_default();
    let session = Session::new(PlanRequest::Drain(request), &args.common, out)?;
    match deadline {
        Some(_) => session.run(),
        None => session.with_alternative(&alternative).run(),
    }
}

fn deadline(text: &str) -> Result<Duration, String> {
    match duration::parse(text).map_err(|error| error.to_string())? {
        short if short < MIN_DEADLINE => Err(format!("must be at least {}", Shown(MIN_DEADLINE))),
        deadline => Ok(deadline),
    }
}

/// Shows the command with a file, and with the same selection.
fn missing_plan(args: &DrainArgs, out: &Output) -> Problem {
    // This records the connection flags for the printed command, which reports any error in them.
    let _ = Target::new(&args.common.connection, out);

    let ids: String = args.brokers.iter().map(|id| format!("-{id}")).collect();
    let file = PathBuf::from(format!("drain{ids}.json"));

    Problem::misuse("a drain of some topics or log directories requires --plan FILE")
        .next("name a file, which records how to undo the drain:")
        .commands(vec![planned_command(args, &BTreeSet::new(), Some(&file))])
}

/// Offers this drain with other successors than those that it has refused, if each of its
/// partitions has one. Otherwise, that command would be refused too.
fn without_refused(args: &DrainArgs, execution: &Execution) -> Option<Vec<String>> {
    // A stranded partition needs the urgent drain of its leader first.
    let admissions = &execution.admissions;
    if admissions
        .iter()
        .any(|admission| admission.stranded.is_some())
    {
        return None;
    }

    let refused: BTreeSet<_> = admissions
        .iter()
        .filter(|admission| !admission.is_admitted())
        .map(|admission| admission.broker)
        .collect();
    let drained = execution.plan.drained();
    let is_other_successor = |id: &BrokerId| {
        !drained.contains(id) && !refused.contains(id) && !args.exclude_broker.contains(id)
    };
    let can_avoid_refused = execution
        .plan
        .moves()
        .iter()
        .filter(|change| refused.contains(&change.target[0]))
        .filter_map(|change| execution.after.partition(&change.topic, change.partition))
        .filter(|partition| partition.leader.is_some_and(|id| drained.contains(&id)))
        .all(|partition| partition.isr.iter().any(is_other_successor));
    if refused.is_empty() || !can_avoid_refused {
        return None;
    }

    let comment = format!(
        "# alternative: to drain before that repair, choose other leaders; a failover can then \
         still elect {}",
        named_brokers(&refused)
    );
    let command = planned_command(args, &refused, args.plan.as_deref());
    Some(vec![comment, command])
}

/// Returns this drain, which also excludes the `avoided` brokers.
fn planned_command(args: &DrainArgs, avoided: &BTreeSet<BrokerId>, file: Option<&Path>) -> String {
    let ids = args.brokers.iter().map(ToString::to_string);
    let mut words: Vec<_> = ["drain".to_owned()].into_iter().chain(ids).collect();
    let excluded: BTreeSet<_> = args.exclude_broker.iter().chain(avoided).collect();

    words.extend(flags("rack", &args.rack));
    words.extend(flags("topic", &args.topic));
    words.extend(flags(
        "log-dir",
        args.log_dir.iter().map(|dir| dir.display()),
    ));
    words.extend(flags("exclude-broker", excluded));
    words.extend(flags("timeout", args.common.connection.timeout.map(Shown)));
    words.extend(flags("plan", file.map(Path::display)));

    args.common.execution.planned_command(words.join(" "))
}

fn flags(name: &str, values: impl IntoIterator<Item: ToString>) -> impl Iterator<Item = String> {
    values
        .into_iter()
        .map(move |value| flag(name, &value.to_string()))
}
