//! A log directory with its checkpoint files and clean shutdown marker.
//!
//! Checkpoints are keyed by topic name, and are written only periodically. An offset that is too
//! low costs recovery time or delays a deletion, but one that is too high hides or exposes records
//! after a crash. The files are therefore updated *before* a log is created or truncated.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use klamm_log::{
    CleanShutdown, Dir, Fsync, LogError, OffsetCheckpoint, OpenMode, OsDir, PartitionDir,
    PartitionDirs, PartitionOffset, SetAside,
};
use klamm_protocol::{Offset, Uuid};

use super::cleaner::checkpoint::FirstDirtyOffsets;
use crate::os::random_id;

/// The kinds of offset checkpoint file in a log directory.
pub(super) const CHECKPOINTS: [OffsetCheckpoint; 3] = [
    OffsetCheckpoint::RecoveryPoint,
    OffsetCheckpoint::LogStart,
    OffsetCheckpoint::HighWatermark,
];

/// The name of an empty marker file. If the file exists, all logs in the log directory have
/// complete transaction indexes. A directory without it can have replicated transactions that
/// were never indexed.
const TRANSACTIONS_INDEXED: &str = ".klamm_transactions_indexed";

/// A log directory that this node has locked.
#[derive(Debug)]
pub(crate) struct LogDir {
    path: PathBuf,
    id: Uuid,
    root: Arc<dyn Dir>,
    partitions: PartitionDirs,
    /// The number of replicas hosted in this directory, for placing new ones.
    pub(super) replica_count: AtomicUsize,
    pub(super) first_dirty: FirstDirtyOffsets,
    failed: AtomicBool,
    written: Mutex<CheckpointCache>,
    /// Counts the truncations and removals of logs. If the count changes while the checkpoint
    /// writer collects offsets, those offsets may be too high.
    lowered: AtomicU64,
    /// Incremented whenever a checkpointed value changes.
    changes: AtomicU64,
}

/// A log directory that is offline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailedDir {
    pub(crate) id: Uuid,
    pub(crate) path: PathBuf,
    /// The error that took the directory offline.
    pub(crate) error: String,
}

/// The cached content of the checkpoint files, used to skip redundant writes.
#[derive(Debug, Default)]
struct CheckpointCache {
    recovery_points: CachedCheckpoint,
    high_watermarks: CachedCheckpoint,
    log_starts: CachedCheckpoint,
}

/// The cached content of one checkpoint file.
#[derive(Debug, Default)]
struct CachedCheckpoint {
    entries: Vec<PartitionOffset>,
    /// The value of the counter `LogDir::changes` when `entries` was collected. The checkpoint is
    /// current as long as the counter is unchanged. This check avoids scanning what may be
    /// thousands of logs.
    at: Option<u64>,
}

impl CheckpointCache {
    fn of(&mut self, checkpoint: OffsetCheckpoint) -> &mut CachedCheckpoint {
        match checkpoint {
            OffsetCheckpoint::RecoveryPoint => &mut self.recovery_points,
            OffsetCheckpoint::HighWatermark => &mut self.high_watermarks,
            OffsetCheckpoint::LogStart => &mut self.log_starts,
        }
    }
}

/// The checkpoints read from a directory at startup.
#[derive(Debug)]
pub(super) struct Checkpoints {
    /// The clean shutdown marker, if there was one. Its file has already been deleted.
    pub(super) clean: Option<CleanShutdown>,
    recovery_points: BTreeMap<PartitionDir, Offset>,
    high_watermarks: BTreeMap<PartitionDir, Offset>,
    log_starts: BTreeMap<PartitionDir, Offset>,
}

/// The checkpointed offsets of one log.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckpointedOffsets {
    /// All records before this offset were flushed; `None` if unknown.
    pub(super) recovery_point: Option<Offset>,
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
}

impl Checkpoints {
    pub(super) fn of(&self, partition: &PartitionDir) -> CheckpointedOffsets {
        let offset = |offsets: &BTreeMap<_, _>| offsets.get(partition).copied();
        CheckpointedOffsets {
            recovery_point: offset(&self.recovery_points),
            high_watermark: offset(&self.high_watermarks).unwrap_or_default(),
            log_start: offset(&self.log_starts).unwrap_or_default(),
        }
    }
}

impl LogDir {
    /// Opens a directory that is already formatted and locked.
    pub(crate) fn open(path: &Path, id: Uuid, fsync: Fsync) -> Result<Arc<Self>, LogError> {
        let root = OsDir::open_with(path, fsync).map_err(|source| LogError::Io {
            action: "open",
            file: path.to_owned(),
            source,
        })?;
        Ok(Arc::new(Self {
            path: path.to_owned(),
            id,
            first_dirty: FirstDirtyOffsets::new(root.clone()),
            root,
            partitions: PartitionDirs::of(path).with_fsync(fsync),
            replica_count: AtomicUsize::new(0),
            failed: AtomicBool::new(false),
            written: Mutex::default(),
            lowered: AtomicU64::new(0),
            changes: AtomicU64::new(0),
        }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The `directory.id`.
    pub(super) fn id(&self) -> Uuid {
        self.id
    }

    /// The partition subdirectories of this log directory.
    pub(super) fn partitions(&self) -> &PartitionDirs {
        &self.partitions
    }

    /// Whether the directory is offline.
    pub(super) fn is_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Marks the directory offline. Returns `None` if it already was.
    pub(super) fn set_failed(&self, error: &LogError) -> Option<FailedDir> {
        let has_failed = self.failed.swap(true, Ordering::AcqRel);
        (!has_failed).then(|| FailedDir {
            id: self.id,
            path: self.path.clone(),
            error: error.to_string(),
        })
    }

    /// Reads the checkpoints and deletes the clean shutdown marker, since the logs will now change.
    pub(super) fn load_checkpoints(&self) -> Result<Checkpoints, LogError> {
        self.first_dirty.load()?;
        if !self.has_transaction_indexes() {
            // In a directory without the marker, Apache Kafka's cleaner checkpoint may be stale.
            self.first_dirty.reset()?;
        }
        let clean = CleanShutdown::read(&*self.root)?;
        if clean.is_some() {
            CleanShutdown::remove(&*self.root)?;
        }
        let mut written = self.written();
        let mut read = |checkpoint: OffsetCheckpoint| {
            let mut entries = match checkpoint.read(&*self.root) {
                // A missing checkpoint makes recovery slower but loses no data.
                Err(error @ LogError::Unreadable { .. }) => {
                    tracing::warn!(%error, "ignoring unreadable checkpoint file");
                    Vec::new()
                }
                read => read?,
            };
            entries.sort_unstable();
            written.of(checkpoint).entries = entries.clone();
            let offsets = entries.into_iter().map(|entry| {
                let PartitionOffset {
                    topic,
                    partition,
                    offset,
                } = entry;
                (PartitionDir { topic, partition }, offset)
            });
            Ok::<_, LogError>(offsets.collect())
        };
        Ok(Checkpoints {
            clean,
            recovery_points: read(OffsetCheckpoint::RecoveryPoint)?,
            high_watermarks: read(OffsetCheckpoint::HighWatermark)?,
            log_starts: read(OffsetCheckpoint::LogStart)?,
        })
    }

    /// Marks the checkpoints stale after a log's offsets or the set of logs changed.
    pub(super) fn changed(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Writes a checkpoint file if its content changed. `collect` must return the offset of every
    /// log. If a log is truncated or removed while `collect` runs, the offsets may be stale, so
    /// `collect` is called again.
    pub(super) fn checkpoint(
        &self,
        checkpoint: OffsetCheckpoint,
        collect: impl Fn() -> Vec<PartitionOffset>,
    ) -> Result<(), LogError> {
        loop {
            let before = self.lowered.load(Ordering::Acquire);
            let changes = Some(self.changes.load(Ordering::Acquire));
            if self.written().of(checkpoint).at == changes {
                return Ok(());
            }
            let mut entries = collect();
            entries.sort_unstable();
            let mut written = self.written();
            if before != self.lowered.load(Ordering::Acquire) {
                continue;
            }
            self.write(&mut written, checkpoint, entries)?;
            written.of(checkpoint).at = changes;
            return Ok(());
        }
    }

    /// Whether a directory with this partition's name exists.
    pub(super) fn contains(&self, partition: &PartitionDir) -> bool {
        self.path.join(partition.name()).exists()
    }

    /// Renames the directories of logs that are no longer in use, and returns the new names.
    pub(super) fn set_aside(
        &self,
        partitions: &[&PartitionDir],
        why: SetAside,
    ) -> Result<Vec<String>, LogError> {
        self.lowered.fetch_add(1, Ordering::AcqRel);
        self.changed();
        let partitions = partitions.iter().map(|it| (*it, random_id()));
        self.partitions.set_aside_all(partitions, why)
    }

    /// Removes a partition from all checkpoints, which may still hold the offsets of a deleted log
    /// with the same name. Call this before creating the partition's directory.
    pub(super) fn remove_from_checkpoints(&self, partition: &PartitionDir) -> Result<(), LogError> {
        self.first_dirty.truncate(partition, Offset(0))?;
        let mut written = self.written();
        for checkpoint in CHECKPOINTS {
            let entries = &written.of(checkpoint).entries;
            if position(entries, partition).is_some() {
                // Remove all deleted logs, so that a recreated topic costs one write per file.
                let existing = entries.iter().filter(|entry| {
                    self.contains(&PartitionDir {
                        topic: entry.topic.clone(),
                        partition: entry.partition,
                    })
                });
                let existing = existing.cloned().collect();
                self.write(&mut written, checkpoint, existing)?;
            }
        }
        Ok(())
    }

    /// Lowers all checkpointed offsets of each log to at most its new log end offset. Call this
    /// before truncating a log, and after recovery, which may have lost the log's tail.
    pub(super) fn lower_checkpoints(
        &self,
        ends: &[(&PartitionDir, Offset)],
    ) -> Result<(), LogError> {
        self.lower(&CHECKPOINTS, ends)
    }

    /// Lowers only a partition's checkpointed recovery point and first dirty offset.
    pub(super) fn lower_recovery_point(
        &self,
        partition: &PartitionDir,
        point: Offset,
    ) -> Result<(), LogError> {
        self.lower(&[OffsetCheckpoint::RecoveryPoint], &[(partition, point)])
    }

    fn lower(
        &self,
        checkpoints: &[OffsetCheckpoint],
        limits: &[(&PartitionDir, Offset)],
    ) -> Result<(), LogError> {
        for (partition, limit) in limits {
            self.first_dirty.truncate(partition, *limit)?;
        }
        let mut written = self.written();
        self.lowered.fetch_add(1, Ordering::AcqRel);
        for checkpoint in checkpoints {
            let mut entries = Cow::from(&written.of(*checkpoint).entries);
            for (partition, limit) in limits {
                let index = position(&entries, partition);
                if let Some(index) = index.filter(|index| entries[*index].offset > *limit) {
                    entries.to_mut()[index].offset = *limit;
                }
            }
            if let Cow::Owned(lowered) = entries {
                self.write(&mut written, *checkpoint, lowered)?;
            }
        }
        Ok(())
    }

    /// Writes a checkpoint file unless it has these entries. The cache changes only after the
    /// write, so that a retry repeats a write that failed.
    fn write(
        &self,
        cache: &mut CheckpointCache,
        checkpoint: OffsetCheckpoint,
        entries: Vec<PartitionOffset>,
    ) -> Result<(), LogError> {
        let cached = cache.of(checkpoint);
        if cached.entries != entries {
            checkpoint.write(&*self.root, &entries)?;
            *cached = CachedCheckpoint { entries, at: None };
        }
        Ok(())
    }

    /// Whether the transaction indexes in this directory can be trusted.
    pub(super) fn has_transaction_indexes(&self) -> bool {
        self.path.join(TRANSACTIONS_INDEXED).exists()
    }

    /// Creates a marker file to record that all transaction indexes in this directory are complete.
    /// The file is not fsynced, because losing it only causes another index rebuild.
    pub(super) fn mark_transaction_indexes(&self) -> Result<(), LogError> {
        let created = self.root.open(TRANSACTIONS_INDEXED, OpenMode::Create);
        created.map(drop).map_err(|source| LogError::Io {
            action: "create",
            file: self.path.join(TRANSACTIONS_INDEXED),
            source,
        })
    }

    /// Writes the clean shutdown marker with this broker epoch.
    pub(super) fn mark_clean(&self, broker_epoch: Option<i64>) -> Result<(), LogError> {
        CleanShutdown { broker_epoch }.write(&*self.root)
    }

    fn written(&self) -> MutexGuard<'_, CheckpointCache> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Finds a partition in the sorted entries of a checkpoint.
fn position(entries: &[PartitionOffset], name: &PartitionDir) -> Option<usize> {
    let key = (&name.topic, name.partition);
    let index = entries.binary_search_by(|entry| (&entry.topic, entry.partition).cmp(&key));
    index.ok()
}

#[cfg(test)]
mod tests {
    use klamm_protocol::PartitionIndex;

    use super::*;

    fn partition(index: i32) -> PartitionDir {
        PartitionDir {
            topic: "t".into(),
            partition: PartitionIndex(index),
        }
    }

    fn entry(index: i32, offset: i64) -> PartitionOffset {
        PartitionOffset {
            topic: "t".into(),
            partition: PartitionIndex(index),
            offset: Offset(offset),
        }
    }

    fn open(path: &Path) -> Arc<LogDir> {
        LogDir::open(path, Uuid::from_bytes([1; 16]), Fsync::Enabled).unwrap()
    }

    #[test]
    fn offset_checkpoints_survive_reopening_the_log_directory() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = open(temporary.path());
        let points = || vec![entry(1, 9), entry(0, 7)];
        dir.checkpoint(OffsetCheckpoint::RecoveryPoint, points)
            .unwrap();
        dir.checkpoint(OffsetCheckpoint::HighWatermark, || vec![entry(0, 5)])
            .unwrap();
        dir.lower_recovery_point(&partition(1), Offset(3)).unwrap();
        dir.lower_recovery_point(&partition(0), Offset(8)).unwrap();
        dir.lower_recovery_point(&partition(2), Offset(8)).unwrap();
        dir.mark_clean(Some(12)).unwrap();

        let dir = open(temporary.path());
        let checkpoints = dir.load_checkpoints().unwrap();
        assert_eq!(checkpoints.clean.unwrap().broker_epoch, Some(12));
        let first = checkpoints.of(&partition(0));
        assert_eq!(
            (first.recovery_point, first.high_watermark),
            (Some(Offset(7)), Offset(5))
        );
        assert_eq!(
            checkpoints.of(&partition(1)).recovery_point,
            Some(Offset(3))
        );
        assert_eq!(checkpoints.of(&partition(2)).recovery_point, None);
        assert!(dir.load_checkpoints().unwrap().clean.is_none());
    }

    #[test]
    fn offset_checkpoint_update_that_failed_to_write_is_persisted_on_retry() {
        let lower = |dir: &LogDir| dir.lower_checkpoints(&[(&partition(0), Offset(0))]);
        let remove = |dir: &LogDir| dir.remove_from_checkpoints(&partition(0));
        for change in [lower, remove] {
            let temporary = tempfile::tempdir().unwrap();
            let dir = open(temporary.path());
            dir.checkpoint(OffsetCheckpoint::LogStart, || vec![entry(0, 9)])
                .unwrap();
            let obstacle = temporary.path().join("log-start-offset-checkpoint.tmp");
            std::fs::create_dir(&obstacle).unwrap();
            change(&dir).unwrap_err();
            std::fs::remove_dir(&obstacle).unwrap();
            change(&dir).unwrap();
            let checkpoints = dir.load_checkpoints().unwrap();
            assert_eq!(checkpoints.of(&partition(0)).log_start, Offset(0));
        }
    }

    #[test]
    fn cleaner_offset_checkpoint_not_written_by_klamm_is_reset() {
        let temporary = tempfile::tempdir().unwrap();
        let file = temporary.path().join("cleaner-offset-checkpoint");
        std::fs::write(&file, "0\n1\nt 0 5\n").unwrap();
        let dir = open(temporary.path());
        dir.load_checkpoints().unwrap();
        assert_eq!(std::fs::read_to_string(file).unwrap(), "0\n0\n");
    }

    #[test]
    fn malformed_recovery_point_checkpoint_is_ignored_and_rewritten() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = open(temporary.path());
        let points = temporary.path().join("recovery-point-offset-checkpoint");
        std::fs::write(&points, "0\n3\nt 0 5\n").unwrap();
        let checkpoints = dir.load_checkpoints().unwrap();
        assert_eq!(checkpoints.of(&partition(0)).recovery_point, None);
        dir.checkpoint(OffsetCheckpoint::RecoveryPoint, || vec![entry(0, 5)])
            .unwrap();
        assert_eq!(std::fs::read_to_string(points).unwrap(), "0\n1\nt 0 5\n");
    }

    #[test]
    fn offset_checkpointing_is_skipped_if_no_log_changed_since_the_last_checkpoint() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = open(temporary.path());
        let looks = std::cell::Cell::new(0);
        let look_for = |checkpoint| {
            let look = || {
                looks.set(looks.get() + 1);
                vec![entry(0, looks.get())]
            };
            dir.checkpoint(checkpoint, look).unwrap();
            looks.get()
        };
        assert_eq!(look_for(OffsetCheckpoint::HighWatermark), 1);
        assert_eq!(look_for(OffsetCheckpoint::HighWatermark), 1);
        assert_eq!(look_for(OffsetCheckpoint::RecoveryPoint), 2);
        dir.changed();
        assert_eq!(look_for(OffsetCheckpoint::HighWatermark), 3);
        assert_eq!(look_for(OffsetCheckpoint::RecoveryPoint), 4);
        assert_eq!(look_for(OffsetCheckpoint::RecoveryPoint), 4);
        let checkpoints = dir.load_checkpoints().unwrap().of(&partition(0));
        assert_eq!(checkpoints.high_watermark, Offset(3));
        assert_eq!(checkpoints.recovery_point, Some(Offset(4)));
    }

    /// A truncation occurs between the scan and the write.
    #[test]
    fn checkpoint_racing_with_a_truncation_keeps_the_lowered_recovery_point() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = open(temporary.path());
        dir.checkpoint(OffsetCheckpoint::RecoveryPoint, || vec![entry(0, 9)])
            .unwrap();
        dir.changed();
        let looks = std::cell::Cell::new(0);
        let look = || {
            looks.set(looks.get() + 1);
            let seen = if looks.get() == 1 { 10 } else { 4 };
            if looks.get() == 1 {
                dir.lower_recovery_point(&partition(0), Offset(4)).unwrap();
            }
            vec![entry(0, seen)]
        };
        dir.checkpoint(OffsetCheckpoint::RecoveryPoint, look)
            .unwrap();
        assert_eq!(looks.get(), 2);
        let point = dir
            .load_checkpoints()
            .unwrap()
            .of(&partition(0))
            .recovery_point;
        assert_eq!(point, Some(Offset(4)));
    }

    /// The topic is deleted and recreated between the scan and the write.
    #[test]
    fn checkpoint_racing_with_a_topic_deletion_does_not_restore_its_offsets() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = open(temporary.path());
        dir.partitions().create(&partition(0)).unwrap();
        let scan = || {
            if !dir.contains(&partition(0)) {
                return Vec::new();
            }
            dir.set_aside(&[&partition(0)], SetAside::Delete).unwrap();
            dir.remove_from_checkpoints(&partition(0)).unwrap();
            vec![entry(0, 80)]
        };
        dir.checkpoint(OffsetCheckpoint::LogStart, scan).unwrap();
        let checkpoints = dir.load_checkpoints().unwrap();
        assert_eq!(checkpoints.of(&partition(0)).log_start, Offset(0));
    }
}
