//! Fetches newly added partitions on a temporary second connection while a Fetch is in flight.
//!
//! The in-flight request omits those partitions and may wait for `replica.fetch.wait.max.ms`. It
//! cannot be cancelled, and because leaders respond in order, a second request on the same
//! connection would wait behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use klamm_metadata::Place;
use klamm_protocol::ErrorCode;
use tokio::time::Instant;

use super::super::Shared;
use super::apply::Requested;
use super::link::{FetchError, Link};
use super::session::Draft;
use super::task::until;
use super::{Fetcher, Revised};
use crate::os::or_pending;

/// How often the fetcher retries a newly added partition on its temporary second connection to the
/// leader. A few retries suffice if the leader's metadata is only slightly behind. After more
/// consecutive failures, the partition waits for the next regular Fetch.
const MAX_FAILURES: u32 = 5;

/// Waits for `answer`, the response to the in-flight Fetch. Partitions that are added meanwhile are
/// fetched on a second connection.
pub(super) async fn run_during<T>(
    shared: &Shared,
    fetcher: &Fetcher,
    link: &Link,
    requested: &BTreeMap<Place, Requested>,
    answer: impl Future<Output = T>,
) -> T {
    let mut answer = pin!(answer);
    let mut late = LatePartitions::default();
    let mut other = None;
    let mut side_fetch = None;
    loop {
        let (is_more, due) = late.revise(shared, fetcher, requested);
        if late.requested.is_empty() {
            side_fetch = None;
        } else if is_more || side_fetch.is_none() {
            // Cancel any earlier side fetch by closing its connection.
            let requested = late.requested.clone();
            side_fetch = Some(Box::pin(fetch_once(
                shared,
                fetcher,
                link,
                other.take(),
                requested,
            )));
        }
        tokio::select! {
            biased;
            answer = &mut answer => {
                // The next main request covers these partitions.
                fetcher.renew(late.seen);
                return answer;
            }
            went = or_pending(side_fetch.as_mut()) => {
                side_fetch = None;
                other = went;
            }
            () = fetcher.changed.notified() => {}
            () = until(due) => {}
        }
    }
}

/// The partitions that were added or changed while the fetcher's regular Fetch was in flight.
#[derive(Default)]
struct LatePartitions {
    requested: BTreeMap<Place, Requested>,
    /// Every partition that changed while the regular Fetch was in flight.
    seen: BTreeSet<Place>,
}

impl LatePartitions {
    /// Recomputes the fetch positions of added or changed partitions. `requested` lists the
    /// partitions of the in-flight Fetch. A partition is skipped if that Fetch already covers it.
    ///
    /// Returns whether a new Fetch is needed on the second connection, and the earliest time at
    /// which a failed partition may be retried.
    fn revise(
        &mut self,
        shared: &Shared,
        fetcher: &Fetcher,
        requested: &BTreeMap<Place, Requested>,
    ) -> (bool, Option<Instant>) {
        let (dirty, due) = fetcher.following().take_dirty(Instant::now());
        if dirty.is_empty() {
            return (false, due);
        }
        let context = shared.context();
        let mut is_more = false;
        for Revised {
            place,
            failures,
            hosted,
        } in dirty
        {
            self.seen.insert(place);
            let hosted = hosted.filter(|_| failures <= MAX_FAILURES);
            let position = hosted.and_then(|hosted| fetcher.position(shared, &context, hosted));
            // The in-flight request suffices if it has the same leader epoch.
            let position = position.filter(|position| {
                !requested
                    .get(&place)
                    .is_some_and(|requested| requested.is_like(position))
            });
            match position {
                Some(position) => {
                    let known = self.requested.get(&place);
                    is_more |= !known.is_some_and(|known| known.is_like(&position));
                    self.requested.insert(place, position);
                }
                None => {
                    self.requested.remove(&place);
                }
            }
        }
        (is_more, due)
    }
}

/// Sends one sessionless Fetch on a second connection to the leader, and applies the response.
/// `other` is that connection, or `None` to open it. Returns the connection for reuse, or `None`
/// after a failure.
async fn fetch_once(
    shared: &Shared,
    fetcher: &Fetcher,
    link: &Link,
    other: Option<Link>,
    requested: BTreeMap<Place, Requested>,
) -> Option<Link> {
    match send_fetch(shared, fetcher, link, other, &requested).await {
        Ok(other) => Some(other),
        Err(error) => {
            tracing::debug!(leader = %fetcher.leader, %error, "fetch on the second connection failed");
            for place in requested.keys() {
                fetcher.failed(*place, shared.settings.fetch.backoff);
            }
            None
        }
    }
}

async fn send_fetch(
    shared: &Shared,
    fetcher: &Fetcher,
    link: &Link,
    other: Option<Link>,
    requested: &BTreeMap<Place, Requested>,
) -> Result<Link, FetchError> {
    let other = match other.filter(|other| !other.is_closed()) {
        Some(other) => other,
        None => link.another(shared).await?,
    };
    let max_bytes = shared.settings.fetch.max_bytes;
    let positions = requested.iter();
    let positions = positions.map(|(place, requested)| (*place, requested.to_wire(max_bytes)));
    let response = other.fetch(shared, Draft::once(positions)).await?;
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => {}
        code => return Err(other.refused(code)),
    }
    fetcher.take(shared, &other, requested, response).await?;
    Ok(other)
}
