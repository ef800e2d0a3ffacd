//! The space that the running copies and moves leave in each log directory.
//!
//! Only the reported free space counts. A removed log keeps its space for a while, although the
//! broker no longer lists it.
//!
//! A copy of unknown size fits nowhere, and nothing else fits beside it. There are two exceptions:
//! a broker that does not report its free space, and one that the operator has forced.

use klamm_protocol::BrokerId;

use super::dir_move::DirMove;
use crate::replicas::placement::volumes_by_figures;
use crate::{LogDir, LogSize, PartitionId, View, WaitCause};

/// The part of a volume that copies leave free, because the logs keep growing meanwhile.
const HEADROOM_PERCENT: u64 = 5;
const MAX_HEADROOM_BYTES: u64 = 10 << 30;

/// Whether a further copy leaves the headroom of a volume, from the best result to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit<'v> {
    Yes,
    /// The size of the new copy is unknown, or that of this running one.
    Unknown(Option<&'v PartitionId>),
    No,
}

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
    /// What its volume has yet to receive.
    incoming: LogSize,
    /// A running copy whose unknown size is part of `incoming`.
    unknown_copy: Option<&'v PartitionId>,
    /// Whether a lower bound of each size suffices.
    accepts_unknown_sizes: bool,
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
            incoming: LogSize::Known(0),
            unknown_copy: None,
            accepts_unknown_sizes: false,
            arrivals: 0,
        });
        Self {
            disks: disks.collect(),
        }
    }

    /// Lets a copy of unknown size fit, unless even its lower bound does not.
    pub(super) fn accept_unknown_sizes(&mut self) {
        for disk in &mut self.disks {
            disk.accepts_unknown_sizes = true;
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
    pub(super) fn charge(&mut self, path: Option<&str>, size: LogSize) {
        for disk in &mut self.disks {
            if path.is_none_or(|path| disk.shares_volume_with(path)) {
                disk.incoming = disk.incoming + size;
            }
            if path == Some(&disk.dir.path) {
                disk.own_incoming = disk.own_incoming.saturating_add(size.lower_bound());
                disk.arrivals += 1;
            }
        }
    }

    /// Like [`Self::charge`], for the running copy of partition `id`.
    pub(super) fn charge_running(
        &mut self,
        id: &'v PartitionId,
        path: Option<&str>,
        size: LogSize,
    ) {
        self.charge(path, size);

        for disk in &mut self.disks {
            if !size.is_known() && path.is_none_or(|path| disk.shares_volume_with(path)) {
                disk.unknown_copy = Some(id);
            }
        }
    }

    pub(super) fn charge_move(&mut self, dir_move: &DirMove) {
        let remaining = LogSize::Known(dir_move.remaining_bytes());
        self.charge(Some(&dir_move.destination), remaining);
    }

    /// Returns the directory that is emptiest with a new replica, among those into which it fits
    /// best. Among about equally full ones, it returns the one with the fewest replicas, as Kafka
    /// would.
    pub(super) fn emptiest(&self, size: LogSize) -> Option<&Disk<'v>> {
        self.open().min_by_key(|disk| {
            let replicas = disk.dir.replicas.len() + disk.arrivals;
            (
                disk.fit(size),
                disk.percent_with(size.lower_bound()),
                replicas,
            )
        })
    }

    /// Whether a new replica fits into whichever directory the broker chooses.
    pub(super) fn fit_anywhere(&self, size: LogSize) -> Fit<'v> {
        let fits = self.open().map(|disk| disk.fit(size));
        fits.max().unwrap_or(Fit::Yes)
    }

    fn open(&self) -> impl Iterator<Item = &Disk<'v>> {
        self.disks.iter().filter(|disk| !disk.dir.is_cordoned)
    }
}

impl<'v> Disk<'v> {
    pub(super) fn shares_volume_with(&self, path: &str) -> bool {
        self.neighbours.contains(&path)
    }

    /// Whether a further copy leaves the headroom. It need not if all copies take less than 1% of
    /// the free space, as on a large volume that others have nearly filled.
    pub(super) fn fit(&self, size: LogSize) -> Fit<'v> {
        self.fit_after_freeing(size, 0)
    }

    /// Like [`Self::fit`], once the volume has `freed` more bytes.
    pub(super) fn fit_after_freeing(&self, size: LogSize, freed: u64) -> Fit<'v> {
        let Some(free) = self.dir.usable_bytes else {
            return Fit::Yes;
        };
        let free = free.saturating_add(freed);
        let allowed = free.saturating_sub(self.headroom()).max(free / 100);

        let needed = self.incoming + size;
        if needed.lower_bound() >= allowed {
            Fit::No
        } else if needed.is_known() || self.accepts_unknown_sizes {
            Fit::Yes
        } else {
            Fit::Unknown(self.unknown_copy)
        }
    }

    /// Returns the bytes that must stay free even though logs grow: half of the headroom, or half
    /// of the free space if that is less.
    pub(super) fn reserve(&self) -> u64 {
        let free = self.dir.usable_bytes.unwrap_or_default();
        self.headroom().min(free) / 2
    }

    /// Returns by how much the free space will exceed `reserve` at most after the copies, if it is
    /// reported.
    pub(super) fn spare_above(&self, reserve: u64) -> Option<i128> {
        let free = i128::from(self.dir.usable_bytes?);
        Some(free - i128::from(self.incoming.lower_bound()) - i128::from(reserve))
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

impl Fit<'_> {
    /// Fails unless the copy is known to fit on `broker`. `explain` says which directory is full.
    pub(super) fn require(
        self,
        broker: BrokerId,
        explain: impl FnOnce() -> String,
    ) -> Result<(), WaitCause> {
        match self {
            Self::Yes => Ok(()),
            Self::Unknown(running) => Err(WaitCause::UnknownSize {
                broker,
                running: running.cloned(),
            }),
            Self::No => Err(WaitCause::Other(explain())),
        }
    }
}
