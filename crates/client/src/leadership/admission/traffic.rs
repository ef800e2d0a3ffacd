//! Chooses the partition of a trial. klamm writes no records, so it needs the applications' traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{Partition, View};
use tokio::time::{Instant, sleep_until};

use super::POLL_INTERVAL;
use super::sample::Replica;
use crate::{Admin, BrokerId, ReplicaOffset, TopicPartition};

/// How a partition was written just before its election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Idle,
    Written,
    /// It was written without a pause, so silence after the election counts against the leader.
    Steady,
}

/// How long the search lasts if only partitions of a lower [`quality`] are being written.
const BETTER_SEARCH: Duration = Duration::from_secs(2);

type LogEnds = BTreeMap<TopicPartition, ReplicaOffset>;

/// Chooses the best of `candidates` for a trial of broker `id`, or returns why there is none. They
/// count as idle if none grows within `timeout`, even if they were `steady` before.
pub(crate) async fn choose_partition(
    admin: &Admin,
    view: &View,
    id: BrokerId,
    candidates: Vec<TopicPartition>,
    steady: &BTreeSet<TopicPartition>,
    timeout: Duration,
) -> Result<(TopicPartition, Traffic), &'static str> {
    let broker = Replica::new(admin, view, id).ok_or("klamm cannot connect to it")?;
    let candidates: BTreeMap<_, _> = (candidates.into_iter())
        .filter_map(|name| find_suitable(view, id, &name).map(|it| (name, it)))
        .collect();
    if candidates.is_empty() {
        return Err("it has no replicated partition to lead");
    }
    let names = Vec::from_iter(candidates.keys().cloned());
    let first = broker.log_ends(&names).await;
    let started = Instant::now();
    let (mut written, mut waited) = (BTreeMap::new(), Duration::ZERO);
    // The first partition that grows may be a poor test, so a better one gets a little more time.
    let best_quality = candidates.values().copied().map(quality).max();
    let time_limit = |written: &BTreeMap<TopicPartition, i64>| {
        let grown = candidates.iter().filter(|it| written.contains_key(it.0));
        match grown.map(|(_, partition)| quality(partition)).max() {
            None => timeout,
            found if found < best_quality => BETTER_SEARCH.min(timeout),
            _ => Duration::ZERO,
        }
    };
    while waited < time_limit(&written) {
        // A broker can have thousands of partitions, so the polls become less frequent.
        waited = (2 * waited).max(POLL_INTERVAL).min(timeout);
        sleep_until(started + waited).await;
        let latest = broker.log_ends(&names).await;
        if first.is_empty() || latest.is_empty() {
            return Err("its log end offsets could not be read");
        }
        written = growth(&first, &latest);
    }
    let traffic = |name| match (steady.contains(name), written.contains_key(name)) {
        (true, _) if !written.is_empty() => Traffic::Steady,
        (_, true) => Traffic::Written,
        (_, false) => Traffic::Idle,
    };
    let best = candidates.iter().max_by_key(|&(name, partition)| {
        (
            traffic(name) > Traffic::Idle,
            view.may_lead(&name.topic, partition, id).is_ok(),
            quality(partition),
            partition.leader == Some(id),
            // A failure on an internal topic would affect the most applications.
            !name.topic.starts_with("__"),
            traffic(name),
            written.get(name),
        )
    });
    let (name, partition) = best.expect("there is a candidate");
    // A broker that already leads the partition has just accepted those writes.
    let limit = match partition.leader == Some(id) {
        true => Traffic::Written,
        false => Traffic::Steady,
    };
    Ok((name.clone(), traffic(name).min(limit)))
}

/// Ranks a partition by how conclusive its trial would be.
fn quality(partition: &Partition) -> (bool, bool) {
    // An election's view lacks the min ISRs and reassignments, and a complete ISR rules out both.
    let is_complete = partition.isr.len() == partition.replicas.len();
    // The stall of a sole follower may be its own fault.
    (is_complete, partition.isr.len() > 2)
}

/// Returns a partition if its high watermark should advance while broker `id` leads it.
fn find_suitable<'v>(view: &'v View, id: BrokerId, name: &TopicPartition) -> Option<&'v Partition> {
    let cluster = &view.cluster;
    let partition = cluster.partition(&name.topic, name.partition.0)?;
    let min_isr = cluster.min_isr(&cluster.topics[&name.topic], partition, Some(id));
    let is_suitable = !partition.reassigning
        && partition.isr.contains(&id)
        && partition.isr.len() >= min_isr.max(2);
    is_suitable.then_some(partition)
}

/// Returns the number of new offsets of each partition that has grown.
pub(super) fn growth(before: &LogEnds, after: &LogEnds) -> BTreeMap<TopicPartition, i64> {
    let grown = after.iter().filter_map(|(name, end)| {
        let count = end.offset.0.saturating_sub(before.get(name)?.offset.0);
        (count > 0).then(|| (name.clone(), count))
    });
    grown.collect()
}
