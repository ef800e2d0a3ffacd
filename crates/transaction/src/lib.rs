//! The transaction coordinator for one partition of `__transaction_state`.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! A transaction is a two-phase commit. Its outcome is decided when a PrepareCommit or PrepareAbort
//! record commits. The coordinator then writes a marker to each of the transaction's partitions,
//! retrying until all are acknowledged, and records CompleteCommit or CompleteAbort. A coordinator
//! that loads a prepared transaction sends all of its markers again.
//!
//! Sources: KIP-98 (transactions), KIP-360 (epoch bumps), KIP-664 (describing transactions),
//! KIP-890 (verification, and version 2 with an epoch per transaction). Records and error codes
//! match Apache Kafka's.
//!
//! This crate is pure; a [`klamm_coordinator::Runtime`] drives it.
//!
//! In versions 0 and 1, as in Apache Kafka, a late marker can end the producer's next transaction.
//!
//! Below `transaction.state.log.min.isr`, a request that would change a transaction gets
//! COORDINATOR_NOT_AVAILABLE at once and has no effect. Requests that were already waiting get the
//! same error, and may still take effect. A transaction whose state would exceed
//! `max.message.bytes` of `__transaction_state` gets UNKNOWN_SERVER_ERROR. Commits and aborts are
//! exempt from that limit, but not from `segment.bytes`, so keep that setting larger.
//!
//! If a fenced producer sends InitProducerId during its successor's transaction, it gets
//! PRODUCER_FENCED, and the transaction continues. Apache Kafka aborts that transaction.

mod coordinator;
mod invariants;
mod markers;
mod partition;
mod record;
mod request;
#[cfg(test)]
mod tests;
mod transaction;

pub use coordinator::{Config, TransactionCoordinator};
pub use markers::MarkerRequest;
pub use partition::{TopicPartition, by_topic};
pub use request::{Effect, Operation, Reply, Request};
pub use transaction::is_state_name;
