//! Decodes metadata batches.

use bytes::Bytes;
use klamm_metadata::{ApplyError, Record, RecordError};
use klamm_protocol::Offset;
use klamm_protocol::records::{Batch, Batches, DecompressLimit, RecordBatch, RecordsError};
use thiserror::Error;

/// A batch of the metadata log cannot be replayed.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// The batch is corrupt.
    #[error("failed to read the batch at offset {offset}: {source}")]
    Batch {
        /// The batch's base offset, or -1 if its header is unreadable.
        offset: Offset,
        /// Why the batch could not be read.
        source: RecordsError,
    },
    /// The batch has a legacy message format.
    #[error("unsupported batch format {0} in the metadata log")]
    Format(i8),
    /// A record is malformed, or unknown to this release.
    #[error("failed to decode the record at offset {offset}: {source}")]
    Record {
        /// The record's offset.
        offset: Offset,
        /// Why the record could not be decoded.
        source: RecordError,
    },
    /// A record is inconsistent with the preceding ones.
    #[error("failed to apply the record at offset {offset}: {source}")]
    Apply {
        /// The record's offset.
        offset: Offset,
        /// Why the record could not be applied to the metadata image.
        source: ApplyError,
    },
}

/// The complete batches in `bytes`.
pub(crate) fn batches(bytes: Bytes) -> impl Iterator<Item = Result<RecordBatch, ReplayError>> {
    Batches::new(bytes).map(|batch| match batch {
        Ok(Batch::V2(batch)) => Ok(batch),
        Ok(Batch::Legacy(batch)) => Err(ReplayError::Format(batch.magic())),
        Err(source) => Err(ReplayError::Batch {
            offset: Offset(-1),
            source,
        }),
    })
}

/// The metadata records of a batch. A control batch has none.
pub(crate) fn records(batch: &RecordBatch) -> Result<Vec<(Offset, Record)>, ReplayError> {
    let header = batch.header();
    if header.attributes.is_control() {
        return Ok(Vec::new());
    }
    let unreadable = |source| ReplayError::Batch {
        offset: header.base_offset,
        source,
    };
    let records = batch
        .records(DecompressLimit::DEFAULT)
        .map_err(unreadable)?;
    let mut found = Vec::new();
    for record in &records {
        let record = record.map_err(unreadable)?;
        let offset = record.offset();
        let value = record.value_bytes().unwrap_or_default();
        let record = Record::decode(&value);
        let record = record.map_err(|source| ReplayError::Record { offset, source })?;
        found.push((offset, record));
    }
    Ok(found)
}
