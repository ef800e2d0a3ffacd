//! Decides which batches and records compaction retains. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use klamm_protocol::Offset;
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::records::{BatchBuilder, BatchHeader, BatchOptions, Record, RecordBatch};

use super::offset_map::OffsetMap;
use crate::segment::STORED_BATCH_LIMIT;

/// The aborted transactions that overlap a segment, by producer id and marker offset.
pub(super) struct AbortedTransactions(BTreeMap<(i64, i64), AbortedTxn>);

impl AbortedTransactions {
    pub(super) fn new(entries: Vec<AbortedTxn>) -> Self {
        Self(
            entries
                .into_iter()
                .map(|entry| ((entry.producer_id, entry.last_offset), entry))
                .collect(),
        )
    }

    /// The aborted transaction that a data batch or a marker belongs to, if any.
    pub(super) fn containing(&self, batch: &BatchHeader) -> Option<&AbortedTxn> {
        let (producer, offset) = (batch.producer_id, batch.last_offset().0);
        let (_, next) = self
            .0
            .range((producer, offset)..=(producer, i64::MAX))
            .next()?;
        (batch.attributes.is_transactional() && next.first_offset <= offset).then_some(next)
    }
}

/// Decides which batches and records a compaction pass keeps. The filter tracks open transactions,
/// so the caller must pass it every batch in offset order.
#[derive(Debug, Default)]
pub(super) struct Filter {
    now_ms: i64,
    /// The delete horizon that this compaction pass sets: the time after which a later pass may
    /// remove the tombstones and transaction markers.
    delete_horizon_ms: i64,
    /// The epoch and last data offset of each active producer.
    pub(super) producers: BTreeMap<i64, (i16, Option<Offset>)>,
    /// The ids of the producers that have an open transaction in the batches read so far.
    in_transaction: BTreeSet<i64>,
}

impl Filter {
    pub(super) fn new(now_ms: i64, delete_retention_ms: i64) -> Self {
        Self {
            now_ms,
            delete_horizon_ms: now_ms.saturating_add(delete_retention_ms),
            ..Self::default()
        }
    }

    /// Whether this pass has read a batch of the transaction that `marker` ends.
    pub(super) fn has_data(&self, marker: &BatchHeader) -> bool {
        self.in_transaction.contains(&marker.producer_id)
    }

    /// Updates the set of open transactions: a transactional data batch opens its producer's
    /// transaction, and a marker closes it. Not needed for batches passed to [`Filter::apply`].
    pub(super) fn track_transaction(&mut self, batch: &BatchHeader) {
        if batch.attributes.is_control() {
            self.in_transaction.remove(&batch.producer_id);
        } else if batch.attributes.is_transactional() {
            self.in_transaction.insert(batch.producer_id);
        }
    }

    /// Compacts a batch and returns the result, or `None` if the whole batch is removed. If
    /// `is_boundary` is set, a batch that loses all its records is kept as an empty batch.
    pub(super) fn apply(
        &mut self,
        batch: RecordBatch,
        map: &OffsetMap,
        is_aborted: bool,
        is_boundary: bool,
    ) -> Result<Option<RecordBatch>, Box<dyn Error>> {
        let header = *batch.header();
        let is_marker = header.attributes.is_control();
        let is_producers_last = match self.producers.get(&header.producer_id) {
            Some((_, Some(last_offset))) => *last_offset == header.last_offset(),
            Some((epoch, None)) => is_marker && *epoch == header.producer_epoch,
            None => false,
        };
        let is_needed_marker = is_marker && (is_producers_last || self.has_data(&header));
        self.track_transaction(&header);
        if is_needed_marker {
            return Ok(Some(batch));
        }
        let retained = if is_aborted && !is_marker {
            None
        } else {
            self.retain_records(&batch, map)?
        };
        Ok(
            retained
                .or_else(|| (is_producers_last || is_boundary).then(|| batch.without_records())),
        )
    }

    /// Removes a batch's superseded and expired records.
    ///
    /// Tombstones, and markers whose transactions have no data left, are removed in two passes so
    /// that consumers have time to read them (KIP-534). The first pass sets the batch's delete
    /// horizon, and a pass after that time removes them.
    fn retain_records(
        &self,
        batch: &RecordBatch,
        map: &OffsetMap,
    ) -> Result<Option<RecordBatch>, Box<dyn Error>> {
        let header = batch.header();
        let is_marker = header.attributes.is_control();
        let is_past_horizon = header
            .delete_horizon()
            .is_some_and(|time| time <= self.now_ms);
        let can_expire = |record: &Record<'_>| is_marker || record.value().is_none();
        let records = batch.records(STORED_BATCH_LIMIT)?;
        let mut options = BatchOptions::like(header)?;
        let mut retained = Vec::new();
        for record in &records {
            let record = record?;
            let is_latest = is_marker
                || record
                    .key()
                    .is_some_and(|key| !map.supersedes(key, record.offset()));
            if is_latest && can_expire(&record) {
                options.delete_horizon.get_or_insert(self.delete_horizon_ms);
            }
            retained.push(is_latest && !(is_past_horizon && can_expire(&record)));
        }
        if !retained.contains(&true) {
            return Ok(None);
        }
        if !retained.contains(&false) && options.delete_horizon == header.delete_horizon() {
            return Ok(Some(batch.clone()));
        }
        let mut builder = BatchBuilder::new(options);
        for (record, is_retained) in records.iter().zip(retained) {
            if is_retained {
                builder.append_record(&record?)?;
            }
        }
        Ok(Some(builder.finish()?))
    }
}
