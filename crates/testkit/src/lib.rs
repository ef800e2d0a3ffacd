//! Support code that klamm's tests and benchmarks share. It is not published, and does not depend
//! on `klamm-server`.
//!
//! - [`eventually`], [`eventually_blocking`] and [`Poll`]: wait for a condition, with a deadline.
//! - [`Client`]: sends raw requests, without version negotiation or retries.
//! - [`ScriptedBroker`]: registers and sends heartbeats on command, and hosts no replicas.
//! - [`MetadataFollower`]: fetches the metadata log as a broker does.
//! - [`SegmentedLog`]: models Apache Kafka's lookups by timestamp.
//! - [`UnusedPort`]: refuses connections.
//! - [`free_ports`]: reserves ports for servers in other processes.
//!
//! A method that does not return a `Result` panics on failure.

mod broker;
mod client;
mod follower;
mod poll;
mod port;
mod reserved_ports;
mod segments;

pub use broker::{Incarnation, ScriptedBroker, closing_port};
pub use client::{Client, Error, call, describe_quorum_request};
pub use follower::MetadataFollower;
pub use poll::{Observation, Poll, TIMEOUT, TimedOut, eventually, eventually_blocking};
pub use port::UnusedPort;
pub use reserved_ports::free_ports;
pub use segments::{LogRecord, Segment, SegmentedLog};
