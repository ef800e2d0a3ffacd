//! The file of `klamm elect --plan`.

use std::path::Path;

use klamm_client::leadership::{PlanFile, ViewOptions, read_view};
use klamm_client::{Admin, TopicPartition};

use super::request::Request;
use crate::connect::read_problem;
use crate::engines::leadership::{open_problem, overwrite_problem, save_problem};
use crate::ui::errors::{Problem, plan_problem};

/// Saves the election as a plan file for `klamm apply`. The election's progress is not recorded in
/// the file: an election does not reorder replicas, so `klamm restore` has nothing to undo.
///
/// A run keeps a drain in the file instead, and elects the other brokers.
pub(super) async fn save(
    admin: &Admin,
    request: &Request,
    planned: &[TopicPartition],
    path: &Path,
) -> Result<PlanFile, Problem> {
    let mut file = PlanFile::open(path).map_err(|error| open_problem(path, &error))?;
    let view = read_view(admin, ViewOptions::METADATA).await;
    let cluster = view.map_err(read_problem)?.for_moves().cluster;

    let drain = file.plan().filter(|plan| !plan.drained().is_empty());
    if !request.dry_run
        && let Some(drain) = drain
    {
        drain.verify_cluster(&cluster).map_err(plan_problem)?;
        return Ok(file);
    }

    // A topic may have been deleted since it was selected.
    let existing = planned
        .iter()
        .filter(|tp| cluster.topics.contains_key(&tp.topic) || request.scope.has_name(&tp.topic));
    let mut plan = klamm_plan::elect(&cluster, existing.map(|tp| (&*tp.topic, tp.partition.0)))
        .map_err(plan_problem)?;

    if let Some(stored) = file.plan() {
        let merged = plan.supersede(stored, &cluster);
        merged.map_err(|error| overwrite_problem(path, &error))?;
    }
    file.save(&plan)
        .map_err(|error| save_problem(path, &error))?;
    Ok(file)
}
