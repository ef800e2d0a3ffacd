//! The runtime shared by the group and transaction coordinators.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! A [`Coordinator`] is the state stored in one partition of an internal topic. It lives on that
//! partition's leader for one leader epoch: [`replay`] rebuilds it from the log, and a [`Runtime`]
//! then feeds it requests, timeouts and metadata changes.
//!
//! - A coordinator's state reflects the whole local log, including uncommitted records. The runtime
//!   holds each response and effect until the high watermark covers the state that produced it.
//! - Nothing is rolled back. After a failed write or a leader epoch change, the driver drops the
//!   runtime and replays the log again.
//!
//! This crate is pure: the broker and the simulator supply the time and the [`PartitionWriter`].

mod coordinator;
mod record;
mod runtime;
#[cfg(test)]
mod tests;

pub use coordinator::{Context, Coordinator, Outbox, RequestId, partition_for};
pub use record::{Marker, Producer, Record, ReplayError, replay};
pub use runtime::{Output, PartitionWriter, Runtime};
