//! Per-partition position tracking.

use klamm_protocol::{LeaderEpoch, Offset};
use tokio::time::Instant;

use super::options::{OffsetReset, SeekTo};
use crate::leaders::Leadership;

/// The consumer's position in a partition.
#[derive(Clone, Debug)]
pub(super) struct Position {
    at: At,
    /// The leader epoch of the last consumed batch, if any.
    last_epoch: Option<LeaderEpoch>,
    /// The leader epoch in which the position was last checked for log truncation.
    validated_epoch: Option<LeaderEpoch>,
    not_before: Option<Instant>,
    /// A number that changes with every seek, so that responses to requests sent before the seek
    /// can be ignored.
    pub(super) seek: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum At {
    Offset(Offset),
    /// The offset must be resolved with ListOffsets.
    Sought(SeekTo),
    /// The partition is not fetched until the application calls `seek`.
    Stopped,
}

impl Position {
    pub(super) fn begin(reset: OffsetReset, seek: u64) -> Self {
        let mut position = Self::sought(SeekTo::End, seek);
        position.reset(reset);
        position
    }

    pub(super) fn sought(to: SeekTo, seek: u64) -> Self {
        let at = match to {
            SeekTo::Offset(offset) => At::Offset(offset),
            to => At::Sought(to),
        };
        Self {
            at,
            last_epoch: None,
            validated_epoch: None,
            not_before: None,
            seek,
        }
    }

    /// Applies the offset reset policy.
    pub(super) fn reset(&mut self, reset: OffsetReset) {
        self.at = match reset {
            OffsetReset::Earliest => At::Sought(SeekTo::Beginning),
            OffsetReset::Latest => At::Sought(SeekTo::End),
            OffsetReset::None => At::Stopped,
        };
        self.last_epoch = None;
    }

    pub(super) fn stop(&mut self) {
        self.at = At::Stopped;
    }

    /// Moves to `offset`. `after` is the leader epoch of the last consumed batch, if any.
    pub(super) fn advance_to(&mut self, offset: Offset, after: Option<LeaderEpoch>) {
        self.at = At::Offset(offset);
        self.last_epoch = after.or(self.last_epoch);
    }

    pub(super) fn offset(&self) -> Option<Offset> {
        match self.at {
            At::Offset(offset) => Some(offset),
            _ => None,
        }
    }

    pub(super) fn pending_seek(&self) -> Option<SeekTo> {
        match self.at {
            At::Sought(to) => Some(to),
            _ => None,
        }
    }

    /// Decides whether the consumer must check for log truncation before it fetches (KIP-320). If
    /// so, returns the epoch to check: the leader epoch of the last consumed batch.
    pub(super) fn epoch_to_validate(&self, leadership: Leadership) -> Option<LeaderEpoch> {
        self.offset()?;
        let is_known = leadership.epoch.is_none() || self.validated_epoch == leadership.epoch;
        self.last_epoch.filter(|_| !is_known)
    }

    /// Records that the position was checked for log truncation in this leader epoch.
    pub(super) fn mark_validated(&mut self, epoch: Option<LeaderEpoch>) {
        self.validated_epoch = epoch;
    }

    pub(super) fn wait_until(&mut self, at: Option<Instant>) {
        self.not_before = at;
    }

    pub(super) fn not_before(&self) -> Option<Instant> {
        self.not_before
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.not_before.is_none_or(|at| at <= now)
    }
}
