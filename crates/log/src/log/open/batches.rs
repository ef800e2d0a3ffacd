//! Batch validation during log recovery.
//!
//! The CRC does not cover a batch's base offset and leader epoch. Apache Kafka trusts them; here
//! they are checked against the neighbouring batches, the leader epoch checkpoint and the recovery
//! point.

use klamm_protocol::Offset;
use klamm_protocol::records::BatchHeader;

use super::Opening;
use crate::error::{Damage, LogError};
use crate::scan::Step;
use crate::segment::{Active, SCAN_WINDOW, Segment};

/// The position where a segment's valid batches end, and the defect found there.
pub(super) struct End {
    pub(super) position: u64,
    pub(super) damage: Option<Damage>,
    /// The start of the offset gap just before the last valid batch, or `None` if there is no gap
    /// there.
    pub(super) after_gap: Option<Offset>,
}

impl Opening {
    /// Validates a segment's batches. If the first part of the segment is already indexed, `known`
    /// describes that part and the scan starts after it.
    ///
    /// `ended` is a former log end offset, such as the recovery point. A batch that skips over this
    /// offset is invalid, even in a log that allows offset gaps.
    pub(super) fn scan(
        &mut self,
        segment: Segment,
        known: Option<Active>,
        ended: Option<Offset>,
    ) -> Result<(Active, End), LogError> {
        let interval = self.options.index_interval_bytes.into();
        let mut rules = self.rules(segment);
        // The preceding batches were not read, so the expected first offset is unknown.
        let mut is_first = known.is_some();
        let mut active = known.unwrap_or_else(|| Active::empty(segment.base, interval));
        self.next = segment.base;
        let mut after_gap = None;
        let from = active.end();
        let mut scanner = segment.scanner(&self.files, from, SCAN_WINDOW)?;
        let damage = loop {
            let read_error = || LogError::io("read", segment.path(&self.files));
            match scanner.step_verified().map_err(read_error())? {
                Step::End => break None,
                // An intact message must not be truncated as a torn write.
                Step::Bad(Damage::Magic(magic @ (0 | 1)))
                    if scanner.skip_legacy_message().map_err(read_error())? =>
                {
                    return Err(LogError::Unreadable {
                        file: segment.path(&self.files),
                        problem: format!(
                            "the message at byte {} has format v{magic}, and klamm supports only v2; \
                             run Apache Kafka on this directory until the old messages are deleted",
                            active.end()
                        ),
                    });
                }
                Step::Bad(damage) => break Some(damage),
                Step::Batch(found) => {
                    let last = found.header.last_offset();
                    let is_over_end = ended.is_some_and(|end| self.next < end && end <= last);
                    rules.contiguous = (self.options.contiguous || is_over_end) && !is_first;
                    is_first = false;
                    let checked = rules.check(&found.header, self.next, self.epoch);
                    if let Err(damage) = checked.and_then(|()| self.check_epoch(&found.header)) {
                        break Some(damage);
                    }
                    after_gap = (found.header.base_offset > self.next).then_some(self.next);
                    self.next = Offset(last.0 + 1);
                    self.epoch = found.header.partition_leader_epoch;
                    self.learn_epoch(found.header.base_offset);
                    active.add(&found.header, found.len);
                }
            }
        };
        self.recovery.verified_bytes += active.end() - from;
        let end = End {
            position: active.end(),
            damage,
            after_gap,
        };
        Ok((active, end))
    }

    /// Checks a batch's leader epoch against the `leader-epoch-checkpoint` entry for its offset.
    ///
    /// An epoch is checkpointed before its batches are written, so a batch with a newer epoch is
    /// corrupt. The check applies only if the previous batch has the entry's epoch.
    fn check_epoch(&self, header: &BatchHeader) -> Result<(), Damage> {
        let said = header.partition_leader_epoch;
        let known = self.known.of(header.base_offset);
        match known.filter(|&known| known == self.epoch && known < said) {
            Some(known) => Err(Damage::UnknownEpoch { said, known }),
            None => Ok(()),
        }
    }

    /// Corrects the leader epoch cache if it has the wrong epoch for the batch just scanned.
    ///
    /// Correct entries are kept rather than rebuilt from the batches. A rebuild would lose the
    /// epochs whose records were all removed by compaction.
    fn learn_epoch(&mut self, base_offset: Offset) {
        if self.epoch.0 >= 0 && self.epochs.of(base_offset) != Some(self.epoch) {
            self.epochs.truncate(base_offset);
            self.epochs.assign(self.epoch, base_offset);
        }
    }
}
