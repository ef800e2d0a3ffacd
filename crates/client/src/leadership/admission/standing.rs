//! Finds the [proven leaders](View::proven_leaders) that need a trial after all, because their
//! partitions have no traffic.
//!
//! A proven broker is spared its trial only if the offsets show that its partitions are being
//! written, or that those which it is to lead are not. If it has led only new partitions, they must
//! have committed a record, unless those that it is to lead are empty. A failed read shows neither.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::View;
use klamm_protocol::Offset;
use tokio::task::JoinSet;

use super::activity::{Growth, Offsets, State};
use super::sample::Replica;
use super::{Policy, TrafficWatch};
use crate::ReplicaOffsetKind::{HighWatermark, LogEnd};
use crate::{Admin, BrokerId, ClientError, TopicPartition};

/// How long a broker's partitions may receive no record before it needs a trial.
const MAX_SILENCE: Duration = Duration::from_secs(2);

/// Returns those brokers whose ISRs prove nothing after all, because of the partitions' offsets.
/// Each broker is to receive its `incoming` partitions, and its watch records their readings.
pub(crate) async fn doubtful_leaders(
    admin: &Admin,
    view: &View,
    incoming: BTreeMap<BrokerId, Vec<TopicPartition>>,
    traffic: &mut BTreeMap<BrokerId, TrafficWatch>,
    policy: Option<&Policy>,
) -> BTreeSet<BrokerId> {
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

        let watch = traffic.entry(id).or_default().clone();
        let has_policy = policy.is_some();
        tests.spawn(async move {
            let is_spared = if leads_only_new {
                has_committed_or_gets_nothing(&broker, &led, &incoming).await
            } else {
                is_written_or_gets_no_writes(&broker, &watch, &led, &incoming, has_policy).await
            };

            match is_spared {
                // A trial needs the same request.
                Ok(true) | Err(ClientError::Unsupported { .. }) => None,
                Ok(false) | Err(_) => Some(id),
            }
        });
    }
    tests.join_all().await.into_iter().flatten().collect()
}

/// Whether a new partition that `broker` leads has committed a record, or the `incoming` ones are
/// empty. The controller creates a partition with a full ISR, before any fetch.
async fn has_committed_or_gets_nothing(
    broker: &Replica,
    led: &[TopicPartition],
    incoming: &[TopicPartition],
) -> Result<bool, ClientError> {
    let high_watermarks = broker.offsets(led, HighWatermark).await?;
    if high_watermarks.values().flatten().any(|mark| mark.0 > 0) {
        return Ok(true);
    }
    Ok(are_empty(&broker.offsets(incoming, LogEnd).await?))
}

/// Whether a partition that `broker` leads is being written, or the `incoming` ones are idle. An
/// idle partition keeps its ISR even under a broker that rejects its producers.
async fn is_written_or_gets_no_writes(
    broker: &Replica,
    watch: &TrafficWatch,
    led: &[TopicPartition],
    incoming: &[TopicPartition],
    has_policy: bool,
) -> Result<bool, ClientError> {
    if are_empty(&watch.read(broker, incoming).await?) {
        return Ok(true);
    }

    let led_ends = watch.read(broker, led).await?;
    let until_first_growth = |grown: &Growth| {
        if grown.is_empty() {
            MAX_SILENCE
        } else {
            Duration::ZERO
        }
    };
    let grown = watch.poll_growth(broker, &led_ends, until_first_growth);
    if !grown.await?.is_empty() {
        return Ok(true);
    }

    watch.read(broker, incoming).await?;
    let state = watch.activity().state(incoming, MAX_SILENCE);
    if !matches!(state, State::Idle(_)) {
        return Ok(false);
    }

    Ok(!has_policy || !broker.may_have_recent_record(incoming).await)
}

fn are_empty(log_ends: &Offsets) -> bool {
    log_ends.values().all(|end| *end == Ok(Offset(0)))
}
