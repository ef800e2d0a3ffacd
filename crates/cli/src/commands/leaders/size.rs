//! The figures of `--size`, and their text.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use klamm_client::{BrokerId, TopicPartition};
use klamm_plan::{LogDir, Partition, PartitionId, Unverified, View};
use serde::Serialize;

use super::log_dirs::DirSize;
use crate::ui::number::size;
use crate::ui::table::{Align, Cell, Style, named_brokers, plural};

/// The heading of [`Stored::cell`].
pub(super) const PARTITION_COLUMN: (&str, Align) = ("STORED", Align::Right);

/// The headings of [`BrokerSize::cells`].
pub(super) const BROKER_COLUMNS: [(&str, Align); 2] =
    [PARTITION_COLUMN, ("DISK USED", Align::Right)];

/// The log sizes that the brokers have reported.
#[derive(Clone, Debug)]
pub(crate) struct Sizes {
    brokers: BTreeMap<BrokerId, Disks>,
}

/// The log directories of one broker.
#[derive(Clone, Debug)]
struct Disks {
    /// The directories, without their replicas.
    dirs: Vec<LogDir>,
    replicas: HashMap<PartitionId, Log>,
}

#[derive(Clone, Copy, Debug)]
struct Log {
    /// An index of the broker's directories.
    dir: usize,
    bytes: u64,
}

/// The size of some replicas.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Stored {
    /// `None` unless every replica's size was read.
    pub(super) stored_bytes: Option<u64>,
    /// The number of replicas without a size.
    unread: usize,
    /// The bytes of the other replicas.
    #[serde(skip)]
    pub(super) read_bytes: u64,
}

/// The size of a broker's matching replicas, and how full its disks are.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct BrokerSize {
    #[serde(flatten)]
    stored: Stored,
    /// The fraction of the broker's volumes that is not free, whatever fills them.
    disk_used: Option<f64>,
}

/// Describes the live brokers whose log directories are missing from `view`.
pub(super) fn unread_brokers(view: &View) -> Vec<Unverified> {
    let mut unread = Vec::new();
    for (&id, broker) in view.brokers.iter().filter(|(_, it)| it.log_dirs.is_none()) {
        // The log directories are the last evidence that a view reads.
        let latest = view.unverified.iter().rfind(|it| it.broker == Some(id));
        let reason = latest.map_or(&broker.reason, |item| &item.reason);
        let subject = format!("the stored bytes of broker {id}");
        unread.push(Unverified::new(Some(id), subject, reason));
    }
    unread
}

impl Sizes {
    pub(super) fn new(view: View) -> Self {
        let brokers = view
            .brokers
            .into_iter()
            .filter_map(|(id, broker)| Some((id, Disks::new(broker.log_dirs?))))
            .collect();
        Self { brokers }
    }

    /// Adds up the replicas of `partitions` that are assigned to `broker`.
    pub(super) fn of_broker(
        &self,
        broker: BrokerId,
        partitions: &[(TopicPartition, Partition)],
    ) -> BrokerSize {
        let replicas = partitions
            .iter()
            .filter(|(_, partition)| partition.replicas.contains(&broker))
            .map(|(id, _)| self.replica(id, broker));
        BrokerSize {
            stored: Stored::sum(replicas),
            disk_used: self
                .brokers
                .get(&broker)
                .and_then(|disks| used_fraction(&disks.dirs)),
        }
    }

    /// Returns the size of a partition's largest in-sync replica. Any other may lack records.
    pub(super) fn of_partition(&self, id: &TopicPartition, partition: &Partition) -> Stored {
        let in_sync = partition.reported_isr.iter();
        let largest = in_sync.filter_map(|&broker| self.replica(id, broker)).max();
        Stored::sum([largest])
    }

    /// Adds up the replicas of `partitions` on the brokers that satisfy `is_counted`.
    pub(super) fn total<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a (TopicPartition, Partition)>,
        is_counted: &impl Fn(BrokerId) -> bool,
    ) -> Stored {
        Stored::sum(partitions.into_iter().flat_map(|(id, partition)| {
            let brokers = partition.replicas.iter().copied();
            let counted = brokers.filter(|&broker| is_counted(broker));
            counted.map(move |broker| self.replica(id, broker))
        }))
    }

    pub(super) fn has_several_dirs(&self) -> bool {
        self.brokers.values().any(|disks| disks.dirs.len() > 1)
    }

    /// Divides the replicas that [`Self::of_broker`] adds up by their directories.
    pub(super) fn dirs_of_broker(
        &self,
        broker: BrokerId,
        partitions: &[(TopicPartition, Partition)],
    ) -> Vec<DirSize> {
        let Some(disks) = self.brokers.get(&broker) else {
            return Vec::new();
        };

        let mut sizes = vec![Vec::new(); disks.dirs.len()];
        for (id, partition) in partitions {
            if partition.replicas.contains(&broker)
                && let Some(log) = self.log(id, broker)
            {
                sizes[log.dir].push(log.bytes);
            }
        }
        let dirs = disks.dirs.iter().zip(&sizes);
        dirs.map(|(dir, sizes)| DirSize::new(dir, sizes)).collect()
    }

    /// Returns the directory of each replica that was read.
    pub(super) fn dirs_of_partition(
        &self,
        id: &TopicPartition,
        partition: &Partition,
    ) -> Vec<Option<&str>> {
        let path = |broker: &BrokerId| {
            let log = self.log(id, *broker)?;
            Some(self.brokers[broker].dirs[log.dir].path.as_str())
        };
        partition.replicas.iter().map(path).collect()
    }

    fn replica(&self, id: &TopicPartition, broker: BrokerId) -> Option<u64> {
        Some(self.log(id, broker)?.bytes)
    }

    fn log(&self, id: &TopicPartition, broker: BrokerId) -> Option<Log> {
        let replicas = &self.brokers.get(&broker)?.replicas;
        replicas.get(&(id.topic.clone(), id.partition.0)).copied()
    }
}

impl Disks {
    fn new(mut dirs: Vec<LogDir>) -> Self {
        let mut replicas = HashMap::new();
        for (index, dir) in dirs.iter_mut().enumerate() {
            for (id, bytes) in std::mem::take(&mut dir.replicas) {
                replicas.insert(id, Log { dir: index, bytes });
            }
        }
        Self { dirs, replicas }
    }
}

/// Returns `None` unless every working directory has reported its volume.
pub(super) fn used_fraction(dirs: &[LogDir]) -> Option<f64> {
    let (mut used, mut total) = (0.0, 0.0);
    for dir in dirs.iter().filter(|dir| dir.error.is_none()) {
        let volume = dir.total_bytes?;
        used += volume.saturating_sub(dir.usable_bytes?) as f64;
        total += volume as f64;
    }
    (total > 0.0).then(|| (used / total * 1e4).round() / 1e4)
}

pub(super) fn usage_cell(fraction: Option<f64>) -> Cell {
    match fraction {
        Some(used) => percent(used).into(),
        None => Cell::new("-", Style::Dim),
    }
}

/// Rounds down, as `klamm check` does, so that both show the same figure for a disk.
fn percent(fraction: f64) -> String {
    format!("{}%", ((fraction * 1e4).round() / 100.0).floor())
}

impl Stored {
    fn sum(replicas: impl IntoIterator<Item = Option<u64>>) -> Self {
        let mut read_bytes = 0_u64;
        let mut unread = 0;
        for replica in replicas {
            match replica {
                Some(bytes) => read_bytes = read_bytes.saturating_add(bytes),
                None => unread += 1,
            }
        }

        Self {
            stored_bytes: (unread == 0).then_some(read_bytes),
            unread,
            read_bytes,
        }
    }

    pub(super) fn cell(self) -> Cell {
        let style = match self.stored_bytes {
            None => Style::Warn,
            Some(0) => Style::Dim,
            Some(_) => Style::Plain,
        };
        Cell::new(self.text(), style)
    }

    pub(super) fn summary(self, brokers: &[BrokerId]) -> String {
        let line = match brokers {
            [] => format!("stored in all replicas: {}", self.text()),
            _ => {
                let brokers = named_brokers(&brokers.iter().copied().collect::<BTreeSet<_>>());
                format!("stored on {brokers}: {}", self.text())
            }
        };
        match self.unread {
            0 => line,
            count => format!("{line}; {} not read", plural(count, "replica")),
        }
    }

    pub(super) fn plain_fields(self) -> String {
        let bytes = self.stored_bytes.map(|bytes| bytes.to_string());
        let bytes = bytes.as_deref().unwrap_or("-");
        format!("stored_bytes={bytes} unread={}", self.unread)
    }

    fn text(self) -> String {
        match (self.stored_bytes, self.read_bytes) {
            (Some(bytes), _) => size(bytes),
            (None, 0) => "unknown".to_owned(),
            (None, bytes) => format!("at least {}", size(bytes)),
        }
    }
}

impl BrokerSize {
    pub(super) fn cells(self) -> [Cell; 2] {
        [self.stored.cell(), usage_cell(self.disk_used)]
    }

    pub(super) fn plain_fields(self) -> String {
        let used = self.disk_used.map(|used| used.to_string());
        let used = used.as_deref().unwrap_or("-");
        format!("{} disk_used={used}", self.stored.plain_fields())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_usage_is_rounded_down() {
        let shown = [0.0, 0.29, 0.8999, 0.9193, 1.0].map(percent);
        assert_eq!(shown, ["0%", "29%", "89%", "91%", "100%"]);
    }
}
