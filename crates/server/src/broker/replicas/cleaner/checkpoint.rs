//! The first dirty offsets of the compacted logs in a log directory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_log::{CleanerCheckpoint, Dir, LogError, PartitionDir};
use klamm_protocol::Offset;

use crate::broker::replicas::periodic::entry;

/// The first dirty (not yet compacted) offset of each log, as stored in
/// `cleaner-offset-checkpoint`.
///
/// An offset that is too low only makes the cleaner repeat work. An offset that is too high could
/// make the cleaner remove a tombstone but keep the key's older value. A lowered offset is
/// therefore written to disk immediately.
#[derive(Debug)]
pub(crate) struct FirstDirtyOffsets {
    root: Arc<dyn Dir>,
    offsets: Mutex<BTreeMap<PartitionDir, Offset>>,
}

impl FirstDirtyOffsets {
    pub(crate) fn new(root: Arc<dyn Dir>) -> Self {
        Self {
            root,
            offsets: Mutex::default(),
        }
    }

    /// Loads the offsets from `cleaner-offset-checkpoint` at startup.
    pub(crate) fn load(&self) -> Result<(), LogError> {
        match CleanerCheckpoint::read(&*self.root) {
            Err(error @ LogError::Unreadable { .. }) => {
                tracing::warn!(%error, "ignoring unreadable checkpoint file")
            }
            entries => {
                for entry in entries? {
                    self.set(
                        &PartitionDir {
                            topic: entry.topic,
                            partition: entry.partition,
                        },
                        entry.offset,
                    );
                }
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, partition: &PartitionDir) -> Offset {
        self.offsets().get(partition).copied().unwrap_or_default()
    }

    /// Sets a partition's first dirty offset in memory, without writing the checkpoint file.
    pub(super) fn set(&self, partition: &PartitionDir, offset: Offset) {
        self.offsets().insert(partition.clone(), offset);
    }

    /// Prepares for truncating a log to `end`. If `end` is below the log's first dirty offset,
    /// marks the whole log as dirty and writes the checkpoint file.
    pub(crate) fn truncate(&self, partition: &PartitionDir, end: Offset) -> Result<(), LogError> {
        if self.get(partition) <= end {
            return Ok(());
        }
        self.offsets().remove(partition);
        self.write()
    }

    /// Marks every log as entirely dirty.
    pub(crate) fn reset(&self) -> Result<(), LogError> {
        let before = std::mem::take(&mut *self.offsets());
        if before.is_empty() {
            Ok(())
        } else {
            self.write()
        }
    }

    /// Writes `cleaner-offset-checkpoint`, omitting the logs that have been deleted.
    pub(super) fn write(&self) -> Result<(), LogError> {
        let mut offsets = self.offsets();
        offsets.retain(|partition, _| self.root.file(&partition.name()).exists());
        let entries = offsets
            .iter()
            .map(|(partition, offset)| entry(partition, *offset));
        CleanerCheckpoint::write(&*self.root, &Vec::from_iter(entries))
    }

    fn offsets(&self) -> MutexGuard<'_, BTreeMap<PartitionDir, Offset>> {
        self.offsets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
