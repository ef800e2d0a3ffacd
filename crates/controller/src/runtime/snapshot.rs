//! When to take a metadata snapshot (KIP-630), and what it contains.

use std::time::Duration;

use klamm_metadata::{Frozen, Image};
use klamm_protocol::Offset;
use klamm_raft::{ControlRecord, OffsetAndEpoch, Raft};

/// The contents of a snapshot. They can be written on another thread.
#[derive(Debug)]
#[non_exhaustive]
pub struct Snapshot {
    /// The end offset, and the epoch of the last record.
    pub id: OffsetAndEpoch,
    /// An immutable copy of the metadata image at the snapshot's end offset.
    pub image: Frozen,
    /// The control records for `kraft.version` and the voter set; empty with a static quorum.
    pub control: Vec<ControlRecord>,
}

impl Snapshot {
    /// Creates a snapshot at the log's end offset. `image` must reflect every record in the log.
    pub fn at_log_end(image: &Image, raft: &Raft) -> Self {
        Self::at(raft.log().end(), image, raft)
    }

    /// Creates a snapshot of `image`, which must reflect exactly the records before `offset`.
    pub(super) fn at(offset: Offset, image: &Image, raft: &Raft) -> Self {
        let log = raft.log();
        let epoch = log.epoch_before(offset).unwrap_or(log.last_epoch());
        Self {
            id: OffsetAndEpoch { epoch, offset },
            image: image.freeze(),
            control: raft.snapshot_control_records(offset),
        }
    }
}

/// Decides when a snapshot is due. At most one is in progress at a time.
#[derive(Clone, Debug)]
pub struct SnapshotPolicy {
    max_bytes: u64,
    max_interval: Option<Duration>,
    /// Log bytes since the last snapshot.
    bytes: u64,
    /// The time at which the first record after the last snapshot was applied.
    since: Option<Duration>,
    in_progress: bool,
}

impl SnapshotPolicy {
    /// Creates the policy from `metadata.log.max.record.bytes.between.snapshots` and
    /// `metadata.log.max.snapshot.interval.ms`.
    pub fn new(max_bytes: u64, max_interval: Option<Duration>) -> Self {
        Self {
            max_bytes,
            max_interval,
            bytes: 0,
            since: None,
            in_progress: false,
        }
    }

    /// Counts log bytes that were applied to the image.
    pub fn add_bytes(&mut self, bytes: u64, now: Duration) {
        if bytes > 0 {
            self.bytes = self.bytes.saturating_add(bytes);
            self.since.get_or_insert(now);
        }
    }

    /// Makes a snapshot due regardless of the limits.
    pub(super) fn make_due(&mut self, now: Duration) {
        self.bytes = self.bytes.max(self.max_bytes);
        self.since.get_or_insert(now);
    }

    /// Marks a snapshot as in progress if one is due. Returns true if the caller must now take it.
    pub fn start_if_due(&mut self, now: Duration) -> bool {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            (self.bytes, self.since, self.in_progress) = (0, None, true);
        }
        is_due
    }

    /// Reports that the snapshot was written or abandoned.
    pub fn finished(&mut self) {
        self.in_progress = false;
    }

    /// When the next snapshot is due if no more bytes are added.
    pub fn deadline(&self) -> Option<Duration> {
        let since = self.since.filter(|_| !self.in_progress)?;
        if self.bytes >= self.max_bytes {
            return Some(since);
        }
        Some(since.saturating_add(self.max_interval?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn snapshot_starts_at_the_max_bytes_threshold_unless_one_is_in_progress() {
        let mut policy = SnapshotPolicy::new(100, None);
        policy.add_bytes(90, at(0));
        assert!(!policy.start_if_due(at(1)));
        policy.add_bytes(10, at(2));
        assert!(policy.start_if_due(at(2)));
        policy.add_bytes(500, at(3));
        assert!(!policy.start_if_due(at(3)));
        policy.finished();
        assert!(policy.start_if_due(at(4)));
        assert_eq!(policy.deadline(), None);
    }

    #[test]
    fn snapshot_interval_starts_with_the_first_new_record() {
        let mut policy = SnapshotPolicy::new(u64::MAX, Some(at(10)));
        policy.add_bytes(0, at(1));
        assert_eq!(policy.deadline(), None);
        policy.add_bytes(1, at(5));
        policy.add_bytes(1, at(9));
        assert_eq!(policy.deadline(), Some(at(15)));
        assert!(!policy.start_if_due(at(14)));
        assert!(policy.start_if_due(at(15)));
    }
}
