//! Samples the replicas' offsets for the diagnosis of replication, which [`LagTracker`] makes.
//!
//! The metadata is not enough. A broker whose disk hangs, or that another cannot reach, still
//! responds to requests and stays in the ISR for a while. It also keeps its leaderships afterwards.

mod explanations;
mod followers;
mod sampler;
mod shrinks;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, LagTracker, Partition, Subject, Unverified, View};
use klamm_protocol::{BrokerId, SmallString};
use tokio::time::{Instant, sleep_until};

pub(crate) use self::followers::compare_followers;

use self::sampler::{PartitionSample, Sample, Sampler};
use self::shrinks::IsrShrinks;
use super::ViewOptions;
use super::brokers::Brokers;
use super::liveness::{Failure, diagnose};
use super::scope::Scope;
use super::unserved::{Replicas, is_rejection};
use crate::leadership::{Poller, observe};
use crate::{Admin, ClientError, ReplicaOffset, TopicPartition, TopicSelection};

/// The time after which each sample begins with a read of the metadata. A replica that still lags
/// then may have joined the ISR or been removed.
const METADATA_DELAY: Duration = Duration::from_millis(100);
/// The time of the first sample that can show a replica to be late.
const LATE_AFTER: Duration = LagTracker::MAX_DELAY.saturating_add(Duration::from_millis(1));
/// Keeps the download of a long measurement near 400 kB/s.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(250);

/// The result of [`measure`].
pub(super) struct Measurement {
    pub(super) tracker: LagTracker,
    /// The brokers that have stopped responding.
    pub(super) faults: BTreeMap<BrokerId, BrokerState>,
    /// The total lag of each broker that reported its offsets.
    pub(super) total_lags: BTreeMap<BrokerId, u64>,
    /// The in-sync replicas that did not exist, or that lead but had an earlier leader epoch.
    pub(super) unapplied: Replicas,
    pub(super) unverified: Vec<Unverified>,
    /// Whether the view's metadata has changed, or is too old after the wait for a follower.
    pub(super) is_outdated: bool,
    pub(super) shrinks: IsrShrinks,
}

/// What the metadata has shown between the samples.
#[derive(Default)]
struct MetadataChanges {
    /// Whether newer metadata has made a tracked replica obsolete.
    has_obsolete_lag: bool,
    shrinks: IsrShrinks,
}

/// Reads the offsets of the partitions in `scope`, and then again those with a lagging replica,
/// until each has advanced or stalled. The stalls of the `previous` view need no second wait.
pub(super) async fn measure(
    admin: &Admin,
    view: &View,
    previous: Option<&View>,
    scope: &Scope,
    options: ViewOptions,
) -> Measurement {
    // Without the topics' lists, a leftover throttle rate would explain every stalled follower.
    let topic_configs = options.reads_topic_configs(view);

    let mut sampler = Sampler::new(Brokers::responding(admin, view));
    let partitions = scope.select(&view.cluster);
    let first = sampler.read_partitions(&partitions).await;
    let started = Instant::now();

    let mut tracker = LagTracker::new(view, &partitions, &first, sampler.brokers.timeout);
    if let Some(previous) = previous {
        tracker.resume(previous, view, &first);
    }
    let total_lags = total_lags(&partitions, &first.log_ends);
    let unapplied = find_unapplied(&partitions, &first.log_ends);

    // A throttled replica outside the ISR then needs no wait.
    explanations::apply(&sampler.brokers, &mut tracker, topic_configs, |lag| {
        !lag.is_in_sync
    })
    .await;

    let window = view.stall_window(sampler.brokers.timeout);
    let changes = sample_until_decided(&mut sampler, view, &mut tracker, window).await;
    compare_siblings(&mut sampler, &mut tracker, &partitions, &first).await;

    // A move must not elect a replica that has fallen behind during the wait for another one.
    if !options.health && started.elapsed() > LagTracker::MAX_DELAY {
        find_newly_late(&mut sampler, view, &mut tracker, &partitions).await;
    }

    // In-sync replicas are often behind for a moment, so their throttles are read only in the end.
    explanations::apply(&sampler.brokers, &mut tracker, topic_configs, |lag| {
        lag.is_in_sync
    })
    .await;

    let mut unverified = unsampled_brokers(view);
    for (id, reason) in sampler.unread_leaders {
        unverified.push(not_verified(id, reason));
    }

    let mut failures = BTreeMap::new();
    for (id, error) in sampler.failures {
        // Any other error came in a response, so it is no evidence that the broker has failed.
        if matches!(error, ClientError::Net(_) | ClientError::Blocked { .. }) {
            failures.insert(id, Failure::new(&error));
        } else {
            unverified.push(not_verified(id, error));
        }
    }
    let faults = diagnose(&sampler.brokers, failures).await;

    Measurement {
        tracker,
        faults,
        total_lags,
        unapplied,
        unverified,
        is_outdated: changes.has_obsolete_lag
            || sampler.has_waited
            || started.elapsed() > LagTracker::MAX_DELAY,
        shrinks: changes.shrinks,
    }
}

/// Waits until the in-sync followers of `partitions` have the records that their leaders have now,
/// or for the evidence timeout. The next view finds any fault.
pub(crate) async fn wait_for_followers(admin: &Admin, view: &View, partitions: &[TopicPartition]) {
    let is_responding = |id| view.status(id) == Some(BrokerStatus::Responding);
    let mut sampler = Sampler::new(Brokers::of(admin, &view.cluster, is_responding));
    let timeout = sampler.brokers.timeout;

    let ids = partitions
        .iter()
        .map(|id| (id.topic.clone(), id.partition.0))
        .collect();
    let scope = Scope::Partitions(ids);
    let partitions = scope.select(&view.cluster);
    let first = sampler.read_partitions(&partitions).await;

    let mut tracker = LagTracker::new(view, &partitions, &first, timeout);
    tracker.retain_behind();
    sample_until_decided(&mut sampler, view, &mut tracker, timeout).await;
}

/// Samples the tracked partitions until all replicas are decided, or for `limit`.
async fn sample_until_decided(
    sampler: &mut Sampler<'_>,
    view: &View,
    tracker: &mut LagTracker,
    limit: Duration,
) -> MetadataChanges {
    let started = Instant::now();
    let mut poller = Poller::new(limit);
    let mut elapsed = Duration::ZERO;
    let mut changes = MetadataChanges::default();

    // The last sample must begin after the limit, even if the one before it ended there.
    while tracker.undecided().next().is_some() && elapsed < limit {
        // A longer pause could skip the only sample that shows a follower to be lagging.
        let late_at = started + LATE_AFTER;
        tokio::select! {
            biased;
            () = sleep_until(late_at), if elapsed <= LagTracker::MAX_DELAY => {}
            _ = poller.tick() => {}
        }
        elapsed = started.elapsed();

        if elapsed > METADATA_DELAY {
            review_metadata(&sampler.brokers, view, tracker, &mut changes).await;
        }

        let scope = Scope::Partitions(tracker.partitions());
        let sample = sampler.read_partitions(&scope.select(&view.cluster)).await;
        tracker.update(view, &sample, elapsed);

        if elapsed > LagTracker::MAX_DELAY {
            poller.postpone(PAUSE_PER_REPLICA.mul_f64(tracker.iter().count() as f64));
        }
    }

    changes
}

/// Reads the metadata of one topic of each link, because a replica can join or leave the ISR, or
/// be removed, without a change of its offset.
async fn review_metadata(
    brokers: &Brokers<'_>,
    view: &View,
    tracker: &mut LagTracker,
    changes: &mut MetadataChanges,
) {
    let topic_by_link: BTreeMap<_, _> = tracker
        .undecided()
        .map(|lag| ((lag.link(), lag.is_in_sync), &lag.partition.0))
        .collect();
    let mut topics: BTreeSet<_> = topic_by_link.into_values().cloned().collect();

    // A verdict may depend on any of the topics, and no later read shows a shrink that has ended.
    for lag in tracker.undecided() {
        if changes.shrinks.may_spread_to(lag) {
            topics.insert(lag.partition.0.clone());
        }
    }

    if let Ok(cluster) = observe(&brokers.forwarder(), &TopicSelection::named(topics)).await {
        let tracked_before = tracker.iter().count();
        tracker.review(&cluster);

        changes.has_obsolete_lag |= tracker.iter().count() < tracked_before;
        changes.shrinks.record(&view.cluster, &cluster);
    }
}

/// Samples all `partitions` of the stalled leaders again, to find the links that still carry the
/// records of other partitions.
async fn compare_siblings(
    sampler: &mut Sampler<'_>,
    tracker: &mut LagTracker,
    partitions: &[(&SmallString, &Partition)],
    first: &PartitionSample,
) {
    let leaders = tracker.stalled_leaders();
    if leaders.is_empty() {
        return;
    }

    let led: Vec<_> = partitions
        .iter()
        .copied()
        .filter(|(_, partition)| partition.leader.is_some_and(|id| leaders.contains(&id)))
        .collect();
    let last = sampler.read_partitions(&led).await;
    tracker.compare_siblings(&led, first, &last);
}

/// Samples all `partitions` again, and adds the in-sync replicas that are late now to `tracker`. The
/// next view decides whether they have stalled.
async fn find_newly_late(
    sampler: &mut Sampler<'_>,
    view: &View,
    tracker: &mut LagTracker,
    partitions: &[(&SmallString, &Partition)],
) {
    let sample = sampler.read_partitions(partitions).await;
    let mut recent = LagTracker::new(view, partitions, &sample, sampler.brokers.timeout);
    recent.retain_newly_behind(tracker);

    sample_until_decided(sampler, view, &mut recent, LATE_AFTER).await;
    tracker.add_late_replicas(recent);
}

/// Returns by how many offsets each broker's replicas are behind their leaders in total.
fn total_lags(partitions: &[(&SmallString, &Partition)], ends: &Sample) -> BTreeMap<BrokerId, u64> {
    let mut totals: BTreeMap<_, u64> = ends.responded.iter().map(|&id| (id, 0)).collect();

    for &(name, partition) in partitions {
        let end_of = |id| ends.offset(name, partition.index, id);
        let Some(leader_end) = partition.leader.and_then(end_of) else {
            continue;
        };

        for &id in &partition.replicas {
            if let Some(end) = end_of(id).filter(|&end| end < leader_end) {
                let total = totals.entry(id).or_default();
                *total = total.saturating_add(leader_end.abs_diff(end));
            }
        }
    }

    totals
}

/// Returns the in-sync replicas whose brokers may not have applied the latest metadata change.
fn find_unapplied(partitions: &[(&SmallString, &Partition)], ends: &Sample) -> Replicas {
    let mut unapplied = Replicas::new();

    for &(name, partition) in partitions {
        for &id in &partition.isr {
            let has_old_epoch = |end: &ReplicaOffset| {
                end.leader_epoch.is_some() && end.leader_epoch < partition.leader_epoch
            };
            let is_unapplied = match ends.get(name, partition.index, id) {
                Some(Ok(end)) => partition.leader == Some(id) && has_old_epoch(end),
                Some(Err(error)) => is_rejection(error),
                None => false,
            };

            if is_unapplied {
                let replica = TopicPartition::new(name.clone(), partition.index);
                unapplied.entry(id).or_default().push(replica);
            }
        }
    }

    unapplied
}

/// Describes the stale brokers, which [receive no ListOffsets](Brokers::responding).
fn unsampled_brokers(view: &View) -> Vec<Unverified> {
    let reason = "it has stale metadata, so it would not follow a new leader";

    view.faulty_brokers()
        .filter(|(_, broker)| broker.status == BrokerStatus::Stale)
        .map(|(id, _)| not_verified(id, reason))
        .collect()
}

fn not_verified(id: BrokerId, reason: impl ToString) -> Unverified {
    Unverified::new(Some(id), Subject::Replicates(id), reason)
}
