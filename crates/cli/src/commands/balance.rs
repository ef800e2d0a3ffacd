//! `klamm balance`: evens out leadership.

mod notes;
mod weigh;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use klamm_client::BrokerId;
use klamm_client::leadership::{find_unfit, read_view};
use klamm_plan::{BalanceOptions, Cluster, Goal, Move, Plan, State, plan_balance};

use self::weigh::weigh;
use crate::connect::read_problem;
use crate::engines::leadership::{
    CommonArgs, EPILOGUE, Planned, Session, Source, Weights, select, warn_about_kept_drains,
    warn_if_unmatched,
};
use crate::ui::duration;
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::patterns::{TopicArg, none_matches};
use crate::ui::progress::reading;

/// The default of `--sample`. Each half must cover a cycle of the producers' bursts, which often
/// takes up to a minute.
const DEFAULT_SAMPLE: Duration = Duration::from_secs(120);

/// Even out leadership by traffic or by counts.
///
/// Evens out the bytes that the brokers receive as leaders (--weight bytes), or by default the
/// leaders per broker and then per topic. Only replica lists are reordered; no data is copied. A
/// drained broker gets no leadership; 'klamm restore' ends its drain.
#[derive(Debug, Args)]
#[command(after_long_help = EPILOGUE)]
pub(crate) struct BalanceArgs {
    /// Consider only topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, short, value_name = "PATTERN")]
    topic: Vec<TopicArg>,

    /// Keep the leaders of topics that match this name or pattern; may be repeated.
    ///
    /// With --weight bytes or rate, their traffic still counts towards each broker's load.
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

    /// How long to measure the traffic for --weight bytes or rate; 2m by default.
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
    fn is_sampled(&self) -> bool {
        matches!(self.weight, Weight::Rate | Weight::Bytes)
    }

    fn sample_duration(&self) -> Duration {
        self.sample.unwrap_or(DEFAULT_SAMPLE)
    }
}

pub(crate) fn run(args: &BalanceArgs, out: &Output) -> Result<Exit, Problem> {
    if args.sample.is_some() && !args.is_sampled() {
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

    let session = Session::new(Source::New, args.plan.as_deref().into(), &args.common, out)?;
    let session = session.excluding(&args.exclude_topic);
    session.run(async |admin, view, stored, execution| {
        // A mistyped id or an unusable plan file must not cost a sample.
        view.require_nodes(&options.excluded)
            .map_err(plan_problem)?;
        if let Some((path, stored)) = args.plan.as_deref().zip(stored) {
            notes::review_plan_file(path, stored, &view.cluster, out)?;
        }

        let mut selected = select(&view.cluster, &args.topic)?;
        warn_if_unmatched(view, &args.exclude_topic, out);
        let is_movable = |name: &str| none_matches(&args.exclude_topic, name);
        if args.is_sampled() {
            let excluded = selected.topics.keys().filter(|name| !is_movable(name));
            options.fixed_topics = excluded.cloned().collect();
        } else {
            selected.topics.retain(|name, _| is_movable(name));
        }

        notes::review_reassignment(view, out);
        options.fix_unfinished_topics(view);

        let weighed = weigh(admin, view, &mut selected, &options.fixed_topics, args, out).await;
        let (weights, sample) = weighed.map_err(read_problem)?;
        if weights.as_ref().is_some_and(Weights::are_zero) {
            out.warn("all partitions have weight 0; use --weight count to balance idle partitions");
        }

        // Leaders may have changed during the sample.
        if sample.is_some() {
            let newer = read_view(admin, Default::default()).await;
            *view = newer.map_err(read_problem)?.for_moves();
            selected = select_again(&view.cluster, &selected);

            if options.fix_unfinished_topics(view) {
                notes::review_reassignment(view, out);
            }
        }
        let cluster = &view.cluster;

        let may_move =
            |topic: &str, _: &_| selected.topics.contains_key(topic) && is_movable(topic);

        // A balance has a choice, so it avoids even a forced broker's incomplete replicas.
        let mut unforced = execution.clone();
        unforced.overrides.brokers.clear();
        for result in reading(admin, out, find_unfit(admin, view, &unforced, may_move)).await {
            notes::warn_about_avoided(&result, out);
            selected.unfit.add(&result.unfit);
        }

        let interrupted = stored.filter(|plan| plan.state() == State::Applying);
        let spent = interrupted.map_or(0, |plan| completed_moves(plan, cluster));
        options.keep_drains(cluster, options.goal == Goal::Weight);
        let continued = interrupted.filter(|plan| {
            let sample = sample.as_ref();
            sample.is_some_and(|sample| plan.is_worth_finishing(&selected, sample, &options))
        });

        options.max_moves = args.max_moves.map(|limit| limit.saturating_sub(spent));
        let balance = plan_balance(&selected, sample.as_ref(), &options).map_err(plan_problem)?;
        let plan = if let Some(plan) = continued {
            out.note("continuing the interrupted balance, whose result is still even");
            plan.clone()
        } else {
            notes::explain(&balance, args, out);
            balance.plan
        };
        if !balance.kept_drains.is_empty() {
            let mut lacking = cluster.drained_below_share();
            lacking.extend(selected.demoted_in_topics().into_keys());
            let kept = &balance.kept_drains & &lacking;
            warn_about_kept_drains(&kept, cluster, out);
        }

        Ok(Planned {
            weights,
            drained: Some(balance.drained),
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

/// Counts the plan's leader changes that have already taken effect in `cluster`.
fn completed_moves(plan: &Plan, cluster: &Cluster) -> usize {
    let is_complete = |change: &&Move| {
        let partition = cluster.partition(&change.topic, change.partition);
        change.elect
            && partition.is_some_and(|partition| partition.leader.as_ref() == change.target.first())
    };
    plan.moves().iter().filter(is_complete).count()
}
