//! Sequential reading and validation of batches.

use std::io;
use std::sync::Arc;

use klamm_protocol::records::{BatchHeader, Batches};
use klamm_protocol::{LeaderEpoch, Offset};

use crate::error::Damage;
use crate::storage::File;

/// The position of the first byte counted by a batch's length field.
const LENGTH_COUNTS_FROM: u64 = 12;
/// The position of the first byte covered by a batch's CRC.
const CRC_COVERS_FROM: u64 = 21;
/// The position of the magic byte.
const MAGIC_AT: usize = 16;
/// The smallest length field of a message in format v0 or v1.
const MIN_LEGACY_LENGTH: i64 = 14;
/// The maximum size of a v0 or v1 message whose CRC the scanner verifies. Equals the default of
/// `socket.request.max.bytes`.
const MAX_LEGACY_BYTES: usize = 100 * 1024 * 1024;

/// A batch in a segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    /// The byte position of the batch.
    pub(crate) position: u64,
    /// The batch size in bytes.
    pub(crate) len: u64,
    pub(crate) header: BatchHeader,
}

impl Found {
    /// The byte position just after this batch.
    pub(crate) fn end(&self) -> u64 {
        self.position + self.len
    }
}

/// The result of reading the next batch of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Batch(Found),
    End,
    Bad(Damage),
}

/// Validation rules for batch headers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// The segment's base offset. No offset in the segment may exceed it by more than 2^31 - 1.
    pub(crate) base: Offset,
    /// Whether offset gaps are forbidden, as in a log that is never compacted.
    pub(crate) contiguous: bool,
}

impl Rules {
    /// Validates a batch header against the preceding offset and leader epoch.
    pub(crate) fn check(
        &self,
        header: &BatchHeader,
        next: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), Damage> {
        let said = header.base_offset;
        if said < next || self.contiguous && said != next {
            return Err(Damage::BaseOffset {
                said,
                expected: next,
            });
        }
        let last = header.last_offset();
        let in_reach = last.0.checked_sub(self.base.0);
        let in_reach = in_reach.is_some_and(|delta| i32::try_from(delta).is_ok_and(|it| it >= 0));
        if header.last_offset_delta < 0 || last.0 == i64::MAX || !in_reach {
            return Err(Damage::LastOffset(last));
        }
        if header.partition_leader_epoch < epoch {
            return Err(Damage::Epoch {
                said: header.partition_leader_epoch,
                previous: epoch,
            });
        }
        Ok(())
    }
}

/// Iterates over a segment's batches. The read buffer stays bounded even if a batch is huge or has
/// a corrupt length field.
#[derive(Debug)]
pub(crate) struct Scanner {
    file: Arc<dyn File>,
    end: u64,
    position: u64,
    buf: Vec<u8>,
    buf_at: u64,
    window: usize,
}

impl Scanner {
    /// Creates a scanner over the bytes `position..end` that reads about `window` bytes at a time.
    pub(crate) fn new(file: Arc<dyn File>, position: u64, end: u64, window: usize) -> Self {
        Self {
            file,
            end,
            position,
            buf: Vec::new(),
            buf_at: 0,
            window: window.max(BatchHeader::LEN),
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    pub(crate) fn seek(&mut self, position: u64) {
        self.position = position;
    }

    /// Reads the next batch header and advances past the batch without reading its records.
    pub(crate) fn step(&mut self) -> io::Result<Step> {
        let at = self.position;
        let there = self.end - at;
        if there == 0 {
            return Ok(Step::End);
        }
        let bytes = self.bytes(at, BatchHeader::LEN)?;
        // Report an invalid length or magic in preference to an incomplete batch.
        if let Some(length) = bytes.get(8..12) {
            let length =
                i32::from_be_bytes(length.try_into().expect("the length field is 4 bytes"));
            let min = match bytes.get(MAGIC_AT) {
                Some(0 | 1) => MIN_LEGACY_LENGTH,
                _ => BatchHeader::LEN as i64 - LENGTH_COUNTS_FROM as i64,
            };
            if i64::from(length) < min {
                return Ok(Step::Bad(Damage::Length(length)));
            }
        }
        if let Some(&magic) = bytes.get(MAGIC_AT).filter(|&&magic| magic != 2) {
            return Ok(Step::Bad(Damage::Magic(magic as i8)));
        }
        let Some(header) = bytes.first_chunk() else {
            return Ok(Step::Bad(Damage::Incomplete { there }));
        };
        let header = BatchHeader::from_bytes(header);
        let len = LENGTH_COUNTS_FROM + header.batch_length as u64;
        if len > there {
            return Ok(Step::Bad(Damage::Incomplete { there }));
        }
        self.position = at + len;
        Ok(Step::Batch(Found {
            position: at,
            len,
            header,
        }))
    }

    /// Like [`Scanner::step`], but also verifies the CRC.
    pub(crate) fn step_verified(&mut self) -> io::Result<Step> {
        let step = self.step()?;
        let Step::Batch(found) = step else {
            return Ok(step);
        };
        let mut computed = 0;
        let mut at = found.position + CRC_COVERS_FROM;
        while at < found.end() {
            let left = usize::try_from(found.end() - at).unwrap_or(usize::MAX);
            let bytes = self.bytes(at, left.min(self.window))?;
            if bytes.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            computed = crc32c::crc32c_append(computed, bytes);
            at += bytes.len() as u64;
        }
        let said = found.header.crc;
        if said != computed {
            self.position = found.position;
            return Ok(Step::Bad(Damage::Crc { said, computed }));
        }
        Ok(Step::Batch(found))
    }

    /// Advances past a complete message in format v0 or v1 with a valid CRC. Returns `false` if the
    /// scanner is not at such a message.
    pub(crate) fn skip_legacy_message(&mut self) -> io::Result<bool> {
        let prefix = self.bytes(self.position, LENGTH_COUNTS_FROM as usize)?;
        let length = prefix.last_chunk().copied().map_or(0, u32::from_be_bytes);
        let len = (length as usize).min(MAX_LEGACY_BYTES) + LENGTH_COUNTS_FROM as usize;
        let bytes = self.bytes(self.position, len)?.to_vec();
        let first = Batches::new(bytes.into()).next();
        let is_valid =
            matches!(first, Some(Ok(batch)) if batch.magic() < 2 && batch.verify_crc().is_ok());
        if is_valid {
            self.position += len as u64;
        }
        Ok(is_valid)
    }

    /// Reads `len` bytes at a position, or fewer at the end of the range.
    pub(crate) fn bytes(&mut self, at: u64, len: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.end.saturating_sub(at)).unwrap_or(usize::MAX);
        let len = len.min(left);
        let buffered = self.buf_at..self.buf_at + self.buf.len() as u64;
        let is_there = buffered.contains(&at) && at + len as u64 <= buffered.end;
        if !is_there && len > 0 {
            self.buf.clear();
            self.buf_at = at;
            let window = self.window.max(len).min(left);
            self.file.read_full(&mut self.buf, window, at)?;
        }
        let start = usize::try_from(at - self.buf_at.min(at)).unwrap_or(usize::MAX);
        let bytes = self.buf.get(start..).unwrap_or_default();
        Ok(&bytes[..len.min(bytes.len())])
    }
}
