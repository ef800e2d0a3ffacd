//! Encoding and decoding errors.

use thiserror::Error;

/// An error decoding malformed or unsupported input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The frame ends before the value does.
    #[error("needs {needed} bytes where {left} are left")]
    Truncated {
        /// How many bytes the value needs.
        needed: usize,
        /// How many bytes the frame has left.
        left: usize,
    },
    /// An array claims more elements than the rest of the frame could hold.
    #[error("claims {count} elements of at least {element} bytes where {left} bytes are left")]
    ImpossibleCount {
        /// The claimed number of elements.
        count: usize,
        /// The minimum encoded size of an element in bytes.
        element: usize,
        /// The number of input bytes available to this array. If the array is nested, this excludes
        /// the bytes reserved for the remaining elements of outer arrays.
        left: usize,
    },
    /// A length or count is below -1, or is -1 where null is not allowed.
    #[error("length {0} is negative")]
    NegativeLength(i64),
    /// The named field is null, but is not nullable in this version.
    #[error("field {0} must not be null in this version")]
    Null(&'static str),
    /// A varint is too long or out of range.
    #[error("varint is longer than {0} bytes or out of range")]
    VarintTooLong(u8),
    /// A string exceeds 32767 bytes, a limit that Apache Kafka also applies to compact strings.
    #[error("string has {0} bytes, more than 32767")]
    StringTooLong(usize),
    /// A string is not UTF-8.
    #[error("string is not valid UTF-8")]
    Utf8,
    /// The same tag occurs twice, or tags are not in ascending order.
    #[error("tag {tag} comes after tag {previous}")]
    TagOrder {
        /// The tag that is duplicated or out of order.
        tag: u32,
        /// The tag of the preceding tagged field.
        previous: u32,
    },
    /// A known tagged field's size differs from its declared size.
    #[error("tag {tag} declares {said} bytes but has {taken}")]
    TagSize {
        /// The tag.
        tag: u32,
        /// The declared size in bytes.
        said: usize,
        /// The actual size in bytes.
        taken: usize,
    },
    /// The message has no such version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
}

/// A value cannot be encoded in the requested version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The message has no such version.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field has a non-default value, but the requested version lacks that field. The schema does
    /// not mark the field as ignorable.
    #[error("version {version} cannot carry a value in {field}")]
    FieldNotInVersion {
        /// The field, as `Struct.Field` with the schema's names.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field is null, but is not nullable in the requested version.
    #[error("field {field} must not be null in version {version}")]
    Null {
        /// The field, as `Struct.Field` with the schema's names.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A string, byte array, array or frame is too long for its length prefix.
    #[error("{what} has length {len}, more than the limit of {limit}")]
    TooLong {
        /// The name of the value that is too long. This is `Struct.Field` as named in the schema,
        /// or `frame` for the whole frame.
        what: &'static str,
        /// The value's length, in bytes or elements.
        len: usize,
        /// The maximum length, in the same unit as `len`.
        limit: usize,
    },
    /// The `elsewhere` argument has the wrong length. That argument selects the record data that
    /// the caller sends separately. It needs one entry for each non-null field of type `records` in
    /// the message.
    #[error("expected {said} `records` fields, but the message has {fields}")]
    Elsewhere {
        /// The number of `records` fields that the caller expected in the message.
        said: usize,
        /// The number of non-null fields of type `records` that the message actually has.
        fields: usize,
    },
    /// A raw (unknown) tagged field is out of order, or uses a tag that the schema defines in this
    /// version.
    #[error("unknown tagged field {0} is out of order or collides with a schema-defined tag")]
    Tag(u32),
}
