//! Segment rolls.
//!
//! A `.log` file must not appear before the previous segment is durable: after a power failure,
//! recovery could not distinguish a lost tail from an offset gap left by compaction. A roll therefore
//! either fsyncs first, or is deferred and creates the new segment as `.log.pending`. Flushes
//! complete a deferred roll in two steps, whose fsyncs need no lock on the log:
//!
//! 1. Fsync the previous segment and its indexes, then rename the new segment.
//! 2. Fsync the directory, then advance the flushed offset.
//!
//! Recovery keeps a pending segment only if the log before it ends exactly at its base offset.

use klamm_protocol::Offset;

use super::{Log, Unflushed};
use crate::error::LogError;
use crate::names::Kind;
use crate::segment::Active;

/// The maximum number of segment rolls with outstanding fsyncs. At this limit, an append that rolls
/// a segment blocks until the oldest roll is fsynced.
const MAX_DEFERRED_ROLLS: usize = 64;

/// A segment roll whose fsyncs are outstanding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeferredRoll {
    /// The base offset of the previous segment.
    previous: Offset,
    /// The base offset of the new segment.
    pub(super) base: Offset,
    /// Whether a producer snapshot at offset `base` must be fsynced and renamed with this roll.
    pub(super) has_snapshot: bool,
    /// Whether the previous segment has been fsynced and the new one renamed from `.log.pending` to
    /// `.log`. Only the directory fsync then remains.
    pub(super) is_renamed: bool,
}

impl DeferredRoll {
    /// The files that this roll still has to fsync. Empty if only the directory fsync remains.
    pub(super) fn unsynced_files(self, log: &Log) -> Vec<(Offset, Kind)> {
        if self.is_renamed {
            return Vec::new();
        }
        let segment = [Kind::Log, Kind::OffsetIndex, Kind::TimeIndex];
        let transaction_indexes = log.transactions.dirty_before(self.base);
        segment
            .into_iter()
            .map(|kind| (self.previous, kind))
            .chain(transaction_indexes.map(|base| (base, Kind::TransactionIndex)))
            .chain(
                self.has_snapshot
                    .then_some((self.base, Kind::ProducerSnapshot)),
            )
            .collect()
    }
}

impl Log {
    /// Lets appends roll segments without an fsync. The caller must then flush in the background,
    /// with [`Log::unflushed`], for as long as [`Log::has_deferred_rolls`] is true.
    pub fn defer_rolls(&mut self) {
        self.defers_rolls = true;
    }

    /// Whether a segment roll is waiting for a flush.
    pub fn has_deferred_rolls(&self) -> bool {
        !self.rolls.is_empty()
    }

    /// Rolls a new segment, unless the active one is empty. Rolling flushes the log.
    pub fn roll(&mut self) -> Result<(), LogError> {
        self.check()?;
        if self.active.end() == 0 {
            return Ok(());
        }
        self.roll_at(self.end)
    }

    /// Flushes the log and continues in a new segment at `base`, at or after the log end offset.
    pub(super) fn roll_at(&mut self, base: Offset) -> Result<(), LogError> {
        self.finish()?;
        let created = Active::create(&self.files, base, self.options.index_interval_bytes.into());
        self.replace_active(created)?;
        self.end = base;
        self.flushed = base;
        Ok(())
    }

    /// Rolls a new segment at the log end offset. If `defer_rolls` was called, the roll's fsyncs
    /// are left to a later flush.
    pub(super) fn roll_for_append(&mut self) -> Result<(), LogError> {
        let (previous, base) = (self.active.segment.base, self.end);
        if !self.defers_rolls {
            return self.roll_at(base);
        }
        if self.rolls.len() >= MAX_DEFERRED_ROLLS {
            self.complete_rolls(self.rolls[0].base)?;
        }
        self.files.set_pending(base, Kind::Log);
        let interval = self.options.index_interval_bytes.into();
        let created = self
            .active
            .store_indexes(&self.files)
            .and_then(|()| Active::create_unsynced(&self.files, base, interval));
        self.replace_active(created)?;
        self.rolls.push_back(DeferredRoll {
            previous,
            base,
            has_snapshot: false,
            is_renamed: false,
        });
        Ok(())
    }

    fn replace_active(&mut self, created: Result<Active, LogError>) -> Result<(), LogError> {
        let closed = self.active.segment;
        self.active = self.or_failed(created)?;
        self.closed.push(closed);
        Ok(())
    }

    /// Blocks until the deferred segment rolls at or before `offset` are fsynced and complete.
    pub(super) fn complete_rolls(&mut self, offset: Offset) -> Result<(), LogError> {
        while self.rolls.front().is_some_and(|roll| roll.base <= offset) {
            let flushed = self.unflushed().and_then(Unflushed::flush);
            self.note_flushed(flushed)?;
        }
        Ok(())
    }

    /// Moves a deferred segment roll to its next step after a flush. A roll takes two flushes.
    /// After the first, this method renames the `.pending` files. After the second, it advances the
    /// flushed offset. Does nothing if a concurrent flush has already completed the same step.
    pub(super) fn advance_roll(&mut self, synced: DeferredRoll) -> Result<(), LogError> {
        self.check()?;
        let Some(roll) = self.rolls.front_mut().filter(|roll| **roll == synced) else {
            return Ok(());
        };
        if roll.is_renamed {
            self.flushed = self.flushed.max(roll.base);
            self.rolls.pop_front();
            return Ok(());
        }
        self.transactions.mark_synced_before(roll.base);
        self.files.publish(roll.base, Kind::Log)?;
        if roll.has_snapshot {
            self.files.publish(roll.base, Kind::ProducerSnapshot)?;
        }
        roll.is_renamed = true;
        Ok(())
    }
}
