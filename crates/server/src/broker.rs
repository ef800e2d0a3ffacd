//! The broker: follows the metadata log, hosts partition replicas and serves clients.
//!
//! A Raft observer replicates the metadata log on its own thread. A node that is both broker and
//! controller reads its local controller's log instead. Committed metadata passes through a mailbox
//! (`Feed`) to the metadata publisher, which applies it to the replicas before request handlers can
//! see it. The lifecycle manager registers the broker with the controller and sends heartbeats. It
//! has its own thread, so a slow disk does not get the broker fenced.
//!
//! Graceful shutdown moves leaderships away first, then closes the listeners, and finally closes
//! the logs and marks their directories clean.

mod apis;
mod channel;
pub(crate) mod combined;
pub(crate) mod controller_requests;
mod coordinator;
pub(crate) mod features;
pub(crate) mod feed;
mod follower;
mod groups;
pub(crate) mod lifecycle;
pub(crate) mod observer;
mod peers;
mod published;
pub(crate) mod publisher;
pub(crate) mod replicas;
pub(crate) mod status;
mod transactions;

pub(crate) use apis::{ApiContext, AutoCreation, BrokerService, ClientFaults, MetadataBarrier};
pub use apis::{
    ClientFault, ClientFaultError, FaultHit, FaultSelector, FaultTarget, InjectedFault,
};
pub(crate) use channel::{ControllerChannel, Controllers};
pub(crate) use groups::{Groups, start_groups};
pub(crate) use lifecycle::Signals;
pub use lifecycle::{LifecycleError, UnsupportedFeature};
pub(crate) use peers::{PeerError, Peers};
pub(crate) use published::{MetadataDelta, Published};
pub(crate) use transactions::Transactions;
