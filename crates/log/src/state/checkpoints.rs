//! Per-partition offset checkpoints.

use klamm_protocol::{Offset, PartitionIndex};

use crate::checkpoint;
use crate::error::LogError;
use crate::names::number;
use crate::storage::Dir;

/// A checkpoint file that stores one offset per partition in a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetCheckpoint {
    /// The flushed offset of each log.
    RecoveryPoint,
    /// The high watermark of each replica.
    HighWatermark,
    /// The start offset of each log, if greater than its first segment's base offset.
    LogStart,
}

/// One partition's entry in an offset checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionOffset {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub partition: PartitionIndex,
    /// The checkpointed offset, whose meaning depends on the file.
    pub offset: Offset,
}

impl OffsetCheckpoint {
    /// The file's name.
    pub const fn file_name(self) -> &'static str {
        match self {
            Self::RecoveryPoint => "recovery-point-offset-checkpoint",
            Self::HighWatermark => "replication-offset-checkpoint",
            Self::LogStart => "log-start-offset-checkpoint",
        }
    }

    /// Reads the entries. A missing file has none.
    pub fn read(self, dir: &dyn Dir) -> Result<Vec<PartitionOffset>, LogError> {
        read(dir, self.file_name())
    }

    /// Atomically replaces the checkpoint file with `entries`.
    pub fn write(self, dir: &dyn Dir, entries: &[PartitionOffset]) -> Result<(), LogError> {
        write(dir, self.file_name(), entries)
    }
}

/// The checkpoint file with the first dirty offset of each compacted log in a log directory.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CleanerCheckpoint;

impl CleanerCheckpoint {
    const FILE_NAME: &str = "cleaner-offset-checkpoint";

    /// Reads the entries. A missing file has none.
    pub fn read(dir: &dyn Dir) -> Result<Vec<PartitionOffset>, LogError> {
        read(dir, Self::FILE_NAME)
    }

    /// Atomically replaces the checkpoint file with `entries`.
    pub fn write(dir: &dyn Dir, entries: &[PartitionOffset]) -> Result<(), LogError> {
        write(dir, Self::FILE_NAME, entries)
    }
}

fn read(dir: &dyn Dir, name: &str) -> Result<Vec<PartitionOffset>, LogError> {
    checkpoint::read(dir, name, |line| {
        let mut words = line.split_whitespace();
        let entry = PartitionOffset {
            topic: words.next()?.to_owned(),
            partition: PartitionIndex(number(words.next()?)?),
            offset: Offset(number(words.next()?)?),
        };
        words.next().is_none().then_some(entry)
    })
}

fn write(dir: &dyn Dir, name: &str, entries: &[PartitionOffset]) -> Result<(), LogError> {
    let lines = entries
        .iter()
        .map(|entry| format!("{} {} {}", entry.topic, entry.partition, entry.offset));
    checkpoint::write(dir, name, lines)
}
