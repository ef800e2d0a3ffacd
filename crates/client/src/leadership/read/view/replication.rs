//! Tests whether brokers replicate. A broker whose disk hangs can still answer requests and stay
//! in the ISR, but its replicas do not reach the end offsets that their leaders had a moment ago.
//! It also keeps its leaderships after it has left the other ISRs.

mod followers;
mod links;
mod sampler;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, PartitionId, Unverified, View};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

pub use self::followers::compare_followers;

use self::links::{Behind, Delivery, Link, Links};
use self::sampler::{Sample, Sampler};
use super::brokers::Brokers;
use super::liveness::{Failure, diagnose};
use super::scope::Scope;
use super::unserved::{Replicas, is_rejection};
use crate::leadership::Poller;
use crate::{Admin, ClientError, PartitionError, ReplicaOffset, TopicPartition};

/// An in-sync replica that is further behind than this makes its broker a poor choice as a leader.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// The result of [`check`].
#[derive(Default)]
pub(super) struct Findings {
    /// The brokers that are hung or slow, or that have stopped responding.
    pub(super) faults: BTreeMap<BrokerId, BrokerState>,
    /// The total lag of each broker that reported its offsets.
    pub(super) lags: BTreeMap<BrokerId, u64>,
    /// The brokers with an in-sync replica that was more than [`MAX_DELAY`] behind, and the number
    /// of offsets that each such replica then lacked, if the broker reported it.
    pub(super) lagging: BTreeMap<BrokerId, BTreeMap<PartitionId, u64>>,
    /// The brokers with a throttled replica that is behind.
    pub(super) throttled: BTreeSet<BrokerId>,
    /// The in-sync replicas that did not exist, or that lead but had an earlier leader epoch.
    pub(super) unapplied: Replicas,
    pub(super) unverified: Vec<Unverified>,
    /// Whether the check has waited longer than [`MAX_DELAY`] for a follower.
    pub(super) has_waited: bool,
}

type EndOffset = Result<ReplicaOffset, PartitionError>;

/// Reads the end offsets of the replicas in `scope`, and then again those of the replicas that were
/// behind, until they reach the offsets that their leaders had at first.
pub(super) async fn check(
    brokers: Brokers<'_>,
    view: &View,
    scope: &Scope,
    topic_configs: bool,
) -> Findings {
    let mut sampler = Sampler {
        brokers,
        failures: BTreeMap::new(),
    };
    let mut findings = Findings::default();
    for (id, broker) in view.faulty_brokers() {
        if broker.status == BrokerStatus::Stale {
            let reason = "it has stale metadata, so it would not follow a new leader";
            findings.unverified.push(not_verified(id, reason));
        }
    }
    let (mut links, first) = find_behind(&mut sampler, view, scope, &mut findings).await;
    let (started, timeout) = (Instant::now(), sampler.brokers.timeout);
    let forwarder = sampler.brokers.forwarder();
    findings.throttled =
        throttles::mark(&forwarder, &mut links, topic_configs, |it| !it.is_in_sync).await;
    links.drop_inconclusive();
    let mut poller = Poller::new(timeout);
    while !links.behind.is_empty() && poller.tick().await {
        let behind = Vec::from_iter(links.replicas().map(|(link, it)| (link, &it.partition)));
        let is_late = started.elapsed() > MAX_DELAY;
        findings.has_waited = is_late;
        let sample = read_links(&mut sampler, &behind).await;
        links.update(is_late, |broker, id| {
            sample.get(&id.topic, id.partition.0, broker)
        });
        links.drop_inconclusive();
        for (link, replica) in links.replicas().filter(|(_, it)| is_late && it.is_in_sync) {
            let lagging = findings.lagging.entry(link.follower).or_default();
            if let Ok(end) = &replica.end {
                let TopicPartition { topic, partition } = &replica.partition;
                let lag = replica.target.offset.0.abs_diff(end.offset.0);
                lagging.entry((topic.clone(), partition.0)).or_insert(lag);
            }
        }
    }
    let contested = Vec::from_iter(links.contested().map(|(link, it)| (link, &it.partition)));
    let sample = read_links(&mut sampler, &contested).await;
    links.drop_outdated(|broker, id| sample.get(&id.topic, id.partition.0, broker));
    let throttled =
        throttles::mark(&forwarder, &mut links, topic_configs, |it| it.is_in_sync).await;
    findings.throttled.extend(throttled);
    let serving = find_serving(&mut sampler, view, &first, &links.stalled_on_one_link()).await;
    findings.faults = links.blame(timeout, &serving);

    let unreadable = links.replicas().filter_map(|(link, replica)| {
        let (partition, error) = (&replica.partition, replica.end.as_ref().err()?);
        let reason = format!("ListOffsets for {partition} failed with {error}");
        Some((link.follower, not_verified(link.follower, reason)))
    });
    (findings.unverified).extend(BTreeMap::from_iter(unreadable).into_values());
    let mut failures = BTreeMap::new();
    for (id, error) in sampler.failures {
        match error {
            ClientError::Net(_) | ClientError::Blocked { .. } => {
                drop(failures.insert(id, Failure::new(&error)))
            }
            error => findings.unverified.push(not_verified(id, error)),
        }
    }
    (findings.faults).extend(diagnose(&sampler.brokers, failures).await);
    findings
}

/// Waits until the followers of `partitions` have the records that their leaders have
/// now, or for the evidence timeout. The next view finds any fault.
pub(crate) async fn wait_for_followers(admin: &Admin, view: &View, partitions: &[TopicPartition]) {
    let works = |id| view.status(id) == Some(BrokerStatus::Responding);
    let ids = partitions
        .iter()
        .map(|id| (id.topic.clone(), id.partition.0));
    let scope = Scope::Partitions(ids.collect());
    let topic_configs = false;
    check(
        Brokers::of(admin, &view.cluster, works),
        view,
        &scope,
        topic_configs,
    )
    .await;
}

/// Reads each partition's end offset on the leader and the follower of its link.
async fn read_links(sampler: &mut Sampler<'_>, links: &[(Link, &TopicPartition)]) -> Sample {
    let replicas = links
        .iter()
        .flat_map(|&(link, TopicPartition { topic, partition })| {
            [link.leader, link.follower].map(|id| (topic, partition.0, id))
        });
    let replicas = Vec::from_iter(BTreeSet::from_iter(replicas));
    sampler.read(&replicas).await
}

/// Returns the `leaders` whose followers have fetched records that were written after `first`.
async fn find_serving(
    sampler: &mut Sampler<'_>,
    view: &View,
    first: &Sample,
    leaders: &BTreeSet<BrokerId>,
) -> BTreeSet<BrokerId> {
    let mut earlier = BTreeMap::new();
    for (name, _, partition) in view.cluster.partitions() {
        if let Some(leader) = partition.leader.filter(|id| leaders.contains(id))
            && let Some(Ok(end)) = first.get(name, partition.index, leader)
        {
            let followers = partition.isr.iter().filter(|&&id| id != leader);
            earlier
                .extend(followers.map(|&id| ((name, partition.index, id), (leader, end.offset))));
        }
    }
    let replicas = Vec::from_iter(earlier.keys().copied());
    let latest = sampler.read(&replicas).await;
    earlier.retain(|&(name, index, id), (_, offset)| {
        matches!(latest.get(name, index, id), Some(Ok(end)) if end.offset > *offset)
    });
    earlier.into_values().map(|(leader, _)| leader).collect()
}

async fn find_behind(
    sampler: &mut Sampler<'_>,
    view: &View,
    scope: &Scope,
    Findings {
        lags, unapplied, ..
    }: &mut Findings,
) -> (Links, Sample) {
    let led = (scope.select(&view.cluster).into_iter())
        .filter_map(|(name, partition)| Some((name, partition.leader?, partition)));
    let led: Vec<_> = led.collect();
    let replicas = led.iter().flat_map(|&(name, _, partition)| {
        (partition.replicas.iter()).map(move |&broker| (name, partition.index, broker))
    });
    let replicas = Vec::from_iter(replicas);
    let sample = sampler.read(&replicas).await;
    lags.extend(sampler.brokers.addresses.keys().map(|&id| (id, 0)));

    let mut links = Links::default();
    for (name, leader, partition) in led {
        links.leaders.insert(leader);
        for &id in &partition.isr {
            let is_outdated = |it: &ReplicaOffset| {
                id == leader
                    && it.leader_epoch.is_some()
                    && it.leader_epoch < partition.leader_epoch
            };
            let end = sample.get(name, partition.index, id);
            if end.is_some_and(|it| it.as_ref().map_or_else(is_rejection, is_outdated)) {
                let replica = TopicPartition::new(name.clone(), partition.index);
                unapplied.entry(id).or_default().push(replica);
            }
        }
        let Some(&Ok(target)) = sample.get(name, partition.index, leader) else {
            continue;
        };
        let (mut is_contested, mut has_reached) = (false, Vec::new());
        for &follower in partition.replicas.iter().filter(|&&id| id != leader) {
            let Some(end) = sample.get(name, partition.index, follower) else {
                continue;
            };
            let offset = end.as_ref().map_or(0, |end| end.offset.0);
            let lag = target.offset.0.saturating_sub(offset).max(0).unsigned_abs();
            if end.is_ok() {
                let total = lags.entry(follower).or_default();
                *total = total.saturating_add(lag);
            }
            let link = Link { leader, follower };
            let is_in_sync = partition.isr.contains(&follower);
            // An earlier view has already waited for a slow broker.
            let is_slow = || view.status(follower) == Some(BrokerStatus::Slow);
            if lag == 0 {
                has_reached.extend(end.iter().map(|&end| (link, end)));
            } else if (is_in_sync || end.is_ok()) && !is_slow() {
                is_contested |= is_in_sync;
                links.behind.entry(link).or_default().push(Behind {
                    partition: TopicPartition::new(name.clone(), partition.index),
                    is_in_sync,
                    is_throttled: false,
                    target,
                    end: end.clone(),
                });
            }
        }
        // These followers have received records that are recent enough for another in-sync replica
        // to lack them. Without that, a follower without lag proves nothing.
        if is_contested {
            for (link, end) in has_reached {
                let partition = TopicPartition::new(name.clone(), partition.index);
                links.recent.insert(link, Delivery { partition, end });
            }
        }
    }
    (links, sample)
}

fn not_verified(id: BrokerId, reason: impl ToString) -> Unverified {
    Unverified::new(Some(id), format!("that broker {id} replicates"), reason)
}
