//! Message traits, encoding and decoding.

use core::fmt;

use bytes::Bytes;

use crate::wire::{DecodeError, EncodeError, Reader, Segments, Writer};
use crate::{ApiKey, ApiVersion};

/// An inclusive range of message versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VersionRange {
    /// The first version.
    pub min: i16,
    /// The last version; less than `min` if the range is empty.
    pub max: i16,
}

impl VersionRange {
    /// No version at all.
    pub const NONE: Self = Self { min: 0, max: -1 };

    /// The range from `min` to `max`, both included.
    pub const fn new(min: i16, max: i16) -> Self {
        Self { min, max }
    }

    /// Whether `version` is in the range.
    pub const fn contains(self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }

    /// Whether there is no version in the range.
    pub const fn is_empty(self) -> bool {
        self.max < self.min
    }

    /// The versions in both ranges.
    pub fn intersect(self, other: Self) -> Self {
        Self {
            min: self.min.max(other.min),
            max: self.max.min(other.max),
        }
    }

    /// The versions in order.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = i16> {
        self.min..=self.max
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            f.write_str("none")
        } else if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{}-{}", self.min, self.max)
        }
    }
}

/// A schema-defined message: a request, response, header or internal log record.
pub trait Message: Clone + Default + fmt::Debug + PartialEq + Send + Sync + 'static {
    /// The schema's name, such as `ElectLeadersRequest`.
    const NAME: &'static str;
    /// All supported versions, including an unstable latest version.
    const VERSIONS: VersionRange;
    /// The versions with compact lengths and tagged fields (KIP-482).
    const FLEXIBLE: VersionRange;

    /// Writes this value, recording an error if `version` cannot represent it. Long byte arrays and
    /// records are not copied. `version` must be in [`Message::VERSIONS`], which [`encode`] checks.
    fn write<'w, 'm>(&'m self, version: i16, writer: Writer<'w, 'm>) -> Writer<'w, 'm>;

    /// Reads into `self`, which must hold the default value. Trailing bytes stay in the reader.
    /// `version` must be in [`Message::VERSIONS`], which [`decode`] checks.
    fn read(&mut self, reader: &mut Reader<'_>, version: i16) -> Result<(), DecodeError>;
}

/// A request message, with its API key and response type.
pub trait Request: Message {
    /// The API's key.
    const KEY: ApiKey;
    /// The versions to advertise: [`Message::VERSIONS`] without an unstable latest version.
    const STABLE: VersionRange;
    /// The response, which is always in the request's version.
    type Response: Message;

    /// Pairs this API's key with `version`.
    fn api_version(version: i16) -> ApiVersion {
        ApiVersion {
            key: Self::KEY,
            version,
        }
    }
}

/// A decoded value and the number of input bytes that follow it.
///
/// Servers ignore trailing bytes, as Apache Kafka does. Tests treat them as an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decoded<T> {
    /// The value.
    pub value: T,
    /// The number of bytes that follow the decoded value in the frame.
    pub left: usize,
}

/// Encodes a message into one buffer of exactly its size.
pub fn encode<M: Message>(message: &M, version: i16) -> Result<Bytes, EncodeError> {
    Segments::write_joined(|writer| write_checked(message, version, writer))
}

/// Writes a message, or records an error if the version is unsupported.
pub fn write_checked<'w, 'm, M: Message>(
    message: &'m M,
    version: i16,
    mut writer: Writer<'w, 'm>,
) -> Writer<'w, 'm> {
    if M::VERSIONS.contains(version) {
        return message.write(version, writer);
    }
    writer.refuse(EncodeError::UnsupportedVersion {
        message: M::NAME,
        version,
    });
    writer
}

/// Decodes a message from the start of a buffer. Long strings and byte arrays share the buffer.
pub fn decode<M: Message>(bytes: &Bytes, version: i16) -> Result<Decoded<M>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let value = read_checked(&mut reader, version)?;
    Ok(Decoded {
        value,
        left: reader.remaining(),
    })
}

#[inline(always)]
pub(crate) fn read_checked<M: Message>(
    reader: &mut Reader<'_>,
    version: i16,
) -> Result<M, DecodeError> {
    if !M::VERSIONS.contains(version) {
        return Err(DecodeError::UnsupportedVersion {
            message: M::NAME,
            version,
        });
    }
    let mut message = M::default();
    message.read(reader, version)?;
    Ok(message)
}
