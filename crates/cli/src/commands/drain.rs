//! `klamm drain`: moves leadership off brokers.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use klamm_client::{Admin, BrokerId, DescribeClusterOptions};
use klamm_plan::PlanError;

use crate::connect::read_problem;
use crate::engines::leadership::{CommonArgs, Session, Source, epilogue, select};
use crate::ui::errors::{Problem, plan_problem};
use crate::ui::exit::Exit;
use crate::ui::number::node_id;
use crate::ui::output::Output;
use crate::ui::patterns::TopicArg;

/// Move leadership off brokers, for example before a restart.
///
/// Moves the brokers to the end of every replica list and spreads their leadership evenly over the
/// other in-sync replicas. No data is copied. 'klamm restore' undoes the drain.
#[derive(Debug, Args)]
#[command(after_long_help = epilogue("drain 1 --plan drain-1.json"))]
pub(crate) struct DrainArgs {
    /// Ids of the brokers to drain.
    #[arg(value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    #[arg(required_unless_present = "rack")]
    brokers: Vec<BrokerId>,

    /// Drain all brokers in this rack; may be repeated.
    #[arg(long)]
    rack: Vec<String>,

    /// Drain only topics that match this name or pattern (* and ?); may be repeated.
    #[arg(long, value_name = "PATTERN")]
    topic: Vec<TopicArg>,

    /// Move leadership to this broker only as a last resort; may be repeated.
    #[arg(long, value_name = "BROKER", value_delimiter = ',', value_parser = node_id)]
    exclude_broker: Vec<BrokerId>,

    /// Save the plan here, for 'klamm restore'; required unless this is a dry run.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    plan: Option<PathBuf>,

    #[command(flatten)]
    common: CommonArgs,
}

pub(crate) fn run(args: &DrainArgs, out: &Output) -> Result<Exit, Problem> {
    let session = Session::new(Source::New, args.plan.as_deref(), &args.common, out)?;
    session.run(async |admin, cluster, stored| {
        let mut brokers = brokers_in_racks(admin, &args.rack).await?;
        brokers.extend(&args.brokers);
        let avoided = args.exclude_broker.iter().copied().collect();
        klamm_plan::drain(&select(cluster, &args.topic)?, &brokers, &avoided, stored)
            .map_err(plan_problem)
    })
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
