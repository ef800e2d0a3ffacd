//! `klamm transfer`: moves the leadership of partitions to a chosen replica.

use std::path::PathBuf;

use clap::Args;
use klamm_client::BrokerId;
use klamm_client::leadership::{PlanRequest, TransferRequest};

use crate::engines::leadership::{CommonArgs, EPILOGUE, Session};
use crate::ui::errors::Problem;
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::partitions::PartitionSet;

/// Make an in-sync replica the leader of a partition.
///
/// Moves the replica to the front of the replica list and elects it. No data is copied.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
pub(crate) struct TransferArgs {
    /// The topic name.
    #[arg(long, short)]
    topic: String,

    /// The partitions: 3, 0,2,5-7 or all.
    #[arg(long, value_parser = partitions)]
    partition: PartitionSet,

    /// Id of the new leader.
    #[arg(long, value_name = "BROKER", value_parser = node_id)]
    to: BrokerId,

    /// Save the plan here, for 'klamm restore'; with --dry-run, for 'klamm apply'.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &TransferArgs, out: &Output) -> Result<Exit, Problem> {
    let mut request = TransferRequest::new(&args.topic, args.to);
    request.partitions = match &args.partition {
        PartitionSet::Numbers(indexes) => Some(indexes.clone()),
        PartitionSet::All => None,
    };
    request.file.clone_from(&args.plan);
    Session::new(PlanRequest::Transfer(request), &args.common, out)?.run()
}

/// Unlike a list, a single index may have a sign.
fn partitions(text: &str) -> Result<PartitionSet, String> {
    match text.parse::<i32>() {
        Ok(index @ 0..) => Ok(PartitionSet::Numbers(vec![index])),
        _ => text.parse(),
    }
}
