//! Tests whether brokers replicate. A broker whose disk hangs can still answer requests and stay
//! in the ISR, but its replicas do not reach the end offsets that their leaders had a moment ago.
//! It also keeps its leaderships after it has left the other ISRs.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerState, BrokerStatus, Unverified, View};
use klamm_protocol::BrokerId;

use super::brokers::Brokers;
use super::liveness::{Failure, diagnose};
use crate::leadership::Poller;
use crate::{Admin, ClientError, PartitionError, ReplicaOffset, ReplicaOffsetKind, TopicPartition};

/// The result of [`check`].
#[derive(Default)]
pub(super) struct Findings {
    /// The brokers that do not replicate, or that have stopped responding.
    pub(super) faults: BTreeMap<BrokerId, BrokerState>,
    /// The total lag of each broker that reported its offsets.
    pub(super) lags: BTreeMap<BrokerId, u64>,
    pub(super) unverified: Vec<Unverified>,
}

type EndOffset = Result<ReplicaOffset, PartitionError>;

/// A leader and a follower. One fetcher copies their partitions, so progress on any of them shows
/// that the follower works, even if it is too busy to reach the others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    leader: BrokerId,
    follower: BrokerId,
}

/// A replica that has not reached its leader's end offset.
struct Behind {
    partition: TopicPartition,
    is_in_sync: bool,
    leader: ReplicaOffset,
    follower: EndOffset,
}

/// Reads the end offsets of all replicas, and then again those of the replicas that were behind,
/// until they advance.
pub(super) async fn check(admin: &Admin, view: &View) -> Findings {
    let mut sampler = Sampler {
        brokers: Brokers::responding(admin, view),
        failures: BTreeMap::new(),
    };
    let mut findings = Findings::default();
    let mut behind = find_behind(&mut sampler, view, &mut findings.lags).await;
    let mut working = BTreeSet::new();
    drop_inconclusive(&mut behind, &working);
    let mut poller = Poller::new(sampler.brokers.timeout);
    while !behind.is_empty() && poller.tick().await {
        let replicas = behind.iter().flat_map(|(link, replicas)| {
            let partitions = replicas.iter().map(|replica| &replica.partition);
            partitions.flat_map(|id| [(link.leader, id.clone()), (link.follower, id.clone())])
        });
        let sample = sampler.read(group(replicas)).await;
        behind.retain(|&link, replicas| {
            if update(link, replicas, &sample) {
                working.insert(link);
                replicas.clear();
            }
            !replicas.is_empty()
        });
        drop_inconclusive(&mut behind, &working);
    }
    findings.blame(&behind, &working, &sampler.brokers);

    let mut failures = BTreeMap::new();
    for (id, error) in sampler.failures {
        match error {
            ClientError::Net(_) => drop(failures.insert(id, Failure::new(&error))),
            error => findings.unverified.push(not_verified(id, error)),
        }
    }
    (findings.faults).extend(diagnose(&sampler.brokers, failures).await);
    findings
}

async fn find_behind(
    sampler: &mut Sampler<'_>,
    view: &View,
    lags: &mut BTreeMap<BrokerId, u64>,
) -> BTreeMap<Link, Vec<Behind>> {
    let led = view
        .cluster
        .partitions()
        .filter_map(|(name, _, partition)| {
            let id = TopicPartition::new(name.clone(), partition.index);
            Some((id, partition.leader?, partition))
        });
    let led: Vec<_> = led.collect();
    let replicas = led.iter().flat_map(|(id, _, partition)| {
        (partition.replicas.iter()).map(move |&broker| (broker, id.clone()))
    });
    let sample = sampler.read(group(replicas)).await;
    lags.extend(sampler.brokers.addresses.keys().map(|&id| (id, 0)));

    let leaders: BTreeSet<_> = led.iter().map(|(_, leader, _)| *leader).collect();
    let mut behind: BTreeMap<Link, Vec<Behind>> = BTreeMap::new();
    for (id, leader, partition) in led {
        let Some(&Ok(end)) = sample.get(leader, &id) else {
            continue;
        };
        for &follower in &partition.replicas {
            let Some(own) = sample.get(follower, &id) else {
                continue;
            };
            let own_end = own.as_ref().map_or(0, |own| own.offset.0);
            let lag = end.offset.0.saturating_sub(own_end).max(0).unsigned_abs();
            if own.is_ok() {
                let total = lags.entry(follower).or_default();
                *total = total.saturating_add(lag);
            }
            let is_in_sync = partition.isr.contains(&follower);
            // A broker without leaderships may just have started, and a move may be throttled.
            let should_catch_up =
                own.is_ok() && leaders.contains(&follower) && !partition.reassigning;
            if lag > 0 && (is_in_sync || should_catch_up) {
                behind
                    .entry(Link { leader, follower })
                    .or_default()
                    .push(Behind {
                        partition: id.clone(),
                        is_in_sync,
                        leader: end,
                        follower: own.clone(),
                    });
            }
        }
    }
    behind
}

/// Removes the replicas outside the ISR, unless their broker stands still behind two leaders and
/// makes no other progress. Otherwise they only wait for their turn, or their leader is the cause.
fn drop_inconclusive(behind: &mut BTreeMap<Link, Vec<Behind>>, working: &BTreeSet<Link>) {
    let mut stalled_links: BTreeMap<BrokerId, usize> = BTreeMap::new();
    for link in behind.keys() {
        *stalled_links.entry(link.follower).or_default() += 1;
    }
    for link in working {
        stalled_links.remove(&link.follower);
    }
    behind.retain(|link, replicas| {
        let stands_still = stalled_links.get(&link.follower) >= Some(&2);
        replicas.retain(|replica| replica.is_in_sync || stands_still);
        !replicas.is_empty()
    });
}

/// Returns whether a replica has advanced. Removes the replicas whose target is no longer valid,
/// because the leader has changed or one of the two brokers has failed.
fn update(link: Link, replicas: &mut Vec<Behind>, sample: &Sample) -> bool {
    let mut has_advanced = false;
    replicas.retain_mut(|replica| {
        let end = |broker| sample.get(broker, &replica.partition);
        let (Some(Ok(leader)), Some(follower)) = (end(link.leader), end(link.follower)) else {
            return false;
        };
        if let Ok(now) = follower {
            has_advanced |= now.offset >= replica.leader.offset
                || (replica.follower.as_ref()).is_ok_and(|before| before.offset != now.offset);
        }
        replica.follower = follower.clone();
        leader.leader_epoch == replica.leader.leader_epoch && leader.offset >= replica.leader.offset
    });
    has_advanced
}

impl Findings {
    /// Attributes each stalled link to its follower, unless the leader is the common factor.
    fn blame(
        &mut self,
        stalled: &BTreeMap<Link, Vec<Behind>>,
        working: &BTreeSet<Link>,
        brokers: &Brokers<'_>,
    ) {
        let waited = klamm_net::seconds(brokers.timeout);
        for (&Link { leader, follower }, replicas) in stalled {
            let Some(replica) = replicas
                .iter()
                .max_by_key(|replica| replica.follower.is_ok())
            else {
                continue;
            };
            let (partition, target) = (&replica.partition, replica.leader.offset.0);
            let end = match &replica.follower {
                Ok(end) => end.offset.0,
                Err(error) => {
                    let reason = format!("ListOffsets for {partition} failed with {error}");
                    if self.unverified.iter().all(|it| it.broker != Some(follower)) {
                        self.unverified.push(not_verified(follower, reason));
                    }
                    continue;
                }
            };
            let is_leader_hung = working.iter().all(|link| link.leader != leader)
                && working.iter().any(|link| link.follower == follower)
                && stalled.keys().filter(|link| link.leader == leader).count() > 1;
            let (id, reason) = if is_leader_hung {
                (
                    leader,
                    format!("its followers received no records for {waited}"),
                )
            } else {
                let reason = format!(
                    "its replica of {partition} stayed at offset {end} for {waited}, while the \
                     leader, broker {leader}, was at {target}"
                );
                (follower, reason)
            };
            let state = BrokerState::new(BrokerStatus::Hung, reason);
            self.faults.entry(id).or_insert(state);
        }
    }
}

fn not_verified(id: BrokerId, reason: impl ToString) -> Unverified {
    Unverified::new(Some(id), format!("that broker {id} replicates"), reason)
}

fn group(
    replicas: impl Iterator<Item = (BrokerId, TopicPartition)>,
) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (broker, partition) in replicas {
        groups.entry(broker).or_default().push(partition);
    }
    groups
}

/// Reads end offsets, and stops asking a broker once it has failed.
struct Sampler<'a> {
    brokers: Brokers<'a>,
    failures: BTreeMap<BrokerId, ClientError>,
}

struct Sample(BTreeMap<BrokerId, BTreeMap<TopicPartition, EndOffset>>);

impl Sampler<'_> {
    async fn read(&mut self, replicas: BTreeMap<BrokerId, Vec<TopicPartition>>) -> Sample {
        let timeout = self.brokers.timeout;
        let responses = self.brokers.spawn(|id, broker| {
            let partitions = replicas.get(&id).cloned().unwrap_or_default();
            async move {
                if partitions.is_empty() {
                    return Ok(BTreeMap::new());
                }
                let kind = ReplicaOffsetKind::LogEnd;
                broker.replica_offsets(id, &partitions, kind, timeout).await
            }
        });
        let mut sample = BTreeMap::new();
        for (id, response) in responses.join_all().await {
            match response {
                Ok(offsets) => drop(sample.insert(id, offsets)),
                Err(error) => {
                    self.brokers.addresses.remove(&id);
                    self.failures.insert(id, error);
                }
            }
        }
        Sample(sample)
    }
}

impl Sample {
    fn get(&self, broker: BrokerId, partition: &TopicPartition) -> Option<&EndOffset> {
        self.0.get(&broker)?.get(partition)
    }
}
