//! Keeps retries from exhausting a broker's request handlers.
//!
//! Kafka serves a few requests by waiting on a request handler without a time limit:
//!
//! | Request | Waits for |
//! | --- | --- |
//! | DescribeLogDirs | the disks |
//! | ListOffsets | each partition's lock, which other threads hold while they write to a disk |
//! | DescribeConfigs of a topic, in ZooKeeper mode | ZooKeeper |
//!
//! Eight retries would block all handlers of a broker that otherwise still serves producers. So after
//! a timeout, the client waits for the late response. It retries only in case that response was lost.
//!
//! This limits one client. A scheduled command starts a new one each time, so it must avoid these
//! requests instead: a view sends the first two to no stale broker, and can do without the third.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use klamm_net::ServerAddress;
use klamm_protocol::ApiKey;
use tokio::time::Instant;

use crate::pool::{Peer, lock};

/// The longest waits for the first timeouts in a row. A disconnect ends them, because the broker
/// may have restarted.
const FIRST_WAITS: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(600)];
/// The wait after each further timeout. A disconnect does not end it, because brokers and proxies
/// also close the idle connection of a request that is still blocked.
const LAST_WAIT: Duration = Duration::from_secs(6 * 3_600);
/// How long a broker must respond before its timeouts are forgotten. One response is not enough,
/// because a request blocks only if it includes the affected partition.
const PROBATION: Duration = Duration::from_secs(60);

/// The latest request that has timed out, for each broker and API.
#[derive(Default)]
pub(crate) struct BlockedRequests(Mutex<HashMap<(ServerAddress, ApiKey), Blocked>>);

struct Blocked {
    /// Keeps the connection open for the late response.
    peer: Arc<Peer>,
    since: Instant,
    earlier_timeouts: usize,
    /// When the broker first responded to a later request.
    responding_since: Option<Instant>,
}

/// Whether `peer` waits for a disk or for ZooKeeper to serve `api`.
pub(crate) fn may_block(peer: &Peer, api: ApiKey) -> bool {
    match api {
        ApiKey::DESCRIBE_CONFIGS => peer.uses_zookeeper(),
        api => matches!(api, ApiKey::DESCRIBE_LOG_DIRS | ApiKey::LIST_OFFSETS),
    }
}

impl BlockedRequests {
    pub(crate) fn record_timeout(&self, peer: Arc<Peer>, api: ApiKey) {
        let (mut requests, key) = (lock(&self.0), (peer.connection.server().clone(), api));
        // A broker serves a connection in order, so its requests block one handler together.
        if requests
            .get(&key)
            .is_some_and(|it| Arc::ptr_eq(&it.peer, &peer))
        {
            return;
        }
        let blocked = Blocked {
            peer,
            since: Instant::now(),
            earlier_timeouts: requests.get(&key).map_or(0, |it| it.earlier_timeouts + 1),
            responding_since: None,
        };
        requests.insert(key, blocked);
    }

    pub(crate) fn record_response(&self, server: &ServerAddress, api: ApiKey) {
        let mut requests = lock(&self.0);
        let key = (server.clone(), api);
        if let Some(blocked) = requests.get_mut(&key) {
            let since = blocked.responding_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= PROBATION {
                requests.remove(&key);
            }
        }
    }

    /// Whether `server` may receive another request.
    pub(crate) fn allows(&self, server: &ServerAddress, api: ApiKey) -> bool {
        let mut requests = lock(&self.0);
        requests
            .retain(|_, it| it.peer.connection.in_flight() > 0 || it.peer.connection.is_closed());
        requests.get(&(server.clone(), api)).is_none_or(|it| {
            match FIRST_WAITS.get(it.earlier_timeouts) {
                Some(&wait) => it.since.elapsed() >= wait || it.peer.connection.is_closed(),
                None => it.since.elapsed() >= LAST_WAIT,
            }
        })
    }
}
