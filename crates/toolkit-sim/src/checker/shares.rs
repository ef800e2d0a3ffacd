//! Checks the numbers of preferred leaders after all restores, in the scenario's original topics.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{Check, Checker, Finding};
use crate::cluster::Cluster;
use crate::report::Limit;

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

    /// A restore without a file has run while another broker awaited its own.
    pub(crate) fn note_overlapping_restore(&mut self) {
        self.has_overlapping_restore = true;
    }

    /// No restore or election may have overloaded a broker.
    pub(crate) fn check_shares(&mut self, cluster: &mut Cluster) {
        let counts = count_preferred(cluster);
        for (id, &count) in &counts {
            let share = self.shares[id];
            let detail = format!(
                "the preferred leaders were {:?}, and are {:?}",
                self.shares.values(),
                counts.values()
            );
            self.judge_deviation(cluster, count.saturating_sub(share), share, detail);
        }
    }

    /// The scenario has begun with even counts, so it must end with them.
    pub(crate) fn check_even(&mut self, cluster: &mut Cluster) {
        let counts = count_preferred(cluster);
        let mean = counts.values().sum::<usize>() / counts.len();
        for count in counts.values() {
            let detail = format!("the preferred leaders are uneven: {:?}", counts.values());
            self.judge_deviation(cluster, count.abs_diff(mean), mean, detail);
        }
    }

    fn judge_deviation(
        &mut self,
        cluster: &mut Cluster,
        deviation: usize,
        goal: usize,
        detail: String,
    ) {
        let is_tolerated = deviation <= goal * TOLERATED_PERCENT / 100 + 1;
        let is_within_limit = self.has_overlapping_restore && deviation <= goal / 3 + 1;

        let limit = is_within_limit.then_some(Limit::OverlappingRestore);
        let finding = (!is_tolerated).then(|| Finding::new(detail).within(limit));
        self.judge(cluster, Check::Share, finding.into_iter().collect());
    }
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
