//! Background fsyncs for topics with `flush.ms`.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_metadata::Place;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::Shared;

/// The partitions with unflushed records, by flush deadline. Idle partitions cost nothing.
#[derive(Debug, Default)]
pub(super) struct FlushQueue {
    deadlines: Mutex<BTreeSet<(Instant, Place)>>,
    added: Notify,
}

impl FlushQueue {
    pub(super) fn schedule(&self, place: Place, delay: Duration) {
        if let Some(deadline) = Instant::now().checked_add(delay) {
            self.deadlines().insert((deadline, place));
            self.added.notify_one();
        }
    }

    /// Waits until a partition's `flush.ms` deadline has passed. Cancel safe.
    pub(super) async fn due(&self) {
        loop {
            let first = self.deadlines().first().copied();
            match first {
                Some((deadline, _)) if deadline <= Instant::now() => return,
                Some((deadline, _)) => _ = timeout_at(deadline, self.added.notified()).await,
                None => self.added.notified().await,
            }
        }
    }

    fn pop_due(&self, now: Instant) -> Option<Place> {
        let mut deadlines = self.deadlines();
        deadlines.first().filter(|(deadline, _)| *deadline <= now)?;
        deadlines.pop_first().map(|(_, place)| place)
    }

    fn deadlines(&self) -> MutexGuard<'_, BTreeSet<(Instant, Place)>> {
        self.deadlines
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Flushes the logs whose deadlines have passed. No replica is locked during its fsync.
pub(super) fn flush_due(shared: &Shared) {
    let now = Instant::now();
    while let Some(place) = shared.flushes.pop_due(now) {
        let Some(hosted) = shared.hosted(place) else {
            continue;
        };
        // On an error, `with` logs it and takes the directory offline.
        if let Ok(unflushed) =
            shared.with(&hosted, &shared.context(), |state| state.log.unflushed())
        {
            let flushed = unflushed.flush();
            let _ = shared.with(&hosted, &shared.context(), |state| {
                state.is_flush_scheduled = false;
                state.log.note_flushed(flushed)
            });
        }
    }
}
