//! Infers which log directories of a broker share a volume.
//!
//! Kafka reports the size and the free space of a directory's whole volume, but no volume id. The
//! directories of one volume therefore report the same figures, and so do equal, empty disks.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;

use crate::{LogDir, View};

/// Kafka measures the directories in turn, so their free space can differ by a part of the size.
const TOLERANCE_DIVISOR: u64 = 1_000;
/// Below this part of the size, the logs of separate disks can pass for other used space, such as
/// the blocks that a file system reserves.
const CERTAIN_DIVISOR: u64 = 4;

/// The online log directories that appear to share a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Volume {
    pub(crate) total_bytes: Option<u64>,
    pub(crate) free_bytes: u64,
    /// Indexes of the broker's directories.
    pub(crate) dirs: Vec<usize>,
    /// Those that are not cordoned.
    pub(crate) open_dirs: Vec<usize>,
    pub(crate) log_bytes: u64,
}

impl Volume {
    /// Returns the most disks that may accept replicas here. That is more than one if the
    /// directories could also be on equal disks of their own.
    pub(super) fn most_disks(&self) -> u64 {
        let open_dirs = self.open_dirs.len() as u64;
        if self.may_be_several() {
            open_dirs
        } else {
            open_dirs.min(1)
        }
    }

    fn may_be_several(&self) -> bool {
        let total = self.total_bytes.unwrap_or_default();
        self.dirs.len() > 1 && self.log_bytes < total / CERTAIN_DIVISOR
    }

    fn tolerance(&self) -> u64 {
        self.total_bytes.unwrap_or_default() / TOLERANCE_DIVISOR
    }

    fn has_figures_of(&self, other: &Self) -> bool {
        self.total_bytes.is_some()
            && self.total_bytes == other.total_bytes
            && self.free_bytes.abs_diff(other.free_bytes) <= self.tolerance()
    }
}

impl View {
    /// Returns the volumes of each broker that has listed its directories. A directory that reports
    /// no free space, as before Kafka 3.3, has none.
    pub(crate) fn volumes(&self) -> BTreeMap<BrokerId, Vec<Volume>> {
        let mut brokers = BTreeMap::new();
        for (&id, broker) in &self.brokers {
            if let Some(dirs) = &broker.log_dirs {
                brokers.insert(id, (dirs, volumes_by_figures(dirs)));
            }
        }

        // The empty disks of a new broker look like one volume, but those of its peers do not.
        let separate_disks: Vec<_> = brokers
            .values()
            .filter(|(_, volumes)| volumes.iter().all(|volume| volume.dirs.len() == 1))
            .map(|(_, volumes)| directory_sizes(volumes))
            .collect();

        let resolved = brokers.into_iter().map(|(id, (dirs, volumes))| {
            let is_like_peer = separate_disks.contains(&directory_sizes(&volumes));
            (id, separate(dirs, &volumes, is_like_peer))
        });
        resolved.collect()
    }
}

pub(crate) fn log_bytes(dir: &LogDir) -> u64 {
    dir.replicas.values().copied().fold(0, u64::saturating_add)
}

/// Returns the volumes of one broker. Directories share one unless their figures rule that out.
pub(crate) fn volumes_by_figures(dirs: &[LogDir]) -> Vec<Volume> {
    let mut groups: Vec<Vec<Volume>> = Vec::new();
    for volume in (0..dirs.len()).filter_map(|index| own_volume(dirs, index)) {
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

fn own_volume(dirs: &[LogDir], index: usize) -> Option<Volume> {
    let dir = Some(&dirs[index]).filter(|dir| dir.error.is_none())?;
    Some(Volume {
        total_bytes: dir.total_bytes,
        free_bytes: dir.usable_bytes?,
        dirs: vec![index],
        open_dirs: if dir.is_cordoned { vec![] } else { vec![index] },
        log_bytes: log_bytes(dir),
    })
}

/// Merges directories with the same figures, unless their logs exceed the used space of one.
fn merge(group: Vec<Volume>) -> Vec<Volume> {
    let mut merged = group[0].clone();
    for other in &group[1..] {
        merged.free_bytes = merged.free_bytes.min(other.free_bytes);
        merged.log_bytes = merged.log_bytes.saturating_add(other.log_bytes);
        merged.dirs.extend(&other.dirs);
        merged.open_dirs.extend(&other.open_dirs);
    }

    let total = merged.total_bytes.unwrap_or_default();
    let used = total.saturating_sub(merged.free_bytes);
    if merged.log_bytes > used.saturating_add(merged.tolerance()) {
        return group;
    }
    vec![merged]
}

/// Splits the doubtful volumes that other evidence shows to be several disks.
fn separate(dirs: &[LogDir], volumes: &[Volume], is_like_peer: bool) -> Vec<Volume> {
    let mut separated = Vec::new();
    for volume in volumes {
        // The empty disks that were added to a broker resemble its older ones.
        let is_model =
            |other: &Volume| other.dirs.len() == 1 && other.total_bytes == volume.total_bytes;
        let is_added = volume.log_bytes <= volume.tolerance() && volumes.iter().any(is_model);

        if volume.may_be_several() && (is_like_peer || is_added) {
            let indexes = volume.dirs.iter();
            separated.extend(indexes.filter_map(|&index| own_volume(dirs, index)));
        } else {
            separated.push(volume.clone());
        }
    }
    separated
}

/// Returns the size that each directory reports, in ascending order.
fn directory_sizes(volumes: &[Volume]) -> Vec<Option<u64>> {
    let mut sizes = Vec::new();
    for volume in volumes {
        sizes.extend(volume.dirs.iter().map(|_| volume.total_bytes));
    }
    sizes.sort_unstable();
    sizes
}
