//! Warns if an unclean election would pass over a replica with a better log.

use std::time::Duration;

use klamm_client::leadership::compare_replicas;
use klamm_client::{Admin, TopicPartition};
use klamm_plan::{Cluster, RecoveryObstacle, RecoveryPlan, View};
use tokio::time::timeout;

use crate::ui::output::Output;
use crate::ui::table::plural;

/// The comparison is only advice, so a hung broker must not hold up the forecast.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of partitions that get their own warning.
const MAX_NAMED: usize = 10;

pub(super) async fn warn(
    admin: &Admin,
    cluster: &Cluster,
    planned: &[TopicPartition],
    out: &Output,
) {
    let has_choice = |id: &&TopicPartition| {
        cluster
            .partition(&id.topic, id.partition.0)
            .is_some_and(|partition| {
                let replicas = partition.replicas.iter();
                let online = replicas.filter(|&&broker| cluster.is_online(partition, broker));
                partition.is_offline() && online.count() > 1
            })
    };
    let ids = planned.iter().filter(has_choice);
    let ids: Vec<_> = ids.map(|id| (id.topic.clone(), id.partition.0)).collect();
    let view = View::new(cluster.clone());
    let plans = timeout(TIMEOUT, compare_replicas(admin, &view, &ids)).await;
    let plans = plans.unwrap_or_default();

    let worse = plans.iter().filter_map(|((topic, index), plan)| {
        Some(format!("{topic}-{index}: {}", comparison(plan)?))
    });
    let worse: Vec<_> = worse.collect();
    for line in worse.iter().take(MAX_NAMED) {
        out.warn(line);
    }
    if !worse.is_empty() {
        out.warn(&format!(
            "{} would not get the best replica; use 'klamm recover' instead",
            plural(worse.len(), "partition")
        ));
    }
    let is_compared =
        |plan: &&RecoveryPlan| !matches!(plan.election, Err(RecoveryObstacle::Unreadable { .. }));
    if let count @ 1.. = ids.len() - plans.values().filter(is_compared).count() {
        out.warn(&format!(
            "the replicas of {} could not be compared, so a better one may exist; see 'klamm \
             recover --dry-run'",
            plural(count, "partition")
        ));
    }
}

fn comparison(plan: &RecoveryPlan) -> Option<String> {
    let (chosen, best) = (plan.kafka_choice?, *plan.ranking().first()?);
    let position = |broker| plan.replica(broker)?.state.position();
    let (chosen_log, best_log) = (position(chosen)?, position(best)?);
    (chosen != best).then(|| {
        format!(
            "broker {chosen} ({chosen_log}) would be elected, but broker {best} has a better log \
             ({best_log})"
        )
    })
}
