//! Recognizes a drain that another plan or tool has ended.
//!
//! A restore judges each partition alone. After a balance has returned leaders to the broker, it
//! would add the broker's original leaders to those, and overload it.
//!
//! The drain has ended if its brokers have regained 80% of their preferred leaders, or of their
//! share if that is less, and a restore would leave them over 10% more than they had.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::SmallString;

use super::drained_by_order;
use crate::{Cluster, Move, Partition, Plan};

/// Brokers lead about their original number of partitions again at this percentage of it.
const REGAINED_PERCENT: usize = 80;

/// A restore may leave its brokers this percentage more leaders than they had.
const TOLERATED_PERCENT: usize = 10;

/// The replicated partitions of a drain's topics, by their preferred leaders.
#[derive(Default)]
struct Counts {
    all: usize,
    /// Those that preferred the drained brokers before the drain.
    original: usize,
    /// The original ones that another plan or tool has returned to them.
    returned: usize,
    /// The original ones that only a restore would return.
    missing: usize,
    /// The other ones that prefer them now.
    extra: usize,
}

impl Plan {
    /// Whether this is a drain that has ended elsewhere, and so must not be restored: its brokers
    /// have about their original number of preferred leaders again, or their share if that is less,
    /// and a restore would add more. A new drain of the same brokers should replace this one.
    pub fn has_ended_elsewhere(&self, cluster: &Cluster) -> bool {
        let brokers = self.drained();
        let is_reordered =
            |change: &Move| change.needs_restore() && change.reordered(cluster).is_some();
        if brokers.is_empty() || !self.moves.iter().any(is_reordered) {
            return false;
        }

        let counts = self.count_preferred(cluster);
        let share = counts.all * brokers.len() / cluster.broker_ids().len().max(1);
        let regained = counts.returned + counts.extra;
        let has_regained = regained * 100 >= counts.original.min(share) * REGAINED_PERCENT;
        let would_overload =
            counts.missing > 0 && counts.extra * 100 > counts.original * TOLERATED_PERCENT;

        has_regained && would_overload
    }

    /// Counts the partitions that prefer a drained broker, although this plan does not move them.
    pub(crate) fn count_unselected_leaders(&self, cluster: &Cluster) -> usize {
        if !self.is_drain() {
            return 0;
        }

        self.replicated_partitions(cluster)
            .filter(|(partition, change)| change.is_none() && self.drains(partition.replicas[0]))
            .count()
    }

    fn count_preferred(&self, cluster: &Cluster) -> Counts {
        let others_drained = drained_by_order(cluster, None);

        let mut counts = Counts::default();
        for (partition, change) in self.replicated_partitions(cluster) {
            // The drain of another broker returns the partitions that have no third replica.
            let has_alternative = partition
                .replicas
                .iter()
                .any(|&id| !self.drains(id) && !others_drained.contains(&id));
            let is_preferred = self.drains(partition.replicas[0]);
            let is_regained = is_preferred && has_alternative;

            counts.all += 1;
            match change.filter(|change| self.drains(change.original[0])) {
                Some(change) => {
                    let is_foreign = change.reordered(cluster).is_some();
                    counts.original += 1;
                    counts.returned += usize::from(is_regained && is_foreign);
                    counts.missing += usize::from(!is_preferred && change.needs_restore());
                }
                None => counts.extra += usize::from(is_regained),
            }
        }

        counts.extra = counts.extra.saturating_sub(self.unselected_leaders);
        counts
    }

    /// Iterates over the replicated partitions of this plan's topics, each with its move. The other
    /// topics say nothing about the drain, because it may not have selected them.
    fn replicated_partitions<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> impl Iterator<Item = (&'a Partition, Option<&'a Move>)> {
        let topics: BTreeSet<&SmallString> =
            self.moves.iter().map(|change| &change.topic).collect();
        let moves: BTreeMap<_, _> = self
            .moves
            .iter()
            .map(|change| ((&change.topic, change.partition), change))
            .collect();

        cluster
            .partitions()
            .filter(move |(name, _, partition)| {
                topics.contains(name) && partition.replicas.len() > 1
            })
            .map(move |(name, _, partition)| {
                (partition, moves.get(&(name, partition.index)).copied())
            })
    }
}
