//! The campaign's timeout and polling interval.

use std::fmt::Debug;
use std::time::Duration;

use klamm_testkit::Poll;

/// Long, because sessions are short and brokers lose them repeatedly on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(300);
pub(crate) const LOOK: Duration = Duration::from_millis(20);
pub(crate) const POLL: Poll = Poll::within(LIMIT).every(LOOK);

/// Retries an attempt until it succeeds. Panics after [`LIMIT`].
pub(crate) async fn eventually<T, E: Debug>(
    what: &str,
    attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let result = POLL.until(what, attempt).await;
    result.unwrap_or_else(|error| panic!("{error}"))
}
