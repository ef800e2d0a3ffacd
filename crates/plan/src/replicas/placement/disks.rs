//! The disks of one broker while a reassignment is planned.
//!
//! A *disk* is a volume with its log directories. Each has two figures. Its *use* is that after the
//! reassignment, and decides what is even. Its *room* assumes that no replica has left yet, so the
//! copies and moves of a file stay below 90% in any order, and wherever a run stops.

mod emptying;
mod evening;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

pub use self::emptying::LogDirError;
pub(crate) use self::emptying::empty_log_dirs;
pub(super) use self::evening::{DiskMove, even_out_only_disks};
use super::space::{Volume, log_bytes};
use crate::health::risks::NEARLY_FULL_PERCENT;
use crate::{LogDir, PartitionId, View};

/// For the choice of a disk, a new replica counts as at least this part of it. The empty logs of
/// new topics would otherwise all go to one disk, and grow there.
const LEAST_PART: f64 = 0.0001;

/// How full a broker's fullest volume is, including files other than logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullestDisk {
    /// The present percentage, rounded down.
    pub before: u32,
    /// The percentage after the reassignment.
    pub after: u32,
}

#[derive(Clone)]
pub(super) struct Disks<'a> {
    dirs: &'a [LogDir],
    disks: Vec<Disk>,
    /// The use of the fullest disk before any planned change.
    fullest_before: f64,
    /// The mean use, as of the last [`Self::update_mean`].
    mean: f64,
    /// The new replicas of the broker, and those that change their disk.
    arrivals: BTreeMap<PartitionId, Arrival>,
}

#[derive(Clone)]
struct Disk {
    /// Indexes of the broker's directories.
    dirs: Vec<usize>,
    /// Those that accept replicas.
    open_dirs: Vec<usize>,
    total_bytes: f64,
    /// The bytes in use after the reassignment.
    used_bytes: f64,
    /// The bytes that it can still receive.
    room: u64,
    /// The part of the disk by which its arrivals fall short of [`LEAST_PART`].
    padding: f64,
}

#[derive(Clone, Copy)]
struct Arrival {
    disk: usize,
    bytes: u64,
}

impl Disk {
    fn new(volume: Volume, stored_bytes: u64) -> Self {
        let free = volume.free_bytes;
        let known_total = volume.total_bytes.filter(|&total| total > 0);
        let total = known_total.unwrap_or(free.saturating_add(volume.log_bytes));
        let used = total.saturating_sub(free);

        let spare = known_total.map_or(free, |total| {
            let highest_use = (u128::from(total) * NEARLY_FULL_PERCENT - 1) / 100;
            (highest_use as u64).saturating_sub(used)
        });

        // A large volume that others share can be nearly full, and still have ample space for
        // Kafka. The present logs count too, or every run would add another negligible part.
        let negligible = (free / 100).saturating_sub(stored_bytes);

        Self {
            dirs: volume.dirs,
            open_dirs: volume.open_dirs,
            total_bytes: total.max(1) as f64,
            used_bytes: used as f64,
            room: spare.max(negligible),
            padding: 0.0,
        }
    }

    fn is_open(&self) -> bool {
        !self.open_dirs.is_empty()
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.is_open() && bytes <= self.room
    }

    fn usage(&self) -> f64 {
        self.usage_with(0)
    }

    fn usage_with(&self, bytes: u64) -> f64 {
        (self.used_bytes + bytes as f64) / self.total_bytes
    }

    fn padding_of(&self, bytes: u64) -> f64 {
        (LEAST_PART - bytes as f64 / self.total_bytes).max(0.0)
    }

    fn reserve(&mut self, bytes: u64) {
        self.used_bytes += bytes as f64;
        self.room = self.room.saturating_sub(bytes);
    }
}

impl<'a> Disks<'a> {
    /// Returns the disks of the brokers that report their free space, and that accept replicas.
    pub(super) fn of_brokers(view: &'a View) -> BTreeMap<BrokerId, Self> {
        let mut brokers = BTreeMap::new();
        for (id, volumes) in view.volumes() {
            let dirs = view.reported_dirs(id);
            let stored_bytes = dirs.iter().map(log_bytes).fold(0, u64::saturating_add);
            let disks = volumes
                .into_iter()
                .map(|volume| Disk::new(volume, stored_bytes));

            let mut disks = Self {
                dirs,
                disks: disks.collect(),
                fullest_before: 0.0,
                mean: 0.0,
                arrivals: BTreeMap::new(),
            };
            disks.fullest_before = disks.fullest();
            disks.update_mean();
            if disks.disks.iter().any(Disk::is_open) {
                brokers.insert(id, disks);
            }
        }

        for partition in view.reassignments.keys() {
            for (id, pending) in view.pending_copies(partition, view.partition_size(partition)) {
                if let Some(disks) = brokers.get_mut(&id) {
                    disks.reserve_running_copy(partition, pending.lower_bound());
                }
            }
        }
        brokers
    }

    fn reserve_running_copy(&mut self, id: &PartitionId, bytes: u64) {
        let landed = self.locate(id).map(|(disk, _)| disk);
        if let Some(disk) = landed.or_else(|| self.emptiest(bytes, Disk::is_open)) {
            self.disks[disk].reserve(bytes);
        }
    }

    pub(super) fn are_several(&self) -> bool {
        self.disks.len() > 1
    }

    /// Returns the use of the fullest disk, from 0 to 1.
    pub(super) fn fullest(&self) -> f64 {
        self.disks.iter().map(Disk::usage).fold(0.0, f64::max)
    }

    /// Returns the highest use of a disk that receives a replica.
    pub(super) fn fullest_receiver(&self) -> f64 {
        let receivers = self.arrivals.values();
        let usages = receivers.map(|arrival| self.disks[arrival.disk].usage());
        usages.fold(0.0, f64::max)
    }

    pub(super) fn fullest_disk(&self) -> FullestDisk {
        // A whole percentage must survive the division.
        let percent = |usage: f64| (usage * 100.0 + 1e-9) as u32;
        FullestDisk {
            before: percent(self.fullest_before),
            after: percent(self.fullest()),
        }
    }

    pub(super) fn update_mean(&mut self) {
        self.mean = mean_usage(self.disks.iter());
    }

    pub(super) fn is_below_mean(&self, disk: usize) -> bool {
        self.disks[disk].usage() < self.mean
    }

    pub(super) fn has_room(&self, bytes: u64) -> bool {
        self.disks.iter().any(|disk| disk.has_room(bytes))
    }

    /// Returns the use that a new replica would give its disk, unless none has room.
    pub(super) fn usage_with_new(&self, bytes: u64) -> Option<f64> {
        let disk = self.emptiest(bytes, |disk| disk.has_room(bytes))?;
        Some(self.disks[disk].usage_with(bytes))
    }

    /// Returns the use that its disk would have if a departing replica stayed after all.
    pub(super) fn usage_with_stored(&self, id: &PartitionId) -> Option<f64> {
        let (disk, bytes) = self.locate(id)?;
        Some(self.disks[disk].usage_with(bytes))
    }

    /// Gives a replica the disk that is emptiest with it. Returns whether any had room.
    pub(super) fn add_new(&mut self, id: PartitionId, bytes: u64) -> bool {
        let disk = self.emptiest(bytes, |disk| disk.has_room(bytes));
        if let Some(disk) = disk {
            self.arrive(id, Arrival { disk, bytes });
        }
        disk.is_some()
    }

    pub(super) fn remove_new(&mut self, id: &PartitionId) {
        if let Some(Arrival { disk, bytes }) = self.arrivals.remove(id) {
            let disk = &mut self.disks[disk];
            disk.used_bytes -= bytes as f64;
            disk.room += bytes;
            disk.padding -= disk.padding_of(bytes);
        }
    }

    pub(super) fn remove_stored(&mut self, id: &PartitionId) {
        if let Some((disk, bytes)) = self.locate(id) {
            self.disks[disk].used_bytes -= bytes as f64;
        }
    }

    /// Reverts [`Self::remove_stored`].
    pub(super) fn keep_stored(&mut self, id: &PartitionId) {
        if let Some((disk, bytes)) = self.locate(id) {
            self.disks[disk].used_bytes += bytes as f64;
        }
    }

    /// Places the new replicas again, largest first, now that all departures are known. That order
    /// is usually more even, but only the present one is certain to fit.
    pub(super) fn repack(&mut self) {
        if !self.are_several() {
            return;
        }

        let mut packed = self.clone();
        for id in self.arrivals.keys() {
            packed.remove_new(id);
        }
        let mut arrivals = self.largest_arrivals().into_iter();
        let fits = arrivals.all(|(id, arrival)| packed.add_new(id.clone(), arrival.bytes));
        if fits && packed.fullest_receiver() <= self.fullest_receiver() {
            *self = packed;
        }
    }

    /// Returns the directory of each arrival. Those of one disk take turns by size, because they
    /// may only appear to share a volume.
    pub(super) fn directories(&self) -> Vec<(&PartitionId, &'a str)> {
        let load = |dir: &LogDir| (log_bytes(dir), dir.replicas.len());
        let mut loads: Vec<_> = self.dirs.iter().map(load).collect();

        let mut chosen = Vec::new();
        for (id, arrival) in self.largest_arrivals() {
            let open_dirs = self.disks[arrival.disk].open_dirs.iter();
            let dir = open_dirs.copied().min_by_key(|&dir| loads[dir]);
            let dir = dir.expect("only an open disk receives replicas");

            let (bytes, count) = &mut loads[dir];
            *bytes = bytes.saturating_add(arrival.bytes);
            *count += 1;
            chosen.push((id, self.dirs[dir].path.as_str()));
        }
        chosen
    }

    fn largest_arrivals(&self) -> Vec<(&PartitionId, &Arrival)> {
        let mut arrivals: Vec<_> = self.arrivals.iter().collect();
        arrivals.sort_by_key(|(_, arrival)| Reverse(arrival.bytes));
        arrivals
    }

    fn arrive(&mut self, id: PartitionId, arrival: Arrival) {
        let disk = &mut self.disks[arrival.disk];
        disk.reserve(arrival.bytes);
        disk.padding += disk.padding_of(arrival.bytes);
        self.arrivals.insert(id, arrival);
    }

    /// Returns the permitted disk that is emptiest with a replica of this size.
    fn emptiest(&self, bytes: u64, is_permitted: impl Fn(&Disk) -> bool) -> Option<usize> {
        let score = |index: usize| self.disks[index].usage_with(bytes) + self.disks[index].padding;
        (0..self.disks.len())
            .filter(|&index| is_permitted(&self.disks[index]))
            .min_by(|&one, &other| score(one).total_cmp(&score(other)))
    }

    /// Returns the disk and the size of a stored replica.
    pub(super) fn locate(&self, id: &PartitionId) -> Option<(usize, u64)> {
        self.disks.iter().enumerate().find_map(|(index, disk)| {
            let mut dirs = disk.dirs.iter().map(|&dir| &self.dirs[dir]);
            dirs.find_map(|dir| Some((index, *dir.replicas.get(id)?)))
        })
    }
}

fn mean_usage<'d>(disks: impl Iterator<Item = &'d Disk> + Clone) -> f64 {
    let used: f64 = disks.clone().map(|disk| disk.used_bytes).sum();
    let total: f64 = disks.map(|disk| disk.total_bytes).sum();
    used / total
}
