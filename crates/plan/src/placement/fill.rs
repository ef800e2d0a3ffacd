//! Gives new brokers their share of the replicas and of the preferred leaderships.
//!
//! The brokers are levelled within each topic first. Shares are rounded down, so a topic with few
//! partitions gives nothing at that stage, and a second stage levels the totals. Every move goes
//! from an old broker to a new one, so the stages can be repeated until neither finds a move.
//! Finally, `sizes` chooses among the results with the same counts.
//!
//! No move spreads a partition less evenly over its racks. A broker whose disk would reach 90% gets
//! less than its share, with a warning.

mod sizes;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_protocol::{BrokerId, SmallString};

use super::shares::{Layout, Load, Measure};
use super::{
    Assignment, DiskSpace, PlacementObstacle, Rebalance, rackless_brokers, require_source,
};
use crate::{Cluster, Partition, PartitionId, View};

/// The result of [`fill_brokers`] and of
/// [`ReassignmentGoal::place`](crate::ReassignmentGoal::place).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filling {
    /// The replica lists that change.
    pub assignments: Vec<Assignment>,
    /// The brokers that were denied a replica because of their disks, and may lack their share.
    pub short_of_space: BTreeSet<BrokerId>,
    /// The effect on the brokers, if the goal is a rebalance.
    pub rebalance: Option<Rebalance>,
}

/// Returns the replica lists that give `brokers` their share of the selected partitions, or else
/// all partitions that cannot be reassigned, by obstacle.
///
/// Only `brokers` get new replicas and preferred leaderships, and they take them from the brokers
/// that have the most. A share is the average of all brokers, rounded down. A broker gets less if
/// a partition would be spread over its racks less evenly, or if its [disks](DiskSpace) would reach
/// 90%. It gets more if that levels the brokers of its own rack. Among the partitions that give the
/// same counts, it prefers those that level the brokers' bytes.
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
    let mut filler = Filler::new(view, brokers);
    let mut topics = Vec::new();
    let mut obstacles: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();

    for (name, topic) in &view.cluster.topics {
        let mut selected = Vec::new();
        for partition in &topic.partitions {
            if !is_selected(name, partition.index) {
                continue;
            }
            match usable.and_then(|()| require_movable(view, partition)) {
                Ok(()) => selected.push(partition),
                Err(obstacle) => {
                    let blocked = obstacles.entry(obstacle).or_default();
                    blocked.insert((name.clone(), partition.index));
                }
            }
        }
        topics.push(filler.add_topic(name, &selected, pinned));
    }
    if !obstacles.is_empty() {
        return Err(obstacles);
    }

    filler.level_all(
        &topics,
        &[Move::Leadership, Move::Follower, Move::AnyReplica],
    );
    filler.level_sizes();
    Ok(filler.finish())
}

/// Returns the reorders that give `brokers` their share of the preferred leaderships in `cluster`,
/// as far as they have the replicas. Its selected partitions must be movable in `view`.
pub(super) fn share_leaderships(
    view: &View,
    cluster: &Cluster,
    brokers: &BTreeSet<BrokerId>,
    pinned: &BTreeSet<PartitionId>,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Vec<Assignment> {
    let mut filler = Filler::new(view, brokers);
    let mut topics = Vec::new();
    for (name, topic) in &cluster.topics {
        let mut selected: Vec<_> = topic.partitions.iter().collect();
        selected.retain(|partition| is_selected(name, partition.index));
        topics.push(filler.add_topic(name, &selected, pinned));
    }

    filler.level_all(&topics, &[Move::Reorder]);
    filler.finish().assignments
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

/// The index of all topics' load in [`Filler::loads`].
const TOTAL: usize = 0;

struct Filler<'a> {
    view: &'a View,
    layout: Layout,
    space: BTreeMap<BrokerId, DiskSpace>,
    /// The new brokers, each with the size of its new replicas.
    incoming_bytes: BTreeMap<BrokerId, u64>,
    short_of_space: BTreeSet<BrokerId>,
    lists: Vec<List<'a>>,
    /// The total load, and that of each topic.
    loads: Vec<Load>,
}

/// A partition, and the replicas that it is to have.
struct List<'a> {
    id: PartitionId,
    partition: &'a Partition,
    /// The index of its topic's load.
    topic: usize,
    /// Whether it is the only selected partition of its topic.
    is_alone: bool,
    is_pinned: bool,
    bytes: u64,
    replicas: Vec<BrokerId>,
}

/// The partitions that are levelled together, as indexes into a [`Filler`].
struct Scope {
    load: usize,
    lists: Range<usize>,
}

/// What a new broker takes from an old one.
#[derive(Clone, Copy)]
enum Move {
    /// The first position. It goes first, because it usually needs a replica too.
    Leadership,
    /// The first position of a list in which it already has a replica.
    Reorder,
    Follower,
    /// A replica in any position. This last resort can exceed the share of the leaderships.
    AnyReplica,
}

impl<'a> Filler<'a> {
    fn new(view: &'a View, brokers: &BTreeSet<BrokerId>) -> Self {
        Self {
            view,
            layout: Layout::new(view),
            space: view.disk_space(),
            incoming_bytes: brokers.iter().map(|&id| (id, 0)).collect(),
            short_of_space: BTreeSet::new(),
            lists: Vec::new(),
            loads: vec![Load::default()],
        }
    }

    fn add_topic(
        &mut self,
        name: &SmallString,
        partitions: &[&'a Partition],
        pinned: &BTreeSet<PartitionId>,
    ) -> Scope {
        let topic = self.loads.len();
        let start = self.lists.len();
        self.loads.push(Load::default());
        for &partition in partitions {
            for load in [topic, TOTAL] {
                self.loads[load].add(&self.layout, &partition.replicas);
            }
            let id = (name.clone(), partition.index);
            self.lists.push(List {
                is_alone: partitions.len() == 1,
                is_pinned: pinned.contains(&id),
                bytes: self.view.partition_bytes(&id).unwrap_or_default(),
                id,
                partition,
                topic,
                replicas: partition.replicas.clone(),
            });
        }
        Scope {
            load: topic,
            lists: start..self.lists.len(),
        }
    }

    /// Levels each of the `topics`, and then the totals, until none of these moves is left.
    fn level_all(&mut self, topics: &[Scope], kinds: &[Move]) {
        let all = Scope {
            load: TOTAL,
            lists: 0..self.lists.len(),
        };
        let mut has_moved = true;
        while has_moved {
            has_moved = false;
            for scope in topics.iter().chain([&all]) {
                for &kind in kinds {
                    has_moved |= self.level(scope, kind);
                }
            }
        }
    }

    /// Makes one kind of move from the fullest old broker to the emptiest new one, for as long as
    /// there is any. Returns whether it made one.
    fn level(&mut self, scope: &Scope, kind: Move) -> bool {
        let measure = match kind {
            Move::Leadership | Move::Reorder => Measure::Leaderships,
            Move::Follower | Move::AnyReplica => Measure::Replicas,
        };
        let offers = self.offers(scope, measure);
        let mut receivers: BTreeMap<_, _> = self
            .incoming_bytes
            .keys()
            .map(|&id| (id, offers.clone()))
            .collect();

        let mut has_moved = false;
        loop {
            let rank = |id| self.rank(scope.load, measure, id);
            let Some((&to, offers)) = receivers.iter_mut().min_by_key(|(id, _)| rank(**id)) else {
                return has_moved;
            };

            let load = &self.loads[scope.load];
            let donors = offers.iter_mut().filter(|(from, lists)| {
                !lists.is_empty() && load.should_move(&self.layout, measure, **from, to)
            });
            let Some((&from, lists)) = donors.max_by_key(|(id, _)| rank(**id)) else {
                receivers.remove(&to);
                continue;
            };

            while let Some(index) = lists.pop() {
                if let Some(replicas) = self.propose(scope, kind, &self.lists[index], from, to)
                    && self.reserve_space(index, to)
                {
                    self.replace(index, replicas);
                    has_moved = true;
                    break;
                }
            }
        }
    }

    /// Returns the lists in which each old broker has something to give, the best one last.
    ///
    /// Short lists are best, because a single replica cannot move without its leadership. Lists
    /// without a new broker are next, because they leave a choice of leaderships. Ties rotate with
    /// the topic, so that topics with the same layout do not all offer the same leaderships.
    fn offers(&self, scope: &Scope, measure: Measure) -> BTreeMap<BrokerId, Vec<usize>> {
        let mut indexes: Vec<_> = scope
            .lists
            .clone()
            .filter(|&index| !self.lists[index].is_pinned)
            .collect();
        indexes.sort_by_cached_key(|&index| {
            let replicas = &self.lists[index].replicas;
            let new = replicas.iter().filter(|&&id| !self.is_old(id)).count();
            let turn = (index + scope.load) % scope.lists.len();
            Reverse((replicas.len(), new, turn))
        });

        let mut offers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for index in indexes {
            for &id in measure.holders(&self.lists[index].replicas) {
                if self.is_old(id) {
                    offers.entry(id).or_default().push(index);
                }
            }
        }
        offers
    }

    /// Returns the replicas of `list` after a move, if the move is permitted.
    fn propose(
        &self,
        scope: &Scope,
        kind: Move,
        list: &List,
        from: BrokerId,
        to: BrokerId,
    ) -> Option<Vec<BrokerId>> {
        let slot = list.replicas.iter().position(|&id| id == from)?;
        match (kind, slot) {
            (Move::Leadership, 0) => self.with_leader(scope, list, to),
            (Move::Reorder, 0) if list.replicas.contains(&to) => self.with_leader(scope, list, to),
            (Move::Follower, 1..) | (Move::AnyReplica, _) => self
                .may_replace(scope, list, from, to)
                .then(|| list.with_replica(from, to)),
            (Move::Leadership | Move::Reorder | Move::Follower, _) => None,
        }
    }

    /// Returns the replicas of `list` with `to` in front, if that is permitted.
    fn with_leader(&self, scope: &Scope, list: &List, to: BrokerId) -> Option<Vec<BrokerId>> {
        let leader = list.replicas[0];
        let topic = &self.loads[list.topic];
        let is_out_of_sync =
            list.partition.replicas.contains(&to) && !list.partition.isr.contains(&to);
        if is_out_of_sync || !topic.has_more(Measure::Leaderships, leader, to) {
            return None;
        }

        let mut replicas = list.replicas.clone();
        if !replicas.contains(&to) {
            // Replacing the leader leaves it no surplus of replicas that only lead.
            let load = &self.loads[scope.load];
            let is_best = |id| id == leader && load.exceeds_share(&self.layout, id);
            let from = replicas
                .iter()
                .copied()
                .filter(|&id| self.may_replace(scope, list, id, to))
                .max_by_key(|&id| (is_best(id), self.rank(scope.load, Measure::Replicas, id)))?;
            replicas = list.with_replica(from, to);
        }
        replicas.sort_by_key(|&id| id != to);
        Some(replicas)
    }

    fn may_replace(&self, scope: &Scope, list: &List, from: BrokerId, to: BrokerId) -> bool {
        self.is_old(from)
            && !list.replicas.contains(&to)
            && self.layout.keeps_rack_spread(&list.replicas, from, to)
            && self.loads[list.topic].has_more(Measure::Replicas, from, to)
            && self.loads[scope.load].should_move(&self.layout, Measure::Replicas, from, to)
    }

    /// Reserves the space for a replica on `to`, unless it has one. Returns false if there is none.
    fn reserve_space(&mut self, index: usize, to: BrokerId) -> bool {
        let list = &self.lists[index];
        if list.replicas.contains(&to) {
            return true;
        }

        let incoming = self.incoming_bytes[&to].saturating_add(list.bytes);
        let space = self.space.get(&to);
        if space.is_some_and(|space| space.is_exhausted_by(incoming)) {
            self.short_of_space.insert(to);
            return false;
        }
        self.incoming_bytes.insert(to, incoming);
        true
    }

    fn replace(&mut self, index: usize, replicas: Vec<BrokerId>) {
        let list = &mut self.lists[index];
        for load in [list.topic, TOTAL] {
            self.loads[load].remove(&self.layout, &list.replicas);
            self.loads[load].add(&self.layout, &replicas);
        }
        list.replicas = replicas;
    }

    /// Orders the brokers by one load, and then by the total.
    fn rank(&self, load: usize, measure: Measure, id: BrokerId) -> [usize; 2] {
        [load, TOTAL].map(|index| self.loads[index].count(measure, id))
    }

    fn is_old(&self, id: BrokerId) -> bool {
        !self.incoming_bytes.contains_key(&id)
    }

    fn finish(self) -> Filling {
        let assignments = self
            .lists
            .into_iter()
            .filter(|list| list.replicas != list.partition.replicas)
            .map(|list| Assignment::replacing(list.id, list.partition, list.replicas))
            .collect();
        Filling {
            assignments,
            short_of_space: self.short_of_space,
            rebalance: None,
        }
    }
}

impl List<'_> {
    fn with_replica(&self, from: BrokerId, to: BrokerId) -> Vec<BrokerId> {
        let replace = |&id| if id == from { to } else { id };
        self.replicas.iter().map(replace).collect()
    }
}
