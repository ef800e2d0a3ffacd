//! Iteration over batches of any format.

use core::iter::FusedIterator;

use bytes::Bytes;

use super::batch::RecordBatch;
use super::legacy::{self, LegacyBatch};
use super::record::Records;
use super::{BatchHeader, Compression, DecompressLimit, RecordsError};
use crate::Offset;

/// The byte position just past a batch's magic byte. This position is the same in every record
/// format.
const MAGIC_END: usize = 17;

/// An iterator over the record batches in a message's `records` field or in a log segment.
///
/// A Fetch response may end with a partial batch. Iteration then stops without an error, and
/// [`Batches::incomplete_tail`] describes the remainder. Iteration also stops after the first
/// error, because the next batch boundary is unknown.
#[derive(Clone, Debug)]
pub struct Batches {
    bytes: Bytes,
    position: usize,
    tail: Option<IncompleteTail>,
    failed: bool,
}

impl Batches {
    /// Creates an iterator over the record batches in `records`.
    pub fn new(records: Bytes) -> Self {
        Self {
            bytes: records,
            position: 0,
            tail: None,
            failed: false,
        }
    }

    /// The byte position of the next batch.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The trailing partial batch, once iteration has reached it.
    pub fn incomplete_tail(&self) -> Option<IncompleteTail> {
        self.tail
    }

    fn read(&mut self) -> Result<Option<Batch>, RecordsError> {
        let rest = &self.bytes[self.position..];
        if rest.is_empty() || self.tail.is_some() {
            return Ok(None);
        }
        let Frame { magic, whole } = frame(rest, self.position)?;
        let len = match whole {
            Some(len) if len <= rest.len() => len,
            needed => {
                let tail = IncompleteTail {
                    position: self.position,
                    len: rest.len(),
                    needed,
                };
                self.tail = Some(tail);
                return Ok(None);
            }
        };
        let bytes = self.bytes.slice(self.position..self.position + len);
        self.position += len;
        Ok(Some(if magic == 2 {
            Batch::V2(RecordBatch::new(bytes))
        } else {
            Batch::Legacy(LegacyBatch::new(bytes))
        }))
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let item = self.read().transpose();
        self.failed = matches!(item, Some(Err(_)));
        item
    }
}

impl FusedIterator for Batches {}

/// A partial batch at the end of a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncompleteTail {
    /// The byte position at which the partial batch starts.
    pub position: usize,
    /// The number of bytes available.
    pub len: usize,
    /// The full batch size, if enough of the header is available.
    pub needed: Option<usize>,
}

/// A batch of any format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Batch {
    /// Magic 2: what every supported version of Kafka writes.
    V2(RecordBatch),
    /// Magic 0 or 1: a single message or a compressed wrapper message.
    Legacy(LegacyBatch),
}

impl Batch {
    /// The magic byte, which is the record format version: 0, 1 or 2.
    pub fn magic(&self) -> i8 {
        match self {
            Self::V2(_) => 2,
            Self::Legacy(batch) => batch.magic(),
        }
    }

    /// All bytes of the batch.
    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::V2(batch) => batch.bytes(),
            Self::Legacy(batch) => batch.bytes(),
        }
    }

    /// The offset of the batch's last record. Reading it never requires decompression. In contrast,
    /// the first offset of a compressed legacy batch does.
    pub fn last_offset(&self) -> Offset {
        match self {
            Self::V2(batch) => batch.header().last_offset(),
            Self::Legacy(batch) => batch.offset(),
        }
    }

    /// The largest timestamp in milliseconds, or [`NO_TIMESTAMP`](super::NO_TIMESTAMP).
    pub fn max_timestamp(&self) -> i64 {
        match self {
            Self::V2(batch) => batch.header().max_timestamp,
            Self::Legacy(batch) => batch.timestamp(),
        }
    }

    /// The compression type, or an error if its code is unknown.
    pub fn compression(&self) -> Result<Compression, RecordsError> {
        match self {
            Self::V2(batch) => batch.header().compression(),
            Self::Legacy(batch) => batch.compression(),
        }
    }

    /// Whether the records are control records, which clients do not see.
    pub fn is_control(&self) -> bool {
        matches!(self, Self::V2(batch) if batch.header().attributes.is_control())
    }

    /// Verifies the checksum.
    pub fn verify_crc(&self) -> Result<(), RecordsError> {
        match self {
            Self::V2(batch) => batch.verify_crc(),
            Self::Legacy(batch) => batch.verify_crc(),
        }
    }

    /// Returns the records, decompressing them if needed. Fails if the output would exceed `limit`.
    pub fn records(&self, limit: DecompressLimit) -> Result<Records, RecordsError> {
        match self {
            Self::V2(batch) => batch.records(limit),
            Self::Legacy(batch) => batch.records(limit),
        }
    }
}

/// A batch's magic and size.
pub(super) struct Frame {
    /// The batch's magic byte. The value is meaningless if `whole` is `None`.
    pub(super) magic: i8,
    /// The batch's total size in bytes, which is never less than the header size. `None` if the
    /// input is too short to determine it.
    pub(super) whole: Option<usize>,
}

/// Reads the length and magic of the batch at the start of `bytes`. `at` is the byte position to
/// report in errors.
pub(super) fn frame(bytes: &[u8], at: usize) -> Result<Frame, RecordsError> {
    let counts_from = BatchHeader::LENGTH_COUNTS_FROM;
    let unknown = Frame {
        magic: 0,
        whole: None,
    };
    let Some((_, [a, b, c, d])) = bytes.get(..counts_from).and_then(|b| b.split_last_chunk())
    else {
        return Ok(unknown);
    };
    let said = i32::from_be_bytes([*a, *b, *c, *d]);
    let check = |least: usize| match usize::try_from(said) {
        Ok(len) if len >= least => Ok(counts_from + len),
        _ => Err(RecordsError::BatchLength { at, said, least }),
    };
    check(legacy::V0_MIN_LEN)?;
    let Some(&magic) = bytes.get(MAGIC_END - 1) else {
        return Ok(unknown);
    };
    let whole = match magic {
        0 => check(legacy::V0_MIN_LEN)?,
        1 => check(legacy::V1_MIN_LEN)?,
        2 => check(BatchHeader::LEN - counts_from)?,
        _ => {
            return Err(RecordsError::Magic {
                at,
                magic: magic as i8,
            });
        }
    };
    Ok(Frame {
        magic: magic as i8,
        whole: Some(whole),
    })
}
