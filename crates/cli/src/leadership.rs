//! The commands that execute a plan: `drain`, `restore`, `transfer`, `balance` and `apply`.
//!
//! They differ only in how they obtain the plan. [`session`] does the rest.

mod args;
mod journal;
mod render;
mod session;

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::{weigh_by_rate, weigh_by_size};
use klamm_client::{Admin, BrokerId, DescribeClusterOptions};
use klamm_plan::{BalanceOptions, Cluster, Goal, Move, Plan, PlanError, State};

pub(crate) use args::{ApplyArgs, BalanceArgs, DrainArgs, RestoreArgs, TransferArgs, node_id};
pub(crate) use journal::Journal;
pub(crate) use session::{broker_target, read_problem};

use crate::duration::Shown;
use crate::errors::Problem;
use crate::exit::Exit;
use crate::output::Output;
use crate::patterns::{TopicArg, any_matches};
use args::Weight;
use session::{Session, Source};

const DEFAULT_RATE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) fn drain(args: &DrainArgs, out: &Output) -> Result<Exit, Problem> {
    let session = Session::new(Source::New, args.plan.as_deref(), &args.common, out)?;
    session.run(async |admin, cluster, stored| {
        let mut brokers = brokers_in_racks(admin, &args.rack).await?;
        brokers.extend(&args.brokers);
        let avoided = args.exclude_broker.iter().copied().collect();
        klamm_plan::drain(&select(cluster, &args.topic)?, &brokers, &avoided, stored)
            .map_err(plan_problem)
    })
}

pub(crate) fn transfer(args: &TransferArgs, out: &Output) -> Result<Exit, Problem> {
    let session = Session::new(Source::New, args.plan.as_deref(), &args.common, out)?;
    session.run(async |_, cluster, _| {
        klamm_plan::transfer(cluster, &args.topic, args.partition, args.to).map_err(plan_problem)
    })
}

pub(crate) fn balance(args: &BalanceArgs, out: &Output) -> Result<Exit, Problem> {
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
    session.run(async |admin, cluster, stored| {
        let interrupted = stored.filter(|plan| plan.state() == State::Applying);
        let spent = interrupted.map_or(0, |plan| completed_moves(plan, cluster));
        options.max_moves = args.max_moves.map(|limit| limit.saturating_sub(spent));
        let mut selected = select(cluster, &args.topic)?;
        weigh(admin, &mut selected, args, out).await?;
        klamm_plan::balance(&selected, &options).map_err(plan_problem)
    })
}

pub(crate) fn apply(args: &ApplyArgs, out: &Output) -> Result<Exit, Problem> {
    Session::new(Source::Stored, Some(&args.file), &args.common, out)?.run_stored()
}

pub(crate) fn restore(args: &RestoreArgs, out: &Output) -> Result<Exit, Problem> {
    Session::new(Source::Reversed, Some(&args.file), &args.common, out)?.run_stored()
}

/// Returns a copy of the cluster metadata with only the topics that match `--topic`. Fails if a
/// name or pattern matches no topic.
fn select(cluster: &Cluster, topics: &[TopicArg]) -> Result<Cluster, Problem> {
    if let Some(unmatched) = topics
        .iter()
        .find(|arg| !cluster.topics.keys().any(|name| arg.matches(name)))
    {
        return Err(Problem::failure(format!("no topic matches {unmatched}"))
            .next("list topics with 'klamm leaders --partitions'"));
    }
    let mut selected = cluster.clone();
    selected.topics.retain(|name, _| any_matches(topics, name));
    Ok(selected)
}

/// Returns the IDs of the brokers in `racks`, and fails if a rack has none. Fenced brokers are
/// included, so that a rack has the same members after one of them fails.
async fn brokers_in_racks(admin: &Admin, racks: &[String]) -> Result<BTreeSet<BrokerId>, Problem> {
    let mut members = BTreeSet::new();
    for rack in racks {
        let options = DescribeClusterOptions {
            include_fenced: true,
            ..Default::default()
        };
        let mut brokers = admin
            .describe_cluster(options)
            .await
            .map_err(|error| read_problem(error.into()))?
            .brokers;
        brokers.retain(|broker| broker.rack.as_deref() == Some(rack));
        if brokers.is_empty() {
            return Err(plan_problem(PlanError::UnknownRack(rack.clone())));
        }
        members.extend(brokers.iter().map(|broker| broker.id));
    }
    Ok(members)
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

pub(crate) fn plan_problem(error: PlanError) -> Problem {
    Problem::failure(error.to_string())
}
