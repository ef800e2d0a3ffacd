//! Judges the sample and the plan of a weighted balance by the producers' true rates.

use std::collections::BTreeMap;

use klamm_client::leadership::TrafficSample;
use klamm_client::leadership::plan::{Move, Plan};
use klamm_protocol::BrokerId;

use super::causes::interference;
use super::{Check, Checker, Finding};
use crate::cluster::{Cluster, Partition, TICK};

/// A leader change interrupts a log's growth for about a second of the sample.
const TOLERANCE: f64 = 0.15;

impl Checker {
    /// The rate of each steady or idle partition must be right, or else unknown because of a fault.
    pub(crate) fn check_sample(&mut self, cluster: &mut Cluster, sample: &TrafficSample) {
        let is_founded =
            sample.unverified.is_empty() || cluster.was_disturbed_since(self.started_at);
        let detail = format_args!("a healthy cluster has {:?}", sample.unverified);
        self.require(cluster, Check::Warning, is_founded, detail);

        let partitions = cluster.partitions.values();
        let mut constant = partitions.filter(|partition| !partition.traffic.is_intermittent());
        let wrong = constant.find_map(|partition| {
            let sampled = sample.load.rate(&partition.topic, partition.index)?.whole;
            let records = f64::from(partition.traffic.is_continuous()) / TICK.as_secs_f64();
            let written = records * cluster.spec.record_bytes as f64;

            let is_wrong = (sampled - written).abs() > TOLERANCE * written;
            is_wrong.then(|| format!("{partition} gets {written} B/s, and not {sampled:.1}"))
        });
        if let Some(detail) = wrong {
            self.fail(cluster, Check::Success, detail);
        }
    }

    /// A plan with moves must lower the highest lasting load, unless it replaces a faulty leader.
    pub(crate) fn check_gain(&mut self, cluster: &mut Cluster, plan: &Plan) {
        let move_of = |partition: &Partition| -> Option<&Move> {
            let mut moves = plan.moves().iter();
            moves.find(|it| *it.topic == partition.topic && it.partition == partition.index)
        };
        let has_faulty_leader = |partition: &Partition| {
            let mut faults = cluster.faults_since(self.started_at);
            faults.any(|it| it.node == partition.state.leader() && it.fault.impairs_leader())
        };
        let partitions = cluster.partitions.values();
        let mut moved = partitions.filter(|partition| move_of(partition).is_some());
        let needs_gain = !plan.moves().is_empty() && !moved.any(has_faulty_leader);

        let before = highest_load(cluster, |partition| partition.state.leader());
        let after = highest_load(cluster, |partition| {
            move_of(partition).map_or(partition.state.leader(), |change| change.target[0])
        });
        let finding = (needs_gain && after >= before).then(|| {
            // A fault of any written partition changes the sample from which the plan was made.
            let partitions = cluster.partitions.values();
            let cause = partitions
                .filter(|partition| partition.traffic.is_continuous())
                .find_map(|partition| interference(cluster, partition, self.started_at));

            Finding::new(format!(
                "the busiest broker leads {before} written partitions, and {after} after the plan"
            ))
            .explained_by(cause)
        });
        self.judge(cluster, Check::Gain, finding.into_iter().collect());
    }

    /// Records how many written partitions each broker leads, and how many prefer it.
    pub(crate) fn trace_load(&mut self, cluster: &mut Cluster) {
        let count = |broker_of: fn(&Partition) -> Option<BrokerId>| -> Vec<usize> {
            let written = cluster
                .partitions
                .values()
                .filter(|partition| partition.traffic.is_continuous());
            let brokers: Vec<_> = written.filter_map(broker_of).collect();
            (1..=cluster.spec.brokers)
                .map(|id| brokers.iter().filter(|broker| broker.0 == id).count())
                .collect()
        };

        let led = count(|partition| Some(partition.state.leader()));
        let preferred = count(|partition| partition.state.preferred_leader());
        cluster.trace(format_args!("load: led {led:?}, preferred {preferred:?}"));
    }
}

/// Counts the written partitions of the busiest leader. They all have the same rate.
fn highest_load(cluster: &Cluster, leader_of: impl Fn(&Partition) -> BrokerId) -> usize {
    let mut loads = BTreeMap::<BrokerId, usize>::new();
    for partition in cluster.partitions.values() {
        if partition.traffic.is_continuous() {
            *loads.entry(leader_of(partition)).or_default() += 1;
        }
    }
    loads.into_values().max().unwrap_or_default()
}
