//! Coordinator records and transaction markers, and their encoding in the log.

use klamm_protocol::records::{
    Batch, BatchBuilder, BatchOptions, BuildError, ControlKey, ControlType, DecompressLimit,
    NewRecord, RecordBatch, RecordsError,
};
use klamm_protocol::{Bytes, DecodeError, EncodeError, Message, decode, encode};
use klamm_replica::TransactionMarker;

use crate::Coordinator;

/// A record of an internal topic. The key starts with a 16-bit record type, and the value with a
/// 16-bit schema version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The encoded key.
    pub key: Bytes,
    /// The encoded value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// Encodes a record. `record_type` is the `apiKey` of the key's schema.
    pub fn new(
        record_type: i16,
        key: &impl Message,
        version: i16,
        value: &impl Message,
    ) -> Result<Self, EncodeError> {
        Ok(Self {
            value: Some(prefixed(version, &encode(value, version)?)),
            ..Self::tombstone(record_type, key)?
        })
    }

    /// Encodes the deletion of a key.
    pub fn tombstone(record_type: i16, key: &impl Message) -> Result<Self, EncodeError> {
        let key = prefixed(record_type, &encode(key, 0)?);
        Ok(Self { key, value: None })
    }

    /// The record type, which selects the schemas of the key and the value.
    pub fn record_type(&self) -> Result<i16, ReplayError> {
        Ok(split_prefix(&self.key)?.0)
    }

    /// Decodes the key.
    pub fn decode_key<K: Message>(&self) -> Result<K, ReplayError> {
        Ok(decode(&split_prefix(&self.key)?.1, 0)?.value)
    }

    /// Decodes the value. Returns `None` for a tombstone.
    pub fn decode_value<V: Message>(&self) -> Result<Option<V>, ReplayError> {
        let Some(value) = &self.value else {
            return Ok(None);
        };
        let (version, body) = split_prefix(value)?;
        Ok(Some(decode(&body, version)?.value))
    }
}

fn prefixed(prefix: i16, body: &[u8]) -> Bytes {
    [&prefix.to_be_bytes(), body].concat().into()
}

fn split_prefix(bytes: &Bytes) -> Result<(i16, Bytes), ReplayError> {
    let prefix = bytes.first_chunk().ok_or(ReplayError::MissingPrefix)?;
    Ok((i16::from_be_bytes(*prefix), bytes.slice(2..)))
}

/// A producer id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
}

/// A transaction marker, which commits or aborts a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The transaction's producer.
    pub producer: Producer,
    /// Whether the transaction is committed rather than aborted.
    pub is_commit: bool,
    /// The leader epoch of the `__transaction_state` partition, which fences stale coordinators.
    pub coordinator_epoch: i32,
    /// The transaction's protocol version. From version 2, a marker must bump the producer epoch.
    pub transaction_version: i8,
}

impl From<Marker> for TransactionMarker {
    fn from(marker: Marker) -> Self {
        Self::new(
            marker.producer.id,
            marker.producer.epoch,
            marker.coordinator_epoch,
            marker.is_commit,
            marker.transaction_version.into(),
        )
    }
}

/// Why a coordinator's log cannot be replayed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// A batch is corrupt.
    #[error("invalid record batch: {0}")]
    Batch(#[from] RecordsError),
    /// A key or value is too short to hold its record type or version.
    #[error("record has no type or version prefix")]
    MissingPrefix,
    /// A key or value does not match its schema.
    #[error("failed to decode record: {0}")]
    Decode(#[from] DecodeError),
    /// A record is well-formed, but its content is invalid.
    #[error("invalid record: {0}")]
    Invalid(String),
}

/// Applies one batch of the log to a coordinator that is being loaded.
pub fn replay(coordinator: &mut impl Coordinator, batch: &Batch) -> Result<(), ReplayError> {
    batch.verify_crc()?;
    let transaction = match batch {
        Batch::V2(batch) if batch.header().attributes.is_transactional() => {
            Some(batch.header().producer_id)
        }
        _ => None,
    };
    for record in &batch.records(DecompressLimit::DEFAULT)? {
        let record = record?;
        if !batch.is_control() {
            // Decoded fields share their buffer, so a view would keep the whole read alive.
            let copy = Record {
                key: Bytes::copy_from_slice(record.key().unwrap_or_default()),
                value: record.value().map(Bytes::copy_from_slice),
            };
            coordinator.replay(record.offset(), &copy, transaction)?;
        } else if let Some(producer_id) = transaction {
            match ControlKey::parse(record.key())?.kind {
                ControlType::Commit => coordinator.replay_marker(producer_id, true),
                ControlType::Abort => coordinator.replay_marker(producer_id, false),
                _ => {}
            }
        }
    }
    Ok(())
}

pub(crate) fn build_batch(
    records: &[Record],
    producer: Option<Producer>,
    timestamp: i64,
) -> Result<RecordBatch, BuildError> {
    let mut options = BatchOptions::default();
    if let Some(producer) = producer {
        options.transactional = true;
        options.producer_id = producer.id;
        options.producer_epoch = producer.epoch;
        options.base_sequence = 0;
    }
    let mut builder = BatchBuilder::new(options);
    for record in records {
        builder.append(&NewRecord {
            timestamp,
            key: Some(&record.key),
            value: record.value.as_deref(),
            headers: &[],
        })?;
    }
    builder.finish()
}
