use std::cmp::Reverse;
use std::collections::BTreeMap;

use klamm_client::{BrokerId, TopicPartition};
use klamm_plan::{Cluster, Partition};
use serde::Serialize;

use crate::ui::patterns::{TopicArg, any_matches};

use super::args::Filter;
use super::load::{Load, Traffic};
use super::log_dirs::DirSize;
use super::size::{BrokerSize, Sizes, Stored};

/// Leadership of the partitions that match a filter.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    pub(crate) brokers: Vec<BrokerRow>,
    pub(crate) partitions: Vec<(TopicPartition, Partition)>,
    pub(crate) totals: Totals,
    pub(crate) traffic: Option<Traffic>,
    pub(crate) sizes: Option<Sizes>,
    /// The brokers of `--broker`. If there are any, only their replicas count as stored.
    pub(crate) selected_brokers: Vec<BrokerId>,
}

/// One broker's leader and replica counts over the partitions that match the filter.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct BrokerRow {
    pub(crate) broker: i32,
    /// The broker's `host:port`, or `None` if it is down.
    pub(crate) address: Option<String>,
    pub(crate) rack: Option<String>,
    pub(crate) up: bool,
    pub(crate) leads: usize,
    /// The number of partitions whose preferred replica is on this broker.
    pub(crate) preferred: usize,
    /// The broker's leader count minus the number of partitions for which it is the preferred
    /// leader.
    pub(crate) difference: i64,
    /// The number of the broker's replicas that are not in the ISR.
    pub(crate) out_of_sync: usize,
    pub(crate) replicas: usize,
    /// Whether the broker appears drained. With `--topic`, that is unknown.
    pub(crate) drained: Option<bool>,
    /// The traffic of the partitions that the broker leads, with `--traffic`.
    #[serde(flatten)]
    pub(crate) load: Option<Load>,
    /// The bytes of the broker's replicas, with `--size`.
    #[serde(flatten)]
    pub(crate) size: Option<BrokerSize>,
    /// Its log directories, with `--size` if any broker has several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) log_dirs: Option<Vec<DirSize>>,
}

/// Totals over the matching partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Totals {
    pub(crate) topics: usize,
    pub(crate) partitions: usize,
    pub(crate) not_preferred: usize,
    pub(crate) leaderless: usize,
    pub(crate) under_replicated: usize,
}

impl Filter {
    fn admits(&self, partition: &Partition) -> bool {
        let on_broker =
            |id: &BrokerId| partition.replicas.contains(id) || partition.leader == Some(*id);
        (self.brokers.is_empty() || self.brokers.iter().any(on_broker))
            && (!self.not_preferred || !partition.is_led_by_preferred())
            && (!self.leaderless || partition.leader.is_none())
            && (!self.under_replicated || is_under_replicated(partition))
    }

    /// Returns a warning for each topic, pattern or broker that matches nothing.
    pub(crate) fn unmatched(&self, cluster: &Cluster) -> Vec<String> {
        let has_topic = |arg: &&TopicArg| cluster.topics.keys().any(|name| arg.matches(name));
        let topics = self.topics.iter().filter(|arg| !has_topic(arg));
        let ids = cluster.broker_ids();
        let brokers = self.brokers.iter().filter(|id| !ids.contains(id));
        topics
            .map(|arg| match arg.regex_hint() {
                Some(hint) => format!("no topic matches {arg}; {hint}"),
                None => format!("no topic matches {arg}"),
            })
            .chain(brokers.map(|id| format!("no broker has the id {id}")))
            .collect()
    }
}

impl Snapshot {
    pub(crate) fn new(cluster: Cluster, filter: &Filter) -> Self {
        // In a few topics, a broker can be the preferred leader of no partition by chance.
        let drained = filter
            .topics
            .is_empty()
            .then(|| cluster.drained_below_share());
        let row = |id: BrokerId| BrokerRow {
            broker: id.0,
            address: cluster.addresses.get(&id).cloned(),
            rack: cluster
                .brokers
                .get(&id)
                .and_then(|rack| rack.as_deref().map(str::to_owned)),
            up: cluster.brokers.contains_key(&id),
            drained: drained.as_ref().map(|ids| ids.contains(&id)),
            ..BrokerRow::default()
        };
        let ids = cluster.broker_ids().into_iter();
        let mut rows: BTreeMap<_, _> = ids.map(|id| (id, row(id))).collect();
        let mut partitions = Vec::new();
        for (name, topic) in cluster.topics {
            if any_matches(&filter.topics, &name) {
                let admitted = topic.partitions.into_iter().filter(|p| filter.admits(p));
                partitions
                    .extend(admitted.map(|p| (TopicPartition::new(name.clone(), p.index), p)));
            }
        }
        let mut count = |id: BrokerId, field: fn(&mut BrokerRow) -> &mut usize| {
            if let Some(row) = rows.get_mut(&id) {
                *field(row) += 1;
            }
        };
        for (_, partition) in &partitions {
            if let Some(leader) = partition.leader {
                count(leader, |row| &mut row.leads);
            }
            if let Some(preferred) = partition.preferred_leader() {
                count(preferred, |row| &mut row.preferred);
            }
            for &replica in &partition.replicas {
                count(replica, |row| &mut row.replicas);
            }
            for replica in out_of_sync(partition) {
                count(replica, |row| &mut row.out_of_sync);
            }
        }
        let wanted = |row: &BrokerRow| {
            filter.brokers.is_empty() || filter.brokers.contains(&BrokerId(row.broker))
        };
        let mut brokers: Vec<_> = rows.into_values().filter(wanted).collect();
        for row in &mut brokers {
            row.difference = signed(row.leads) - signed(row.preferred);
        }
        let totals = totals(&partitions);
        Self {
            brokers,
            partitions,
            totals,
            traffic: None,
            sizes: None,
            selected_brokers: filter.brokers.clone(),
        }
    }

    /// Adds each broker's load, and sorts the partitions by theirs. The unmeasured ones come last.
    pub(crate) fn add_traffic(&mut self, traffic: Traffic) {
        let mut led: BTreeMap<BrokerId, Vec<&TopicPartition>> = BTreeMap::new();
        for (id, partition) in &self.partitions {
            if let Some(leader) = partition.leader {
                led.entry(leader).or_default().push(id);
            }
        }
        for row in &mut self.brokers {
            let partitions = led.remove(&BrokerId(row.broker)).unwrap_or_default();
            row.load = Some(traffic.load(partitions));
        }

        self.partitions
            .sort_by_cached_key(|(id, _)| Reverse(traffic.load([id]).bytes_per_second));
        self.traffic = Some(traffic);
    }

    /// Adds each broker's stored bytes, and sorts the partitions by theirs. The unread ones come
    /// last.
    pub(crate) fn add_sizes(&mut self, sizes: Sizes) {
        for row in &mut self.brokers {
            let id = BrokerId(row.broker);
            row.size = Some(sizes.of_broker(id, &self.partitions));
            if sizes.has_several_dirs() {
                row.log_dirs = Some(sizes.dirs_of_broker(id, &self.partitions));
            }
        }

        self.partitions.sort_by_cached_key(|(id, partition)| {
            Reverse(sizes.of_partition(id, partition).stored_bytes)
        });
        self.sizes = Some(sizes);
    }

    /// Returns the size of one partition, with `--size`.
    pub(crate) fn size_of(&self, id: &TopicPartition, partition: &Partition) -> Option<Stored> {
        Some(self.sizes.as_ref()?.of_partition(id, partition))
    }

    /// Returns the directory of each replica, with `--size` if any broker has several.
    pub(crate) fn dirs_of(
        &self,
        id: &TopicPartition,
        partition: &Partition,
    ) -> Option<Vec<Option<&str>>> {
        let sizes = self
            .sizes
            .as_ref()
            .filter(|sizes| sizes.has_several_dirs())?;
        Some(sizes.dirs_of_partition(id, partition))
    }

    /// Returns the size of the selected replicas of the matching partitions, with `--size`.
    pub(crate) fn total_size(&self) -> Option<Stored> {
        let sizes = self.sizes.as_ref()?;
        Some(sizes.total(&self.partitions, &|broker| self.selects(broker)))
    }

    pub(crate) fn selects(&self, broker: BrokerId) -> bool {
        self.selected_brokers.is_empty() || self.selected_brokers.contains(&broker)
    }

    /// Returns the load of one partition, with `--traffic`.
    pub(crate) fn load_of(&self, id: &TopicPartition) -> Option<Load> {
        Some(self.traffic.as_ref()?.load([id]))
    }

    /// Returns the load of all matching partitions, with `--traffic`.
    pub(crate) fn total_load(&self) -> Option<Load> {
        let partitions = self.partitions.iter().map(|(id, _)| id);
        Some(self.traffic.as_ref()?.load(partitions))
    }
}

fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

fn out_of_sync(partition: &Partition) -> impl Iterator<Item = BrokerId> {
    let replicas = partition.replicas.iter().copied();
    replicas.filter(|id| !partition.reported_isr.contains(id))
}

pub(super) fn is_under_replicated(partition: &Partition) -> bool {
    out_of_sync(partition).next().is_some()
}

fn totals(partitions: &[(TopicPartition, Partition)]) -> Totals {
    let count = |test: fn(&Partition) -> bool| partitions.iter().filter(|(_, p)| test(p)).count();
    Totals {
        topics: partitions.chunk_by(|a, b| a.0.topic == b.0.topic).count(),
        partitions: partitions.len(),
        not_preferred: count(|p| !p.is_led_by_preferred()),
        leaderless: count(|p| p.leader.is_none()),
        under_replicated: count(is_under_replicated),
    }
}
