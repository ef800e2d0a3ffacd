//! Finds the [proven leaders](View::proven_leaders) that need a trial after all, because their
//! partitions have no traffic.
//!
//! A proven broker gets a trial if its partitions are idle, while one that it is to lead is being
//! written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::View;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::sample::Replica;
use super::traffic::{Growth, growth, watch_growth};
use crate::ReplicaOffsetKind::HighWatermark;
use crate::{Admin, BrokerId, TopicPartition};

/// How long a broker's partitions may receive no record before it needs a trial.
const MAX_SILENCE: Duration = Duration::from_secs(2);

/// Returns those brokers whose ISRs prove nothing after all, because of the partitions' offsets.
/// Each broker is to receive its `incoming` partitions.
pub(crate) async fn doubtful_leaders(
    admin: &Admin,
    view: &View,
    incoming: BTreeMap<BrokerId, Vec<TopicPartition>>,
) -> BTreeSet<BrokerId> {
    let mut tests = JoinSet::new();
    for (id, incoming) in incoming {
        let partitions = view.cluster.partitions();
        let led = partitions.filter(|(.., it)| it.leader == Some(id) && it.reported_isr.len() > 1);
        let led = Vec::from_iter(led);
        let is_new = (led.iter()).all(|(.., it)| it.leader_epoch.is_some_and(|epoch| epoch.0 == 0));
        let led = Vec::from_iter(
            (led.into_iter()).map(|(name, _, it)| TopicPartition::new(name.clone(), it.index)),
        );
        if let Some(broker) = Replica::new(admin, view, id) {
            tests.spawn(async move {
                let is_doubtful = match is_new {
                    true => has_committed_nothing(&broker, &led, &incoming).await,
                    false => is_silent(&broker, &led, &incoming).await,
                };
                is_doubtful.then_some(id)
            });
        }
    }
    tests.join_all().await.into_iter().flatten().collect()
}

/// Whether the new partitions that `broker` leads have committed no record, while an `incoming` one
/// has records. The controller creates a partition with a full ISR, before any fetch.
async fn has_committed_nothing(
    broker: &Replica,
    led: &[TopicPartition],
    incoming: &[TopicPartition],
) -> bool {
    let committed = broker.offsets(led, HighWatermark).await;
    committed.values().all(|it| it.offset.0 == 0)
        && (broker.log_ends(incoming).await.values()).any(|it| it.offset.0 > 0)
}

/// Whether an `incoming` partition is being written, but none that `broker` leads. An idle
/// partition keeps its ISR even under a broker that rejects its producers.
async fn is_silent(broker: &Replica, led: &[TopicPartition], incoming: &[TopicPartition]) -> bool {
    let incoming_ends = broker.log_ends(incoming).await;
    if incoming_ends.values().all(|it| it.offset.0 == 0) {
        return false;
    }
    let time_limit = |grown: &Growth| match grown.is_empty() {
        true => MAX_SILENCE,
        false => Duration::ZERO,
    };
    let deadline = Instant::now() + MAX_SILENCE;
    let grown = watch_growth(broker, &broker.log_ends(led).await, time_limit).await;
    if grown.is_some_and(|it| !it.is_empty()) {
        return false;
    }
    // A failed read ends the watch early.
    sleep_until(deadline).await;
    !growth(&incoming_ends, &broker.log_ends(incoming).await).is_empty()
}
