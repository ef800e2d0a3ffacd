//! Tests of the codec against the schemas and tables of Apache Kafka 4.4.0.
//!
//! - `allocation`: limits on what a decoder allocates for malicious input.
//! - `facts`: API keys, versions and header versions match Apache Kafka's.
//! - `frames`: requests and responses with their headers, and the sizes of the smallest ones.
//! - `hostile`: truncation, bit flips and impossible lengths are errors.
//! - `model`: random values of every message and version, against a reference encoder.
//! - `rules`: fields that a version lacks, nulls, defaults and tagged fields.

#![expect(
    clippy::unwrap_used,
    reason = "test support: a failure is a panic that shows the cause"
)]

mod allocation;
mod facts;
mod frames;
mod hostile;
mod model;
mod rules;
mod support;
