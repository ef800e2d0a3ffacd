//! Compares the brokers' loads before and after a weighted balance.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::BrokerId;
use klamm_plan::{Cluster, LoadSample, LoadUnit, Partition, PartitionId};
use serde::Serialize;

use crate::ui::number::size;
use crate::ui::table::{Align, Look, Table};
use crate::ui::traffic::byte_rate;

/// The load of each partition that a balance has weighed.
pub(super) struct Weights {
    unit: Unit,
    partitions: Vec<(PartitionId, f64)>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Unit {
    Bytes,
    BytesPerSecond,
    RecordsPerSecond,
}

/// The total weight that each broker leads, before and after a plan.
#[derive(Serialize)]
pub(super) struct LoadReport {
    unit: Unit,
    brokers: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    broker: i32,
    before: u64,
    after: u64,
}

impl Weights {
    /// Takes the weights of `cluster`'s partitions, which must be their log sizes.
    pub(super) fn of_sizes(cluster: &Cluster) -> Self {
        Self::new(Unit::Bytes, cluster, |_, partition| {
            partition.leader.map(|_| partition.weight as f64)
        })
    }

    pub(super) fn of_sample(cluster: &Cluster, sample: &LoadSample) -> Self {
        let unit = match sample.unit() {
            LoadUnit::Records => Unit::RecordsPerSecond,
            _ => Unit::BytesPerSecond,
        };
        Self::new(unit, cluster, |topic, partition| {
            Some(sample.rate(topic, partition.index)?.whole)
        })
    }

    fn new(unit: Unit, cluster: &Cluster, weigh: impl Fn(&str, &Partition) -> Option<f64>) -> Self {
        let partitions = cluster
            .partitions()
            .filter_map(|(name, _, partition)| {
                Some(((name.clone(), partition.index), weigh(name, partition)?))
            })
            .collect();
        Self { unit, partitions }
    }

    pub(super) fn are_zero(&self) -> bool {
        self.partitions.iter().all(|&(_, weight)| weight == 0.0)
    }

    pub(super) fn compare(&self, before: &Cluster, after: &Cluster) -> LoadReport {
        let loads = [before, after].map(|cluster| self.loads(cluster));
        let ids: BTreeSet<_> = loads.iter().flat_map(BTreeMap::keys).collect();

        let row = |id: &BrokerId| {
            let [before, after] = loads
                .each_ref()
                .map(|loads| loads.get(id).map_or(0, |load| load.round() as u64));
            Row {
                broker: id.0,
                before,
                after,
            }
        };
        LoadReport {
            unit: self.unit,
            brokers: ids.into_iter().map(row).collect(),
        }
    }

    fn loads(&self, cluster: &Cluster) -> BTreeMap<BrokerId, f64> {
        let mut loads: BTreeMap<_, _> = cluster.brokers.keys().map(|&id| (id, 0.0)).collect();
        for ((topic, index), weight) in &self.partitions {
            let partition = cluster.partition(topic, *index);
            if let Some(leader) = partition.and_then(|partition| partition.leader) {
                *loads.entry(leader).or_default() += weight;
            }
        }
        loads
    }
}

impl LoadReport {
    /// Renders a table, and the empty line after it.
    pub(super) fn render(&self, look: Look) -> String {
        let format = |load| match self.unit {
            Unit::Bytes => size(load),
            Unit::BytesPerSecond => byte_rate(load),
            Unit::RecordsPerSecond => format!("{load} records/s"),
        };

        let [before, after] = match self.unit {
            Unit::Bytes => ["LEADER LOG SIZE BEFORE", "LEADER LOG SIZE AFTER"],
            Unit::BytesPerSecond => ["LEADER BYTES IN BEFORE", "LEADER BYTES IN AFTER"],
            Unit::RecordsPerSecond => ["LEADER RECORDS IN BEFORE", "LEADER RECORDS IN AFTER"],
        };

        let mut table = Table::new(&[
            ("BROKER", Align::Right),
            (before, Align::Right),
            (after, Align::Right),
        ]);
        for row in &self.brokers {
            table.row(vec![
                row.broker.into(),
                format(row.before).into(),
                format(row.after).into(),
            ]);
        }
        table.render(look) + "\n"
    }
}
