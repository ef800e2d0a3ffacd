//! The copies of the metadata image from which an active controller replays the log when it steps
//! down with uncommitted records.
//!
//! A copy shares its memory with the current image, until writes change that. Two copies at most
//! exist, and none is kept across a large write. Without one, the replay starts at the latest
//! snapshot.

use klamm_metadata::Image;
use klamm_protocol::Offset;

use super::replay::Replay;

/// The bytes of log between two checkpoints, which limit the replay.
const INTERVAL_BYTES: usize = 1 << 20;
/// A write of this many records can copy most of the image, as the failover of a broker does.
pub(super) const LARGE_WRITE_RECORDS: usize = 5_000;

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

    /// Accounts for a write, before it is applied to the image.
    pub(super) fn prepare_write(&mut self, records: usize, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
        if records >= LARGE_WRITE_RECORDS {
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
    use super::*;

    fn write(checkpoints: &mut Checkpoints, records: usize, bytes: usize, end: i64) {
        checkpoints.prepare_write(records, bytes);
        checkpoints.capture(&Image::new(), Offset(end), false);
    }

    #[test]
    fn uncommitted_writes_keep_one_checkpoint() {
        let mut checkpoints = Checkpoints::new(Replay::default());
        (1..=5).for_each(|end| write(&mut checkpoints, 1, INTERVAL_BYTES, end));
        checkpoints.commit(Offset(0));
        assert_eq!(checkpoints.committed.end, Offset(0));
        checkpoints.commit(Offset(5));
        assert_eq!(checkpoints.committed.end, Offset(1));
    }

    #[test]
    fn large_write_replaces_all_checkpoints() {
        let mut checkpoints = Checkpoints::new(Replay::new(Image::new(), Offset(1)));
        write(&mut checkpoints, 1, INTERVAL_BYTES, 2);
        write(&mut checkpoints, LARGE_WRITE_RECORDS, 1, 3);
        checkpoints.commit(Offset(2));
        assert_eq!(checkpoints.committed.end, Offset(0));
        checkpoints.commit(Offset(3));
        assert_eq!(checkpoints.committed.end, Offset(3));
    }
}
