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

/// A range of a segment's file.
#[derive(Clone, Debug)]
pub struct Slice {
    pub(super) file: Option<Arc<dyn File>>,
    pub(super) path: PathBuf,
    pub(super) position: u64,
    pub(super) len: usize,
    /// The base offset of the first batch.
    pub(super) base_offset: Offset,
    /// False if the log knows, without reading them, that none of the batches is transactional.
    pub(super) may_be_transactional: bool,
    /// The log up to its end.
    pub(super) part: Part,
}

/// A place in a log: a segment, and a byte of its file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) base: Offset,
    pub(super) position: u64,
}

impl Place {
    /// Behind everything.
    pub(super) const END: Self = Self {
        base: Offset(i64::MAX),
        position: 0,
    };
}

/// Where a log is cut from now on: what was behind a cut may not be there any more, or be something
/// else.
///
/// Each cut has the next ones behind it, so that whoever remembers a moment finds those that came
/// later, on any thread and without a lock. Nothing is kept that nobody remembers.
#[derive(Clone, Debug, Default)]
pub(super) struct Cuts(Arc<OnceLock<Cut>>);

#[derive(Debug)]
struct Cut {
    at: Place,
    later: Cuts,
}

impl Cuts {
    /// Takes note of a cut, before it is made.
    pub(super) fn note(&mut self, at: Place) {
        let later = Self::default();
        let cut = Cut {
            at,
            later: later.clone(),
        };
        let noted = self.0.set(cut);
        noted.expect("only the log notes cuts, and goes on behind each");
        *self = later;
    }

    /// What is before `end`, as it is now.
    pub(super) fn part(&self, end: Place) -> Part {
        Part {
            end,
            cuts: self.clone(),
        }
    }
}

/// The part of a log that is before a place, at a time.
#[derive(Clone, Debug)]
pub(super) struct Part {
    end: Place,
    cuts: Cuts,
}

impl Part {
    /// Whether something of it was cut off since.
    pub(super) fn is_cut(&self) -> bool {
        let mut cuts = &self.cuts;
        while let Some(cut) = cuts.0.get() {
            if cut.at < self.end {
                return true;
            }
            cuts = &cut.later;
        }
        false
    }
}

impl Slice {
    pub(super) fn empty(dir: &Path, part: Part) -> Self {
        Self {
            file: None,
            path: dir.to_owned(),
            position: 0,
            len: 0,
            base_offset: Offset(0),
            may_be_transactional: false,
            part,
        }
    }

    /// How many bytes there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether any complete batch in the slice belongs to a transaction.
    ///
    /// This needs no I/O for batches appended since the log was opened and since its last
    /// transactional batch. Otherwise it reads the batch headers, and like [`Slice::read`] fails
    /// if the slice has been truncated.
    pub fn has_transactional_batch(&self) -> Result<bool, LogError> {
        let (Some(file), true) = (&self.file, self.may_be_transactional) else {
            return Ok(false);
        };
        let read_error = |error| LogError::io("read", self.path.clone())(error);
        let end = self.position + self.len as u64;
        let mut scanner = Scanner::new(Arc::clone(file), self.position, end, LOOKUP_WINDOW);
        let mut offset = self.base_offset;
        loop {
            match scanner.step().map_err(read_error)? {
                _ if self.part.is_cut() => {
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

    /// Whether [`Slice::send`] can be tried.
    pub fn can_send(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.can_send())
    }

    /// Has the system send bytes to a socket, from the one at `from` on: how many. None where they are
    /// not there any more, since the log was truncated before their end: what was sent before is not to
    /// be trusted either then. An error may be the socket's or the file's: [`Slice::read`] tells which.
    ///
    /// A file that was deleted since is there still.
    pub fn send(&self, socket: BorrowedFd<'_>, from: usize) -> io::Result<usize> {
        let left = self.len.saturating_sub(from);
        let (Some(file), false) = (&self.file, self.part.is_cut()) else {
            return Ok(0);
        };
        let sent = file.send_at(socket, left, self.position + from as u64)?;
        // The log may have been written anew behind a cut.
        Ok(if self.part.is_cut() { 0 } else { sent })
    }

    /// Reads at most `max` bytes, from the one at `from` on.
    pub fn read(&self, from: usize, max: usize) -> Result<Bytes, LogError> {
        let len = self.len.saturating_sub(from).min(max);
        let mut bytes = Vec::new();
        if let Some(file) = &self.file {
            let read = file.read_full(&mut bytes, len, self.position + from as u64);
            let error = LogError::io("read", self.path.clone());
            match read {
                Ok(read) if read == len && !self.part.is_cut() => {}
                // It was truncated since: what was there is not a part of the log any more.
                Ok(_) => return Err(error(io::ErrorKind::UnexpectedEof.into())),
                Err(e) => return Err(error(e)),
            }
        }
        Ok(bytes.into())
    }

    /// Reads the bytes.
    pub fn bytes(&self) -> Result<Bytes, LogError> {
        self.read(0, self.len)
    }
}
