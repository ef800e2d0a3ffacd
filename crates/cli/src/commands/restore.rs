//! `klamm restore`: reverts a saved plan.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use klamm_client::BrokerId;
use klamm_client::leadership::{DrainFile, PlanRequest};

use crate::engines::leadership::{CommonArgs, EPILOGUE, Session};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;

/// Return a drained or refused broker, or undo a transfer or balance.
///
/// Waits for the brokers to be in sync (up to 5m, unless --wait is given), then restores the replica
/// order and elects the preferred leaders. In a list that was reordered since a drain, only the
/// drained brokers move. Other changed partitions are reported and left alone. A broker gets only
/// as many leaders as it lacks, so nothing changes if it has been restored elsewhere.
///
/// An explicit --wait also covers the first connection, because the bootstrap server may be the
/// broker that is starting.
///
/// Warns if a broker of a drain still appears drained afterwards. With --strict, that is a failure
/// if the plan is empty.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
#[command(group(ArgGroup::new("source").required(true).args(["operands", "plan"])))]
pub(crate) struct RestoreArgs {
    /// The ids of the drained brokers, or a file that was saved with --plan.
    ///
    /// Ids work on any host. With the plan that klamm has kept for this user, a broker gets its
    /// original partitions. Without one, it gets its share of each topic, so repair a refused broker
    /// first. An existing file wins over an id.
    #[arg(value_name = "BROKER|FILE")]
    operands: Vec<PathBuf>,

    /// The same as the FILE argument.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    /// Confirm that these brokers have copied their incomplete replicas again.
    ///
    /// klamm checks their log starts anyway, but cannot tell whether a log was compacted.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
    recopied: Vec<BrokerId>,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &RestoreArgs, out: &Output) -> Result<Exit, Problem> {
    let source = match (&args.plan, &args.operands[..]) {
        (Some(path), _) => DrainFile::Named(path.clone()),
        (None, [path]) if path.is_file() || broker_ids(path).is_none() => {
            DrainFile::Named(path.clone())
        }
        (None, operands) => DrainFile::Default(select_brokers(operands)?),
    };

    Session::new(PlanRequest::Restore(source), &args.common, out)?
        .with_recopied(&args.recopied)
        .run()
}

fn select_brokers(operands: &[PathBuf]) -> Result<BTreeSet<BrokerId>, Problem> {
    let mut ids = BTreeSet::new();
    for operand in operands {
        ids.extend(broker_ids(operand).ok_or_else(|| {
            Problem::misuse(format!("{} is not a broker id", operand.display()))
                .next("pass the brokers of one drain, or one plan file")
        })?);
    }
    Ok(ids)
}

fn broker_ids(operand: &Path) -> Option<Vec<BrokerId>> {
    let ids = operand.to_str()?.split(',');
    ids.map(|id| node_id(id).ok()).collect()
}
