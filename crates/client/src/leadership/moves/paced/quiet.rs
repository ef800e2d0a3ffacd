//! Finds the partitions that nothing writes to, by sampling the log end offsets of their leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{View, has_internal_prefix};
use klamm_protocol::Offset;
use tokio::time::{Instant, sleep_until, timeout};

use crate::leadership::moves::LeaderChange;
use crate::leadership::read::view::Brokers;
use crate::{Admin, BrokerId, ReplicaOffsetKind, TopicPartition};

/// A partition is quiet if its log end stays the same for this many intervals. The reads in between
/// end the sample early if all logs have grown.
const INTERVALS: u32 = 4;
const INTERVAL: Duration = Duration::from_millis(500);
/// The time after which the partitions of a slow leader count as written.
const MAX_TIME: Duration = Duration::from_millis(2_750);

/// Returns the quiet partitions among `changes`. A partition whose offsets cannot be read is not
/// quiet. Neither is that of an internal topic, because its coordinator also serves requests that
/// write nothing.
pub(super) async fn find_quiet(
    admin: &Admin,
    view: &View,
    changes: &[LeaderChange],
) -> BTreeSet<TopicPartition> {
    let mut led = BTreeMap::<_, Vec<_>>::new();
    for LeaderChange { name, from, .. } in changes {
        if let Some(leader) = *from
            && !has_internal_prefix(&name.topic)
        {
            led.entry(leader).or_default().push(name.clone());
        }
    }

    let mut brokers = Brokers::responding(admin, view);
    brokers.addresses.retain(|id, _| led.contains_key(id));
    let samples =
        brokers.spawn(|id, pinned| timeout(MAX_TIME, sample(pinned, id, led[&id].clone())));
    samples
        .join_all()
        .await
        .into_iter()
        .flat_map(|(_, quiet)| quiet.unwrap_or_default())
        .collect()
}

/// Returns those of `names` whose log does not grow. A failed read is not repeated, because
/// requests could pile up on a broker with a hung disk.
async fn sample(
    pinned: Admin,
    broker: BrokerId,
    names: Vec<TopicPartition>,
) -> Vec<TopicPartition> {
    let mut unchanged = log_ends(&pinned, broker, &names).await;
    let started = Instant::now();
    for turn in 1..=INTERVALS {
        if unchanged.is_empty() {
            break;
        }
        sleep_until(started + turn * INTERVAL).await;
        let names: Vec<_> = unchanged.keys().cloned().collect();
        let latest = log_ends(&pinned, broker, &names).await;
        unchanged.retain(|name, end| latest.get(name) == Some(&*end));
    }
    unchanged.into_keys().collect()
}

/// Returns the log end offsets that could be read.
async fn log_ends(
    pinned: &Admin,
    broker: BrokerId,
    names: &[TopicPartition],
) -> BTreeMap<TopicPartition, Offset> {
    let time_limit = pinned.deadline(None).total();
    let response = pinned.replica_offsets(broker, names, ReplicaOffsetKind::LogEnd, time_limit);
    let results = response.await.into_iter().flatten();
    results
        .filter_map(|(name, result)| Some((name, result.ok()?.offset)))
        .collect()
}
