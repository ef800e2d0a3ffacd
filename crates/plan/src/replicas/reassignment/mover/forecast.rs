//! Predicts how much the logs of a broker grow while they move.
//!
//! Kafka suspends the retention and the compaction of a moving replica. Its log therefore grows in
//! both directories, until the broker has copied the remaining bytes and the new writes. All moves
//! of a broker share one rate.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::replicas::reassignment::room::{Disk, Room};
use crate::{DirMove, LogSize};

/// The time over which a write rate must have been measured.
const MIN_SAMPLE: Duration = Duration::from_secs(3);
/// The time after which a sample has lost about two thirds of its weight.
const MEMORY: Duration = Duration::from_secs(60);

/// The growth of one log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriteRate {
    latest: Option<(Duration, u64)>,
    weighted_bytes: f64,
    weighted_seconds: f64,
}

/// The moves of one broker.
#[derive(Clone, Default)]
pub(super) struct Forecast {
    /// The moves of this run, each with the bytes per second that producers append.
    own: Vec<(DirMove, f64)>,
    /// The bytes that all moves have yet to copy, including those of other tools.
    pub(super) remaining_bytes: u64,
    /// The number of those moves.
    pub(super) count: usize,
}

/// What keeps the moves of a broker from filling a directory.
pub(super) struct Need<'v> {
    pub(super) path: &'v str,
    /// The lowest sufficient rate in bytes per second. It is infinite if the space is too small.
    pub(super) rate: f64,
}

impl WriteRate {
    pub(super) fn sample(&mut self, now: Duration, bytes: u64) {
        let Some((then, before)) = self.latest.replace((now, bytes)) else {
            return;
        };

        let elapsed = now.saturating_sub(then);
        let weight = (-elapsed.div_duration_f64(MEMORY)).exp();
        // A deletion hides the writes of its interval, but only until the move suspends it.
        let growth = bytes.saturating_sub(before) as f64;
        self.weighted_bytes = self.weighted_bytes * weight + growth;
        self.weighted_seconds = self.weighted_seconds * weight + elapsed.as_secs_f64();
    }

    pub(super) fn is_measured(&self) -> bool {
        self.weighted_seconds >= MIN_SAMPLE.as_secs_f64()
    }

    /// Returns 0 until the rate is measured.
    pub(super) fn bytes_per_second(&self) -> f64 {
        if !self.is_measured() {
            return 0.0;
        }
        (self.weighted_bytes / self.weighted_seconds).floor()
    }
}

impl Forecast {
    pub(super) fn add_own(&mut self, dir_move: DirMove, write_rate: &WriteRate) {
        self.add_foreign(&dir_move);
        self.own.push((dir_move, write_rate.bytes_per_second()));
    }

    pub(super) fn add_foreign(&mut self, dir_move: &DirMove) {
        let bytes = dir_move.remaining_bytes();
        self.remaining_bytes = self.remaining_bytes.saturating_add(bytes);
        self.count += 1;
    }

    /// Returns the bytes that the moves would have to copy if this run's started again.
    pub(super) fn total_bytes(&self) -> u64 {
        let copied = self.own.iter().map(|(dir_move, _)| dir_move.copied_bytes);
        copied.fold(self.remaining_bytes, u64::saturating_add)
    }

    pub(super) fn own_count(&self) -> usize {
        self.own.len()
    }

    /// Returns the need of the directory that requires the highest rate. `room` must include the
    /// remaining bytes of the moves. A directory without an entry in `reserves` keeps its present
    /// [reserve](Disk::reserve).
    pub(super) fn highest_need<'v>(
        &self,
        room: &Room<'v>,
        reserves: &BTreeMap<String, u64>,
    ) -> Option<Need<'v>> {
        let needs = room.disks.iter().filter_map(|disk| {
            let path = disk.dir.path.as_str();
            let reserve = reserves.get(path).copied().unwrap_or(disk.reserve());
            let rate = self.needed_rate(disk, disk.spare_above(reserve)?)?;
            Some(Need { path, rate })
        });
        needs.max_by(|a, b| a.rate.total_cmp(&b.rate))
    }

    /// Adds the growth of the logs to `room`, so that no copy takes that space.
    pub(super) fn charge_growth(&self, room: &mut Room<'_>, rate: u64) {
        let gain = (rate as f64 - self.write_rate()).max(1.0);
        let seconds = self.remaining_bytes as f64 / gain;

        for (dir_move, write_rate) in &self.own {
            for path in ends(dir_move) {
                room.charge(Some(path), LogSize::Known((write_rate * seconds) as u64));
            }
        }
    }

    fn needed_rate(&self, disk: &Disk<'_>, spare: i128) -> Option<f64> {
        let mut growth = 0.0;
        let mut is_destination = false;
        for (dir_move, write_rate) in &self.own {
            let logs = ends(dir_move).filter(|path| disk.shares_volume_with(path));
            growth += write_rate * logs.count() as f64;
            is_destination |= dir_move.destination == disk.dir.path;
        }

        // The move of an idle replica only relieves its source, however full that is.
        if growth == 0.0 && !is_destination {
            return None;
        }
        if spare <= 0 {
            return Some(f64::INFINITY);
        }
        Some(self.write_rate() + self.remaining_bytes as f64 * growth / spare as f64)
    }

    fn write_rate(&self) -> f64 {
        self.own.iter().map(|(_, write_rate)| write_rate).sum()
    }
}

fn ends(dir_move: &DirMove) -> impl Iterator<Item = &str> {
    let source = dir_move.source.as_deref();
    source.into_iter().chain([dir_move.destination.as_str()])
}
