//! Flushing and clean shutdown.

use std::path::PathBuf;
use std::sync::Arc;

use klamm_protocol::Offset;

use super::Log;
use super::roll::DeferredRoll;
use super::slice::{LogPosition, LogPrefix};
use crate::error::LogError;
use crate::names::Kind;
use crate::storage::{Dir, File};

/// A pending flush, which can run without a lock on the log.
#[derive(Debug)]
#[must_use = "nothing is durable before `flush`"]
pub struct Unflushed {
    files: Vec<(Arc<dyn File>, PathBuf)>,
    dir: Arc<dyn Dir>,
    result: Flushed,
}

/// A completed flush, to pass to [`Log::note_flushed`].
#[derive(Debug)]
pub struct Flushed {
    /// Set if this flush ran the postponed fsyncs of a segment roll. Such a flush skips the active
    /// segment, so the log is not yet durable up to `end`.
    roll: Option<DeferredRoll>,
    end: Offset,
    log: LogPrefix,
}

impl Unflushed {
    /// Fsyncs the files.
    pub fn flush(self) -> Result<Flushed, LogError> {
        for (file, path) in self.files {
            file.sync().map_err(LogError::io("flush", path))?;
        }
        if self.result.roll.is_some() {
            self.dir
                .sync()
                .map_err(LogError::io("flush", self.dir.path().to_owned()))?;
        }
        Ok(self.result)
    }
}

impl Log {
    /// Fsyncs all appended batches and returns the flushed offset.
    pub fn flush(&mut self) -> Result<Offset, LogError> {
        self.check()?;
        self.complete_rolls(self.end)?;
        let flushed = self.unflushed().and_then(Unflushed::flush);
        self.note_flushed(flushed)
    }

    /// Prepares a flush that runs without a lock on the log. Pass the result of
    /// [`Unflushed::flush`] to [`Log::note_flushed`].
    ///
    /// While [`Log::has_deferred_rolls`] is true, a flush works on the oldest unfinished segment
    /// roll instead of the active segment. Each roll takes two flushes: one fsyncs the previous
    /// segment, and the next fsyncs the directory.
    pub fn unflushed(&self) -> Result<Unflushed, LogError> {
        let roll = self.rolls.front().copied();
        let files = match roll {
            Some(roll) => roll.unsynced_files(self),
            None if self.flushed < self.end => vec![(self.active.segment.base, Kind::Log)],
            None => Vec::new(),
        };
        let open = |(base, kind)| {
            let file = self
                .files
                .file(base, kind)
                .map_err(self.files.error("open", base, kind))?;
            Ok((file, self.files.dir.file(&self.files.name(base, kind))))
        };
        Ok(Unflushed {
            files: files
                .into_iter()
                .map(open)
                .collect::<Result<_, LogError>>()?,
            dir: Arc::clone(&self.files.dir),
            result: Flushed {
                roll,
                end: self.end,
                log: self.truncations.part(LogPosition::END),
            },
        })
    }

    /// Records the result of a flush. An error marks the log as failed.
    pub fn note_flushed(&mut self, flushed: Result<Flushed, LogError>) -> Result<Offset, LogError> {
        let Flushed { roll, end, log } = self.or_failed(flushed)?;
        match roll {
            // The flush does not cover data written after a truncation.
            _ if log.is_truncated() => {}
            Some(roll) => {
                let advanced = self.advance_roll(roll);
                self.or_failed(advanced)?;
            }
            None => self.flushed = self.flushed.max(end),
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
        self.complete_rolls(self.end)?;
        self.flush_transaction_index()?;
        let finished = self.active.finish(&self.files, self.flushed >= self.end);
        self.or_failed(finished)?;
        self.flushed = self.end;
        Ok(self.end)
    }
}
