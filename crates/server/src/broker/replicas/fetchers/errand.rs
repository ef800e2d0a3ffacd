//! What is to be asked of a leader while a request to it is out: that of a partition which begins to
//! follow it, above all. The request may wait for records as long as `replica.fetch.wait.max.ms`,
//! and does not name that partition. It cannot be called back, and the next one on its connection
//! would have to wait, for leaders answer in order. So another connection is opened for as long.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, pending};
use std::pin::pin;

use klamm_metadata::Place;
use klamm_protocol::ErrorCode;
use tokio::time::Instant;

use super::super::Shared;
use super::apply::Asked;
use super::link::{FetchError, Link};
use super::session::Draft;
use super::task::until;
use super::{Fetcher, Revised};

/// A partition that failed more often in a row waits for the request to come back: that is not about
/// a leader which has yet to hear that it leads.
const MOST_FAILURES: u32 = 5;

/// Waits for the answer to a request that asks for `asked`, and asks for what comes up meanwhile.
pub(super) async fn meanwhile<T>(
    shared: &Shared,
    fetcher: &Fetcher,
    link: &Link,
    asked: &BTreeMap<Place, Asked>,
    answer: impl Future<Output = T>,
) -> T {
    let mut answer = pin!(answer);
    let mut late = Late::default();
    let mut other = None;
    let mut errand = None;
    loop {
        let (is_more, due) = late.revise(shared, fetcher, asked);
        if late.asked.is_empty() {
            errand = None;
        } else if is_more || errand.is_none() {
            // What waits on the other connection cannot be called back either: it is closed.
            let asked = late.asked.clone();
            errand = Some(Box::pin(go(shared, fetcher, link, other.take(), asked)));
        }
        tokio::select! {
            biased;
            answer = &mut answer => {
                // The next request asks for all of it.
                fetcher.renew(late.seen);
                return answer;
            }
            went = ended(&mut errand) => {
                errand = None;
                other = went;
            }
            () = fetcher.changed.notified() => {}
            () = until(due) => {}
        }
    }
}

async fn ended<F: Future + Unpin>(errand: &mut Option<F>) -> F::Output {
    match errand {
        Some(errand) => errand.await,
        None => pending().await,
    }
}

/// What has come up since the request left.
#[derive(Default)]
struct Late {
    asked: BTreeMap<Place, Asked>,
    /// All that there was news of.
    seen: BTreeSet<Place>,
}

impl Late {
    /// Brings it up to date. Says whether there is more to ask for, and when there may be.
    fn revise(
        &mut self,
        shared: &Shared,
        fetcher: &Fetcher,
        asked: &BTreeMap<Place, Asked>,
    ) -> (bool, Option<Instant>) {
        let (news, due) = fetcher.following().take_news(Instant::now());
        if news.is_empty() {
            return (false, due);
        }
        let moment = shared.moment();
        let mut is_more = false;
        for Revised {
            place,
            failures,
            hosted,
        } in news
        {
            self.seen.insert(place);
            let hosted = hosted.filter(|_| failures <= MOST_FAILURES);
            let wish = hosted.and_then(|hosted| fetcher.wish(shared, &moment, hosted));
            // The request that is out will do where it asks in the same epoch.
            let wish =
                wish.filter(|wish| !asked.get(&place).is_some_and(|asked| asked.is_like(wish)));
            match wish {
                Some(wish) => {
                    let known = self.asked.get(&place);
                    is_more |= !known.is_some_and(|known| known.is_like(&wish));
                    self.asked.insert(place, wish);
                }
                None => {
                    self.asked.remove(&place);
                }
            }
        }
        (is_more, due)
    }
}

/// One request on the other connection, outside of any session. Gives the connection back.
async fn go(
    shared: &Shared,
    fetcher: &Fetcher,
    link: &Link,
    other: Option<Link>,
    asked: BTreeMap<Place, Asked>,
) -> Option<Link> {
    match ask(shared, fetcher, link, other, &asked).await {
        Ok(other) => Some(other),
        Err(error) => {
            tracing::debug!(leader = %fetcher.leader, %error, "cannot fetch beside a request");
            for place in asked.keys() {
                fetcher.failed(*place, shared.settings.fetch.backoff);
            }
            None
        }
    }
}

async fn ask(
    shared: &Shared,
    fetcher: &Fetcher,
    link: &Link,
    other: Option<Link>,
    asked: &BTreeMap<Place, Asked>,
) -> Result<Link, FetchError> {
    let other = match other.filter(|other| !other.is_closed()) {
        Some(other) => other,
        None => link.another(shared).await?,
    };
    let max_bytes = shared.settings.fetch.max_bytes;
    let wishes = asked.iter();
    let wishes = wishes.map(|(place, asked)| (*place, asked.to_wire(max_bytes)));
    let response = other.fetch(shared, Draft::once(wishes)).await?;
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => {}
        code => return Err(other.refused(code)),
    }
    fetcher.take(shared, &other, asked, response).await?;
    Ok(other)
}
