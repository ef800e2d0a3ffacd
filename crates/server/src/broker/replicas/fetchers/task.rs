//! The task that fetches from a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::ErrorCode;
use tokio::time::{Instant, sleep, sleep_until};

use super::super::Shared;
use super::apply::{PositionChanges, Requested};
use super::link::{FetchError, Link};
use super::{Fetcher, side_fetch};

/// How long fetches must fail before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The fetch positions of the task's partitions.
#[derive(Default)]
struct Positions {
    requested: BTreeMap<Place, Requested>,
    /// The partitions to include in the next incremental request.
    unsent: BTreeSet<Place>,
}

/// Fetches until the task is aborted or the replica manager is dropped.
pub(super) async fn run(shared: Weak<Shared>, fetcher: Arc<Fetcher>) {
    let mut link = None;
    let mut down: Option<Outage> = None;
    let mut positions = Positions::default();
    loop {
        let Some(current) = shared.upgrade() else {
            return;
        };
        let PositionChanges { places, due } = fetcher.refresh(&current, &mut positions.requested);
        positions.unsent.extend(places);
        if positions.requested.is_empty() {
            drop(current);
            if fetcher.is_idle() {
                link = None;
            }
            tokio::select! {
                () = fetcher.changed.notified() => {}
                () = until(due) => {}
            }
            continue;
        }
        match round(&current, &fetcher, &mut link, &mut positions).await {
            Ok(()) => {
                if down.take().is_some_and(|down| down.has_warned) {
                    tracing::info!(leader = %fetcher.leader, "resumed fetching from the leader");
                }
            }
            Err(error) => {
                link = None;
                let down = down.get_or_insert_with(Outage::now);
                if down.should_warn() && !matches!(error, FetchError::NoEpoch) {
                    tracing::warn!(leader = %fetcher.leader, %error, "failed to fetch from the leader");
                    down.has_warned = true;
                }
                let wait = current.settings.fetch.backoff.min(super::FIRST_BACKOFF * 5);
                drop(current);
                sleep(wait).await;
            }
        }
    }
}

/// An ongoing failure to fetch from the leader.
struct Outage {
    since: Instant,
    has_warned: bool,
}

impl Outage {
    fn now() -> Self {
        Self {
            since: Instant::now(),
            has_warned: false,
        }
    }

    /// Whether to warn now that fetches from the leader are failing. Each outage is logged once,
    /// after it has lasted `WARN_AFTER`. The delay avoids warnings during a normal leader shutdown
    /// or election.
    fn should_warn(&self) -> bool {
        !self.has_warned && self.since.elapsed() >= WARN_AFTER
    }
}

/// Sleeps until the deadline, or forever without one.
pub(super) async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => std::future::pending().await,
    }
}

/// Sends one Fetch and applies its response.
async fn round(
    shared: &Arc<Shared>,
    fetcher: &Arc<Fetcher>,
    link: &mut Option<Link>,
    Positions { requested, unsent }: &mut Positions,
) -> Result<(), FetchError> {
    let link = match link {
        Some(link) if !link.is_closed() => link,
        link => link.insert(Link::open(shared, fetcher).await?),
    };
    let max_bytes = shared.settings.fetch.max_bytes;
    if link.session.is_new() {
        unsent.extend(requested.keys());
    }
    let position = |place| {
        let requested: Option<&Requested> = requested.get(&place);
        (
            place,
            requested.map(|requested| requested.to_wire(max_bytes)),
        )
    };
    let draft = link
        .session
        .draft(std::mem::take(unsent).into_iter().map(position));
    let answer = link.fetch(shared, draft);
    let response = side_fetch::run_during(shared, fetcher, link, requested, answer).await?;
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => link.session.advance(response.session_id),
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND | ErrorCode::INVALID_FETCH_SESSION_EPOCH => {
            link.session.lost();
            return Ok(());
        }
        code => return Err(link.refused(code)),
    }
    fetcher.take(shared, link, requested, response).await
}
