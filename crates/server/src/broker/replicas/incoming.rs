//! Validates produced batches by Apache Kafka's rules. Performs no I/O.

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_protocol::records::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, BuildError, Compression,
    NO_PRODUCER_ID, NO_TIMESTAMP, RecordBatch, Records, RecordsError, Stamp, TimestampType,
};
use thiserror::Error;

use super::topic::TopicSettings;

/// The first Produce version that allows zstd.
const WITH_ZSTD: i16 = 7;

/// Why a produced batch is rejected.
#[derive(Debug, Error)]
pub(super) enum Invalid {
    /// The partition's records are not exactly one complete batch of magic 2.
    #[error("expected exactly one record batch of magic 2 per partition, found {0}")]
    NotOneBatch(&'static str),
    /// The batch or its records cannot be decoded.
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// The batch exceeds `max.message.bytes`.
    #[error("a batch of {len} bytes exceeds max.message.bytes, which is {max}")]
    TooLarge { len: usize, max: usize },
    /// A record of a compressed batch exceeds `max.decompressed.message.bytes`.
    #[error("a record of {len} bytes exceeds max.decompressed.message.bytes, which is {max}")]
    RecordTooLarge { len: usize, max: usize },
    /// The batch header is invalid for a producer's batch, or does not match the records.
    #[error("{0}")]
    Header(&'static str),
    /// The batch uses zstd, which this Produce version does not allow.
    #[error("zstd requires Produce version 7 or later")]
    Codec,
    /// Individual records are invalid; `records` holds their indexes within the batch.
    #[error("{what}")]
    Some {
        code: ErrorCode,
        what: &'static str,
        records: Vec<i32>,
    },
    /// Recompression with the topic's codec failed.
    #[error("failed to recompress the batch for compression.type: {0}")]
    Build(#[from] BuildError),
}

impl Invalid {
    pub(super) fn code(&self) -> ErrorCode {
        match self {
            Self::NotOneBatch(_)
            | Self::Header(_)
            | Self::Build(_)
            | Self::RecordTooLarge { .. } => ErrorCode::INVALID_RECORD,
            Self::Records(
                RecordsError::UnknownCompression(_)
                | RecordsError::NotBuiltIn(_)
                | RecordsError::Limit { .. },
            ) => ErrorCode::INVALID_RECORD,
            Self::Records(_) => ErrorCode::CORRUPT_MESSAGE,
            Self::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
            Self::Codec => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            Self::Some { code, .. } => *code,
        }
    }

    /// The indexes of the invalid records within the batch; empty if the error concerns the whole
    /// batch.
    pub(super) fn records(&self) -> &[i32] {
        match self {
            Self::Some { records, .. } => records,
            _ => &[],
        }
    }
}

/// Extracts a partition's batch from a request. Every broker applies these rules, leader or not.
pub(super) fn parse(records: Option<Bytes>, version: i16) -> Result<RecordBatch, Invalid> {
    let batch = only_batch(records.unwrap_or_default())?;
    if version < WITH_ZSTD && matches!(batch.header().compression(), Ok(Compression::Zstd)) {
        return Err(Invalid::Codec);
    }
    Ok(batch)
}

/// Validates a batch as the leader. Returns the batch to append, which still lacks its offset and
/// leader epoch.
pub(super) fn validate(
    batch: RecordBatch,
    topic: &TopicSettings,
    now_ms: i64,
) -> Result<RecordBatch, Invalid> {
    check_size(&batch, topic)?;
    batch.verify_crc()?;
    let header = *batch.header();
    check_header(&header)?;
    let max_timestamp = check_records(&batch, topic, now_ms)?;
    let stamp = match topic.append_time {
        true => (TimestampType::LogAppendTime, now_ms),
        false => (TimestampType::CreateTime, max_timestamp),
    };
    if let Some(codec) = topic.codec
        && codec.compression != header.compression()?
    {
        let options = BatchOptions {
            codec,
            append_time: topic.append_time.then_some(now_ms),
            ..BatchOptions::like(&header)?
        };
        let records = batch.records(topic.decompress_limit)?;
        let mut builder = BatchBuilder::with_capacity(options, batch.bytes().len());
        for record in &records {
            builder.append_record(&record?)?;
        }
        let recompressed = builder.finish()?;
        check_size(&recompressed, topic)?;
        return Ok(recompressed);
    }
    if (header.timestamp_type(), header.max_timestamp) == stamp {
        return Ok(batch);
    }
    let max_timestamp = Some(stamp);
    Ok(batch.restamped(&Stamp {
        max_timestamp,
        ..Stamp::default()
    }))
}

fn check_size(batch: &RecordBatch, topic: &TopicSettings) -> Result<(), Invalid> {
    let (len, max) = (batch.bytes().len(), topic.max_batch_bytes);
    if len > max {
        return Err(Invalid::TooLarge { len, max });
    }
    Ok(())
}

/// Checks that no record exceeds `max.decompressed.message.bytes`. A record's length prefix does
/// not count towards its size.
fn check_record_sizes(records: &Records, max: usize) -> Result<(), Invalid> {
    let mut reader = records.iter();
    while let rest = &records.body()[reader.position()..]
        && rest.len() > max
    {
        let prefix = 1 + rest.iter().take_while(|byte| **byte >= 0x80).count();
        let start = reader.position() + prefix;
        if reader.next().transpose()?.is_none() {
            break;
        }
        let len = reader.position() - start;
        if len > max {
            return Err(Invalid::RecordTooLarge { len, max });
        }
    }
    Ok(())
}

fn only_batch(records: Bytes) -> Result<RecordBatch, Invalid> {
    let mut batches = Batches::new(records);
    let first = match batches.next().transpose()? {
        Some(Batch::V2(batch)) => batch,
        Some(Batch::Legacy(_)) => return Err(Invalid::NotOneBatch("a legacy message set")),
        None if batches.incomplete_tail().is_some() => {
            return Err(Invalid::NotOneBatch("an incomplete batch"));
        }
        None => return Err(Invalid::NotOneBatch("none")),
    };
    match batches.next().transpose()? {
        None if batches.incomplete_tail().is_none() => Ok(first),
        _ => Err(Invalid::NotOneBatch("more than one")),
    }
}

fn check_header(header: &BatchHeader) -> Result<(), Invalid> {
    if header.attributes.is_control() {
        return Err(Invalid::Header("clients may not write control batches"));
    }
    if header.record_count < 1 {
        return Err(Invalid::Header("a batch must have at least one record"));
    }
    if header.last_offset_delta != header.record_count - 1 {
        return Err(Invalid::Header(
            "a batch's last offset delta must match its record count",
        ));
    }
    if header.attributes.is_transactional() && header.producer_id == NO_PRODUCER_ID {
        return Err(Invalid::Header(
            "a transactional batch must have a producer id",
        ));
    }
    if header.producer_id != NO_PRODUCER_ID {
        if header.producer_id < 0 || header.producer_epoch < 0 {
            return Err(Invalid::Header(
                "a batch with a producer id must have an epoch",
            ));
        }
        if header.base_sequence < 0 {
            return Err(Invalid::Header(
                "a batch with a producer id must have a sequence number",
            ));
        }
    }
    Ok(())
}

/// Validates each record and returns the maximum timestamp.
fn check_records(batch: &RecordBatch, topic: &TopicSettings, now_ms: i64) -> Result<i64, Invalid> {
    let header = batch.header();
    let mut max_timestamp = NO_TIMESTAMP;
    let mut count: i32 = 0;
    let (mut without_key, mut out_of_time) = (Vec::new(), Vec::new());
    let records = batch.records(topic.decompress_limit)?;
    if header.compression()? != Compression::None {
        check_record_sizes(&records, topic.max_record_bytes)?;
    }
    for record in &records {
        let record = record?;
        if record.offset().0 != header.base_offset.0.wrapping_add(count.into()) {
            return Err(Invalid::Header("a batch's offsets must be consecutive"));
        }
        if topic.compacts && record.key().is_none() {
            without_key.push(count);
        }
        let timestamp = record.timestamp();
        max_timestamp = max_timestamp.max(timestamp);
        let (before, after) = (
            now_ms.saturating_sub(timestamp),
            timestamp.saturating_sub(now_ms),
        );
        let limits = topic.timestamps;
        if !topic.append_time
            && timestamp != NO_TIMESTAMP
            && (before > limits.before_max_ms || after > limits.after_max_ms)
        {
            out_of_time.push(count);
        }
        count += 1;
    }
    if count != header.record_count {
        return Err(Invalid::Header(
            "a batch's record count must match its records",
        ));
    }
    if !without_key.is_empty() {
        return Err(Invalid::Some {
            code: ErrorCode::INVALID_RECORD,
            what: "records of a compacted topic must have keys",
            records: without_key,
        });
    }
    if !out_of_time.is_empty() {
        return Err(Invalid::Some {
            code: ErrorCode::INVALID_TIMESTAMP,
            what: "timestamps are further from the broker's clock than message.timestamp.before.max.ms \
                   or message.timestamp.after.max.ms allow",
            records: out_of_time,
        });
    }
    Ok(max_timestamp)
}

#[cfg(test)]
mod tests;
