//! Segment ranges that can be read without locking the log.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use klamm_protocol::Offset;

use crate::error::{After, Damage, LogError};
use crate::scan::{Scanner, Step};
use crate::segment::LOOKUP_WINDOW;
use crate::storage::File;

/// A byte range of a segment file, which can be read or sent without locking the log.
#[derive(Clone, Debug)]
pub struct Slice {
    pub(super) file: Option<Arc<dyn File>>,
    pub(super) path: PathBuf,
    pub(super) position: u64,
    pub(super) len: usize,
    /// The base offset of the first batch.
    pub(super) base_offset: Offset,
    /// Detects a later truncation of the slice.
    pub(super) part: LogPrefix,
}

/// A log position: a segment and a byte position in its file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogPosition {
    pub(super) base: Offset,
    pub(super) position: u64,
}

impl LogPosition {
    /// A position after all others.
    pub(super) const END: Self = Self {
        base: Offset(i64::MAX),
        position: 0,
    };
}

/// A linked list of the log truncations that happen after this handle was created. Readers use it
/// to detect that their bytes may have been removed or overwritten.
///
/// Each truncation links to the next, so any thread that holds a list node sees later truncations
/// without locking. Unreferenced nodes are freed.
#[derive(Clone, Debug, Default)]
pub(super) struct Truncations(Arc<OnceLock<Truncation>>);

#[derive(Debug)]
struct Truncation {
    at: LogPosition,
    later: Truncations,
}

impl Truncations {
    /// Records a truncation. Call this before truncating the file.
    pub(super) fn note(&mut self, at: LogPosition) {
        let later = Self::default();
        let cut = Truncation {
            at,
            later: later.clone(),
        };
        let noted = self.0.set(cut);
        noted.expect("only the newest, still unset node of the truncation list is written");
        *self = later;
    }

    /// Returns a handle that detects whether the log is later truncated before `end`.
    pub(super) fn part(&self, end: LogPosition) -> LogPrefix {
        LogPrefix {
            end,
            truncations: self.clone(),
        }
    }
}

/// A handle to the part of a log before a given position. It detects whether a later truncation
/// removes any of that part.
#[derive(Clone, Debug)]
pub(super) struct LogPrefix {
    end: LogPosition,
    truncations: Truncations,
}

impl LogPrefix {
    /// Whether the log has been truncated before `end` since this handle was created.
    pub(super) fn is_truncated(&self) -> bool {
        let mut truncations = &self.truncations;
        while let Some(cut) = truncations.0.get() {
            if cut.at < self.end {
                return true;
            }
            truncations = &cut.later;
        }
        false
    }
}

impl Slice {
    pub(super) fn empty(dir: &Path, part: LogPrefix) -> Self {
        Self {
            file: None,
            path: dir.to_owned(),
            position: 0,
            len: 0,
            base_offset: Offset(0),
            part,
        }
    }

    /// The slice size in bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the slice is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether any complete batch in the slice belongs to a transaction.
    ///
    /// This reads the batch headers, and like [`Slice::read`] fails if the slice has been truncated.
    pub fn has_transactional_batch(&self) -> Result<bool, LogError> {
        let Some(file) = &self.file else {
            return Ok(false);
        };
        let read_error = |error| LogError::io("read", self.path.clone())(error);
        let end = self.position + self.len as u64;
        let mut scanner = Scanner::new(Arc::clone(file), self.position, end, LOOKUP_WINDOW);
        let mut offset = self.base_offset;
        loop {
            match scanner.step().map_err(read_error)? {
                _ if self.part.is_truncated() => {
                    return Err(read_error(io::ErrorKind::UnexpectedEof.into()));
                }
                Step::Batch(found) if found.header.attributes.is_transactional() => {
                    return Ok(true);
                }
                Step::Batch(found) => {
                    offset = Offset(found.header.last_offset().0.saturating_add(1))
                }
                Step::End | Step::Bad(Damage::Incomplete { .. }) => return Ok(false),
                Step::Bad(damage) => {
                    return Err(LogError::Corrupt {
                        file: self.path.clone(),
                        position: scanner.position(),
                        offset,
                        damage,
                        after: After::Flushed(offset),
                    });
                }
            }
        }
    }

    /// Whether [`Slice::send`] is supported.
    pub fn can_send(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.can_send())
    }

    /// Sends the slice from byte `from` to a socket with `sendfile`, and returns the number of
    /// bytes sent. Returns 0 if the slice has been truncated, in which case bytes sent earlier may
    /// be invalid too. Use [`Slice::read`] to distinguish a file error from a socket error.
    ///
    /// Deleting the segment does not invalidate the slice.
    pub fn send(&self, socket: BorrowedFd<'_>, from: usize) -> io::Result<usize> {
        let left = self.len.saturating_sub(from);
        let (Some(file), false) = (&self.file, self.part.is_truncated()) else {
            return Ok(0);
        };
        let sent = file.send_at(socket, left, self.position + from as u64)?;
        // The log may have been truncated and overwritten during the send.
        Ok(if self.part.is_truncated() { 0 } else { sent })
    }

    /// Reads at most `max` bytes, starting at byte `from` of the slice.
    pub fn read(&self, from: usize, max: usize) -> Result<Bytes, LogError> {
        let len = self.len.saturating_sub(from).min(max);
        let mut bytes = Vec::new();
        if let Some(file) = &self.file {
            let read = file.read_full(&mut bytes, len, self.position + from as u64);
            let error = LogError::io("read", self.path.clone());
            match read {
                Ok(read) if read == len && !self.part.is_truncated() => {}
                // The slice has been truncated from the log.
                Ok(_) => return Err(error(io::ErrorKind::UnexpectedEof.into())),
                Err(e) => return Err(error(e)),
            }
        }
        Ok(bytes.into())
    }

    /// Reads the whole slice into memory.
    pub fn bytes(&self) -> Result<Bytes, LogError> {
        self.read(0, self.len)
    }
}
