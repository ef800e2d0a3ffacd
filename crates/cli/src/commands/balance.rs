//! `klamm balance`: evens out leadership.

mod notes;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use klamm_client::leadership::{TrafficSample, read_view, require_readable_logs, weigh_by_size};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{
    BalanceOptions, Cluster, Goal, LoadSample, LoadUnit, Move, Operation, Plan, State, Step, View,
    plan_balance,
};

use crate::connect::read_problem;
use crate::engines::leadership::{
    CommonArgs, EPILOGUE, Planned, Session, Source, Weights, select, warn_if_unmatched,
};
use crate::ui::duration;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::patterns::{TopicArg, none_matches};
use crate::ui::traffic::{self, DEFAULT_SAMPLE};

/// Even out leadership by traffic or by counts.
///
/// Evens out the bytes that the brokers receive as leaders (--weight bytes), or by default the
/// leaders per broker and then per topic. Only replica lists are reordered; no data is copied. A
/// drained broker receives leadership again unless it is excluded.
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

    /// How long to measure the traffic for --weight bytes or rate; 10s by default.
    ///
    /// Nothing changes unless the busiest broker's load falls by 10% in both halves of the sample.
    /// A sample cannot see a longer cycle, so let it cover the producers' bursts.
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
    /// Records produced per second, whatever their sizes; implies --brokers-only.
    Rate,
    /// Bytes stored per second (recommended); implies --brokers-only.
    Bytes,
}

impl BalanceArgs {
    fn sample_duration(&self) -> Duration {
        self.sample.unwrap_or(DEFAULT_SAMPLE)
    }
}

pub(crate) fn run(args: &BalanceArgs, out: &Output) -> Result<Exit, Problem> {
    if args.sample.is_some() && !matches!(args.weight, Weight::Rate | Weight::Bytes) {
        return Err(Problem::misuse(
            "--sample requires --weight rate or --weight bytes",
        ));
    }
    let mut options = BalanceOptions::default();
    options.goal = match (args.weight, args.brokers_only) {
        (Weight::Count, false) => Goal::BrokersThenTopics,
        (Weight::Count, true) => Goal::Brokers,
        (Weight::Size | Weight::Rate | Weight::Bytes, _) => Goal::Weight,
    };
    options.excluded.extend(&args.exclude_broker);
    options.preferred_racks.clone_from(&args.prefer_rack);

    let session = Session::new(Source::New, args.plan.as_deref(), &args.common, out)?;
    session.run(async |admin, view, stored| {
        // A mistyped id must not cost a sample.
        view.require_nodes(&options.excluded)
            .map_err(plan_problem)?;
        let mut selected = select(&view.cluster, &args.topic)?;
        warn_if_unmatched(view, &args.exclude_topic, out);
        selected
            .topics
            .retain(|name, _| none_matches(&args.exclude_topic, name));

        let (weights, sample) = weigh(admin, view, &mut selected, args, out).await?;
        if weights.as_ref().is_some_and(Weights::are_zero) {
            out.warn("all partitions have weight 0; use --weight count to balance idle partitions");
        }

        // Leaders may have changed during the sample.
        let mut newer = None;
        if sample.is_some() {
            let view = read_view(admin, Default::default()).await;
            let view = newer.insert(view.map_err(read_problem)?.for_moves());
            selected = select_again(&view.cluster, &selected);
        }
        let cluster = &newer.as_ref().unwrap_or(view).cluster;

        let interrupted = stored.filter(|plan| plan.state() == State::Applying);
        let plan = if let (Some(plan), Some(sample)) = (interrupted, &sample)
            && is_worth_finishing(plan, &selected, sample, &options)
        {
            out.note("continuing the interrupted balance, whose result is still even");
            plan.clone()
        } else {
            let spent = interrupted.map_or(0, |plan| completed_moves(plan, cluster));
            options.max_moves = args.max_moves.map(|limit| limit.saturating_sub(spent));
            let balance = plan_balance(&selected, sample.as_ref(), &options);
            let balance = balance.map_err(plan_problem)?;
            notes::explain(&balance, args, out);
            balance.plan
        };
        Ok(Planned {
            weights,
            view: newer,
            ..plan.into()
        })
    })
}

/// Returns `cluster` with only the partitions of an `earlier` selection.
fn select_again(cluster: &Cluster, earlier: &Cluster) -> Cluster {
    let mut selected = cluster.clone();
    selected.topics.retain(|name, topic| {
        let partitions = &mut topic.partitions;
        partitions.retain(|partition| earlier.partition(name, partition.index).is_some());
        !partitions.is_empty()
    });
    selected
}

/// Whether an interrupted balance can finish, with a result that a new one would not change. A new
/// plan would abandon its remaining moves if their gain alone is small.
fn is_worth_finishing(
    plan: &Plan,
    selected: &Cluster,
    sample: &LoadSample,
    options: &BalanceOptions,
) -> bool {
    let is_blocked = |change: &Move| matches!(plan.step(change, selected), Step::Blocked(_));
    if *plan.operation() != Operation::Balance || plan.moves().iter().any(is_blocked) {
        return false;
    }

    let next = plan_balance(&plan.forecast(selected), Some(sample), options);
    next.is_ok_and(|next| next.plan.moves().is_empty())
}

/// Measures the `selected` partitions. Returns their weights, and the sample if they are rates.
async fn weigh(
    admin: &Admin,
    view: &View,
    selected: &mut Cluster,
    args: &BalanceArgs,
    out: &Output,
) -> Result<(Option<Weights>, Option<LoadSample>), Problem> {
    if args.weight != Weight::Count {
        require_readable_logs(view, selected).map_err(read_problem)?;
    }

    let unit = match args.weight {
        Weight::Count => return Ok((None, None)),
        Weight::Size => {
            weigh_by_size(admin, selected).await.map_err(read_problem)?;
            return Ok((Some(Weights::of_sizes(selected)), None));
        }
        Weight::Rate => LoadUnit::Records,
        Weight::Bytes => LoadUnit::Bytes,
    };

    let sample = traffic::sample(admin, view, selected, unit, args.sample_duration(), out)
        .await
        .and_then(TrafficSample::require_complete)
        .map_err(read_problem)?;
    Ok((Some(Weights::of_sample(selected, &sample)), Some(sample)))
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
