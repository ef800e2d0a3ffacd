//! The copies of the metadata image from which an active controller replays the log when it steps
//! down with uncommitted records.
//!
//! A copy shares its memory with the current image, until writes change that. Two copies at most
//! exist. A failover changes partitions all over the image, so each copy then costs as much memory
//! as the image. A very large cluster cannot afford that and discards them; its replay starts at the
//! latest snapshot.

use klamm_metadata::{Image, Record};
use klamm_protocol::Offset;

use super::replay::Replay;

/// The bytes of log between two checkpoints, which limit the replay.
const INTERVAL_BYTES: usize = 1 << 20;
/// A write that changes this many partitions can copy most of the image.
pub(super) const LARGE_WRITE_RECORDS: usize = 5_000;
/// The largest image of which the copies are kept across a large write. A copy takes about 90 bytes
/// per partition, so the peak stays below that of a million partitions without copies.
const MAX_COPIED_PARTITIONS: usize = 500_000;

#[derive(Debug)]
pub(super) struct Checkpoints {
    pub(super) committed: Replay,
    /// The next checkpoint, whose records are not committed yet.
    pending: Option<Replay>,
    /// The bytes that were appended after the latest checkpoint.
    bytes: usize,
}

impl Checkpoints {
    pub(super) fn new(committed: Replay) -> Self {
        Self {
            committed,
            pending: None,
            bytes: 0,
        }
    }

    /// Accounts for a write, before it is applied to an image that has this many partitions.
    pub(super) fn prepare_write(&mut self, records: &[Record], bytes: usize, partitions: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
        let changes = records
            .iter()
            .filter(|it| matches!(it, Record::PartitionChange(_)));
        if partitions > MAX_COPIED_PARTITIONS && changes.count() >= LARGE_WRITE_RECORDS {
            (self.committed, self.pending) = Default::default();
            self.bytes = INTERVAL_BYTES;
        }
    }

    /// Copies the image, which reflects the records before `end`, if a checkpoint is due.
    pub(super) fn capture(&mut self, image: &Image, end: Offset, is_forced: bool) {
        if is_forced || self.bytes >= INTERVAL_BYTES && self.pending.is_none() {
            (self.pending, self.bytes) = (Some(Replay::new(image.clone(), end)), 0);
        }
    }

    pub(super) fn commit(&mut self, high_watermark: Offset) {
        if let Some(checkpoint) = self.pending.take_if(|it| it.end <= high_watermark) {
            self.committed = checkpoint;
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::data::metadata::{PartitionChangeRecord, PartitionRecord};

    use super::*;

    fn write(checkpoints: &mut Checkpoints, changes: usize, bytes: usize, end: i64) {
        let records = vec![PartitionChangeRecord::default().into(); changes];
        checkpoints.prepare_write(&records, bytes, MAX_COPIED_PARTITIONS + 1);
        checkpoints.capture(&Image::new(), Offset(end), false);
    }

    #[test]
    fn controller_keeps_at_most_one_in_memory_copy_of_the_uncommitted_metadata_image() {
        let mut checkpoints = Checkpoints::new(Replay::default());
        (1..=5).for_each(|end| write(&mut checkpoints, 1, INTERVAL_BYTES, end));
        checkpoints.commit(Offset(0));
        assert_eq!(checkpoints.committed.end, Offset(0));
        checkpoints.commit(Offset(5));
        assert_eq!(checkpoints.committed.end, Offset(1));
    }

    #[test]
    fn small_cluster_or_bulk_partition_creation_keeps_the_committed_metadata_image_checkpoint() {
        for (record, partitions) in [
            (
                Record::from(PartitionChangeRecord::default()),
                MAX_COPIED_PARTITIONS,
            ),
            (PartitionRecord::default().into(), usize::MAX),
        ] {
            let mut checkpoints = Checkpoints::new(Replay::new(Image::new(), Offset(1)));
            checkpoints.prepare_write(&vec![record; LARGE_WRITE_RECORDS], 1, partitions);
            assert_eq!(checkpoints.committed.end, Offset(1));
        }
    }

    #[test]
    fn bulk_partition_change_in_a_large_cluster_discards_the_metadata_image_checkpoints() {
        let mut checkpoints = Checkpoints::new(Replay::new(Image::new(), Offset(1)));
        write(&mut checkpoints, 1, INTERVAL_BYTES, 2);
        write(&mut checkpoints, LARGE_WRITE_RECORDS, 1, 3);
        checkpoints.commit(Offset(2));
        assert_eq!(checkpoints.committed.end, Offset(0));
        checkpoints.commit(Offset(3));
        assert_eq!(checkpoints.committed.end, Offset(3));
    }
}
