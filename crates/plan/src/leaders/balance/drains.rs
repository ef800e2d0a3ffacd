//! Decides which brokers a balance regards as drained.
//!
//! A drain is inferred from the replica orders. A weighted balance leaves the same trace if one
//! partition or an unreplicated topic fills a broker, so the load overrules the inference.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::BalanceOptions;
use crate::Cluster;
use crate::leaders::assign::Weights;

/// See [`Balance::drained`](super::Balance::drained).
pub(super) fn drained(
    cluster: &Cluster,
    weights: Option<&Weights>,
    options: &BalanceOptions,
) -> BTreeSet<BrokerId> {
    let mut drained = &options.drained - &options.excluded;

    // A new, empty broker is first in no replica list either.
    drained.retain(|id| {
        cluster
            .partitions()
            .any(|(.., partition)| partition.replicas.len() > 1 && partition.replicas.contains(id))
    });

    match weights {
        Some(weights) => &drained - &busy_brokers(cluster, weights),
        None => drained,
    }
}

/// Returns the brokers that have at least the mean load. An idle cluster has none.
fn busy_brokers(cluster: &Cluster, weights: &Weights) -> BTreeSet<BrokerId> {
    let leaders = cluster
        .partitions()
        .filter_map(|(.., partition)| partition.leader);

    let mut loads = BTreeMap::<BrokerId, u128>::new();
    for (leader, &weight) in leaders.zip(&weights.whole) {
        *loads.entry(leader).or_default() += u128::from(weight);
    }

    let total: u128 = loads.values().sum();
    let broker_count = cluster.brokers.len() as u128;
    loads.retain(|_, load| *load > 0 && *load * broker_count >= total);
    loads.into_keys().collect()
}
