//! Samples the replicas' offsets for the diagnosis of replication, which [`Debts`] makes. A broker
//! whose disk hangs, or that another cannot reach, still answers requests and stays in the ISR for a
//! while. It also keeps its leaderships afterwards.

mod excuses;
mod followers;
mod sampler;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, Debts, Partition, Unverified, View};
use klamm_protocol::{BrokerId, SmallString};
use tokio::time::{Instant, sleep_until};

pub use self::followers::compare_followers;

use self::sampler::{Sample, Sampler};
use super::brokers::Brokers;
use super::liveness::{Failure, diagnose};
use super::scope::Scope;
use super::unserved::{Replicas, is_rejection};
use crate::leadership::{Poller, observe};
use crate::{Admin, ClientError, ReplicaOffset, TopicPartition, TopicSelection};

/// The time after which a debt may be one that only newer metadata ends.
const METADATA_DELAY: Duration = Duration::from_millis(100);
/// Keeps the download of a long measurement near 400 kB/s.
const PAUSE_PER_DEBT: Duration = Duration::from_micros(250);

/// The result of [`measure`].
pub(super) struct Measurement {
    pub(super) debts: Debts,
    /// The brokers that have stopped responding.
    pub(super) faults: BTreeMap<BrokerId, BrokerState>,
    /// The total lag of each broker that reported its offsets.
    pub(super) lags: BTreeMap<BrokerId, u64>,
    /// The in-sync replicas that did not exist, or that lead but had an earlier leader epoch.
    pub(super) unapplied: Replicas,
    pub(super) unverified: Vec<Unverified>,
    /// Whether the view's metadata has changed, or is too old after the wait for a follower.
    pub(super) is_outdated: bool,
}

/// Reads the offsets of the partitions in `scope`, and then again those with a debt, until every
/// debt has moved or stalled. The stalls of the `previous` view need no second wait.
pub(super) async fn measure(
    admin: &Admin,
    view: &View,
    previous: Option<&View>,
    scope: &Scope,
    topic_configs: bool,
) -> Measurement {
    let mut sampler = Sampler::new(Brokers::responding(admin, view));
    let mut partitions = scope.select(&view.cluster);
    let first = sampler.read_partitions(&partitions).await;
    let started = Instant::now();
    let mut debts = Debts::new(view, &partitions, &first, sampler.brokers.timeout);
    if let Some(previous) = previous {
        debts.resume(previous, view, &first);
    }
    let lags = total_lags(&partitions, &first.log_ends);
    let unapplied = find_unapplied(&partitions, &first.log_ends);
    // In-sync replicas are often behind for a moment, so their throttles are read only in the end.
    excuses::apply(&sampler.brokers, &mut debts, topic_configs, |it| {
        !it.is_in_sync
    })
    .await;
    let window = view.stall_window(sampler.brokers.timeout);
    let has_changed = follow(&mut sampler, view, &mut debts, window).await;
    let leaders = debts.stalled_leaders();
    if !leaders.is_empty() {
        partitions.retain(|(_, it)| it.leader.is_some_and(|id| leaders.contains(&id)));
        debts.compare_siblings(
            &partitions,
            &first,
            &sampler.read_partitions(&partitions).await,
        );
    }
    excuses::apply(&sampler.brokers, &mut debts, topic_configs, |it| {
        it.is_in_sync
    })
    .await;

    let stale = (view.faulty_brokers()).filter(|(_, it)| it.status == BrokerStatus::Stale);
    let reason = "it has stale metadata, so it would not follow a new leader";
    let mut unverified = Vec::from_iter(stale.map(|(id, _)| not_verified(id, reason)));
    let mut failures = BTreeMap::new();
    for (id, error) in sampler.failures {
        match error {
            ClientError::Net(_) | ClientError::Blocked { .. } => {
                drop(failures.insert(id, Failure::new(&error)))
            }
            error => unverified.push(not_verified(id, error)),
        }
    }
    Measurement {
        debts,
        faults: diagnose(&sampler.brokers, failures).await,
        lags,
        unapplied,
        unverified,
        is_outdated: has_changed || started.elapsed() > Debts::MAX_DELAY,
    }
}

/// Waits until the in-sync followers of `partitions` have the records that their leaders have now,
/// or for the evidence timeout. The next view finds any fault.
pub(crate) async fn wait_for_followers(admin: &Admin, view: &View, partitions: &[TopicPartition]) {
    let works = |id| view.status(id) == Some(BrokerStatus::Responding);
    let mut sampler = Sampler::new(Brokers::of(admin, &view.cluster, works));
    let ids = (partitions.iter()).map(|id| (id.topic.clone(), id.partition.0));
    let scope = Scope::Partitions(ids.collect());
    let (partitions, timeout) = (scope.select(&view.cluster), sampler.brokers.timeout);
    let first = sampler.read_partitions(&partitions).await;
    let mut debts = Debts::new(view, &partitions, &first, timeout);
    debts.retain_behind();
    follow(&mut sampler, view, &mut debts, timeout).await;
}

/// Samples the partitions of `debts` until they are decided, or for `limit`. Returns whether newer
/// metadata has ended a debt.
async fn follow(
    sampler: &mut Sampler<'_>,
    view: &View,
    debts: &mut Debts,
    limit: Duration,
) -> bool {
    let (started, mut poller) = (Instant::now(), Poller::new(limit));
    let (mut elapsed, mut has_changed) = (Duration::ZERO, false);
    // The last sample must begin after the limit, even if the one before it ended there.
    while debts.undecided().next().is_some() && elapsed < limit {
        // A longer pause could skip the only sample that shows a follower to be lagging.
        let late_at = started + Debts::MAX_DELAY + Duration::from_millis(1);
        tokio::select! {
            biased;
            () = sleep_until(late_at), if elapsed <= Debts::MAX_DELAY => {}
            _ = poller.tick() => {}
        }
        elapsed = started.elapsed();
        if elapsed > METADATA_DELAY {
            let open = debts.iter().count();
            review(&sampler.brokers, debts).await;
            has_changed |= debts.iter().count() < open;
        }
        let scope = Scope::Partitions(debts.iter().map(|it| it.partition.clone()).collect());
        let sample = sampler.read_partitions(&scope.select(&view.cluster)).await;
        debts.update(view, &sample, elapsed);
        if elapsed > Debts::MAX_DELAY {
            poller.postpone(PAUSE_PER_DEBT.mul_f64(debts.iter().count() as f64));
        }
    }
    has_changed
}

/// Reads the metadata of one topic of each link, because a replica can join the ISR or be removed
/// without a change of its offset. This only shortens the wait: a complete read follows a long one.
async fn review(brokers: &Brokers<'_>, debts: &mut Debts) {
    let topics = (debts.undecided()).map(|it| ((it.link(), it.is_in_sync), &it.partition.0));
    let topics = BTreeSet::from_iter(BTreeMap::from_iter(topics).into_values().cloned());
    if let Ok(cluster) = observe(&brokers.forwarder(), &TopicSelection::named(topics)).await {
        debts.review(&cluster);
    }
}

fn total_lags(partitions: &[(&SmallString, &Partition)], ends: &Sample) -> BTreeMap<BrokerId, u64> {
    let mut lags = BTreeMap::from_iter(ends.responded.iter().map(|&id| (id, 0_u64)));
    for &(name, partition) in partitions {
        let end_of = |id| ends.offset(name, partition.index, id);
        let Some(target) = partition.leader.and_then(end_of) else {
            continue;
        };
        for &id in &partition.replicas {
            if let Some(end) = end_of(id).filter(|&end| end < target) {
                let total = lags.entry(id).or_default();
                *total = total.saturating_add(target.abs_diff(end));
            }
        }
    }
    lags
}

fn find_unapplied(partitions: &[(&SmallString, &Partition)], ends: &Sample) -> Replicas {
    let mut unapplied = Replicas::new();
    for &(name, partition) in partitions {
        for &id in &partition.isr {
            let is_outdated = |it: &ReplicaOffset| {
                partition.leader == Some(id)
                    && it.leader_epoch.is_some()
                    && it.leader_epoch < partition.leader_epoch
            };
            let end = ends.get(name, partition.index, id);
            if end.is_some_and(|it| it.as_ref().map_or_else(is_rejection, is_outdated)) {
                let replica = TopicPartition::new(name.clone(), partition.index);
                unapplied.entry(id).or_default().push(replica);
            }
        }
    }
    unapplied
}

fn not_verified(id: BrokerId, reason: impl ToString) -> Unverified {
    Unverified::new(Some(id), format!("that broker {id} replicates"), reason)
}
