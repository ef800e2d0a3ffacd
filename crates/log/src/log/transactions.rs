//! Access to the index of aborted transactions.

use std::ops::Range;

use bytes::Bytes;
use klamm_protocol::Offset;
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::records::{RecordBatch, RecordsError};

use super::{Log, Slice};
use crate::error::{Damage, LogError};
use crate::index::Index;
use crate::names::Kind;
use crate::scan::Step;
use crate::segment::{LOOKUP_WINDOW, SCAN_WINDOW, Segment};

/// Methods for the index of aborted transactions. The caller supplies the entries, which it derives
/// from the producer state.
///
/// [`Log::save_producer_snapshot`] ensures that the index is durable up to the snapshot's offset.
/// After opening a log, the caller rebuilds the index from a producer snapshot's offset, and
/// truncates it at the log end offset.
impl Log {
    /// Indexes a transaction whose abort marker has been appended. Calls must be in marker order.
    pub fn index_aborted_transaction(&mut self, aborted: &AbortedTxn) -> Result<(), LogError> {
        self.check()?;
        let base = self.segment_of(Offset(aborted.last_offset)).base;
        let appended = self.transactions.append(&self.files, base, aborted);
        self.or_failed(appended)
    }

    /// Removes the index entries whose markers are at or after `offset`.
    pub fn truncate_transaction_index(&mut self, offset: Offset) -> Result<(), LogError> {
        self.check()?;
        let base = self.segment_of(offset).base;
        let truncated = self.transactions.truncate(&self.files, base.., offset);
        self.or_failed(truncated)
    }

    /// Rebuilds the index entries whose markers are in `offsets`. `apply` receives each batch of that
    /// range in order, and returns the transaction that the batch aborts, if any. Messages in format
    /// v0 or v1 are skipped, since they cannot be transactional.
    ///
    /// Fails at the first unreadable batch. The entries before that batch are then rebuilt, and the
    /// others are unchanged.
    pub fn rebuild_transaction_index(
        &mut self,
        offsets: Range<Offset>,
        mut apply: impl FnMut(&RecordBatch) -> Result<Option<AbortedTxn>, RecordsError>,
    ) -> Result<(), LogError> {
        self.check()?;
        let mut start = offsets.start.max(self.start);
        while start < offsets.end.min(self.end) {
            let segment = self.segment_of(start);
            let next_base = self.segments().find(|base| *base > start);
            let span = segment.base..next_base.unwrap_or(self.end);
            let end = span.end.min(offsets.end);
            let (mut entries, mut read_to) = (Vec::new(), start);
            let scanned = self.for_each_batch(segment, span.end, start..end, |batch| {
                entries.extend(apply(batch)?);
                read_to = Offset(batch.header().last_offset().0 + 1);
                Ok(())
            });
            let rebuilt = start..if scanned.is_ok() { end } else { read_to };
            let replaced = self
                .transactions
                .replace(&self.files, span, rebuilt, entries);
            self.or_failed(replaced)?;
            scanned?;
            start = end;
        }
        Ok(())
    }

    /// Visits the v2 batches of a segment whose last offsets are in `offsets`.
    fn for_each_batch(
        &self,
        segment: Segment,
        segment_end: Offset,
        offsets: Range<Offset>,
        mut visit: impl FnMut(&RecordBatch) -> Result<(), RecordsError>,
    ) -> Result<(), LogError> {
        let position = match self.find(segment, offsets.start) {
            Ok(Some(found)) if offsets.start > segment.base => found.position,
            // The scan below reports corruption, and can skip old messages, which a lookup cannot.
            Ok(_) | Err(LogError::Corrupt { .. }) => 0,
            Err(error) => return Err(error),
        };
        let read_error = self.files.error("read", segment.base, Kind::Log);
        let mut scanner = segment.scanner(&self.files, position, SCAN_WINDOW)?;
        let mut next = segment.base;
        while next < offsets.end {
            let position = scanner.position();
            let corrupt = |damage| segment.bad(&self.files, position, next, damage);
            let found = match scanner.step().map_err(&read_error)? {
                Step::Batch(found) => found,
                Step::End => break,
                Step::Bad(Damage::Magic(0 | 1))
                    if scanner.skip_legacy_message().map_err(&read_error)? =>
                {
                    continue;
                }
                Step::Bad(damage) => return Err(corrupt(damage)),
            };
            let last = found.header.last_offset();
            if !(next..segment_end).contains(&last) {
                return Err(corrupt(Damage::LastOffset(last)));
            }
            if offsets.contains(&last) {
                let bytes = scanner.bytes(position, found.len as usize);
                RecordBatch::parse(Bytes::copy_from_slice(bytes.map_err(&read_error)?))
                    .and_then(|batch| visit(&batch))
                    .map_err(|error| segment.unreadable(&self.files, last, &error))?;
            }
            next = Offset(last.0 + 1);
        }
        Ok(())
    }

    /// Makes the transaction index durable.
    pub fn flush_transaction_index(&mut self) -> Result<(), LogError> {
        self.check()?;
        let synced = self.transactions.sync(&self.files);
        self.or_failed(synced)
    }

    /// Returns the aborted transactions that overlap a slice just returned by [`Log::read`].
    pub fn aborted_transactions(&self, slice: &Slice) -> Result<Vec<AbortedTxn>, LogError> {
        if slice.is_empty() || self.transactions.is_empty() {
            return Ok(Vec::new());
        }
        let segment = self.segment_of(slice.base_offset);
        let end = self.offset_bound(segment, slice.position + slice.len as u64)?;
        self.transactions
            .overlapping(&self.files, segment.base, slice.base_offset..end)
    }

    /// Returns an offset greater than the last offset of every batch that starts before byte
    /// `position` of `segment`.
    fn offset_bound(&self, segment: Segment, position: u64) -> Result<Offset, LogError> {
        let search =
            |index: &Index| index.last_where(&self.files, |entry| (entry.value as u64) < position);
        let hint = if segment.base == self.active.segment.base {
            search(&self.active.offsets)
        } else {
            Index::load(&self.files, Kind::OffsetIndex, segment.base)
                .and_then(|index| index.as_ref().map_or(Ok(None), search))
        };
        let hint = hint.map_err(self.index_error(segment, Kind::OffsetIndex))?;
        let hint = hint.map_or(0, |entry| entry.value as u64);
        let mut scanner = segment.scanner(&self.files, hint, LOOKUP_WINDOW)?;
        while let Step::Batch(found) =
            scanner
                .step()
                .map_err(self.files.error("read", segment.base, Kind::Log))?
        {
            if found.end() >= position {
                return Ok(Offset(found.header.last_offset().0.saturating_add(1)));
            }
        }
        Ok(self.end)
    }

    /// The segment that contains `offset`, or the first one if the offset precedes the log.
    fn segment_of(&self, offset: Offset) -> Segment {
        let after = self
            .closed
            .partition_point(|segment| segment.base <= offset);
        match self.closed.get(after.saturating_sub(1)) {
            Some(segment) if offset < self.active.segment.base => *segment,
            _ => self.active.segment,
        }
    }
}
