//! Log errors and batch defects.

use std::io;
use std::path::{Path, PathBuf};

use klamm_protocol::records::RecordsError;
use klamm_protocol::{EpochEntry, LeaderEpoch, Offset};
use thiserror::Error;

/// An error from a log operation.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LogError {
    /// A disk or file system error.
    #[error("cannot {action} {}: {source}", file.display())]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The file or directory.
        file: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The log is corrupt in a way that a torn write cannot explain.
    #[error(
        "{} is corrupt at byte {position}, offset {offset}: {damage}; {after}. Nothing was changed. \
         {}",
        file.display(), corruption_advice(file)
    )]
    Corrupt {
        /// The segment's file.
        file: PathBuf,
        /// Where the first bad batch begins, in bytes.
        position: u64,
        /// The offset at which the corrupt batch should start.
        offset: Offset,
        /// The defect in the batch.
        damage: Damage,
        /// The evidence that the batch is corrupt and was not just partly written before a crash.
        after: After,
    },
    /// The log is empty although it previously contained batches.
    #[error(
        "{}: the log is empty, but its leader-epoch-checkpoint shows that leader epoch {} began at \
         offset {}: records have been lost. Nothing was changed. {}",
        dir.join("*.log").display(), lost.epoch, lost.start, recovery_advice(dir)
    )]
    Emptied {
        /// The log's directory.
        dir: PathBuf,
        /// The last entry of the leader epoch checkpoint.
        lost: EpochEntry,
    },
    /// A file is malformed or has an unsupported format.
    #[error("{}: {problem}", file.display())]
    Unreadable {
        /// The path of the unreadable file.
        file: PathBuf,
        /// A description of the problem, with a suggested fix if there is one.
        problem: String,
    },
    /// The offset is outside the log's range.
    #[error("offset {offset} is out of range (log start offset {start}, log end offset {end})")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset: the offset of the next record to append.
        end: Offset,
    },
    /// The data to append is not a valid sequence of record batches.
    #[error("cannot append: {0}")]
    Records(#[from] RecordsError),
    /// The offsets or leader epochs of the batches to append do not continue the log.
    #[error("cannot append: {0}")]
    Refused(Damage),
    /// The data to append ends with a partial batch.
    #[error("cannot append {len} bytes: the last {left} are an incomplete batch")]
    Incomplete {
        /// The size of the data to append, in bytes.
        len: usize,
        /// The number of bytes after the last complete batch.
        left: usize,
    },
    /// A batch exceeds the segment size.
    #[error("a batch of {len} bytes exceeds the segment size of {max} bytes (segment.bytes)")]
    BatchTooLarge {
        /// The batch size in bytes.
        len: u64,
        /// The maximum segment size in bytes.
        max: u64,
    },
    /// An earlier write, truncation or flush failed and left the on-disk state unknown.
    #[error(
        "{} is offline after an earlier I/O error and must be reopened",
        dir.display()
    )]
    Failed {
        /// The log's directory.
        dir: PathBuf,
    },
}

impl LogError {
    pub(crate) fn io(action: &'static str, file: PathBuf) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io {
            action,
            file,
            source,
        }
    }
}

/// How to recover a damaged metadata log. A voter that forgets records or votes, but keeps its
/// directory id, can help to elect a leader that lacks committed records.
pub(crate) const METADATA_ADVICE: &str = "Follow \"Replacing a disk\" in \
    docs/nodes/quorum-recovery.md. Restore a backup only if this node is the only voter: on one \
    of several voters, restoring, truncating or deleting files can lose committed metadata";

fn is_metadata_log(dir: &Path) -> bool {
    dir.ends_with("__cluster_metadata-0")
}

fn recovery_advice(dir: &Path) -> &'static str {
    if is_metadata_log(dir) {
        METADATA_ADVICE
    } else {
        "Restore this directory from another replica or a backup"
    }
}

fn corruption_advice(file: &Path) -> &'static str {
    if file.parent().is_some_and(is_metadata_log) {
        METADATA_ADVICE
    } else {
        "Restore this directory from another replica or a backup; where no other copy exists, \
         truncating the file at that byte loses every record from that offset on"
    }
}

/// Evidence that an invalid batch is corruption rather than a torn write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum After {
    /// A valid batch follows in the same file.
    #[error("a valid batch with offset {offset} follows at byte {position}")]
    Batch {
        /// The byte position of the batch.
        position: u64,
        /// The base offset of the valid batch that follows the invalid one.
        offset: Offset,
    },
    /// There is a later segment.
    #[error("the log continues in a later segment, at offset {0}")]
    Segment(Offset),
    /// The file is a snapshot, which is only renamed into place once complete.
    #[error("a completed snapshot cannot contain a torn write")]
    Snapshot,
    /// The log is known to have been flushed up to this offset.
    #[error("everything before offset {0} was flushed")]
    Flushed(Offset),
}

/// A defect in a record batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Damage {
    /// The file ends in the middle of the batch.
    #[error("incomplete batch: only {there} bytes are present")]
    Incomplete {
        /// The number of bytes from the start of the batch to the end of the file.
        there: u64,
    },
    /// The length field is invalid.
    #[error("invalid batch length {0}")]
    Length(i32),
    /// The magic byte is not 2. klamm supports only message format v2.
    #[error("the batch has magic {0}, not 2 (klamm supports only message format v2)")]
    Magic(i8),
    /// The stored checksum does not match the data.
    #[error("batch CRC mismatch: stored {said:#010x}, computed {computed:#010x}")]
    Crc {
        /// The checksum in the batch.
        said: u32,
        /// The computed checksum.
        computed: u32,
    },
    /// The batch's base offset does not continue the log.
    #[error("the batch has base offset {said}, expected {expected}")]
    BaseOffset {
        /// The base offset in the batch.
        said: Offset,
        /// The next offset of the log.
        expected: Offset,
    },
    /// The batch's last offset is before its first, or too far from the segment's base offset.
    #[error("the batch has invalid last offset {0}")]
    LastOffset(Offset),
    /// The batch's leader epoch is older than that of the previous batch.
    #[error("the batch has leader epoch {said}, older than the previous batch's {previous}")]
    Epoch {
        /// The leader epoch in the batch.
        said: LeaderEpoch,
        /// The leader epoch of the batch before it.
        previous: LeaderEpoch,
    },
    /// The leader epoch is newer than the one that the leader epoch checkpoint records for this
    /// offset.
    #[error(
        "the batch has leader epoch {said}, but leader-epoch-checkpoint and the previous batch \
         have {known}"
    )]
    UnknownEpoch {
        /// The leader epoch in the batch.
        said: LeaderEpoch,
        /// The expected leader epoch.
        known: LeaderEpoch,
    },
}
