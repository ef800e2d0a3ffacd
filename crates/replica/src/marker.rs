//! Transaction markers: the control batches that commit or abort a transaction in a partition.

use klamm_protocol::records::{
    BatchBuilder, BatchOptions, ControlKey, ControlType, DecompressLimit, RecordBatch, RecordsError,
};

use crate::ProducerId;

/// The decompression limit for a control batch. A marker is only a few bytes.
const MAX_MARKER_BYTES: usize = 64 * 1024;

/// A transaction coordinator's decision to commit or abort a producer's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionMarker {
    pub(crate) producer: ProducerId,
    pub(crate) producer_epoch: i16,
    pub(crate) coordinator_epoch: i32,
    pub(crate) is_commit: bool,
    /// Whether the marker's producer epoch must be higher than that of the transaction's batches,
    /// as in transaction version 2 (KIP-890).
    pub(crate) bumps_epoch: bool,
}

impl TransactionMarker {
    /// Creates a marker from the fields of a WriteTxnMarkers request.
    pub fn new(
        producer_id: i64,
        producer_epoch: i16,
        coordinator_epoch: i32,
        is_commit: bool,
        transaction_version: i16,
    ) -> Self {
        Self {
            producer: ProducerId(producer_id),
            producer_epoch,
            coordinator_epoch,
            is_commit,
            bumps_epoch: transaction_version >= 2,
        }
    }

    /// Encodes the marker as a control batch, without an offset or a leader epoch.
    pub fn to_batch(self, timestamp_ms: i64) -> RecordBatch {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: self.producer.0,
            producer_epoch: self.producer_epoch,
            transactional: true,
            control: true,
            ..BatchOptions::default()
        });
        let kind = if self.is_commit {
            ControlType::Commit
        } else {
            ControlType::Abort
        };
        let value = [&[0, 0][..], &self.coordinator_epoch.to_be_bytes()].concat();
        builder
            .append_control(kind, timestamp_ms, &value)
            .and_then(|()| builder.finish())
            .expect("one small control record fits in a control batch")
    }

    /// Decodes the transaction marker in a control batch. Returns `None` if compaction has emptied
    /// the batch. Also returns `None` for other control records, such as KRaft's.
    pub(crate) fn from_batch(batch: &RecordBatch) -> Result<Option<Self>, RecordsError> {
        let Some(producer) = ProducerId::of(batch.header()) else {
            return Ok(None);
        };
        let records = batch.records(DecompressLimit(MAX_MARKER_BYTES))?;
        let Some(record) = records.iter().next().transpose()? else {
            return Ok(None);
        };
        let is_commit = match ControlKey::parse(record.key())?.kind {
            ControlType::Commit => true,
            ControlType::Abort => false,
            _ => return Ok(None),
        };
        // The value is a two-byte version and the epoch. Later versions may append fields.
        let epoch = record
            .value()
            .and_then(|value| value.get(2..)?.first_chunk());
        Ok(Some(Self {
            producer,
            producer_epoch: batch.header().producer_epoch,
            coordinator_epoch: epoch.map_or(-1, |bytes| i32::from_be_bytes(*bytes)),
            is_commit,
            bumps_epoch: false,
        }))
    }
}
