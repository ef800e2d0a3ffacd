//! The workflow of the commands that execute a plan: `drain`, `restore`, `transfer`, `balance` and
//! `apply`. They differ only in how they obtain the plan. [`Session`] does the rest.

mod args;
mod journal;
mod render;
mod session;

use klamm_plan::Cluster;

pub(crate) use args::{CommonArgs, ExecutionArgs, epilogue};
pub(crate) use journal::Journal;
pub(crate) use session::{Session, Source};

use crate::ui::errors::Problem;
use crate::ui::patterns::{TopicArg, any_matches};

/// Returns a copy of the cluster metadata with only the topics that match `--topic`. Fails if a
/// name or pattern matches no topic.
pub(crate) fn select(cluster: &Cluster, topics: &[TopicArg]) -> Result<Cluster, Problem> {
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
