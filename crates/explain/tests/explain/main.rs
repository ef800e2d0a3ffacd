//! Tests of `klamm-explain` against the codec and the schemas.
//!
//! - `about`: every field, message and error has a description
//! - `captures`: synthetic and recorded pcap and pcapng files
//! - `model`: trees of random messages cover every byte and have the right values
//! - `hostile`: truncated and corrupt frames, and limits
//! - `large`: messages with many partitions or long strings
//! - `notations`: hex dumps and byte arrays
//! - `pages`: HTML pages, which `markup` parses
//! - `logs`: log segments, coordinator records and consumer protocol payloads
//! - `records`: record batches, compression, control records and legacy message sets
//! - `secrets`: redaction
//! - `streams`: sequences of frames
//! - `texts`: text and JSON output (snapshots)

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod about;
mod captures;
mod hostile;
mod large;
mod logs;
mod markup;
mod model;
mod notations;
mod pages;
mod records;
mod secrets;
mod streams;
mod support;
mod texts;
