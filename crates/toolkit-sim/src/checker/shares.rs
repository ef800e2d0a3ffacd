//! Checks the numbers of preferred leaders after all restores, in the scenario's original topics.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{Check, Checker};
use crate::cluster::Cluster;

/// A count may differ from its goal by this percentage, plus one.
const TOLERATED_PERCENT: usize = 10;

pub(super) type Shares = BTreeMap<BrokerId, usize>;

impl Checker {
    /// Makes the present counts the baseline, as a balance does. The `absent` brokers await a
    /// restore, so they keep their earlier counts.
    pub(crate) fn reset_shares(&mut self, cluster: &Cluster, absent: &BTreeSet<BrokerId>) {
        for (id, count) in count_preferred(cluster) {
            let share = self.shares.entry(id).or_default();
            if !absent.contains(&id) || count > *share {
                *share = count;
            }
        }
    }

    /// No restore or election may have overloaded a broker.
    pub(crate) fn check_shares(&mut self, cluster: &mut Cluster) {
        let counts = count_preferred(cluster);
        let holds = counts
            .iter()
            .all(|(id, &count)| count <= self.shares[id] + tolerance(self.shares[id]));

        let detail = format!(
            "the preferred leaders were {:?}, and are {:?}",
            self.shares.values(),
            counts.values()
        );
        self.require(cluster, Check::Share, holds, detail);
    }

    /// The scenario has begun with even counts, so it must end with them.
    pub(crate) fn check_even(&mut self, cluster: &mut Cluster) {
        let counts = count_preferred(cluster);
        let mean = counts.values().sum::<usize>() / counts.len();
        let holds = counts
            .values()
            .all(|count| count.abs_diff(mean) <= tolerance(mean));

        let detail = format_args!("the preferred leaders are uneven: {:?}", counts.values());
        self.require(cluster, Check::Share, holds, detail);
    }
}

fn tolerance(goal: usize) -> usize {
    goal * TOLERATED_PERCENT / 100 + 1
}

fn count_preferred(cluster: &Cluster) -> Shares {
    let brokers = (1..=cluster.spec.brokers).map(BrokerId);
    let mut counts: Shares = brokers.map(|id| (id, 0)).collect();
    for partition in cluster.partitions.values() {
        if cluster.spec.has_topic(&partition.topic) {
            *counts.entry(partition.state.replicas()[0]).or_default() += 1;
        }
    }
    counts
}
