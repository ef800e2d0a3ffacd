//! The campaign's timeout and polling interval.

use std::time::Duration;

use klamm_testkit::Poll;

/// Long, because sessions are short and brokers lose them repeatedly on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(crate) const POLL: Poll = Poll::within(TIMEOUT).every(POLL_INTERVAL);
