//! Gives new brokers their share of the replicas and of the preferred leaderships.
//!
//! The [search](super::search) chooses the replicas, with only the new brokers as takers. They then
//! move to the front of enough lists.
//!
//! The replicas come from the other brokers, so a fill fails if those have none.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::disks::{Disks, FullestDisk};
use super::leaderships::share_leaderships;
use super::search::{Model, Search, Terms};
use super::{
    Assignment, DiskSpace, PlacementObstacle, Rebalance, apply, changes, rackless_brokers,
    require_source,
};
use crate::{DirMove, Partition, PartitionId, ReplicaDirs, View};

/// A new broker should get its whole share, so a fill accepts smaller gains than a rebalance.
const LOWEST_PRICE: f64 = 0.01;

/// The result of [`fill_brokers`] and of
/// [`ReassignmentGoal::place`](crate::ReassignmentGoal::place).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filling {
    /// The replica lists that change.
    pub assignments: Vec<Assignment>,
    /// The log directories of the new replicas, and of those that move to another one. A partition
    /// with only such moves is assigned its present replicas.
    pub log_dirs: ReplicaDirs,
    /// The effect on each broker's fullest disk. It is empty if each broker has one volume.
    pub fullest_disks: BTreeMap<BrokerId, FullestDisk>,
    /// The brokers that were denied a replica because of their disks, and may lack their share.
    pub short_of_space: BTreeSet<BrokerId>,
    /// Whether such a broker may have more room once the reassignment has finished.
    pub may_gain_space: bool,
    /// The brokers that store half as much again as the other replicas of their partitions, as after
    /// a log cleaner has died. They take part only in the repair of racks.
    pub bloated_brokers: BTreeSet<BrokerId>,
    /// Whether the shares differ, because the brokers' disks do.
    pub has_unequal_disks: bool,
    /// The effect on the brokers, if the goal is a rebalance that may copy between them.
    pub rebalance: Option<Rebalance>,
    /// Why a rebalance copies nothing between brokers, and only evens out the disks of each.
    pub copy_obstacles: BTreeSet<PlacementObstacle>,
}

impl Filling {
    /// Returns the partitions that keep their replica lists, and only move between directories.
    pub fn in_place(&self, view: &View) -> BTreeSet<PartitionId> {
        let keeps_list = |assignment: &&Assignment| {
            let (name, index) = &assignment.partition;
            let now = view.cluster.partition(name, *index);
            now.is_some_and(|now| !now.reassigning && now.replicas == assignment.replicas)
        };
        let unchanged = self.assignments.iter().filter(keeps_list);
        unchanged
            .map(|assignment| assignment.partition.clone())
            .collect()
    }

    /// Returns the moves of stored replicas to other log directories.
    pub fn dir_moves(&self, view: &View) -> Vec<DirMove> {
        self.log_dirs
            .iter()
            .map(|((id, broker), path)| {
                DirMove::new(*broker, view.reported_dirs(*broker), id, path)
            })
            .filter(|dir_move| dir_move.source.is_some())
            .collect()
    }

    pub(super) fn name_directories(&mut self, broker: BrokerId, disks: &Disks<'_>) {
        for (id, path) in disks.directories() {
            self.log_dirs.insert((id.clone(), broker), path.to_owned());
        }
    }

    /// Adds an assignment for each partition that only moves between directories.
    pub(super) fn list_moved_partitions(&mut self, view: &View) {
        let mut unlisted: BTreeSet<_> = self.log_dirs.keys().map(|(id, _)| id).collect();
        for assignment in &self.assignments {
            unlisted.remove(&assignment.partition);
        }

        for id in unlisted {
            if let Some(now) = view.cluster.partition(&id.0, id.1) {
                let unchanged = Assignment::replacing(id.clone(), now, now.replicas.clone());
                self.assignments.push(unchanged);
            }
        }
        self.assignments
            .sort_by(|one, other| one.partition.cmp(&other.partition));
    }
}

/// Returns the replica lists that give `brokers` their share of the selected partitions, or else
/// all partitions that cannot be reassigned, by obstacle.
///
/// Only `brokers` get new replicas and preferred leaderships. Their shares of the bytes and of the
/// replicas follow the sizes of the disks, and that of the leaderships is the mean, rounded down. A
/// broker gets less if a partition would be spread over its racks less evenly, or if its
/// [volumes](super::DiskSpace) would reach 90%. It gets more if that levels its own rack.
pub fn fill_brokers(
    view: &View,
    brokers: &BTreeSet<BrokerId>,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Result<Filling, BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>> {
    fill_around(view, brokers, &BTreeSet::new(), is_selected)
}

/// Like [`fill_brokers`], but the `pinned` partitions only count towards the shares.
pub(crate) fn fill_around(
    view: &View,
    brokers: &BTreeSet<BrokerId>,
    pinned: &BTreeSet<PartitionId>,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Result<Filling, BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>> {
    let usable = brokers
        .iter()
        .try_for_each(|&id| require_fillable(view, id));
    let mut obstacles: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (name, _, partition) in view.cluster.partitions() {
        if is_selected(name, partition.index)
            && let Err(obstacle) = usable.and_then(|()| require_movable(view, partition))
        {
            let blocked = obstacles.entry(obstacle).or_default();
            blocked.insert((name.clone(), partition.index));
        }
    }
    if !obstacles.is_empty() {
        return Err(obstacles);
    }

    let is_pinned = |name: &SmallString, index| pinned.contains(&(name.clone(), index));
    let live = view.cluster.brokers.keys().copied();
    let terms = Terms {
        brokers: live.filter(|&id| !view.is_cordoned(id)).collect(),
        takers: brokers.clone(),
        retiring: BTreeSet::new(),
        drained: BTreeSet::new(),
        new: brokers.clone(),
        is_fill: true,
        is_counted: &is_selected,
        is_movable: &|name, partition| !is_pinned(name, partition.index),
    };
    let mut search = Search::new(Model::new(view, &terms)).without_disk_ceiling();
    search.level(LOWEST_PRICE);
    let mut model = search.model;
    model.repack_disks();

    let mut cluster = view.cluster.clone();
    apply(&mut cluster, model.assignments());
    share_leaderships(view, &mut cluster, brokers, is_pinned, &is_selected);

    let assignments = changes(&view.cluster, &cluster);
    let short_of_space = model.short_of_space();
    let mut filling = Filling {
        may_gain_space: may_gain_space(view, &assignments, &short_of_space),
        assignments,
        short_of_space,
        bloated_brokers: model.bloated_brokers(),
        has_unequal_disks: model.has_unequal_disks(),
        ..Filling::default()
    };
    model.describe_disks(&mut filling);
    Ok(filling)
}

/// Whether one of `brokers` loses a replica, or gets one that may reveal further volumes.
pub(super) fn may_gain_space(
    view: &View,
    assignments: &[Assignment],
    brokers: &BTreeSet<BrokerId>,
) -> bool {
    let space = view.disk_space();
    assignments.iter().any(|assignment| {
        let (name, index) = &assignment.partition;
        let now = view.cluster.partition(name, *index);
        let mut old = now.iter().flat_map(|partition| &partition.replicas);
        let frees_space = old.any(|id| brokers.contains(id) && !assignment.replicas.contains(id));

        let added = assignment.adding.iter().filter(|id| brokers.contains(id));
        let mut receivers = added.filter_map(|id| space.get(id));
        frees_space || receivers.any(DiskSpace::is_uncertain)
    })
}

pub(super) fn require_fillable(view: &View, id: BrokerId) -> Result<(), PlacementObstacle> {
    if !view.cluster.brokers.contains_key(&id) {
        return Err(PlacementObstacle::UnknownBroker(id));
    }
    if !view.accepts_replicas(id) {
        return Err(PlacementObstacle::UnusableBroker(id));
    }
    if rackless_brokers(view, &BTreeSet::new()).contains(&id) {
        return Err(PlacementObstacle::MissingRack(id));
    }
    Ok(())
}

pub(super) fn require_movable(view: &View, partition: &Partition) -> Result<(), PlacementObstacle> {
    require_source(view, partition)?;
    partition
        .replicas
        .iter()
        .try_for_each(|&id| view.require_keeps_replica(id))
}
