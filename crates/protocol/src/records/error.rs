//! Errors from reading and building batches.

use alloc::string::String;

use thiserror::Error;

use super::Compression;
use crate::Offset;
use crate::wire::DecodeError;

/// An error reading records. All variants indicate invalid data, except
/// [`RecordsError::NotBuiltIn`] and [`RecordsError::Limit`].
///
/// An `at` field is a byte position. In an error about a batch, it counts from the start of the
/// `records` field. In an error about a record, it counts from the start of the decompressed batch
/// body.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RecordsError {
    /// A batch's length field is too small to cover the batch header.
    #[error("batch at byte {at} has length {said}, below the minimum of {least}")]
    BatchLength {
        /// The byte position at which the batch starts.
        at: usize,
        /// The batch's length field, which counts the bytes after that field.
        said: i32,
        /// The minimum valid length.
        least: usize,
    },
    /// The magic byte is unknown.
    #[error("batch at byte {at} has magic {magic}, expected 0, 1 or 2")]
    Magic {
        /// The byte position at which the batch starts.
        at: usize,
        /// The magic byte.
        magic: i8,
    },
    /// The buffer does not contain exactly one batch.
    #[error("expected one batch of {needed} bytes, found {len} bytes")]
    NotOneBatch {
        /// The expected size in bytes.
        needed: usize,
        /// The number of bytes available.
        len: usize,
    },
    /// The stored checksum does not match the data.
    #[error("batch at offset {offset} has stored CRC {said:#010x}, computed {computed:#010x}")]
    Crc {
        /// The batch's base offset, or the offset of a message of an older format.
        offset: Offset,
        /// The checksum in the batch.
        said: u32,
        /// The computed checksum.
        computed: u32,
    },
    /// The compression code is unknown.
    #[error("unknown compression code {0}")]
    UnknownCompression(u8),
    /// This build has no codecs: the feature `compression` is off.
    #[error("records are compressed with {0}, which requires the `compression` feature")]
    NotBuiltIn(Compression),
    /// The compressed data is corrupt.
    #[error("records are not valid {compression}: {reason}")]
    Decompress {
        /// The batch's compression type.
        compression: Compression,
        /// The codec's error message.
        reason: String,
    },
    /// The decompressed size exceeds the limit.
    #[error("records decompress from {compression} to more than the limit of {limit} bytes")]
    Limit {
        /// The batch's compression type.
        compression: Compression,
        /// The limit, in bytes.
        limit: usize,
    },
    /// A record count that is negative or that the batch's bytes cannot hold.
    #[error("batch claims {count} records in {len} bytes")]
    RecordCount {
        /// The claimed count.
        count: i32,
        /// The decompressed size of the batch's records, in bytes.
        len: usize,
    },
    /// A record's field is broken or goes past the end of the batch.
    #[error("record {index} of the batch is malformed at byte {at}: {fault}")]
    Record {
        /// The zero-based index of the record in its batch.
        index: u32,
        /// The byte position in the decompressed batch body at which decoding failed.
        at: usize,
        /// The decoding error.
        #[source]
        fault: DecodeError,
    },
    /// A record's size differs from its length field.
    #[error("record {index} of the batch, at byte {at}, declares {said} bytes but has {taken}")]
    RecordLength {
        /// The zero-based index of the record in its batch.
        index: u32,
        /// The byte position of the record in the decompressed batch body.
        at: usize,
        /// The declared size in bytes.
        said: i32,
        /// The actual size in bytes.
        taken: usize,
    },
    /// There are trailing bytes after the declared number of records.
    #[error("{left} bytes follow the last of {count} records")]
    BytesAfterRecords {
        /// The batch's record count.
        count: u32,
        /// Bytes after the last record.
        left: usize,
    },
    /// A compressed wrapper message (magic 0 or 1) contains no inner messages.
    #[error("compressed message at offset {offset} holds no message")]
    NoInnerMessage {
        /// The compressed message's offset.
        offset: Offset,
    },
    /// An inner message of a compressed wrapper message is itself compressed.
    #[error("message {index} inside of a compressed message is compressed itself")]
    NestedCompression {
        /// The zero-based index of the inner message.
        index: u32,
    },
    /// An inner message's magic differs from its wrapper's.
    #[error("message {index} inside of a compressed message has magic {inner}, not {outer}")]
    InnerMagic {
        /// The zero-based index of the inner message.
        index: u32,
        /// The inner message's magic byte.
        inner: i8,
        /// The wrapper's magic byte.
        outer: i8,
    },
    /// The last relative offset in a v1 wrapper message exceeds the wrapper's offset.
    #[error("compressed message has offset {outer}, less than its last relative offset {last}")]
    InnerOffset {
        /// The compressed message's offset.
        outer: i64,
        /// The relative offset of the wrapper's last inner message.
        last: i64,
    },
    /// A control record without a key, or with one too short for a version and a type.
    #[error("control record key has {0} bytes, expected at least 4")]
    ControlKeyLength(usize),
    /// A control record's key has a version below 0.
    #[error("control record key has invalid version {0}")]
    ControlKeyVersion(i16),
}

/// An error building a record batch.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BuildError {
    /// A record's offset does not exceed the previous one, or is too far from the base offset.
    #[error("offset {offset} cannot follow {previous} in a batch with base offset {base}")]
    Offset {
        /// The invalid offset.
        offset: Offset,
        /// The previous record's offset, or the base offset minus one if the batch is empty.
        previous: i64,
        /// The batch's base offset.
        base: Offset,
    },
    /// A batch or record is too large for its length field.
    #[error("a batch of {0} bytes is too large for its length field")]
    TooLong(usize),
    /// No record was appended to the batch.
    #[error("a batch must contain at least one record")]
    Empty,
    /// The codec does not support this compression level.
    #[error("invalid {compression} compression level {level}")]
    Level {
        /// The codec.
        compression: Compression,
        /// The requested level.
        level: i32,
    },
    /// This build has no codecs: the feature `compression` is off.
    #[error("this build cannot compress with {0} (feature `compression`)")]
    NotBuiltIn(Compression),
    /// A codec failed.
    #[error("compressing with {compression} failed: {reason}")]
    Compress {
        /// The codec.
        compression: Compression,
        /// The codec's error message.
        reason: String,
    },
    /// Control records and data records were mixed in one batch.
    #[error("control records and other records cannot share a batch")]
    ControlMix,
}
