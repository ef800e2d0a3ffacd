//! Detects the exit of a controller, which has no fetch sessions, and may need other credentials.
//!
//! Polling would miss a quick restart. The watch therefore holds an idle connection, and reconnects
//! as soon as it closes. A refusal counts as the exit. A proxy does not refuse, so it also suffices
//! that the quorum loses the voter at about the time when the connection closes, or its host moves.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_net::{Cause, Transport};
use klamm_protocol::BrokerId;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep};

use super::connect;
use crate::leadership::read::view::{fetch_age, find_replica};
use crate::{Admin, ServerAddress};

/// Keeps a proxy that closes each connection at once from causing a busy loop.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The reconnections without that pause. A stopping server may still accept a few, and a quick
/// restart could fit into the pause.
const PROMPT_RECONNECTS: usize = 100;
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A controller that has not fetched the metadata log for this long has left the quorum.
const MAX_FETCH_AGE: Duration = Duration::from_secs(2);
/// A broken connection and the loss of the node are one event if they are at most this far apart.
pub(super) const COINCIDENCE: Duration = Duration::from_secs(10);

/// A connection on which nothing is sent.
pub(super) type Idle = (ServerAddress, Box<dyn Transport>);

/// Waits until the process at the other end of `connection` ends. Without a connection, waits
/// until the voter leaves the quorum.
pub(super) async fn ended(admin: &Admin, voter: BrokerId, connection: Option<&mut Idle>) {
    let mut last_fetch = Instant::now();
    let Some((address, stream)) = connection else {
        while !has_left(admin, voter, &mut last_fetch).await {
            sleep(POLL_INTERVAL).await;
        }
        return;
    };

    let has_closed = AtomicBool::new(false);
    tokio::select! {
        biased;
        () = reconnect_until_refused(admin, address, stream, &has_closed) => {}
        () = wait_for_loss(admin, voter, address, last_fetch, &has_closed) => {}
    }
}

/// Replaces `stream` whenever it closes, and sets `has_closed` each time.
async fn reconnect_until_refused(
    admin: &Admin,
    address: &ServerAddress,
    stream: &mut Box<dyn Transport>,
    has_closed: &AtomicBool,
) {
    for attempt in 0.. {
        // A server sends nothing before a request, so this returns only when the connection closes.
        let _ = stream.read_u8().await;
        has_closed.store(true, Ordering::Relaxed);

        match connect(admin, address).await {
            Err(Cause::Refused) => return,
            Err(_) => {}
            Ok(new) => *stream = new,
        }

        if attempt >= PROMPT_RECONNECTS {
            sleep(RECONNECT_PAUSE).await;
        }
    }
}

/// Waits until the quorum has lost `voter` and its connection has broken, at about the same time.
async fn wait_for_loss(
    admin: &Admin,
    voter: BrokerId,
    address: &ServerAddress,
    mut last_fetch: Instant,
    has_closed: &AtomicBool,
) {
    let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < COINCIDENCE);
    let old_ips = lookup(admin, address).await;
    let mut lost_at = None;
    let mut broken_at = None;

    while !(is_recent(lost_at) && is_recent(broken_at)) {
        sleep(POLL_INTERVAL).await;
        if has_left(admin, voter, &mut last_fetch).await {
            lost_at = Some(Instant::now());
        }

        // A host that is reset or replaced closes no connection.
        let is_broken = has_closed.swap(false, Ordering::Relaxed)
            || (is_recent(lost_at) && has_moved_or_refuses(admin, address, &old_ips).await);
        if is_broken {
            broken_at = Some(Instant::now());
        }
    }
}

async fn has_moved_or_refuses(admin: &Admin, address: &ServerAddress, old_ips: &[IpAddr]) -> bool {
    let new_ips = lookup(admin, address).await;
    let has_moved = !old_ips.is_empty() && new_ips.iter().any(|ip| !old_ips.contains(ip));

    has_moved || matches!(connect(admin, address).await, Err(Cause::Refused))
}

async fn lookup(admin: &Admin, address: &ServerAddress) -> Vec<IpAddr> {
    admin.client.pool().unsecured().lookup(address).await
}

/// Updates `last_fetch`, and returns whether `voter` has stopped fetching the metadata log.
async fn has_left(admin: &Admin, voter: BrokerId, last_fetch: &mut Instant) -> bool {
    let Ok(quorum) = admin.describe_quorum().await else {
        return false;
    };

    // A new quorum leader has no age for a voter that has not fetched from it.
    let age = find_replica(&quorum, voter).and_then(|replica| fetch_age(&quorum, replica));
    if let Some(age) = age {
        *last_fetch = Instant::now().checked_sub(age).unwrap_or(*last_fetch);
    }

    last_fetch.elapsed() >= MAX_FETCH_AGE
}
