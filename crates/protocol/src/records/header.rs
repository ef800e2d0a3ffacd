//! The v2 batch header.

use super::{Attributes, Compression, RecordsError, TimestampType};
use crate::{LeaderEpoch, Offset};

/// The sentinel for a missing timestamp.
pub const NO_TIMESTAMP: i64 = -1;
/// The sentinel for a missing producer id.
pub const NO_PRODUCER_ID: i64 = -1;
/// The sentinel for a missing producer epoch.
pub const NO_PRODUCER_EPOCH: i16 = -1;
/// The sentinel for a missing sequence number.
pub const NO_SEQUENCE: i32 = -1;

/// The fixed fields in front of the records of a batch with magic 2 (KIP-98).
///
/// Timestamps are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The batch's base offset. Each record's offset is stored as a delta from this value.
    pub base_offset: Offset,
    /// The number of bytes that follow this field, which is the batch's total size minus 12.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch; -1 if it has not been appended yet.
    pub partition_leader_epoch: LeaderEpoch,
    /// The CRC-32C of everything from the attributes to the end of the batch.
    pub crc: u32,
    /// Compression and flags.
    pub attributes: Attributes,
    /// The last offset minus the base offset. It is unchanged if compaction removes the last
    /// record.
    pub last_offset_delta: i32,
    /// The base for the records' timestamp deltas: the first record's timestamp, or the delete
    /// horizon if compaction has set one.
    pub base_timestamp: i64,
    /// The largest timestamp, or the append time.
    pub max_timestamp: i64,
    /// The id of the idempotent or transactional producer, or [`NO_PRODUCER_ID`].
    pub producer_id: i64,
    /// The producer's epoch, or [`NO_PRODUCER_EPOCH`].
    pub producer_epoch: i16,
    /// The first record's sequence number, or [`NO_SEQUENCE`].
    pub base_sequence: i32,
    /// How many records the batch has.
    pub record_count: i32,
}

impl BatchHeader {
    /// The header's length, in bytes.
    pub const LEN: usize = 61;
    /// The position of the first byte covered by a batch's CRC.
    pub(super) const CRC_COVERS_FROM: usize = 21;
    /// The position of the first byte counted by a batch's length field.
    pub(super) const LENGTH_COUNTS_FROM: usize = 12;

    /// Decodes the header without validating any field, including the magic byte.
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Self {
        Self {
            base_offset: Offset(i64::from_be_bytes(part(bytes, 0))),
            batch_length: i32::from_be_bytes(part(bytes, 8)),
            partition_leader_epoch: LeaderEpoch(i32::from_be_bytes(part(bytes, 12))),
            crc: u32::from_be_bytes(part(bytes, 17)),
            attributes: Attributes::from_bits(i16::from_be_bytes(part(bytes, 21))),
            last_offset_delta: i32::from_be_bytes(part(bytes, 23)),
            base_timestamp: i64::from_be_bytes(part(bytes, 27)),
            max_timestamp: i64::from_be_bytes(part(bytes, 35)),
            producer_id: i64::from_be_bytes(part(bytes, 43)),
            producer_epoch: i16::from_be_bytes(part(bytes, 51)),
            base_sequence: i32::from_be_bytes(part(bytes, 53)),
            record_count: i32::from_be_bytes(part(bytes, 57)),
        }
    }

    /// Writes the fields, with magic 2.
    pub fn to_bytes(&self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[0..8].copy_from_slice(&self.base_offset.0.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.partition_leader_epoch.0.to_be_bytes());
        bytes[16] = 2;
        bytes[17..21].copy_from_slice(&self.crc.to_be_bytes());
        bytes[21..23].copy_from_slice(&self.attributes.bits().to_be_bytes());
        bytes[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        bytes[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        bytes[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        bytes[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        bytes[51..53].copy_from_slice(&self.producer_epoch.to_be_bytes());
        bytes[53..57].copy_from_slice(&self.base_sequence.to_be_bytes());
        bytes[57..61].copy_from_slice(&self.record_count.to_be_bytes());
        bytes
    }

    /// The compression type, or an error if its code is unknown.
    pub fn compression(&self) -> Result<Compression, RecordsError> {
        self.attributes.compression()
    }

    /// The timestamp type: create time or log append time (KIP-32).
    pub fn timestamp_type(&self) -> TimestampType {
        self.attributes.timestamp_type()
    }

    /// The append time, if the timestamp type is `LogAppendTime`.
    pub fn append_time(&self) -> Option<i64> {
        (self.timestamp_type() == TimestampType::LogAppendTime).then_some(self.max_timestamp)
    }

    /// The time after which tombstones and transaction markers may be removed, or `None` if
    /// compaction has not set it yet.
    pub fn delete_horizon(&self) -> Option<i64> {
        self.attributes
            .has_delete_horizon()
            .then_some(self.base_timestamp)
    }

    /// The last offset, whose record may have been compacted away. Wraps on overflow, as in Apache
    /// Kafka.
    pub fn last_offset(&self) -> Offset {
        Offset(
            self.base_offset
                .0
                .wrapping_add(i64::from(self.last_offset_delta)),
        )
    }

    /// The last record's sequence number, if the batch has sequence numbers.
    pub fn last_sequence(&self) -> Option<i32> {
        self.sequence(self.last_offset_delta)
    }

    /// The sequence number at an offset delta, if the batch has sequence numbers. Wraps from
    /// [`i32::MAX`] to 0.
    pub fn sequence(&self, offset_delta: i32) -> Option<i32> {
        if self.base_sequence < 0 {
            return None;
        }
        Some(self.base_sequence.wrapping_add(offset_delta) & i32::MAX)
    }
}

/// Copies `N` header bytes at `at`. Inlining removes the bounds check.
#[inline(always)]
fn part<const N: usize>(bytes: &[u8; BatchHeader::LEN], at: usize) -> [u8; N] {
    let mut part = [0; N];
    part.copy_from_slice(&bytes[at..at + N]);
    part
}
