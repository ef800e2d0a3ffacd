//! KRaft, the consensus protocol of Apache Kafka's controllers, as a state machine without I/O.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! [`Raft`] consumes requests, responses, ticks and flush notifications, and emits the messages to
//! send and the writes to perform. Its documentation defines the caller's contract. A single-voter
//! quorum runs the same code.
//!
//! # Design
//!
//! - The state machine holds no records, only the log's bounds and epochs ([`LogShape`]). A Fetch
//!   response specifies the range that the caller must read into it.
//! - Only flushed records count towards the high watermark, on leader and followers alike. Apache
//!   Kafka counts the leader's records before they are flushed.
//! - A delayed Fetch from a voter completes when records are appended. One from an observer
//!   completes when they are committed, which saves a round trip. Apache Kafka completes both on
//!   append.
//! - Persistent state is emitted before any output that depends on it.
//! - The caller owns the snapshot files. The state machine decides which chunk to send or write,
//!   and when a fetched snapshot replaces the log.
//! - A leader whose disk has stalled resigns if the other voters can replace it.
//! - A misbehaving peer causes an [`Incident`], never a panic or the loss of committed records.
//!
//! Sources: KIP-595 (protocol), KIP-630 (snapshots), KIP-853 (dynamic voters), KIP-996 (pre-vote),
//! KIP-1166 (high watermark in Fetch requests). Validation order and error codes match Apache
//! Kafka.
//!
//! This crate is pure: no clock, socket, file, thread or randomness.

mod control;
mod diagnostic;
mod durable;
mod election_state;
mod endpoints;
mod kraft_version;
mod log_shape;
mod message;
mod offset_and_epoch;
mod output;
mod peers;
mod raft;
mod replica_key;
mod role;
mod settings;
mod time;
mod voter_history;
mod voters;

pub use control::{ControlError, ControlRecord};
pub use diagnostic::Diagnostic;
pub use durable::{ControlRecords, DurableRaft, Effect, Storage};
pub use election_state::ElectionState;
pub use endpoints::{Endpoint, Endpoints, Node};
pub use kraft_version::KRaftVersion;
pub use log_shape::LogShape;
pub use message::{
    AnswerId, Inbound, METADATA_TOPIC, METADATA_TOPIC_ID, Request, RequestId, Response, SendError,
};
pub use offset_and_epoch::OffsetAndEpoch;
pub use output::{
    Answer, Append, AppendError, AppendId, Incident, Leadership, Output, Read, Send, SnapshotError,
    SnapshotPart,
};
pub use raft::{Raft, Start, UpgradeError, VoterProgress};
pub use replica_key::ReplicaKey;
pub use settings::Settings;
pub use time::Now;
pub use voters::{Voter, VoterSet};
