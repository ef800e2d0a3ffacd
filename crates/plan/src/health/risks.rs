//! Risks: conditions that take no partition down now, but delay writes, lead to an outage, or make
//! the next failure worse.

mod racks;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

pub(crate) use self::racks::RackOutages;
use crate::health::certificate::expiring_certificate;
use crate::view::cluster::id_list;
use crate::{BrokerState, Finding, FindingKind, LogDir, Partition, Topic, View};

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const TRANSACTION_TOPIC: &str = "__transaction_state";

/// The topics in which the coordinators store their state.
pub(crate) const INTERNAL_TOPICS: [&str; 3] =
    [OFFSETS_TOPIC, "__share_group_state", TRANSACTION_TOPIC];

/// The share of a volume from which it counts as nearly full.
pub(crate) const NEARLY_FULL_PERCENT: u128 = 90;

/// An internal topic that a broker creates for the first client that needs it.
struct OnDemandTopic {
    name: &'static str,
    /// What cannot start without it.
    user: &'static str,
    factor_key: &'static str,
    factor: fn(&BrokerState) -> Option<usize>,
    risk: FindingKind,
}

const ON_DEMAND_TOPICS: [OnDemandTopic; 2] = [
    OnDemandTopic {
        name: OFFSETS_TOPIC,
        user: "consumer group",
        factor_key: "offsets.topic.replication.factor",
        factor: |broker| broker.offsets_replication_factor,
        risk: FindingKind::OffsetsTopicUncreatable,
    },
    OnDemandTopic {
        name: TRANSACTION_TOPIC,
        user: "transaction",
        factor_key: "transaction.state.log.replication.factor",
        factor: |broker| broker.transaction_replication_factor,
        risk: FindingKind::TransactionTopicUncreatable,
    },
];

impl View {
    /// Lists the standing risks by kind, with at most one of each kind for a topic, a broker's
    /// log directory or a rack. They do not affect any verdict.
    pub fn risks(&self) -> Vec<Finding> {
        let mut risks = self.topic_risks();
        risks.extend(self.broker_risks());
        risks.extend(RackOutages::find(self).risks());
        for topic in &ON_DEMAND_TOPICS {
            risks.extend(self.uncreatable(topic));
        }

        risks.sort_by_key(|risk| risk.kind);
        risks
    }

    fn topic_risks(&self) -> Vec<Finding> {
        let racks: BTreeSet<_> = self.cluster.brokers.values().flatten().collect();
        let has_several_brokers = self.cluster.broker_ids().len() > 1;

        let mut risks = Vec::new();
        for (name, topic) in &self.cluster.topics {
            if has_several_brokers {
                risks.extend(unreplicated_topic(name, topic));
            }
            if racks.len() > 1 {
                risks.extend(self.single_rack(name, topic));
            }
            risks.extend(self.min_isr_too_high(name, topic));
        }

        for (name, replica_counts) in self.uneven_topics() {
            let (lowest, highest) = replica_counts.into_inner();
            let detail =
                format!("topic {name} has partitions with {lowest} and with {highest} replicas");
            risks.push(Finding::general(FindingKind::UnevenReplication, detail));
        }

        risks
    }

    fn broker_risks(&self) -> Vec<Finding> {
        let has_partitions = self.cluster.partitions().next().is_some();

        let mut risks = Vec::new();
        for (&id, broker) in &self.brokers {
            if has_partitions {
                risks.extend(empty_broker(id, broker));
            }
            for dir in broker.log_dirs.iter().flatten() {
                risks.extend(nearly_full_disk(id, dir));
            }
            risks.extend(expiring_certificate(id, broker));
            risks.extend(slow_follower(id, broker));
        }

        risks
    }

    /// Returns the topics that would block a roll of `nodes` even with all replicas in sync, each
    /// with the replication factor that it needs. The view must have the min ISRs.
    pub fn roll_blockers(&self, nodes: &BTreeSet<BrokerId>) -> BTreeMap<SmallString, usize> {
        let needs_rolled_node = |topic: &Topic| {
            topic
                .partitions
                .iter()
                .flat_map(|partition| self.essential_replicas(topic, partition))
                .any(|id| nodes.contains(&id))
        };

        self.cluster
            .topics
            .iter()
            .filter(|(_, topic)| needs_rolled_node(topic))
            .map(|(name, topic)| (name.clone(), topic.min_isr.saturating_add(1)))
            .collect()
    }

    /// Iterates over the replicas without which a partition would be offline or under its min ISR.
    fn essential_replicas(
        &self,
        topic: &Topic,
        partition: &Partition,
    ) -> impl Iterator<Item = BrokerId> {
        let replicas = || partition.replicas.iter().copied();
        replicas().filter(move |&stopped| {
            let leader = replicas().find(|&id| id != stopped);
            self.cluster.min_isr(topic, partition, leader) >= partition.replicas.len()
        })
    }

    fn uncreatable(&self, topic: &OnDemandTopic) -> Option<Finding> {
        // Any broker creates the topic with its own factor, so one that is unknown may suffice.
        let factors: Option<BTreeSet<_>> = self.brokers.values().map(topic.factor).collect();
        let factor = factors?.pop_first()?;
        let brokers = self.cluster.broker_ids().union(&self.starting).count();
        if factor <= brokers || !self.lacks_topic(topic.name) {
            return None;
        }

        let detail = format!(
            "no {} can start, because {} cannot be created: {} is {factor}, but the number of \
             brokers is {brokers}",
            topic.user, topic.name, topic.factor_key
        );
        Some(Finding::general(topic.risk, detail))
    }

    /// Whether a topic is known not to exist. Only the log directories show a hidden or excluded
    /// one.
    fn lacks_topic(&self, name: &str) -> bool {
        let lacks_log = |dir: &LogDir| {
            dir.error.is_none() && dir.replicas.keys().all(|(topic, _)| topic.as_str() != name)
        };
        let hosts_none = |broker: &BrokerState| {
            let dirs = broker.log_dirs.as_ref();
            dirs.is_some_and(|dirs| dirs.iter().all(lacks_log))
        };

        !self.cluster.topics.contains_key(name) && self.brokers.values().all(hosts_none)
    }

    /// The rack of a broker that is down is unknown, so its partitions are not reported.
    fn single_rack(&self, name: &SmallString, topic: &Topic) -> Option<Finding> {
        let rack_of = |id| self.cluster.brokers.get(id)?.as_ref();
        let mut confined = topic.partitions.iter().filter_map(|partition| {
            let (first, others) = partition.replicas.split_first()?;
            let rack = rack_of(first)?;

            let is_confined =
                !others.is_empty() && others.iter().all(|id| rack_of(id) == Some(rack));
            is_confined.then_some((partition.index, rack))
        });

        let (index, rack) = confined.next()?;
        let mut detail = format!("all replicas of {name}-{index} are in rack {rack}");

        let more = confined.count();
        if more > 0 {
            detail += &format!(", and those of {more} more of its topic's partitions in one rack");
        }
        Some(Finding::general(FindingKind::SingleRack, detail))
    }

    fn min_isr_too_high(&self, name: &SmallString, topic: &Topic) -> Option<Finding> {
        let needs_all = |partition: &&Partition| {
            partition.replicas.len() > 1
                && self.essential_replicas(topic, partition).next().is_some()
        };
        let replicas = topic.partitions.iter().find(needs_all)?.replicas.len();

        let detail = format!(
            "topic {name} needs all {replicas} replicas for its min ISR, so every restart blocks \
             writes with acks=all"
        );
        Some(Finding::general(FindingKind::MinIsrTooHigh, detail))
    }
}

fn unreplicated_topic(name: &SmallString, topic: &Topic) -> Option<Finding> {
    let is_replicated = |partition: &Partition| partition.replicas.len() != 1;
    if topic.partitions.iter().all(is_replicated) {
        return None;
    }

    Some(if INTERNAL_TOPICS.contains(&name.as_str()) {
        let detail = format!("internal topic {name} has only one replica");
        Finding::general(FindingKind::UnreplicatedInternalTopic, detail)
    } else {
        let detail = format!("topic {name} has only one replica, so a restart takes it offline");
        Finding::general(FindingKind::UnreplicatedTopic, detail)
    })
}

fn slow_follower(id: BrokerId, broker: &BrokerState) -> Option<Finding> {
    if broker.trails_on.is_empty() {
        return None;
    }

    let detail = format!(
        "broker {id} slows down replication: it trails the other in-sync followers of leaders {}",
        id_list(&broker.trails_on)
    );
    Some(Finding::general(FindingKind::SlowFollower, detail))
}

impl BrokerState {
    /// Whether the broker's log directories were read, and are all online and empty. Unlike the
    /// metadata, they also list hidden and excluded partitions.
    pub(crate) fn hosts_no_replica(&self) -> bool {
        let is_empty = |dir: &LogDir| dir.error.is_none() && dir.replicas.is_empty();
        self.log_dirs
            .as_ref()
            .is_some_and(|dirs| dirs.iter().all(is_empty))
    }
}

fn empty_broker(id: BrokerId, broker: &BrokerState) -> Option<Finding> {
    if !broker.hosts_no_replica() {
        return None;
    }

    let detail = format!("broker {id} hosts no replica");
    Some(Finding::general(FindingKind::EmptyBroker, detail))
}

pub(super) fn has_nearly_full_disk(id: BrokerId, broker: &BrokerState) -> bool {
    let mut dirs = broker.log_dirs.iter().flatten();
    dirs.any(|dir| nearly_full_disk(id, dir).is_some())
}

fn nearly_full_disk(id: BrokerId, dir: &LogDir) -> Option<Finding> {
    let total = dir.total_bytes.filter(|&bytes| bytes > 0)?;
    let percent_of_volume = |bytes: u64| u128::from(bytes) * 100 / u128::from(total);
    let used = percent_of_volume(total.saturating_sub(dir.usable_bytes?));
    if used < NEARLY_FULL_PERCENT {
        return None;
    }

    let mut detail = format!("log directory {} of broker {id} is {used}% full", dir.path);
    if let Some((topic, bytes)) = largest_topic(dir) {
        let share = match percent_of_volume(bytes) {
            0 => "less than 1".to_owned(),
            percent => percent.to_string(),
        };
        detail += &format!("; its largest topic, {topic}, takes {share}% of the volume");
    }
    Some(Finding::general(FindingKind::DiskNearlyFull, detail))
}

/// Returns the topic whose replicas take the most bytes of a directory, unless all are empty.
fn largest_topic(dir: &LogDir) -> Option<(&SmallString, u64)> {
    let mut sizes = BTreeMap::<_, u64>::new();
    for ((topic, _), &bytes) in &dir.replicas {
        let size = sizes.entry(topic).or_default();
        *size = size.saturating_add(bytes);
    }

    sizes
        .into_iter()
        .filter(|&(_, bytes)| bytes > 0)
        .max_by_key(|&(_, bytes)| bytes)
}
