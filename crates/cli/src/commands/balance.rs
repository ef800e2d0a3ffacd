//! `klamm balance`: evens out leadership.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use klamm_client::leadership::{weigh_by_rate, weigh_by_size};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{BalanceOptions, Cluster, Goal, Move, Plan, State};

use crate::connect::read_problem;
use crate::engines::leadership::{
    CommonArgs, EPILOGUE, Session, Source, select, warn_if_unmatched,
};
use crate::ui::duration::{self, Shown};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::patterns::{TopicArg, none_matches};

const DEFAULT_RATE_INTERVAL: Duration = Duration::from_secs(10);

/// Even out leadership per broker and per topic.
///
/// Evens out the leaders per broker, and then per topic, by reordering replica lists. No data is
/// copied. A drained broker receives leadership again unless it is excluded.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
pub(crate) struct BalanceArgs {
    /// Consider only topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, short, value_name = "PATTERN")]
    topic: Vec<TopicArg>,

    /// Leave out topics that match this name or pattern; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude_topic: Vec<TopicArg>,

    /// Even out only the brokers' totals, which takes fewer leader changes.
    #[arg(long)]
    brokers_only: bool,

    /// Change at most this many leaders.
    #[arg(long, value_name = "COUNT")]
    max_moves: Option<usize>,

    /// Keep leadership off this broker; may be repeated.
    #[arg(long, value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    exclude_broker: Vec<BrokerId>,

    /// Place leaders in this rack wherever it has an in-sync replica; may be repeated.
    #[arg(long, value_name = "RACK")]
    prefer_rack: Vec<String>,

    /// The quantity to even out.
    #[arg(long, default_value = "count")]
    weight: Weight,

    /// How long to sample end offsets for --weight rate; 10s by default.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    sample: Option<Duration>,

    /// Save the plan here, for 'klamm restore'; with --dry-run, for 'klamm apply'.
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Weight {
    /// Number of partitions.
    Count,
    /// Log size in bytes; implies --brokers-only.
    Size,
    /// Records produced per second; implies --brokers-only.
    Rate,
}

pub(crate) fn run(args: &BalanceArgs, out: &Output) -> Result<Exit, Problem> {
    if args.sample.is_some() && args.weight != Weight::Rate {
        return Err(Problem::misuse("--sample requires --weight rate"));
    }
    let mut options = BalanceOptions::default();
    options.goal = match (args.weight, args.brokers_only) {
        (Weight::Count, false) => Goal::BrokersThenTopics,
        (Weight::Count, true) => Goal::Brokers,
        (Weight::Size | Weight::Rate, _) => Goal::Weight,
    };
    options.excluded.extend(&args.exclude_broker);
    options.preferred_racks.clone_from(&args.prefer_rack);

    let session = Session::new(Source::New, args.plan.as_deref(), &args.common, out)?;
    session.run(async |admin, view, stored| {
        let cluster = &view.cluster;
        let interrupted = stored.filter(|plan| plan.state() == State::Applying);
        let spent = interrupted.map_or(0, |plan| completed_moves(plan, cluster));
        options.max_moves = args.max_moves.map(|limit| limit.saturating_sub(spent));
        let mut selected = select(cluster, &args.topic)?;
        warn_if_unmatched(view, &args.exclude_topic, out);
        selected
            .topics
            .retain(|name, _| none_matches(&args.exclude_topic, name));
        weigh(admin, &mut selected, args, out).await?;
        klamm_plan::balance(&selected, &options).map_err(plan_problem)
    })
}

async fn weigh(
    admin: &Admin,
    cluster: &mut Cluster,
    args: &BalanceArgs,
    out: &Output,
) -> Result<(), Problem> {
    match args.weight {
        Weight::Count => return Ok(()),
        Weight::Size => weigh_by_size(admin, cluster).await.map_err(read_problem)?,
        Weight::Rate => {
            let interval = args.sample.unwrap_or(DEFAULT_RATE_INTERVAL);
            out.talk(&format!("sampling end offsets for {}", Shown(interval)));
            weigh_by_rate(admin, cluster, interval)
                .await
                .map_err(read_problem)?;
        }
    }
    if cluster
        .partitions()
        .all(|(_, _, partition)| partition.weight == 0)
    {
        out.warn("all partitions have weight 0; use --weight count to balance idle partitions");
    }
    Ok(())
}

/// Counts the plan's leader changes that have already taken effect in `cluster`.
fn completed_moves(plan: &Plan, cluster: &Cluster) -> usize {
    let is_complete = |change: &&Move| {
        let partition = cluster.partition(&change.topic, change.partition);
        change.elect
            && partition.is_some_and(|partition| partition.leader.as_ref() == change.target.first())
    };
    plan.moves().iter().filter(is_complete).count()
}
