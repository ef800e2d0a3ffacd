//! Partition replication: the leader and follower state machine, without I/O.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! [`Replica`] is the local replica of a partition. Its inputs are partition metadata, Produce and
//! Fetch requests, and responses from the leader and the controller. Its outputs are log writes,
//! requests and responses; see its documentation for the contract. [`Producers`] tracks idempotent
//! and transactional producers. [`LogPosition`] and [`LogHistory`] compare the logs of replicas.
//!
//! Sources: Apache Kafka's protocol, KIP-101 and KIP-279 (truncation by leader epochs), KIP-98
//! (idempotent producers), KIP-497 (AlterPartition, the maximal ISR), KIP-595 (diverging epochs in
//! Fetch), KIP-841 and KIP-903 (ISR eligibility), KIP-966 (the high watermark below
//! `min.insync.replicas`). Error codes match Apache Kafka's.
//!
//! The high watermark is limited by the maximal ISR: the committed ISR plus any replica proposed to
//! join. It does not advance while the committed ISR is below `min.insync.replicas`, which makes
//! eligible leader replicas safe to elect. At most one AlterPartition request is in flight.
//! Followers truncate to the diverging epoch in Fetch responses.
//!
//! This crate is pure: it uses no clock, socket, file, thread or randomness, and stores no records.
//! `tests/model` runs three replicas and a controller under random schedules. It checks that clean
//! elections lose no acknowledged record and that the logs match below the high watermark.
//!
//! After an unclean election, the leader can have new records below a follower's log start offset.
//! The follower fetches them, whereas Apache Kafka's can join the ISR without them.

mod error;
mod fetch;
mod follower;
mod isr;
mod leader;
mod log_state;
mod marker;
mod output;
mod position;
mod produce;
mod producers;
mod progress;
mod replica;
mod settings;
#[cfg(feature = "testing")]
pub mod testing;
mod verification;

pub use error::{AppendError, FetchedError, ProduceError, ReplicaError};
pub use fetch::{FetchPosition, FetchReply, Isolation, Readable, Reader};
pub use follower::{Fetch, FetchAnswer, Fetched, LeaderOffsets, Replication};
pub use isr::{CommittedIsr, IsrMember, ProposalId, ProposedIsr};
pub use log_state::LogState;
pub use marker::TransactionMarker;
pub use output::{Acked, Output};
pub use position::{EpochLookup, LogHistory, LogPosition};
pub use produce::{Acks, Admission, AppendOrigin, Prepared, WaiterId};
pub use producers::{Producer, ProducerBatch, ProducerId, Producers, SnapshotError};
pub use replica::{Replica, RoleKind};
pub use settings::{Brokers, Settings, Standing};
pub use verification::VerificationGuard;
