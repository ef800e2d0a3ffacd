//! Kafka's group coordinator: classic groups, consumer groups (KIP-848) and committed offsets.
//!
//! This crate is internal to klamm, and its API changes freely. Applications use `klamm-client`.
//!
//! A [`GroupCoordinator`] holds the groups of one `__consumer_offsets` partition, and reads and
//! writes the same records as Apache Kafka. A [`klamm_coordinator::Runtime`] passes it each
//! [`GroupCall`] and releases the [`Response`] once the state behind it is committed.
//!
//! The caller authorizes access to the group. The coordinator authorizes access to topics, through
//! [`TopicAuthorizer`], because regex subscriptions and stored offsets involve topics that the
//! request does not name.
//!
//! This crate is pure: no clock, socket, file or randomness.
//!
//! A stable group continues under a new coordinator without a rebalance. Moving a consumer group
//! between an Apache Kafka and a klamm coordinator bumps its epoch once. Unlike in Apache Kafka, a
//! static member may restart when its group is full, and may rejoin a consumer group under its
//! current member id. Loading a partition also deletes the offsets of topics that were deleted
//! while it had no coordinator.
//!
//! While the group's partition is below its min ISR, offset changes, group deletions and classic
//! rebalances get COORDINATOR_NOT_AVAILABLE at once. Heartbeats still renew sessions.

mod admin;
mod assignor;
mod call;
mod classic;
mod consumer;
mod consumer_protocol;
mod coordinator;
mod group;
mod invariants;
mod members;
mod membership;
mod migration;
mod offsets;
mod record;
mod scope;
mod settings;

pub use assignor::Assignor;
pub use call::{GroupCall, Request, Response, TopicAuthorizer};
pub use coordinator::GroupCoordinator;
pub use settings::GroupSettings;
