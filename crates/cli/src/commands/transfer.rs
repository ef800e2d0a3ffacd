//! `klamm transfer`: moves the leadership of one partition.

use std::path::PathBuf;

use clap::Args;
use klamm_client::BrokerId;

use crate::engines::leadership::{CommonArgs, Session, Source, epilogue};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::number::{self, node_id};
use crate::ui::output::Output;

/// Make an in-sync replica the leader of a partition.
///
/// Moves the replica to the front of the replica list and elects it. No data is copied.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("transfer --topic orders --partition 0 --to 2 \\\n     "))]
pub(crate) struct TransferArgs {
    /// The topic name.
    #[arg(long)]
    topic: String,

    /// The partition index.
    #[arg(long, value_parser = number::between(0, i32::MAX))]
    partition: i32,

    /// Id of the new leader.
    #[arg(long, value_name = "BROKER", value_parser = node_id)]
    to: BrokerId,

    /// Save the plan here, for 'klamm apply' or 'klamm restore'.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &TransferArgs, out: &Output) -> Result<Exit, Problem> {
    let session = Session::new(Source::New, args.plan.as_deref(), &args.common, out)?;
    session.run(async |_, view, _| {
        klamm_plan::transfer(&view.cluster, &args.topic, args.partition, args.to)
            .map_err(plan_problem)
    })
}
