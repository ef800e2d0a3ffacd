//! Finds the [proven leaders](View::proven_leaders) that need a trial after all, because their
//! partitions have no traffic.
//!
//! A proven broker gets a trial if its partitions are idle, while one that it is to lead is being
//! written. If it has led only new partitions, it gets one if those have committed nothing, while
//! one that it is to lead has records. It also gets one if it does not respond to these reads.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::View;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::sample::Replica;
use super::traffic::{Growth, growth, watch_growth};
use crate::ReplicaOffsetKind::{HighWatermark, LogEnd};
use crate::{Admin, BrokerId, ClientError, TopicPartition};

/// How long a broker's partitions may receive no record before it needs a trial.
const MAX_SILENCE: Duration = Duration::from_secs(2);

/// What the partitions of a doubtful leader lack, unlike one that it is to lead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingProof {
    Records,
    Writes,
}

/// Returns those brokers whose ISRs prove nothing after all, because of the partitions' offsets.
/// Each broker is to receive its `incoming` partitions.
pub(crate) async fn doubtful_leaders(
    admin: &Admin,
    view: &View,
    incoming: BTreeMap<BrokerId, Vec<TopicPartition>>,
) -> BTreeMap<BrokerId, MissingProof> {
    let mut tests = JoinSet::new();
    for (id, incoming) in incoming {
        let Some(broker) = Replica::new(admin, view, id) else {
            continue;
        };

        let mut led = Vec::new();
        let mut leads_only_new = true;
        for (topic, _, partition) in view.cluster.partitions() {
            if partition.leader == Some(id) && partition.reported_isr.len() > 1 {
                led.push(TopicPartition::new(topic.clone(), partition.index));
                leads_only_new &= partition.leader_epoch.is_some_and(|epoch| epoch.0 == 0);
            }
        }

        tests.spawn(async move {
            let (is_doubtful, missing) = if leads_only_new {
                let is_doubtful = has_committed_nothing(&broker, &led, &incoming).await;
                (is_doubtful, MissingProof::Records)
            } else {
                let is_doubtful = is_silent(&broker, &led, &incoming).await;
                (is_doubtful, MissingProof::Writes)
            };

            match is_doubtful {
                Ok(true) => Some((id, missing)),
                // A trial needs the same request.
                Ok(false) | Err(ClientError::Unsupported { .. }) => None,
                Err(_) => Some((id, MissingProof::Writes)),
            }
        });
    }
    tests.join_all().await.into_iter().flatten().collect()
}

/// Whether the new partitions that `broker` leads have committed no record, while an `incoming` one
/// has records. The controller creates a partition with a full ISR, before any fetch.
async fn has_committed_nothing(
    broker: &Replica,
    led: &[TopicPartition],
    incoming: &[TopicPartition],
) -> Result<bool, ClientError> {
    let high_watermarks = broker.try_offsets(led, HighWatermark).await?;
    if high_watermarks.values().any(|mark| mark.offset.0 != 0) {
        return Ok(false);
    }

    let incoming_ends = broker.try_offsets(incoming, LogEnd).await?;
    Ok(incoming_ends.values().any(|end| end.offset.0 > 0))
}

/// Whether an `incoming` partition is being written, but none that `broker` leads. An idle
/// partition keeps its ISR even under a broker that rejects its producers.
async fn is_silent(
    broker: &Replica,
    led: &[TopicPartition],
    incoming: &[TopicPartition],
) -> Result<bool, ClientError> {
    let incoming_ends = broker.try_offsets(incoming, LogEnd).await?;
    if incoming_ends.values().all(|end| end.offset.0 == 0) {
        return Ok(false);
    }

    let deadline = Instant::now() + MAX_SILENCE;
    let led_ends = broker.log_ends(led).await;
    let until_first_growth = |grown: &Growth| {
        if grown.is_empty() {
            MAX_SILENCE
        } else {
            Duration::ZERO
        }
    };
    let led_growth = watch_growth(broker, &led_ends, until_first_growth).await;
    if led_growth.is_some_and(|grown| !grown.is_empty()) {
        return Ok(false);
    }

    // A failed read ends the watch early.
    sleep_until(deadline).await;
    let latest_ends = broker.try_offsets(incoming, LogEnd).await?;
    Ok(!growth(&incoming_ends, &latest_ends).is_empty())
}
