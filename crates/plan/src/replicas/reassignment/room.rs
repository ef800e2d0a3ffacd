//! The space that the running copies and moves leave in each log directory.
//!
//! Only the reported free space counts. A removed log keeps its space for a while, although the
//! broker no longer lists it.

use klamm_protocol::BrokerId;

use super::dir_move::DirMove;
use crate::replicas::placement::volumes_by_figures;
use crate::{LogDir, View};

/// The part of a volume that copies leave free, because the logs keep growing meanwhile.
const HEADROOM_PERCENT: u64 = 5;
const MAX_HEADROOM_BYTES: u64 = 10 << 30;

/// The log directories of one broker, with the bytes that they have yet to receive.
#[derive(Clone)]
pub(super) struct Room<'v> {
    pub(super) disks: Vec<Disk<'v>>,
}

#[derive(Clone)]
pub(super) struct Disk<'v> {
    pub(super) dir: &'v LogDir,
    /// The directories that may be on the same volume, including this one.
    neighbours: Vec<&'v str>,
    /// The bytes that this directory has yet to receive.
    own_incoming: u64,
    /// The bytes that its volume has yet to receive.
    incoming: u64,
    /// The copies that are about to be created in it.
    arrivals: usize,
}

impl<'v> Room<'v> {
    /// Lists a broker's online directories, without anything incoming.
    pub(super) fn new(view: &'v View, broker: BrokerId) -> Self {
        let dirs = view.reported_dirs(broker);
        let volumes = volumes_by_figures(dirs);
        let neighbours = |index| {
            let volume = volumes.iter().find(|volume| volume.dirs.contains(&index));
            let indexes = volume.map_or(vec![index], |volume| volume.dirs.clone());
            indexes
                .into_iter()
                .map(|index| dirs[index].path.as_str())
                .collect()
        };

        let online = dirs
            .iter()
            .enumerate()
            .filter(|(_, dir)| dir.error.is_none());
        let disks = online.map(|(index, dir)| Disk {
            dir,
            neighbours: neighbours(index),
            own_incoming: 0,
            incoming: 0,
            arrivals: 0,
        });
        Self {
            disks: disks.collect(),
        }
    }

    pub(super) fn disk(&self, path: &str) -> Option<&Disk<'v>> {
        self.disks.iter().find(|disk| disk.dir.path == path)
    }

    /// Whether the directories are certain to be on more than one volume.
    pub(super) fn has_several_volumes(&self) -> bool {
        let is_measured = self.disks.iter().all(|disk| disk.dir.total_bytes.is_some());
        let is_apart = |disk: &Disk<'_>| disk.neighbours.len() < self.disks.len();
        is_measured && self.disks.iter().any(is_apart)
    }

    /// Adds incoming bytes to a directory, or to each one if the directory is unknown.
    pub(super) fn charge(&mut self, path: Option<&str>, bytes: u64) {
        for disk in &mut self.disks {
            if path.is_none_or(|path| disk.shares_volume_with(path)) {
                disk.incoming = disk.incoming.saturating_add(bytes);
            }
            if path == Some(&disk.dir.path) {
                disk.own_incoming = disk.own_incoming.saturating_add(bytes);
                disk.arrivals += 1;
            }
        }
    }

    pub(super) fn charge_move(&mut self, dir_move: &DirMove) {
        self.charge(Some(&dir_move.destination), dir_move.remaining_bytes());
    }

    /// Returns the directory that is emptiest with a new replica, if any has room for it. Among
    /// about equally full ones, it returns the one with the fewest replicas, as Kafka would.
    pub(super) fn emptiest(&self, bytes: u64) -> Option<&'v LogDir> {
        let rank = |disk: &&Disk<'v>| {
            let replicas = disk.dir.replicas.len() + disk.arrivals;
            (disk.percent_with(bytes), replicas)
        };
        let candidates = self.open().filter(|disk| disk.fits(bytes));
        candidates.min_by_key(rank).map(|disk| disk.dir)
    }

    /// Whether a new replica fits into whichever directory the broker chooses.
    pub(super) fn fits_anywhere(&self, bytes: u64) -> bool {
        self.open().all(|disk| disk.fits(bytes))
    }

    fn open(&self) -> impl Iterator<Item = &Disk<'v>> {
        self.disks.iter().filter(|disk| !disk.dir.is_cordoned)
    }
}

impl Disk<'_> {
    pub(super) fn shares_volume_with(&self, path: &str) -> bool {
        self.neighbours.contains(&path)
    }

    /// Whether a further copy leaves the headroom. It need not if all copies take less than 1% of
    /// the free space, as on a large volume that others have nearly filled.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        self.fits_after_freeing(bytes, 0)
    }

    /// Like [`Self::fits`], once the volume has `freed` more bytes.
    pub(super) fn fits_after_freeing(&self, bytes: u64, freed: u64) -> bool {
        let Some(free) = self.dir.usable_bytes else {
            return true;
        };
        let free = free.saturating_add(freed);
        let allowed = free.saturating_sub(self.headroom()).max(free / 100);
        bytes < allowed.saturating_sub(self.incoming)
    }

    /// Returns the bytes that must stay free even though logs grow: half of the headroom, or half
    /// of the free space if that is less.
    pub(super) fn reserve(&self) -> u64 {
        let free = self.dir.usable_bytes.unwrap_or_default();
        self.headroom().min(free) / 2
    }

    /// Returns by how much the free space will exceed `reserve` after the copies, if it is known.
    pub(super) fn spare_above(&self, reserve: u64) -> Option<i128> {
        let free = i128::from(self.dir.usable_bytes?);
        Some(free - i128::from(self.incoming) - i128::from(reserve))
    }

    fn headroom(&self) -> u64 {
        let total = self.dir.total_bytes.unwrap_or_default();
        (total / 100 * HEADROOM_PERCENT).min(MAX_HEADROOM_BYTES)
    }

    fn percent_with(&self, bytes: u64) -> Option<u128> {
        let total = self.dir.total_bytes?;
        let used = total.saturating_sub(self.dir.usable_bytes?);
        let future_use = u128::from(used) + u128::from(self.own_incoming) + u128::from(bytes);
        (future_use * 100).checked_div(total.into())
    }
}
