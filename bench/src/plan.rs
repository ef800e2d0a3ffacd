//! Benchmarks of the leadership planners and of `klamm drain`.

mod drain;
mod planning;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use crate::{Report, Result};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Measure only the planners, without Apache Kafka
    #[arg(long)]
    quick: bool,
    /// Measure only `klamm drain` and Apache Kafka's tools
    #[arg(long, conflicts_with = "quick")]
    drain_only: bool,
    /// Leaders to drain
    #[arg(long, default_value = "1000")]
    leaders: NonZeroUsize,
    /// Runs per measurement
    #[arg(long, default_value = "5")]
    samples: NonZeroUsize,
    /// Save the clusters of the leader change rows as reassignment JSON
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
}

pub(crate) fn run(options: &Options, report: &mut Report) -> Result<()> {
    if !options.drain_only {
        planning::time_and_memory(options, report)?;
        planning::placement(options, report)?;
        planning::leader_changes(options, report)?;
    }
    if !options.quick {
        drain::compare(options, report)?;
    }
    Ok(())
}

/// Builds an entry of the JSON file that `kafka-reassign-partitions.sh` reads.
fn assignment(topic: &str, partition: i32, replicas: &[klamm_plan::BrokerId]) -> serde_json::Value {
    let replicas: Vec<_> = replicas.iter().map(|id| id.0).collect();
    serde_json::json!({ "topic": topic, "partition": partition, "replicas": replicas })
}
