//! Type-erased message codecs.

use bytes::Bytes;
use thiserror::Error;

use crate::{DecodeError, EncodeError, Message, VersionRange, data, decode, encode, messages};

/// The kind of message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MessageKind {
    /// The body of a request.
    Request,
    /// The body of a response.
    Response,
    /// A request's or response's header.
    Header,
    /// A record of the metadata log.
    Metadata,
    /// Any other schema, such as Raft control records, storage formats and data embedded in
    /// messages.
    Data,
    /// The key of a coordinator's record.
    CoordinatorKey,
    /// The value of a coordinator's record.
    CoordinatorValue,
}

/// A type-erased codec for one message type.
///
/// Intended for tests, fuzzers and tools that iterate over all messages. [`codecs`] lists all
/// codecs; `messages::CODECS` and each `data` module list their own.
#[derive(Clone, Copy, Debug)]
pub struct Codec {
    /// The schema's name, such as `ElectLeadersRequest`.
    pub name: &'static str,
    /// The kind of message.
    pub kind: MessageKind,
    /// The API key. For a metadata or coordinator record, this is the record type instead.
    pub api_key: Option<i16>,
    /// The versions that can be encoded and decoded.
    pub versions: VersionRange,
    /// The versions with compact lengths and tagged fields.
    pub flexible: VersionRange,
    recode: fn(&Bytes, i16, i16) -> Result<Transcoded, TranscodeError>,
}

/// The result of decoding and re-encoding a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transcoded {
    /// The re-encoded message.
    pub bytes: Bytes,
    /// The number of input bytes that follow the decoded message.
    pub left: usize,
}

/// Why bytes could not be decoded and encoded again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TranscodeError {
    /// Decoding failed.
    #[error("cannot decode: {0}")]
    Decode(#[from] DecodeError),
    /// Re-encoding failed.
    #[error("cannot encode: {0}")]
    Encode(#[from] EncodeError),
}

impl Codec {
    /// The codec of a message type.
    pub const fn of<M: Message>(kind: MessageKind, api_key: Option<i16>) -> Self {
        Self {
            name: M::NAME,
            kind,
            api_key,
            versions: M::VERSIONS,
            flexible: M::FLEXIBLE,
            recode: recode::<M>,
        }
    }

    /// Decodes bytes in a version and encodes the value again.
    pub fn transcode(&self, bytes: &Bytes, version: i16) -> Result<Transcoded, TranscodeError> {
        self.recode(bytes, version, version)
    }

    /// Decodes in version `from` and encodes in version `to`. Fails if `to` cannot represent the
    /// value.
    pub fn recode(&self, bytes: &Bytes, from: i16, to: i16) -> Result<Transcoded, TranscodeError> {
        (self.recode)(bytes, from, to)
    }
}

/// The codecs of all messages, in an order that is stable for a given set of schemas.
pub fn codecs() -> impl Iterator<Item = &'static Codec> {
    let folders = data::FOLDERS.iter().copied();
    core::iter::once(messages::CODECS).chain(folders).flatten()
}

fn recode<M: Message>(bytes: &Bytes, from: i16, to: i16) -> Result<Transcoded, TranscodeError> {
    let decoded = decode::<M>(bytes, from)?;
    Ok(Transcoded {
        bytes: encode(&decoded.value, to)?,
        left: decoded.left,
    })
}
