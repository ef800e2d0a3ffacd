//! A broker: it observes the metadata, keeps replicas, serves clients.
//!
//! The observer follows the metadata log on a thread of its own; where the node is a controller as
//! well, it reads that one's log. What it knows goes through a feed to the publisher, which has the
//! replicas act on it before anything else of the broker sees it. The keeper tells the controller how
//! the broker does.

mod apis;
mod channel;
pub(crate) mod combined;
pub(crate) mod feed;
mod follower;
pub(crate) mod lifecycle;
pub(crate) mod observer;
mod published;
pub(crate) mod publisher;
pub(crate) mod questions;
pub(crate) mod replicas;

pub(crate) use apis::{ApiContext, BrokerService};
pub(crate) use channel::{ControllerChannel, Controllers};
pub(crate) use lifecycle::Signals;
pub use lifecycle::{LifecycleError, UnsupportedFeature};
pub(crate) use published::{Changes, Published, Touched};
