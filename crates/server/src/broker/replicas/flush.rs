//! Background fsyncs for segment rolls and for topics with `flush.ms`.
//!
//! Apache Kafka applies `flush.ms` only if `log.flush.scheduler.interval.ms` is set too.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::ErrorCode;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::hosted::HostedReplica;
use super::{Shared, periodic};

/// A queue of the partitions with unflushed records, ordered by flush deadline. Idle partitions are
/// not queued, so the flush task never visits them.
#[derive(Debug, Default)]
pub(super) struct FlushQueue {
    deadlines: Mutex<BTreeSet<(Instant, Place)>>,
    added: Notify,
}

impl FlushQueue {
    /// Schedules a partition's flush for `deadline`. If a flush was already scheduled for
    /// `previous`, that flush is cancelled.
    pub(super) fn schedule(&self, place: Place, deadline: Instant, previous: Option<Instant>) {
        let mut deadlines = self.deadlines();
        if let Some(previous) = previous {
            deadlines.remove(&(previous, place));
        }
        deadlines.insert((deadline, place));
        self.added.notify_one();
    }

    /// Waits until a partition's flush deadline has passed. Cancel safe.
    async fn due(&self) {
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

/// Returns the task that flushes each log at its flush deadline. The task runs until the replica
/// manager closes.
pub(super) fn run(shared: &Arc<Shared>) -> impl Future<Output = ()> + use<> {
    let mut closing = shared.closing.subscribe();
    let queue = Arc::clone(&shared.flushes);
    let shared = Arc::downgrade(shared);
    async move {
        loop {
            tokio::select! {
                _ = closing.wait_for(|closing| *closing) => return,
                () = queue.due() => {}
            }
            periodic::run_blocking(&shared, flush_due).await;
        }
    }
}

fn flush_due(shared: &Shared) {
    let now = Instant::now();
    while let Some(place) = shared.flushes.pop_due(now) {
        if let Some(hosted) = shared.hosted(place) {
            // On an error, `with` logs it and takes the directory offline.
            let _ = flush(shared, &hosted);
        }
    }
}

/// Runs one background flush of a replica's log. The deferred fsyncs of a segment roll come first,
/// one step per call. If none are pending and the topic sets `flush.ms`, the active segment is
/// flushed. The replica is not locked during the fsyncs.
fn flush(shared: &Shared, hosted: &HostedReplica) -> Result<(), ErrorCode> {
    let (unflushed, is_roll) = shared.with(hosted, &shared.context(), |state| {
        let is_roll = state.log.has_deferred_rolls();
        let is_needed = is_roll || state.topic.flush_interval.is_some();
        Ok((
            is_needed.then(|| state.log.unflushed()).transpose()?,
            is_roll,
        ))
    })?;
    let flushed = unflushed.map(|unflushed| unflushed.flush());
    shared.with(hosted, &shared.context(), |state| {
        state.scheduled_flush = None;
        if let Some(flushed) = flushed {
            state.log.note_flushed(flushed)?;
        }
        // The step may have taken the place of a flush that `flush.ms` made due.
        if is_roll && state.topic.flush_interval.is_some() {
            state.flush_within(Duration::ZERO, hosted);
        }
        Ok(())
    })
}
