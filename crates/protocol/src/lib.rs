//! The Kafka protocol of Apache Kafka 4.4.0: every message, record batches, frames and error codes.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`,
//! which exports the ids, error codes and record types that they need.
//!
//! This crate is pure: bytes in, values out. It opens no socket or file, reads no clock and,
//! without the `compression` feature, needs no `std`.
//!
//! - [`messages`]: one module per API with its request and response, generated at build time from
//!   `crates/protocol/schemas`.
//! - [`data`]: the record types of Kafka's internal logs.
//! - [`records`]: record batches (v2) and legacy message sets.
//! - [`frame`]: headers and length prefixes.
//! - `schemas`: the schema sources, with the `schemas` feature.
//! - [`LeaderEpochs`]: the leader epoch cache.
//! - [`wire`]: the primitive reader and writer, with limits for untrusted input.
//!
//! Encoding takes one pass and, for most messages, one allocation. Byte arrays and records of 1 KiB
//! or more become separate segments for a vectored write instead of being copied. Decoding fills in
//! a default value in place, and byte arrays and records share the frame's buffer.
//!
//! The generated code is tested against an independent encoder, `klamm_schema::value`, and both are
//! tested against Apache Kafka's serializers.
//!
//! A string that is not UTF-8 fails to decode. Apache Kafka uses replacement characters.

#![no_std]

extern crate alloc;
#[cfg(any(test, feature = "compression"))]
extern crate std;

mod api_key;
mod codec;
mod error_code;
pub mod frame;
mod ids;
mod leader_epochs;
mod message;
pub mod records;
#[cfg(feature = "schemas")]
pub mod schemas;
mod small_string;
pub mod wire;

pub mod messages {
    //! Requests and responses, a module for each API, named after it.
    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}

pub mod data {
    //! The record types of Kafka's internal logs and snapshots, one module per schema folder.
    include!(concat!(env!("OUT_DIR"), "/data.rs"));
}

pub use api_key::{ApiKey, ApiVersion, Listener};
pub use bytes::Bytes;
pub use codec::{Codec, MessageKind, TranscodeError, Transcoded, codecs};
pub use error_code::ErrorCode;
pub use ids::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, Uuid};
pub use leader_epochs::{EpochEnd, EpochEntry, LeaderEpochs};
pub use message::{Decoded, Message, Request, VersionRange, decode, encode, write_checked};
pub use small_string::SmallString;
pub use smallvec::SmallVec;
pub use wire::{DecodeError, EncodeError, Segments};
