//! The toolkit's state for one [`Admin`] and its clones: which brokers work, which changes are
//! pending, what lookups have found, and the cluster's time. It steers the client's calls as their
//! [`CallPolicy`].

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::clock::ClusterClock;
use super::pending::PendingChanges;
use super::read::retention::Lookups;
use crate::raw::{AttemptTracker, CallPolicy, Client, Listing};
use crate::{Admin, BrokerId, ServerAddress};

#[derive(Clone, Default)]
pub(super) struct Session {
    /// Shared by the clients that share connections.
    servers: Arc<Mutex<Servers>>,
    /// Shared by all clients that derive from the same [`Admin`].
    pub(super) pending_changes: PendingChanges,
    /// Shared likewise.
    pub(super) lookups: Lookups,
    /// Shared likewise.
    pub(super) clock: ClusterClock,
    /// The brokers that forward a request only if no other working one can.
    suspect_forwarders: BTreeSet<BrokerId>,
    extends_timeouts: bool,
    sends_changes_once: bool,
}

/// What the latest reads have shown about the servers.
#[derive(Default)]
struct Servers {
    preferred: HashSet<ServerAddress>,
    failed_forwarders: HashSet<ServerAddress>,
}

impl Session {
    pub(super) fn of(admin: &Admin) -> &Self {
        admin.client.policy_or_default()
    }

    fn servers(&self) -> MutexGuard<'_, Servers> {
        // Nothing panics while it holds this lock.
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CallPolicy for Session {
    fn prefers(&self, server: &ServerAddress) -> bool {
        self.servers().preferred.contains(server)
    }

    fn sort_forwarders(&self, servers: &mut [ServerAddress], cluster: Option<&Listing>) {
        let known = self.servers();
        let suspects: Vec<_> = self
            .suspect_forwarders
            .iter()
            .filter_map(|id| cluster?.nodes.get(id))
            .collect();

        // The preferred servers stay first, because the others may be unreachable.
        servers.sort_by_key(|server| {
            let has_failed = known.failed_forwarders.contains(server);
            let is_suspect = suspects.contains(&server);
            (!known.preferred.contains(server), has_failed, is_suspect)
        });
    }

    fn extends_timeouts(&self) -> bool {
        self.extends_timeouts
    }

    fn attempt_tracker(&self) -> Option<&dyn AttemptTracker> {
        self.sends_changes_once.then_some(&self.pending_changes)
    }
}

/// Sets the servers that are tried first. The cached node list may have come from another server,
/// so it is refreshed before its next use.
pub(super) fn prefer(admin: &Admin, servers: Vec<ServerAddress>) {
    Session::of(admin).servers().preferred = servers.into_iter().collect();
    admin.client.invalidate_cluster();
}

/// Sets the brokers that are tried last for a request that they would forward.
pub(super) fn avoid_forwarders(admin: &Admin, brokers: HashSet<ServerAddress>) {
    Session::of(admin).servers().failed_forwarders = brokers;
}

/// Returns a client that shares neither connections nor metadata with `client`.
pub(super) fn with_own_pool(client: &Client) -> Client {
    derive(client, |session| session.servers = Arc::default()).detached()
}

/// Like [`with_own_pool`], but the client shares no session either, so a session can own it.
pub(super) fn isolated(client: &Client) -> Client {
    client.with_policy(Session::default()).detached()
}

/// Returns a client that waits for a response for as long as it is arriving.
pub(super) fn extending_timeouts(client: &Client) -> Client {
    derive(client, |session| session.extends_timeouts = true)
}

/// Returns a client for changes that a [late repetition](super::pending) would make harmful. It
/// retries only a request that was rejected or not sent, and only for one request timeout, because
/// the change would then rest on an outdated view.
pub(super) fn sending_once(admin: &Admin) -> Admin {
    let client = admin.client.configured(|config| {
        config.default_api_timeout = config.default_api_timeout.min(config.request_timeout);
    });
    let client = derive(&client, |session| session.sends_changes_once = true);
    Admin { client }
}

/// Returns a client that sends its forwarded requests to the `suspects` last. A broker can respond
/// without reaching the controller, and a change that is [sent once](sending_once) is not retried.
pub(super) fn avoiding(admin: &Admin, suspects: BTreeSet<BrokerId>) -> Admin {
    let client = derive(&admin.client, |session| {
        session.suspect_forwarders = suspects
    });
    Admin { client }
}

fn derive(client: &Client, change: impl FnOnce(&mut Session)) -> Client {
    let mut session = client.policy_or_default::<Session>().clone();
    change(&mut session);
    client.with_policy(session)
}
