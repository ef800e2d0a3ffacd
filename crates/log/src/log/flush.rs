//! Flushing and clean shutdown.

use std::path::PathBuf;
use std::sync::Arc;

use klamm_protocol::Offset;

use super::Log;
use super::slice::{LogPosition, LogPrefix};
use crate::error::LogError;
use crate::names::Kind;
use crate::storage::File;

/// A pending flush, which can run without a lock on the log.
#[derive(Debug)]
#[must_use = "nothing is durable before `flush`"]
pub struct Unflushed {
    file: Option<Arc<dyn File>>,
    path: PathBuf,
    end: Offset,
    log: LogPrefix,
}

/// A completed flush, to pass to [`Log::note_flushed`].
#[derive(Debug)]
pub struct Flushed {
    end: Offset,
    log: LogPrefix,
}

impl Unflushed {
    /// Fsyncs the segment file.
    pub fn flush(self) -> Result<Flushed, LogError> {
        if let Some(file) = self.file {
            file.sync().map_err(LogError::io("flush", self.path))?;
        }
        let Self { end, log, .. } = self;
        Ok(Flushed { end, log })
    }
}

impl Log {
    /// Fsyncs all appended batches and returns the flushed offset.
    pub fn flush(&mut self) -> Result<Offset, LogError> {
        self.check()?;
        let flushed = self.unflushed().and_then(Unflushed::flush);
        self.note_flushed(flushed)
    }

    /// Prepares a flush that runs without a lock on the log. Pass the result of
    /// [`Unflushed::flush`] to [`Log::note_flushed`].
    pub fn unflushed(&self) -> Result<Unflushed, LogError> {
        let segment = self.active.segment;
        let path = segment.path(&self.files);
        // Closed segments are always flushed already.
        let file = match self.flushed < self.end {
            true => {
                let file = self.files.file(segment.base, Kind::Log);
                let error = LogError::io("open", segment.path(&self.files));
                Some(file.map_err(error)?)
            }
            false => None,
        };
        Ok(Unflushed {
            file,
            path,
            end: self.end,
            log: self.truncations.part(LogPosition::END),
        })
    }

    /// Records the result of a flush. An error marks the log as failed.
    pub fn note_flushed(&mut self, flushed: Result<Flushed, LogError>) -> Result<Offset, LogError> {
        let Flushed { end, log } = self.or_failed(flushed)?;
        // The flush does not cover data written after a truncation.
        if !log.is_truncated() {
            self.flushed = self.flushed.max(end);
        }
        Ok(self.flushed)
    }

    /// Flushes the log and finalizes its indexes. Required for a clean shutdown.
    pub fn close(mut self) -> Result<Offset, LogError> {
        self.finish()
    }

    /// Like [`Log::close`], for a log that still has readers. The caller must not append
    /// afterwards.
    pub fn finish(&mut self) -> Result<Offset, LogError> {
        self.check()?;
        let finished = self.active.finish(&self.files, self.flushed >= self.end);
        self.or_failed(finished)?;
        self.flushed = self.end;
        Ok(self.end)
    }
}
