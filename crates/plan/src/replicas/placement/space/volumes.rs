//! Infers which log directories of a broker share a volume.
//!
//! Kafka reports the size and the free space of a directory's whole volume, but no volume id. The
//! directories of one volume therefore report the same figures, and so do equal, empty disks.

use crate::LogDir;

/// Kafka measures the directories in turn, so their free space can differ by a part of the size.
const TOLERANCE_DIVISOR: u64 = 1_000;
/// Below this part of the size, the logs of separate disks can pass for other used space, such as
/// the blocks that a file system reserves.
const CERTAIN_DIVISOR: u64 = 4;

/// The log directories that appear to share a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Volume {
    pub(super) total_bytes: Option<u64>,
    pub(super) free_bytes: u64,
    pub(super) directories: u64,
    log_bytes: u64,
}

impl Volume {
    /// Returns the number of directories if they could also be on equal disks of their own, or else 1.
    pub(super) fn most_disks(&self) -> u64 {
        let total = self.total_bytes.unwrap_or_default();
        if self.log_bytes < total / CERTAIN_DIVISOR {
            self.directories
        } else {
            1
        }
    }

    fn has_figures_of(&self, other: &Self) -> bool {
        let tolerance = self.total_bytes.unwrap_or_default() / TOLERANCE_DIVISOR;
        self.total_bytes.is_some()
            && self.total_bytes == other.total_bytes
            && self.free_bytes.abs_diff(other.free_bytes) <= tolerance
    }
}

/// Returns the volumes of those `dirs` that accept replicas. Each comes with the size of its logs.
pub(super) fn open_volumes(dirs: &[(&LogDir, u64)]) -> Vec<Volume> {
    let open = dirs
        .iter()
        .filter(|(dir, _)| dir.error.is_none() && !dir.is_cordoned);

    let mut groups: Vec<Vec<Volume>> = Vec::new();
    for volume in open.filter_map(|&(dir, bytes)| own_volume(dir, bytes)) {
        match groups
            .iter_mut()
            .find(|group| group[0].has_figures_of(&volume))
        {
            Some(group) => group.push(volume),
            None => groups.push(vec![volume]),
        }
    }
    groups.into_iter().flat_map(merge).collect()
}

pub(super) fn log_bytes(dir: &LogDir) -> u64 {
    dir.replicas.values().copied().fold(0, u64::saturating_add)
}

fn own_volume(dir: &LogDir, log_bytes: u64) -> Option<Volume> {
    Some(Volume {
        total_bytes: dir.total_bytes,
        free_bytes: dir.usable_bytes?,
        directories: 1,
        log_bytes,
    })
}

/// Merges directories with the same figures, unless their logs exceed the used space of one.
fn merge(group: Vec<Volume>) -> Vec<Volume> {
    let mut merged = group[0];
    for other in &group[1..] {
        merged.free_bytes = merged.free_bytes.min(other.free_bytes);
        merged.log_bytes = merged.log_bytes.saturating_add(other.log_bytes);
        merged.directories += 1;
    }

    let total = merged.total_bytes.unwrap_or_default();
    let used = total.saturating_sub(merged.free_bytes);
    if merged.log_bytes > used.saturating_add(total / TOLERANCE_DIVISOR) {
        return group;
    }
    vec![merged]
}
