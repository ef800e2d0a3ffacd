//! The changes that have been sent only once, and whose outcome is not known.
//!
//! Apache Kafka's broker keeps a forwarded request for 60 s, even after its client has left, and
//! sends it to the controller again after its own request timeout. A client that gives up earlier,
//! or repeats the request, can therefore have its later changes overwritten by the first attempt.
//!
//! This covers replica lists, and unclean elections. A drain or a take-back sends
//! its requests through another broker than the one that loses leadership.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_protocol::ApiKey;
use tokio::time::Instant;

use super::session::Session;
use crate::Admin;
use crate::raw::{AttemptTracker, MAX_FORWARDING_TIME};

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
    pub const LIFETIME: Duration = MAX_FORWARDING_TIME;
}

/// Returns the toolkit's latest reorder or unclean election through `admin` whose outcome is not
/// known.
pub fn pending_change(admin: &Admin) -> Option<PendingChange> {
    Session::of(admin).pending_changes.lock().last().copied()
}

/// Waits until no broker can repeat a change any more. A command that retries by itself must do
/// that before it reads its next view.
pub(super) async fn wait_out(admin: &Admin) {
    if let Some(change) = pending_change(admin) {
        tokio::time::sleep_until(change.sent_at + PendingChange::LIFETIME).await;
    }
}

/// The pending changes of a client and its clones, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingChanges(Arc<Mutex<Vec<PendingChange>>>);

impl PendingChanges {
    fn lock(&self) -> MutexGuard<'_, Vec<PendingChange>> {
        // Nothing panics while it holds this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An attempt stays pending if its call is cancelled, or its outcome is unknown.
impl AttemptTracker for PendingChanges {
    fn begin(&self, api: ApiKey) -> Instant {
        let sent_at = Instant::now();
        self.lock().push(PendingChange {
            api,
            sent_at,
            has_failed: false,
        });
        sent_at
    }

    fn end(&self, api: ApiKey, sent_at: Instant, is_outcome_unknown: bool) {
        let attempt = PendingChange {
            api,
            sent_at,
            has_failed: false,
        };
        let mut changes = self.lock();
        let Some(index) = changes.iter().rposition(|change| *change == attempt) else {
            return;
        };

        if is_outcome_unknown {
            changes[index].has_failed = true;
        } else {
            changes.remove(index);
        }
    }
}
