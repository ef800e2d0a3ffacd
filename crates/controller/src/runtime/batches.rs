//! Encodes metadata records as log batches.

use bytes::{Bytes, BytesMut};
use klamm_metadata::{MetadataVersion, Record};
use klamm_protocol::data::metadata::{BeginTransactionRecord, EndTransactionRecord};
use klamm_protocol::records::{BatchBuilder, BatchOptions, BuildError, NewRecord};
use klamm_protocol::{LeaderEpoch, Offset};

use super::WriteError;

/// How many records a batch may have, as in Apache Kafka.
const MAX_BATCH_RECORDS: usize = 10_000;

/// The start offset, encoding and batch size limits of one append to the metadata log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    /// The first record's offset.
    pub(super) base: Offset,
    /// The epoch of the quorum leader that appends the records.
    pub(super) epoch: LeaderEpoch,
    /// The finalized `metadata.version`; `None` before bootstrap.
    pub(super) version: Option<MetadataVersion>,
    /// The records' timestamp, in Unix milliseconds.
    pub(super) timestamp_ms: i64,
    /// The batch size limit for non-atomic writes. A larger record gets its own batch.
    pub(super) batch_bytes: usize,
    pub(super) atomic_batch_bytes: usize,
}

/// Encodes records as batches. An atomic write becomes one batch or one transaction.
pub(super) fn batches(
    records: &[Record],
    atomic: bool,
    target: Target,
) -> Result<Bytes, WriteError> {
    let mut values = Vec::with_capacity(records.len());
    let mut version = target.version;
    for record in records {
        if let Record::FeatureLevel(level) = record
            && *level.name == *MetadataVersion::FEATURE
        {
            version = MetadataVersion::from_level(level.feature_level).or(version);
        }
        let version = version.unwrap_or(MetadataVersion::MINIMUM);
        values.push(record.encode(record.version(version))?);
    }
    let len: usize = values
        .iter()
        .map(|value| value.len() + RECORD_OVERHEAD)
        .sum();
    if !atomic {
        return Ok(build(&values, target.batch_bytes, target)?);
    }
    if values.len() <= MAX_BATCH_RECORDS && len <= target.atomic_batch_bytes {
        return Ok(build(&values, usize::MAX, target)?);
    }
    let limit = target.batch_bytes.min(target.atomic_batch_bytes);
    // Transactions do not nest.
    if records.last().is_some_and(is_transaction_marker) {
        return Ok(build(&values, limit, target)?);
    }
    if !version.is_some_and(MetadataVersion::allows_transactions) {
        return Err(WriteError::NoTransactions(values.len()));
    }
    let begin = Record::from(BeginTransactionRecord {
        name: Some("klamm".into()),
        ..BeginTransactionRecord::default()
    });
    values.insert(0, begin.encode(0)?);
    values.push(Record::from(EndTransactionRecord::default()).encode(0)?);
    Ok(build(&values, limit, target)?)
}

/// Whether an atomic write of `count` partition changes is sure to be one batch.
pub(super) fn changes_fit_one_batch(count: usize, atomic_batch_bytes: usize) -> bool {
    /// Enough for the ISR, ELR and last known ELR of 30 replicas.
    const MAX_CHANGE_BYTES: usize = 512;
    count <= MAX_BATCH_RECORDS.min(atomic_batch_bytes / MAX_CHANGE_BYTES)
}

pub(super) fn is_transaction_marker(record: &Record) -> bool {
    matches!(
        record,
        Record::BeginTransaction(_) | Record::EndTransaction(_) | Record::AbortTransaction(_)
    )
}

/// An upper bound on a record's size without its value.
const RECORD_OVERHEAD: usize = 32;

fn build(values: &[Bytes], max_bytes: usize, target: Target) -> Result<Bytes, BuildError> {
    let mut joined = BytesMut::new();
    let mut base = target.base;
    let mut rest = values;
    while !rest.is_empty() {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: base,
            partition_leader_epoch: target.epoch,
            ..BatchOptions::default()
        });
        for value in rest {
            let record = NewRecord {
                timestamp: target.timestamp_ms,
                value: Some(value),
                ..NewRecord::default()
            };
            let is_full = builder.count() >= MAX_BATCH_RECORDS
                || builder.count() > 0 && builder.len_with(&record) > max_bytes;
            if is_full {
                break;
            }
            builder.append(&record)?;
        }
        rest = &rest[builder.count()..];
        base = builder.next_offset();
        joined.extend_from_slice(builder.finish()?.bytes());
    }
    Ok(joined.freeze())
}

#[cfg(test)]
mod tests;
