//! Log segments and index maintenance.

use std::fmt::Display;
use std::io;

use klamm_protocol::Offset;
use klamm_protocol::records::{BatchHeader, DecompressLimit, NO_TIMESTAMP};

use crate::error::{Damage, LogError};
use crate::files::LogFiles;
use crate::index::{Entry, Index};
use crate::names::Kind;
use crate::scan::{Found, Scanner, Step};

/// The read size for batch lookups, about one index interval.
pub(crate) const LOOKUP_WINDOW: usize = 4096;
/// The read size for full segment scans.
pub(crate) const SCAN_WINDOW: usize = 256 * 1024;
/// The decompression limit for batches read from the log. It is effectively unlimited, because the
/// leader already enforced the topic's limit on append.
pub(crate) const STORED_BATCH_LIMIT: DecompressLimit = DecompressLimit(i32::MAX as usize);

/// A segment's base offset and size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Segment {
    pub(crate) base: Offset,
    /// The total size of the batches in bytes.
    pub(crate) len: u64,
}

/// A segment's largest timestamp, and the last offset of the first batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Latest {
    pub(crate) timestamp: i64,
    pub(crate) offset: Offset,
}

/// A segment that is being appended to or scanned, with the state that builds its indexes.
#[derive(Debug)]
pub(crate) struct Active {
    pub(crate) segment: Segment,
    pub(crate) offsets: Index,
    pub(crate) times: Index,
    pub(crate) latest: Latest,
    /// The last offset of the most recently appended or scanned batch, if any.
    last_offset: Option<Offset>,
    /// The largest timestamp of the first batch.
    pub(crate) first_timestamp: Option<i64>,
    /// The Unix time of the first append in milliseconds, if known.
    pub(crate) created_ms: Option<i64>,
    /// The byte position that the last offset index entry points to; 0 if there is none.
    indexed: u64,
    interval: u64,
}

impl Active {
    /// A segment without batches; `interval` is `index.interval.bytes`.
    pub(crate) fn empty(base: Offset, interval: u64) -> Self {
        Self {
            segment: Segment { base, len: 0 },
            offsets: Index::empty(Kind::OffsetIndex, base),
            times: Index::empty(Kind::TimeIndex, base),
            latest: Latest {
                timestamp: NO_TIMESTAMP,
                offset: base,
            },
            last_offset: None,
            first_timestamp: None,
            created_ms: None,
            indexed: 0,
            interval,
        }
    }

    /// Creates the files of a new segment and fsyncs the directory.
    pub(crate) fn create(files: &LogFiles, base: Offset, interval: u64) -> Result<Self, LogError> {
        let active = Self::create_unsynced(files, base, interval)?;
        files.sync_dir()?;
        Ok(active)
    }

    /// Creates the files of a new segment.
    pub(crate) fn create_unsynced(
        files: &LogFiles,
        base: Offset,
        interval: u64,
    ) -> Result<Self, LogError> {
        for kind in [Kind::OffsetIndex, Kind::TimeIndex, Kind::Log] {
            files
                .empty(base, kind)
                .map_err(files.error("create", base, kind))?;
        }
        Ok(Self::empty(base, interval))
    }

    /// Loads a segment's indexes, or returns `None` if they are missing or invalid. The caller must
    /// then pass the last indexed batch, and every later batch, to [`Active::add`].
    pub(crate) fn load(
        files: &LogFiles,
        segment: Segment,
        interval: u64,
    ) -> io::Result<Option<Self>> {
        let base = segment.base;
        let Some(offsets) = Index::load(files, Kind::OffsetIndex, base)? else {
            return Ok(None);
        };
        let Some(times) = Index::load(files, Kind::TimeIndex, base)? else {
            return Ok(None);
        };
        let mut active = Self::empty(base, interval);
        active.indexed = offsets.last().map_or(0, |last| last.value as u64);
        if active.indexed >= segment.len.max(1) {
            return Ok(None);
        }
        active.segment.len = active.indexed;
        if let Some(last) = times.last() {
            active.latest = Latest {
                timestamp: last.key,
                offset: Offset(base.0 + i64::from(last.value)),
            };
        }
        active.offsets = offsets;
        active.times = times;
        Ok(Some(active))
    }

    /// Finishes loading a segment after `load` has read its indexes. Reads the first batch's
    /// timestamp, then scans from the last indexed batch to the end.
    pub(crate) fn read_rest(&mut self, files: &LogFiles, segment: Segment) -> Result<(), LogError> {
        let read = || LogError::io("read", segment.path(files));
        if let Step::Batch(first) = segment
            .scanner(files, 0, LOOKUP_WINDOW)?
            .step()
            .map_err(read())?
        {
            self.first_timestamp = Some(first.header.max_timestamp);
        }
        let mut rest = segment.scanner(files, self.end(), SCAN_WINDOW)?;
        loop {
            match rest.step().map_err(read())? {
                Step::Batch(found) => self.add(&found.header, found.len),
                Step::End => return Ok(()),
                Step::Bad(damage) => {
                    return Err(segment.bad(files, rest.position(), segment.base, damage));
                }
            }
        }
    }

    /// Updates the size and indexes after the caller has truncated the log file to `position`,
    /// which must be a batch boundary.
    pub(crate) fn truncate(&mut self, files: &LogFiles, position: u64) -> io::Result<()> {
        let before = |entry: Entry| entry.value >= 0 && (entry.value as u64) < position;
        self.offsets.retain_while(files, before)?;
        self.indexed = self.offsets.last().map_or(0, |last| last.value as u64);
        // Only offsets up to the last offset index entry are known to remain.
        let known = self.offsets.last().map_or(-1, |last| last.key);
        self.times
            .retain_while(files, |entry| i64::from(entry.value) <= known)?;
        let base = self.segment.base;
        self.latest = match self.times.last() {
            Some(last) => Latest {
                timestamp: last.key,
                offset: Offset(base.0 + i64::from(last.value)),
            },
            None => Latest {
                timestamp: NO_TIMESTAMP,
                offset: base,
            },
        };
        let segment = Segment {
            base,
            len: position,
        };
        self.segment.len = self.indexed;
        self.last_offset = None;
        if position == 0 {
            self.first_timestamp = None;
            self.created_ms = None;
        }
        let mut rest = segment
            .scanner(files, self.indexed, SCAN_WINDOW)
            .map_err(io::Error::other)?;
        while let Step::Batch(found) = rest.step()? {
            self.add(&found.header, found.len);
        }
        Ok(())
    }

    /// Sets `index.interval.bytes` for the batches added from now on.
    pub(crate) fn set_interval(&mut self, interval: u64) {
        self.interval = interval;
    }

    /// The byte position of the next append.
    pub(crate) fn end(&self) -> u64 {
        self.segment.len
    }

    /// The offset after the last batch.
    pub(crate) fn next_offset(&self) -> Offset {
        let after = |last: Offset| Offset(last.0 + 1);
        self.last_offset.map_or(self.segment.base, after)
    }

    /// Updates the size and indexes for an appended batch.
    pub(crate) fn add(&mut self, header: &BatchHeader, len: u64) {
        let position = self.segment.len;
        let last_offset = header.last_offset();
        if position == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        if header.max_timestamp > self.latest.timestamp {
            self.latest = Latest {
                timestamp: header.max_timestamp,
                offset: last_offset,
            };
        }
        if position - self.indexed > self.interval {
            self.offsets.push(Entry {
                key: self.relative(last_offset).into(),
                // A segment has at most 2^31 - 1 bytes.
                value: position as i32,
            });
            self.add_time();
            self.indexed = position;
        }
        self.segment.len += len;
        self.last_offset = Some(last_offset);
    }

    fn relative(&self, offset: Offset) -> i32 {
        // Batch validation has checked that every relative offset fits in 32 bits.
        (offset.0 - self.segment.base.0) as i32
    }

    /// Adds the largest timestamp to the time index, unless it is already there.
    fn add_time(&mut self) {
        let last = self.times.last().map_or(NO_TIMESTAMP, |last| last.key);
        if self.latest.timestamp > last {
            self.times.push(Entry {
                key: self.latest.timestamp,
                value: self.relative(self.latest.offset),
            });
        }
    }

    /// Whether the offset index or the time index has reached `max_bytes`. The time index counts as
    /// full one entry early, because closing the segment adds a final entry.
    pub(crate) fn indexes_are_full(&self, max_bytes: u64) -> bool {
        let is_full = |index: &Index, spare| {
            index.count() + spare >= (max_bytes / index.entry_len()).max(spare + 1)
        };
        is_full(&self.offsets, 0) || is_full(&self.times, 1)
    }

    /// Writes the buffered index entries if the buffer is full.
    pub(crate) fn store_if_full(&mut self, files: &LogFiles) -> Result<(), LogError> {
        self.offsets
            .store_if_full(files)
            .map_err(self.index_error(files, Kind::OffsetIndex))?;
        self.times
            .store_if_full(files)
            .map_err(self.index_error(files, Kind::TimeIndex))
    }

    /// Finalizes both indexes and replaces their files with the buffered entries.
    pub(crate) fn replace_indexes(&mut self, files: &LogFiles) -> Result<(), LogError> {
        self.add_time();
        self.offsets
            .replace(files)
            .map_err(self.index_error(files, Kind::OffsetIndex))?;
        self.times
            .replace(files)
            .map_err(self.index_error(files, Kind::TimeIndex))
    }

    /// Finalizes both indexes and writes their buffered entries, without an fsync.
    pub(crate) fn store_indexes(&mut self, files: &LogFiles) -> Result<(), LogError> {
        self.add_time();
        self.offsets
            .store(files)
            .map_err(self.index_error(files, Kind::OffsetIndex))?;
        self.times
            .store(files)
            .map_err(self.index_error(files, Kind::TimeIndex))
    }

    /// Finalizes and fsyncs the indexes, and fsyncs the batches unless `is_flushed`.
    pub(crate) fn finish(&mut self, files: &LogFiles, is_flushed: bool) -> Result<(), LogError> {
        if !is_flushed {
            self.sync(files)?;
        }
        self.add_time();
        self.offsets
            .sync(files)
            .map_err(self.index_error(files, Kind::OffsetIndex))?;
        self.times
            .sync(files)
            .map_err(self.index_error(files, Kind::TimeIndex))
    }

    fn index_error(&self, files: &LogFiles, kind: Kind) -> impl FnOnce(io::Error) -> LogError {
        LogError::io("write", files.dir.file(&kind.name(self.segment.base)))
    }

    /// Makes the batches durable.
    pub(crate) fn sync(&self, files: &LogFiles) -> Result<(), LogError> {
        files.sync(self.segment.base, Kind::Log)
    }
}

impl Segment {
    pub(crate) fn scanner(
        &self,
        files: &LogFiles,
        position: u64,
        window: usize,
    ) -> Result<Scanner, LogError> {
        let file = files.file(self.base, Kind::Log);
        let file = file.map_err(LogError::io("open", self.path(files)))?;
        Ok(Scanner::new(file, position, self.len, window))
    }

    pub(crate) fn path(&self, files: &LogFiles) -> std::path::PathBuf {
        files.dir.file(&files.name(self.base, Kind::Log))
    }

    /// Finds the first batch whose last offset is at least `offset`. The scan starts at `hint`, a
    /// byte position from the offset index. Returns `Ok(Err(_))` if `hint` is invalid.
    pub(crate) fn find(
        &self,
        files: &LogFiles,
        hint: u64,
        offset: Offset,
    ) -> Result<Result<Option<Found>, InvalidIndexEntry>, LogError> {
        if hint >= self.len && hint > 0 {
            return Ok(Err(InvalidIndexEntry));
        }
        let mut scanner = self.scanner(files, hint, LOOKUP_WINDOW)?;
        let mut is_hint = hint > 0;
        loop {
            let position = scanner.position();
            match scanner
                .step()
                .map_err(LogError::io("read", self.path(files)))?
            {
                Step::Bad(_) if is_hint => return Ok(Err(InvalidIndexEntry)),
                Step::Batch(found) if is_hint && found.header.base_offset > offset => {
                    return Ok(Err(InvalidIndexEntry));
                }
                Step::Batch(found) if found.header.last_offset() >= offset => {
                    return Ok(Ok(Some(found)));
                }
                Step::Batch(_) => is_hint = false,
                Step::End => return Ok(Ok(None)),
                Step::Bad(damage) => return Err(self.bad(files, position, offset, damage)),
            }
        }
    }

    /// The error for a stored batch whose records cannot be decoded.
    pub(crate) fn unreadable(
        &self,
        files: &LogFiles,
        offset: Offset,
        error: &dyn Display,
    ) -> LogError {
        LogError::Unreadable {
            file: self.path(files),
            problem: format!("invalid batch at offset {offset}: {error}"),
        }
    }

    /// The error for a batch that became corrupt after it was written or recovered.
    pub(crate) fn bad(
        &self,
        files: &LogFiles,
        position: u64,
        offset: Offset,
        damage: Damage,
    ) -> LogError {
        LogError::Corrupt {
            file: self.path(files),
            position,
            offset,
            damage,
            after: crate::error::After::Flushed(offset),
        }
    }
}

/// The error for a wrong offset index entry. Either no batch starts at the entry's position, or the
/// batch there starts after the requested offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InvalidIndexEntry;
