//! The part of a cluster that a view covers. Every view covers all brokers.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, Partition, PartitionId};
use klamm_protocol::SmallString;

use crate::TopicSelection;

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Scope {
    Everything,
    /// The replicas of these partitions, and the metadata of their whole topics.
    Partitions(BTreeSet<PartitionId>),
}

impl Scope {
    pub(super) fn topics(&self) -> TopicSelection {
        let Self::Partitions(ids) = self else {
            return TopicSelection::All;
        };

        let mut names: Vec<_> = ids.iter().map(|(name, _)| name.clone()).collect();
        names.dedup();
        TopicSelection::Named(names)
    }

    /// Looks up the partitions in `cluster`, and returns them in sorted order.
    pub(super) fn select<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> Vec<(&'a SmallString, &'a Partition)> {
        match self {
            Self::Everything => cluster
                .partitions()
                .map(|(name, _, partition)| (name, partition))
                .collect(),
            Self::Partitions(ids) => ids
                .iter()
                .filter_map(|(name, index)| Some((name, cluster.partition(name, *index)?)))
                .collect(),
        }
    }
}

/// Returns the partitions of `cluster` for which `keep` returns true.
pub(crate) fn partitions_where(
    cluster: &Cluster,
    mut keep: impl FnMut(&SmallString, &Partition) -> bool,
) -> BTreeSet<PartitionId> {
    cluster
        .partitions()
        .filter(|(name, _, partition)| keep(name, partition))
        .map(|(name, _, partition)| (name.clone(), partition.index))
        .collect()
}
