//! Evens out the disks of one broker with few moves.
//!
//! The plan is that of the lowest *level* which works. Each disk above the level gives replicas
//! until it is below, and the others take them for as long as they stay below. The plan is
//! discarded unless it clearly relieves the fullest disk, because moves are expensive.
//!
//! A disk that has given a large replica has room for small ones, so this repeats. Other files, or
//! replicas that must stay, can hold the fullest disk far up. The rest then continue without it.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::{Arrival, Disk, Disks, mean_usage};
use crate::health::risks::NEARLY_FULL_PERCENT;
use crate::replicas::placement::Filling;
use crate::replicas::placement::search::TOLERANCE;
use crate::{PartitionId, View};

/// The first level, as a multiple of the mean use, and the ratio of each further one.
const LOWEST_LEVEL: f64 = 1.02;
const LEVEL_RATIO: f64 = 1.01;
/// A relief must exceed this part of the mean use, and this part of the disk.
const LEAST_RELIEF_OF_MEAN: f64 = 0.05;
const LEAST_RELIEF_OF_DISK: f64 = 0.01;
/// A replica overshoots if it exceeds this multiple of what its disk must give.
const OVERSHOOT: f64 = 1.1;
const NEARLY_FULL: f64 = NEARLY_FULL_PERCENT as f64 / 100.0;

/// The move of a stored replica to another disk of its broker.
#[derive(Clone, Copy)]
pub(in crate::replicas::placement) struct DiskMove<'a> {
    id: &'a PartitionId,
    pub(in crate::replicas::placement) bytes: u64,
    giver: usize,
    taker: usize,
    /// The use of the fullest disk that takes part, just before this move. It never rises from one
    /// move of a broker to the next.
    pub(in crate::replicas::placement) urgency: f64,
}

/// A disk during the attempt to reach a level.
#[derive(Clone)]
struct Member<'a> {
    index: usize,
    disk: Disk,
    /// The replicas that it may give, by ascending size.
    movable: Vec<(u64, &'a PartitionId)>,
}

impl DiskMove<'_> {
    pub(in crate::replicas::placement) fn relieves_nearly_full_disk(&self) -> bool {
        self.urgency >= NEARLY_FULL
    }
}

impl<'a> Disks<'a> {
    /// Whether replicas may move between the directories. Kafka can leave retention suspended
    /// beside an offline directory, and the sizes are in flux during another move.
    pub(in crate::replicas::placement) fn permit_moves(&self) -> bool {
        self.dirs
            .iter()
            .all(|dir| dir.error.is_none() && dir.future_replicas.is_empty())
    }

    /// Returns the moves that even out the disks, in order.
    pub(in crate::replicas::placement) fn evening_moves(
        &self,
        is_movable: impl Fn(&PartitionId) -> bool,
    ) -> Vec<DiskMove<'a>> {
        if !self.are_several() || !self.permit_moves() {
            return Vec::new();
        }

        let mut members: Vec<_> = (0..self.disks.len())
            .map(|index| self.member(index, &is_movable))
            .collect();
        let mut moves = Vec::new();
        while members.len() > 1 {
            if let Some((evened, further_moves)) = even_out(&members) {
                members = evened;
                moves.extend(further_moves);
            } else if is_uneven(fullest(&members), members.iter().map(|member| &member.disk)) {
                members.sort_by(|one, other| one.disk.usage().total_cmp(&other.disk.usage()));
                members.pop();
            } else {
                break;
            }
        }
        moves
    }

    /// Whether a move leaves its taker emptier than its giver is now. That can depend on the
    /// earlier moves.
    pub(in crate::replicas::placement) fn is_relief(&self, change: DiskMove<'_>) -> bool {
        self.disks[change.taker].usage_with(change.bytes) < self.disks[change.giver].usage()
    }

    pub(in crate::replicas::placement) fn make_move(&mut self, change: DiskMove<'_>) {
        self.disks[change.giver].used_bytes -= change.bytes as f64;
        let arrival = Arrival {
            disk: change.taker,
            bytes: change.bytes,
        };
        self.arrive(change.id.clone(), arrival);
    }

    /// Whether a disk is clearly fuller than the mean of those that accept replicas.
    pub(in crate::replicas::placement) fn are_uneven(&self) -> bool {
        is_uneven(
            self.fullest(),
            self.disks.iter().filter(|disk| disk.is_open()),
        )
    }

    fn member(&self, index: usize, is_movable: impl Fn(&PartitionId) -> bool) -> Member<'a> {
        let disk = self.disks[index].clone();
        let dirs = self.dirs;
        let logs = disk.dirs.iter().flat_map(|&dir| &dirs[dir].replicas);
        let mut movable: Vec<_> = logs
            .filter(|&(id, &bytes)| bytes > 0 && is_movable(id))
            .map(|(id, &bytes)| (bytes, id))
            .collect();
        movable.sort_by_key(|&(bytes, _)| bytes);

        Member {
            index,
            disk,
            movable,
        }
    }
}

impl View {
    /// Returns the brokers that have a nearly full disk, and would have none after moves between
    /// their own disks.
    pub(crate) fn brokers_with_room_elsewhere(&self) -> BTreeSet<BrokerId> {
        let mut brokers = Disks::of_brokers(self);
        brokers.retain(|&id, disks| self.accepts_replicas(id) && disks.fullest() >= NEARLY_FULL);

        let is_visible =
            |(name, index): &PartitionId| self.cluster.partition(name, *index).is_some();
        for disks in brokers.values_mut() {
            for change in disks.evening_moves(is_visible) {
                disks.make_move(change);
            }
        }
        brokers.retain(|_, disks| disks.fullest() < NEARLY_FULL);
        brokers.into_keys().collect()
    }
}

/// Returns the moves that even out the disks of each of `brokers`, and copy nothing to another one.
/// The fullest disks get the `budget` first.
pub(in crate::replicas::placement) fn even_out_only_disks(
    view: &View,
    brokers: &BTreeSet<BrokerId>,
    mut budget: u64,
    is_movable: impl Fn(&PartitionId, BrokerId) -> bool,
) -> Filling {
    let mut all_disks = Disks::of_brokers(view);
    all_disks.retain(|id, _| brokers.contains(id));

    let mut moves = Vec::new();
    for (&broker, disks) in &all_disks {
        let own_moves = disks.evening_moves(|id| is_movable(id, broker));
        moves.extend(own_moves.into_iter().map(|change| (broker, change)));
    }
    moves.sort_by(|(_, one), (_, other)| other.urgency.total_cmp(&one.urgency));

    for (broker, change) in moves {
        if let Some(disks) = all_disks.get_mut(&broker)
            && change.bytes <= budget
            && disks.is_relief(change)
        {
            budget -= change.bytes;
            disks.make_move(change);
        }
    }

    let mut filling = Filling::default();
    for (&broker, disks) in &all_disks {
        filling.name_directories(broker, disks);
        filling.fullest_disks.insert(broker, disks.fullest_disk());
    }
    filling.list_moved_partitions(view);
    filling
}

/// Returns the members and the moves at the lowest level that works, if that is worth the moves.
fn even_out<'a>(members: &[Member<'a>]) -> Option<(Vec<Member<'a>>, Vec<DiskMove<'a>>)> {
    let before = fullest(members);
    let mean = mean_usage(members.iter().map(|member| &member.disk));

    let levels =
        std::iter::successors(Some(LOWEST_LEVEL * mean), |level| Some(level * LEVEL_RATIO));
    let (evened, moves) = levels
        .take_while(|&level| 0.0 < level && level < before)
        .find_map(|level| reach(members.to_vec(), level))?;

    let after = fullest(&evened);
    let least_relief = (LEAST_RELIEF_OF_MEAN * mean).max(LEAST_RELIEF_OF_DISK);
    let ends_risk = after < NEARLY_FULL && NEARLY_FULL <= before;
    (before - after >= least_relief || ends_risk).then_some((evened, moves))
}

/// Brings every disk to a level, if that is possible.
fn reach(members: Vec<Member<'_>>, level: f64) -> Option<(Vec<Member<'_>>, Vec<DiskMove<'_>>)> {
    let excess = |member: &Member<'_>| member.disk.used_bytes - level * member.disk.total_bytes;
    let (mut givers, mut takers): (Vec<_>, Vec<_>) =
        members.into_iter().partition(|member| excess(member) > 0.0);
    let capacity = |taker: &Member<'_>| {
        let within_level = -excess(taker) as u64;
        let room = if taker.disk.is_open() {
            taker.disk.room
        } else {
            0
        };
        within_level.min(room)
    };

    let mut moves = Vec::new();
    let mut urgency = fullest(&givers);
    while let Some(giver) = givers
        .iter_mut()
        .filter(|giver| excess(giver) > 0.0)
        .max_by(|one, other| excess(one).total_cmp(&excess(other)))
    {
        let limit = takers.iter().map(capacity).max()?;
        let position = choose(&giver.movable, excess(giver), limit)?;
        let (bytes, id) = giver.movable.remove(position);

        let usage = |taker: &Member<'_>| taker.disk.usage_with(bytes);
        let taker = takers
            .iter_mut()
            .filter(|taker| bytes <= capacity(taker))
            .min_by(|one, other| usage(one).total_cmp(&usage(other)))?;
        moves.push(DiskMove {
            id,
            bytes,
            giver: giver.index,
            taker: taker.index,
            urgency,
        });
        giver.disk.used_bytes -= bytes as f64;
        taker.disk.reserve(bytes);
        urgency = fullest(&givers);
    }

    givers.extend(takers);
    Some((givers, moves))
}

/// Returns the position of the smallest replica that removes the `excess`. If there is none within
/// the `limit`, or if it overshoots although smaller ones suffice, returns the largest of those.
fn choose(movable: &[(u64, &PartitionId)], excess: f64, limit: u64) -> Option<usize> {
    let fitting = &movable[..movable.partition_point(|&(bytes, _)| bytes <= limit)];
    let position = fitting.partition_point(|&(bytes, _)| (bytes as f64) < excess);
    let Some(&(bytes, _)) = fitting.get(position) else {
        return position.checked_sub(1);
    };

    let smaller: f64 = fitting[..position]
        .iter()
        .map(|&(bytes, _)| bytes as f64)
        .sum();
    if bytes as f64 > OVERSHOOT * excess && smaller >= excess {
        return Some(position - 1);
    }
    Some(position)
}

fn is_uneven<'d>(fullest: f64, disks: impl Iterator<Item = &'d Disk> + Clone) -> bool {
    let mean = mean_usage(disks);
    fullest - mean > (TOLERANCE * mean).max(LEAST_RELIEF_OF_DISK)
}

fn fullest(members: &[Member<'_>]) -> f64 {
    let usages = members.iter().map(|member| member.disk.usage());
    usages.fold(0.0, f64::max)
}
