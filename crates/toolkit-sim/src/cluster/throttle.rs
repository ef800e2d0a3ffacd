//! Dynamic configs, and the rate at which they let a reassignment copy its new replicas.
//!
//! As in Apache Kafka, a throttle applies to the replicas that a topic lists, on a broker that has
//! a rate. In-sync replicas are never delayed, but their traffic counts against the rate.

use std::collections::BTreeMap;

use klamm_metadata::{ConfigResource, ConfigResourceKind};
use klamm_protocol::BrokerId;
use klamm_protocol::data::metadata::ConfigRecord;

use super::{Cluster, Partition, TICK};

pub(crate) const MIN_ISR: &str = "min.insync.replicas";

/// The end of a fetch at which a throttle applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Leader,
    Follower,
}

/// A broker's rate for one side, and its users in a tick.
struct Quota {
    /// The records that the in-sync replicas have left over.
    records: f64,
    copies: u32,
}

impl Side {
    /// Returns the keys of the topic's list and of the broker's rate.
    fn keys(self) -> (&'static str, &'static str) {
        match self {
            Self::Leader => (
                "leader.replication.throttled.replicas",
                "leader.replication.throttled.rate",
            ),
            Self::Follower => (
                "follower.replication.throttled.replicas",
                "follower.replication.throttled.rate",
            ),
        }
    }
}

impl Cluster {
    /// Lists the dynamic configs that differ from those with which the cluster began.
    pub(crate) fn changed_configs(&self) -> Vec<ConfigRecord> {
        let configs = self.controller.metadata.image.configs();
        let original = |resource: &ConfigResource, key: &str| ConfigRecord {
            resource_type: resource.kind.0,
            resource_name: (&*resource.name).into(),
            name: key.into(),
            value: None,
            ..Default::default()
        };
        let mut changed = Vec::new();
        for resource in configs.resources() {
            let throttles = configs.values(&resource).filter(|it| it.0 != MIN_ISR);
            changed.extend(throttles.map(|(key, _)| original(&resource, key)));
        }
        for topic in &self.spec.topics {
            let resource = ConfigResource::new(ConfigResourceKind::TOPIC, &topic.name);
            let value = self.spec.own_min_isr(topic);
            if configs.value(&resource, MIN_ISR) != value.as_deref() {
                changed.push(ConfigRecord {
                    value: value.map(Into::into),
                    ..original(&resource, MIN_ISR)
                });
            }
        }
        changed
    }

    /// Applies the topics' min ISRs. A leader caps that value at the number of replicas.
    pub(super) fn apply_min_isrs(&mut self) {
        let configs = self.controller.metadata.image.configs();
        for partition in self.partitions.values_mut() {
            let value = configs.value(&ConfigResource::topic(&partition.topic), MIN_ISR);
            let min_isr = value.map_or(1, |it| it.parse().expect("the controller validates it"));
            partition.min_isr = partition.replicas.len().min(min_isr);
        }
    }

    /// Gives each new replica its share of the rates for this tick.
    pub(super) fn share_throttles(&mut self) {
        if self
            .partitions
            .values()
            .all(|it| it.copies().next().is_none())
        {
            return;
        }
        let mut quotas = BTreeMap::new();
        for partition in self.partitions.values() {
            let leader = partition.state.leader();
            for follower in partition.replicas.iter().filter(|it| it.broker != leader) {
                for (id, side) in [(leader, Side::Leader), (follower.broker, Side::Follower)] {
                    let Some(records) = self.records_per_tick(partition, id, side) else {
                        continue;
                    };
                    let quota = quotas.entry((id, side));
                    let quota = quota.or_insert(Quota { records, copies: 0 });
                    if !partition.state.isr().contains(&follower.broker) {
                        quota.copies += 1;
                    } else if self.spec.writes_at(partition.traffic, self.now) {
                        quota.records -= 1.0;
                    }
                }
            }
        }
        let mut shares = Vec::new();
        for (&place, partition) in &self.partitions {
            for id in partition.copies() {
                let ends = [
                    (partition.state.leader(), Side::Leader),
                    (id, Side::Follower),
                ];
                let throttled = ends
                    .into_iter()
                    .filter(|&(id, side)| self.records_per_tick(partition, id, side).is_some());
                let limits = throttled.map(|end| {
                    let quota: &Quota = &quotas[&end];
                    quota.records.max(0.0) / f64::from(quota.copies)
                });
                shares.push((place, id, limits.reduce(f64::min)));
            }
        }
        for (place, id, share) in shares {
            let partition = self.partitions.get_mut(&place).expect("it was just read");
            for replica in partition.replicas.iter_mut().filter(|it| it.broker == id) {
                let rest = replica.allowance.unwrap_or_default().fract();
                replica.allowance = share.map(|share| rest + share);
            }
        }
    }

    /// Holds back the followers of the broker's other partitions while its copies take too much.
    pub(super) fn share_narrow_link(&mut self) {
        let Some(link) = self.spec.narrow_link else {
            return;
        };
        let is_led = |partition: &Partition| partition.state.leader() == link.broker;

        let mut copied = 0.0;
        for partition in self.partitions.values().filter(|found| is_led(found)) {
            for replica in partition.copies().filter_map(|id| partition.replica(id)) {
                let limit = self.spec.catch_up_rate.map_or(f64::MAX, |rate| rate as f64);
                copied += replica.allowance.map_or(limit, f64::floor).min(limit);
            }
        }

        for partition in self.partitions.values_mut() {
            let is_shared = is_led(partition) && !partition.state.is_reassigning();
            for replica in &mut partition.replicas {
                replica.is_crowded_out = is_shared && copied > link.spare_records;
            }

            let leader = partition.replica(link.broker).filter(|_| is_shared);
            let oldest = leader.and_then(|it| partition.append_times.get(it.high_watermark));
            let wait = self.now - oldest.copied().unwrap_or(self.now);
            self.report.longest_commit = self.report.longest_commit.max(wait);
        }
    }

    /// Iterates over the leader rates that the controller has.
    pub(crate) fn leader_rates(&self) -> impl Iterator<Item = (BrokerId, u64)> {
        let configs = self.controller.metadata.image.configs();
        (1..=self.spec.brokers).map(BrokerId).filter_map(|id| {
            let rate = configs.node_value(id, Side::Leader.keys().1)?;
            Some((id, rate.parse().ok()?))
        })
    }

    pub(crate) fn is_throttled_by_leader(&self, partition: &Partition) -> bool {
        self.records_per_tick(partition, partition.state.leader(), Side::Leader)
            .is_some()
    }

    /// Returns the rate of broker `id`, if it throttles its replica of `partition`.
    fn records_per_tick(&self, partition: &Partition, id: BrokerId, side: Side) -> Option<f64> {
        let configs = self.nodes[id.known()?].memory.metadata.image.configs();
        let (list_key, rate_key) = side.keys();
        let list = configs.value(&ConfigResource::topic(&partition.topic), list_key)?;
        let name = format!("{}:{id}", partition.index);
        list.split(',').find(|&it| it == "*" || it == name)?;
        let rate: f64 = configs.node_value(id, rate_key)?.parse().ok()?;
        Some(rate * TICK.as_secs_f64() / self.spec.record_bytes as f64)
    }
}
