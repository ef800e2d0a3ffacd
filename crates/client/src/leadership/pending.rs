//! The changes that have been sent only once, and whose outcome is not known.
//!
//! Apache Kafka's broker keeps a forwarded request for 60 s, even after its client has left, and
//! sends it to the controller again after its own request timeout. A client that gives up earlier,
//! or repeats the request, can therefore have its later changes overwritten by the first attempt.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_protocol::ApiKey;
use tokio::time::Instant;

/// A change that may still take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingChange {
    /// The request's API.
    pub api: ApiKey,
    /// When the request was sent.
    pub sent_at: Instant,
    /// Whether the call has ended without learning the outcome.
    pub has_failed: bool,
}

impl PendingChange {
    /// The time for which a broker can still forward the request.
    pub const LIFETIME: Duration = crate::config::MAX_FORWARDING_TIME;
}

/// The pending changes of a client and its clones, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct PendingChanges(Arc<Mutex<Vec<PendingChange>>>);

impl PendingChanges {
    /// Records an attempt. It stays pending if its call is cancelled.
    pub(crate) fn begin(&self, api: ApiKey) -> PendingChange {
        let change = PendingChange {
            api,
            sent_at: Instant::now(),
            has_failed: false,
        };
        self.lock().push(change);
        change
    }

    /// Records the end of an attempt, which stays pending if its outcome is unknown.
    pub(crate) fn end(&self, change: PendingChange, is_outcome_unknown: bool) {
        let mut changes = self.lock();
        let Some(index) = changes.iter().rposition(|pending| *pending == change) else {
            return;
        };

        if is_outcome_unknown {
            changes[index].has_failed = true;
        } else {
            changes.remove(index);
        }
    }

    pub(crate) fn latest(&self) -> Option<PendingChange> {
        self.lock().last().copied()
    }

    /// Waits until no broker can repeat a change any more. A command that retries by itself must
    /// do that before it reads its next view.
    #[cfg(feature = "leadership")]
    pub(crate) async fn wait_out(&self) {
        if let Some(change) = self.latest() {
            tokio::time::sleep_until(change.sent_at + PendingChange::LIFETIME).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<PendingChange>> {
        // Nothing panics while it holds this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
