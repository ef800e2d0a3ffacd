//! Record batches in format v2.

use bytes::Bytes;

use super::record::Records;
use super::{
    BatchHeader, Compression, DecompressLimit, NO_TIMESTAMP, RecordsError, TimestampType, batches,
    codec,
};
use crate::{LeaderEpoch, Offset};

/// A v2 record batch, which shares the buffer it was read from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch {
    header: BatchHeader,
    bytes: Bytes,
}

impl RecordBatch {
    /// Parses the header of a buffer that must contain exactly one batch.
    pub fn parse(bytes: Bytes) -> Result<Self, RecordsError> {
        let frame = batches::frame(&bytes, 0)?;
        match frame.whole {
            Some(needed) if needed != bytes.len() => Err(RecordsError::NotOneBatch {
                needed,
                len: bytes.len(),
            }),
            Some(_) if frame.magic == 2 => Ok(Self::new(bytes)),
            Some(_) => Err(RecordsError::Magic {
                at: 0,
                magic: frame.magic,
            }),
            None => Err(RecordsError::NotOneBatch {
                needed: BatchHeader::LEN,
                len: bytes.len(),
            }),
        }
    }

    /// Wraps a complete batch whose length and magic have been validated.
    pub(super) fn new(bytes: Bytes) -> Self {
        let header = bytes.first_chunk().map(BatchHeader::from_bytes);
        Self {
            header: header.expect("the caller checked that the buffer holds a batch header"),
            bytes,
        }
    }

    /// The batch header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// All bytes of the batch.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The bytes of the batch.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// The raw, possibly compressed, bytes after the header.
    pub fn body(&self) -> Bytes {
        self.bytes.slice(BatchHeader::LEN..)
    }

    /// Verifies the CRC-32C.
    pub fn verify_crc(&self) -> Result<(), RecordsError> {
        let computed = crc32c::crc32c(&self.bytes[BatchHeader::CRC_COVERS_FROM..]);
        let BatchHeader {
            base_offset: offset,
            crc: said,
            ..
        } = self.header;
        if said == computed {
            Ok(())
        } else {
            Err(RecordsError::Crc {
                offset,
                said,
                computed,
            })
        }
    }

    /// Returns the records. Uncompressed records share the batch's buffer; compressed ones are
    /// decompressed into a new buffer.
    pub fn records(&self, limit: DecompressLimit) -> Result<Records, RecordsError> {
        let body = match self.header.compression()? {
            Compression::None => self.body(),
            // Compaction may leave no records, and then there is nothing to decompress.
            _ if self.bytes.len() == BatchHeader::LEN => Bytes::new(),
            compression => {
                let input = &self.bytes[BatchHeader::LEN..];
                Bytes::from(codec::decompress(compression, 2, input, limit)?)
            }
        };
        Records::of_batch(self.header, body)
    }

    /// Returns an empty batch with the same offset range and producer fields. Compaction keeps such
    /// a batch to preserve the producer's last sequence number.
    pub fn without_records(&self) -> Self {
        let mut header = self.header;
        header.batch_length = (BatchHeader::LEN - BatchHeader::LENGTH_COUNTS_FROM) as i32;
        header.attributes = header
            .attributes
            .with_compression(Compression::None)
            .with_delete_horizon(false);
        header.base_timestamp = NO_TIMESTAMP;
        header.record_count = 0;
        header.crc = crc32c::crc32c(&header.to_bytes()[BatchHeader::CRC_COVERS_FROM..]);
        Self {
            header,
            bytes: Bytes::copy_from_slice(&header.to_bytes()),
        }
    }

    /// Encodes the header with the leader-assigned fields in `stamp`. Write the result before
    /// [`RecordBatch::body`] to avoid copying the records.
    pub fn stamped_header(&self, stamp: &Stamp) -> [u8; BatchHeader::LEN] {
        let mut header = self.header;
        if !stamp.apply(&mut header) {
            return header.to_bytes();
        }
        let covered = &header.to_bytes()[BatchHeader::CRC_COVERS_FROM..];
        header.crc =
            crc32c::crc32c_append(crc32c::crc32c(covered), &self.bytes[BatchHeader::LEN..]);
        header.to_bytes()
    }

    /// Sets the leader-assigned header fields in `stamp`, copying the buffer only if it is shared.
    pub fn restamped(self, stamp: &Stamp) -> Self {
        let header = self.stamped_header(stamp);
        let bytes = match self.bytes.try_into_mut() {
            Ok(mut bytes) => {
                bytes[..header.len()].copy_from_slice(&header);
                bytes.freeze()
            }
            Err(bytes) => Bytes::from([&header, &bytes[header.len()..]].concat()),
        };
        Self::new(bytes)
    }
}

/// The header fields that a leader sets on append. `None` leaves a field unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The first record's offset.
    pub base_offset: Option<Offset>,
    /// The leader's epoch.
    pub partition_leader_epoch: Option<LeaderEpoch>,
    /// The batch's timestamp type, and its max timestamp in milliseconds. Depending on the type,
    /// the max timestamp is the largest record timestamp or the log append time. This is the only
    /// field of `Stamp` that affects the CRC.
    pub max_timestamp: Option<(TimestampType, i64)>,
}

impl Stamp {
    /// Copies the fields that are `Some` into `header`. Returns whether the CRC must be recomputed.
    fn apply(&self, header: &mut BatchHeader) -> bool {
        header.base_offset = self.base_offset.unwrap_or(header.base_offset);
        header.partition_leader_epoch = self
            .partition_leader_epoch
            .unwrap_or(header.partition_leader_epoch);
        let before = (header.attributes, header.max_timestamp);
        if let Some((timestamp_type, timestamp)) = self.max_timestamp {
            header.attributes = header.attributes.with_timestamp_type(timestamp_type);
            header.max_timestamp = timestamp;
        }
        before != (header.attributes, header.max_timestamp)
    }
}
