//! Repairs the racks of an existing cluster, and evens out its brokers with few copies.
//!
//! A pass has four steps:
//!
//! 1. `racks` replaces each follower whose rack has two replicas more than another.
//! 2. `level` evens out each topic's replica counts, and lets the sizes decide the remainders.
//! 3. That levelling is discarded if it stays within the tolerance, because copies are expensive.
//! 4. `leaders` reorders replicas, so that no broker newly appears to be drained.
//!
//! Passes repeat until one moves nothing. That last pass is what a second run would do, so a second
//! run moves nothing either, unless the first one was short of disk space, or has emptied a drained
//! broker, which then looks like a new one.
//!
//! They terminate because no move worsens the racks, and each one lowers the first of these sums of
//! squares that it changes: a partition's replicas by rack, a topic's by broker, and the bytes by
//! broker.

mod leaders;
mod level;
mod model;
mod racks;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use self::leaders::Roles;
use self::model::Model;
use super::fill::{require_fillable, require_movable};
use super::{Assignment, Filling, PlacementObstacle};
use crate::{Cluster, Partition, PartitionId, View};

/// What a [rebalance](crate::ReassignmentGoal::rebalance) achieves, and what it leaves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebalance {
    /// The present usage of the brokers that take part.
    pub before: BTreeMap<BrokerId, BrokerUsage>,
    /// Their usage after the reassignment.
    pub after: BTreeMap<BrokerId, BrokerUsage>,
    /// The number of partitions that are spread better over the racks.
    pub repaired_partitions: usize,
    /// The fullest broker after the reassignment, if it is fuller than any is now. Only the repair
    /// of the racks can cause that.
    pub overfilled_broker: Option<BrokerId>,
    /// The brokers that appear to be drained, and therefore become no preferred leader.
    pub drained_brokers: BTreeSet<BrokerId>,
    /// The topics with a partition of unknown size. If there is any, only the racks are repaired.
    pub unmeasured_topics: BTreeSet<SmallString>,
    /// The selected topics that the user may not describe. They only count towards the usage.
    pub hidden_topics: BTreeSet<SmallString>,
    /// The topics with a selected partition that could still be spread better over the racks.
    pub unrepaired_topics: BTreeSet<SmallString>,
    /// The topics whose replica counts stay uneven, although their racks permit a move.
    pub uneven_topics: BTreeSet<SmallString>,
    /// The brokers whose bytes stay more than 10% above or below the mean.
    pub uneven_brokers: BTreeSet<BrokerId>,
}

/// What a broker stores, including the partitions that are not selected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerUsage {
    /// The number of replicas.
    pub replicas: usize,
    /// The size of their partitions, or `None` if one of those is unknown.
    pub bytes: Option<u64>,
}

/// The input that all passes share.
struct Context<'a> {
    view: &'a View,
    is_selected: &'a dyn Fn(&str, i32) -> bool,
    pinned: &'a BTreeSet<PartitionId>,
    roles: Roles,
}

/// Returns the replica lists that rebalance the selected partitions, or else all partitions that
/// cannot be reassigned, by obstacle. The other partitions and the `pinned` ones only count towards
/// their brokers' usage.
pub(crate) fn rebalance_around(
    view: &View,
    pinned: &BTreeSet<PartitionId>,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Result<Filling, BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>> {
    let context = Context {
        view,
        is_selected: &is_selected,
        pinned,
        roles: Roles::new(&view.cluster),
    };
    let obstacles = context.obstacles();
    if !obstacles.is_empty() {
        return Err(obstacles);
    }

    let mut cluster = view.cluster.clone();
    let mut short_of_space = BTreeSet::new();
    let mut model = Model::new(&context, &cluster);
    let fullest_before = model.highest_fill();
    let mut report = Rebalance {
        before: model.usage(),
        drained_brokers: context.roles.drained.clone(),
        hidden_topics: context.hidden_topics(),
        ..Rebalance::default()
    };

    loop {
        report.repaired_partitions += model.repair_racks();
        let levelled = model.levelled();
        short_of_space.extend(levelled.short_of_space());
        if levelled.exceeds_tolerance(&model) {
            model = levelled;
        }

        let assignments = model.assignments();
        if assignments.is_empty() {
            break;
        }
        apply(&mut cluster, assignments);
        leaders::assign(&context, &mut cluster);
        model = Model::new(&context, &cluster);
    }

    report.after = model.usage();
    report.overfilled_broker = model.fullest_above(fullest_before);
    report.unrepaired_topics = model.unrepaired_topics();
    if model.unmeasured_topics.is_empty() {
        report.uneven_topics = model.uneven_topics();
        report.uneven_brokers = model.uneven_brokers();
    }
    report.unmeasured_topics = model.unmeasured_topics;

    Ok(Filling {
        assignments: changes(&view.cluster, &cluster),
        short_of_space,
        rebalance: Some(report),
    })
}

impl Context<'_> {
    /// Returns the selected partitions that cannot move, or that have a replica on a broker that
    /// could only give replicas away. A passing fault would otherwise empty such a broker.
    fn obstacles(&self) -> BTreeMap<PlacementObstacle, BTreeSet<PartitionId>> {
        let view = self.view;
        let unfit: BTreeMap<_, _> = view
            .brokers
            .keys()
            .filter_map(|&id| Some((id, require_fillable(view, id).err()?)))
            .collect();

        let mut obstacles: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (name, _, partition) in view.cluster.partitions() {
            if !(self.is_selected)(name, partition.index) {
                continue;
            }
            let of_broker = partition.replicas.iter().find_map(|id| unfit.get(id));
            let of_partition = require_movable(view, partition).err();
            if let Some(obstacle) = of_partition.or(of_broker.copied()) {
                let blocked = obstacles.entry(obstacle).or_default();
                blocked.insert((name.clone(), partition.index));
            }
        }
        obstacles
    }

    fn hidden_topics(&self) -> BTreeSet<SmallString> {
        let hidden = self.view.brokers.values().flat_map(|broker| &broker.hidden);
        hidden
            .filter(|(name, index)| (self.is_selected)(name, *index))
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn is_movable(&self, name: &SmallString, partition: &Partition) -> bool {
        (self.is_selected)(name, partition.index)
            && !self.pinned.contains(&(name.clone(), partition.index))
    }
}

/// Gives `cluster` the state after `assignments`, in which the new replicas are in sync.
fn apply(cluster: &mut Cluster, assignments: Vec<Assignment>) {
    for assignment in assignments {
        let (name, index) = &assignment.partition;
        if let Some(partition) = cluster.partition_mut(name, *index) {
            partition.isr.extend(assignment.adding);
            partition.replicas = assignment.replicas;
        }
    }
}

fn changes(before: &Cluster, after: &Cluster) -> Vec<Assignment> {
    before
        .partitions()
        .zip(after.partitions())
        .filter(|((.., old), (.., new))| old.replicas != new.replicas)
        .map(|((name, _, old), (.., new))| {
            Assignment::replacing((name.clone(), old.index), old, new.replicas.clone())
        })
        .collect()
}
