//! Compares a sample of the traffic with the producers' true rates.

use klamm_client::leadership::TrafficSample;
use klamm_protocol::BrokerId;

use super::{Check, Checker};
use crate::cluster::{Cluster, Partition, TICK};

/// A leader change interrupts a log's growth for about a second of the sample.
const TOLERANCE: f64 = 0.15;

impl Checker {
    /// Each rate must be right, or else unknown because of a fault. The producers must be steady
    /// or idle.
    pub(crate) fn check_sample(&mut self, cluster: &mut Cluster, sample: &TrafficSample) {
        let is_founded =
            sample.unverified.is_empty() || cluster.was_disturbed_since(self.started_at);
        let detail = format_args!("a healthy cluster has {:?}", sample.unverified);
        self.require(cluster, Check::Warning, is_founded, detail);

        let wrong = cluster.partitions.values().find_map(|partition| {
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
