//! Keeps retries from exhausting the request handlers of brokers in ZooKeeper mode.
//!
//! Such a broker reads a topic's configuration from ZooKeeper on a request handler, and waits for it
//! without a time limit. During an outage of ZooKeeper, eight retries would block all handlers of a
//! broker that otherwise still serves producers. So a broker that has not responded to one such
//! request receives no other, until it or another broker shows that ZooKeeper works.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use klamm_net::ServerAddress;
use tokio::time::Instant;

use crate::ClientError;
use crate::pool::{Peer, lock};

/// The time after which a broker is tried again, in case its response was lost.
const RETRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// The connections on which a request that reads ZooKeeper has timed out, and since when.
#[derive(Default)]
pub(crate) struct BlockedReads(Mutex<HashMap<ServerAddress, (Arc<Peer>, Instant)>>);

impl BlockedReads {
    /// Keeps the connection open for the late response.
    pub(crate) fn insert(&self, peer: Arc<Peer>) {
        let server = peer.connection.server().clone();
        lock(&self.0).insert(server, (peer, Instant::now()));
    }

    /// Fails if an earlier request may still block one of the server's handlers.
    pub(crate) fn require_none(&self, server: &ServerAddress) -> Result<(), ClientError> {
        let mut blocked = lock(&self.0);
        // A broker closes an idle connection even if its request is still blocked.
        blocked.retain(|_, (peer, since)| {
            (peer.connection.in_flight() > 0 || peer.connection.is_closed())
                && since.elapsed() < RETRY_INTERVAL
        });
        match blocked.contains_key(server) {
            true => Err(ClientError::ZooKeeperTimeout {
                server: server.clone(),
            }),
            false => Ok(()),
        }
    }

    /// Records that a broker has read ZooKeeper.
    #[cfg(feature = "leadership")]
    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }
}
