//! Access to the index of aborted transactions.

use klamm_protocol::Offset;
use klamm_protocol::data::clients::AbortedTxn;

use super::{Log, Slice};
use crate::error::LogError;
use crate::index::Index;
use crate::names::Kind;
use crate::scan::Step;
use crate::segment::{LOOKUP_WINDOW, Segment};

/// Methods for the index of aborted transactions. The caller supplies the entries, which it derives
/// from the producer state.
///
/// [`Log::save_producer_snapshot`] ensures that the index is durable up to the snapshot's offset.
/// After opening a log, the caller truncates the index at a producer snapshot's offset, and
/// rebuilds the rest by replaying the later batches.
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
        let truncated = self.transactions.truncate(&self.files, base, offset);
        self.or_failed(truncated)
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

    /// An exclusive upper bound for the offsets of the batches that start before `position`.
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
