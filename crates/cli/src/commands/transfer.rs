//! `klamm transfer`: moves the leadership of partitions to a chosen replica.

use std::path::PathBuf;

use clap::Args;
use klamm_client::BrokerId;
use klamm_plan::{Cluster, Plan, PlanError, transfer_partitions};

use crate::engines::leadership::{CommonArgs, EPILOGUE, Session, Source, no_topic_matches};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::partitions::PartitionSet;
use crate::ui::patterns::TopicArg;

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
    let session = Session::new(Source::New, args.plan.as_deref().into(), &args.common, out)?;
    session.run(async |_, view, _, _| plan(args, &view.cluster))
}

/// Unlike a list, a single index may have a sign.
fn partitions(text: &str) -> Result<PartitionSet, String> {
    match text.parse::<i32>() {
        Ok(index @ 0..) => Ok(PartitionSet::Numbers(vec![index])),
        _ => text.parse(),
    }
}

fn plan(args: &TransferArgs, cluster: &Cluster) -> Result<Plan, Problem> {
    let (topic, to) = (&*args.topic, args.to);
    let indexes = match (&args.partition, cluster.topics.get(topic)) {
        (PartitionSet::Numbers(numbers), _) => numbers.clone(),
        (PartitionSet::All, Some(it)) => it.partitions.iter().map(|it| it.index).collect(),
        (PartitionSet::All, None) => return Err(no_topic_matches(&TopicArg::Name(topic.into()))),
    };
    transfer_partitions(cluster, topic, indexes.iter().copied(), to).map_err(|error| {
        let mut partitions = indexes
            .iter()
            .filter_map(|it| cluster.partition(topic, *it));
        match (&error, partitions.find(|it| !it.replicas.contains(&to))) {
            (PlanError::NotAReplica { .. }, Some(it)) if indexes.len() > 1 => {
                plan_problem(error).next(format!("remove {} from --partition", it.index))
            }
            _ => plan_problem(error),
        }
    })
}
