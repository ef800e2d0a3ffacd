//! The task that fetches from a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::ErrorCode;
use tokio::time::{Instant, sleep, sleep_until};

use super::super::Shared;
use super::apply::{Asked, News};
use super::link::{FetchError, Link};
use super::{Fetcher, errand};

/// How long a leader may be away before it is worth a line in the log.
const QUIET: Duration = Duration::from_secs(2);

/// What is to be fetched.
#[derive(Default)]
struct Wishes {
    asked: BTreeMap<Place, Asked>,
    /// Those of which the leader is to be told in the next request.
    untold: BTreeSet<Place>,
}

/// Fetches until it is ended, or the replicas are gone.
pub(super) async fn run(shared: Weak<Shared>, fetcher: Arc<Fetcher>) {
    let mut link = None;
    let mut down: Option<Down> = None;
    let mut wishes = Wishes::default();
    loop {
        let Some(current) = shared.upgrade() else {
            return;
        };
        let News { places, due } = fetcher.refresh(&current, &mut wishes.asked);
        wishes.untold.extend(places);
        if wishes.asked.is_empty() {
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
        match round(&current, &fetcher, &mut link, &mut wishes).await {
            Ok(()) => {
                if down.take().is_some_and(|down| down.is_told) {
                    tracing::info!(leader = %fetcher.leader, "fetching goes on");
                }
            }
            Err(error) => {
                link = None;
                let down = down.get_or_insert_with(Down::now);
                if down.is_to_be_told() && !matches!(error, FetchError::NoEpoch) {
                    tracing::warn!(leader = %fetcher.leader, %error, "cannot fetch");
                    down.is_told = true;
                }
                let wait = current.settings.fetch.backoff.min(super::FIRST_BACKOFF * 5);
                drop(current);
                sleep(wait).await;
            }
        }
    }
}

/// A leader that cannot be fetched from.
struct Down {
    since: Instant,
    is_told: bool,
}

impl Down {
    fn now() -> Self {
        Self {
            since: Instant::now(),
            is_told: false,
        }
    }

    /// Once is enough while it lasts, and what is over at once is a leader that stops or moves.
    fn is_to_be_told(&self) -> bool {
        !self.is_told && self.since.elapsed() >= QUIET
    }
}

/// Waits for this time, where there is one.
pub(super) async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => std::future::pending().await,
    }
}

/// One request and its answer.
async fn round(
    shared: &Arc<Shared>,
    fetcher: &Arc<Fetcher>,
    link: &mut Option<Link>,
    Wishes { asked, untold }: &mut Wishes,
) -> Result<(), FetchError> {
    let link = match link {
        Some(link) if !link.is_closed() => link,
        link => link.insert(Link::open(shared, fetcher).await?),
    };
    let max_bytes = shared.settings.fetch.max_bytes;
    if link.session.is_new() {
        untold.extend(asked.keys());
    }
    let wish = |place| {
        let asked: Option<&Asked> = asked.get(&place);
        (place, asked.map(|asked| asked.to_wire(max_bytes)))
    };
    let draft = link
        .session
        .draft(std::mem::take(untold).into_iter().map(wish));
    let answer = link.fetch(shared, draft);
    let response = errand::meanwhile(shared, fetcher, link, asked, answer).await?;
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => link.session.answered(response.session_id),
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND | ErrorCode::INVALID_FETCH_SESSION_EPOCH => {
            link.session.lost();
            return Ok(());
        }
        code => return Err(link.refused(code)),
    }
    fetcher.take(shared, link, asked, response).await
}
