//! The log cleaner: compacts one log at a time on the blocking pool, dirtiest first.

pub(super) mod checkpoint;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use klamm_log::{Compaction, LogError};
use klamm_protocol::Offset;
use tokio::sync::watch;
use tokio::time::timeout;

use super::hosted::{HostedReplica, State, split_disk_error};
use super::{Shared, periodic};

/// The longest that a throttled cleaner sleeps before it checks for shutdown.
const MAX_SLEEP_SECONDS: f64 = 0.05;

/// Returns the log cleaner task, which runs until the replica manager closes.
pub(super) fn run(shared: &Arc<Shared>) -> impl Future<Output = ()> + use<> {
    let backoff = shared
        .log_settings
        .cleaner_backoff
        .max(Duration::from_millis(1));
    let guard = CloseOnDrop(shared.closing.clone());
    let shared = Arc::downgrade(shared);
    async move {
        let mut closing = guard.0.subscribe();
        while timeout(backoff, closing.wait_for(|closing| *closing))
            .await
            .is_err()
        {
            periodic::run_blocking(&shared, |shared| while compact_due_logs(shared) {}).await;
        }
    }
}

/// A guard that cancels the running compaction pass when dropped. Killing a broker drops the
/// cleaner's async task, but not the blocking thread that runs the pass. Without this guard, the
/// pass would continue and keep the log directories locked.
struct CloseOnDrop(watch::Sender<bool>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

/// Runs one compaction pass over each log that needs it. Returns whether any pass made progress.
fn compact_due_logs(shared: &Shared) -> bool {
    let dirty_ratio = |hosted: Arc<HostedReplica>| {
        let ratio =
            with_cleanable(shared, &hosted, |state| plan(shared, &hosted, state))?.dirty_ratio();
        Some((ratio, hosted))
    };
    let mut due: Vec<_> = shared
        .all_hosted()
        .into_iter()
        .filter_map(dirty_ratio)
        .collect();
    due.sort_by(|(a, _), (b, _)| b.total_cmp(a));
    let mut has_progressed = false;
    for (_, hosted) in due.iter().take_while(|_| !*shared.closing.borrow()) {
        has_progressed |= compact(shared, hosted).is_some();
    }
    has_progressed
}

fn plan(
    shared: &Shared,
    hosted: &HostedReplica,
    state: &State,
) -> Result<Option<Compaction>, LogError> {
    let Some(policy) = &state.topic.compaction else {
        return Ok(None);
    };
    let first_dirty = hosted.dir.first_dirty.get(&hosted.name);
    let now_ms = shared.clock.now().timestamp_ms;
    state
        .log
        .plan_compaction(policy, first_dirty, state.replica.last_stable(), now_ms)
}

/// Runs one compaction pass over a log. Returns the log's new first dirty offset, or `None` if the
/// offset did not change.
fn compact(shared: &Shared, hosted: &HostedReplica) -> Option<Offset> {
    let (mut pass, policy) = with_cleanable(shared, hosted, |state| {
        let Some(mut pass) = plan(shared, hosted, state)? else {
            return Ok(None);
        };
        for (id, producer) in state.replica.producers().iter() {
            let last_offset = producer.batches().last().map(|batch| batch.last_offset);
            pass.retain_producer(id.0, producer.epoch, last_offset);
        }
        Ok(Some((pass, state.topic.compaction)))
    })?;
    let mut throttle = throttle(shared);
    let from = hosted.dir.first_dirty.get(&hosted.name);
    let mut removed_bytes = 0;
    while pass.cleaned_to().is_none() {
        let cleaned = pass.clean_next(shared.log_settings.dedupe_buffer_bytes, &mut throttle);
        with_cleanable(shared, hosted, |state| {
            if state.log.has_invalidated(&pass) || state.topic.compaction != policy {
                return Ok(None);
            }
            let Some(cleaned) = cleaned? else {
                return Ok(None);
            };
            let bytes = state.log.len();
            state.log.swap_in(&mut pass, cleaned)?;
            removed_bytes += bytes.saturating_sub(state.log.len());
            // The replica's lock orders this before a truncation, which lowers the offset again.
            if let Some(offset) = pass.cleaned_to() {
                hosted.dir.first_dirty.set(&hosted.name, offset);
            }
            Ok(Some(()))
        })?;
    }
    if let Err(error) = hosted.dir.first_dirty.write() {
        shared.fail_dir(&hosted.dir, &error);
    }
    let to = pass.cleaned_to().filter(|to| *to != from)?;
    tracing::info!(partition = %hosted.name.name(), %from, %to, removed_bytes, "compacted log");
    Some(to)
}

/// Runs `act` on the locked replica if it is online and can be compacted. A disk error takes its
/// directory offline; any other error stops only this replica's compaction.
fn with_cleanable<T>(
    shared: &Shared,
    hosted: &HostedReplica,
    act: impl FnOnce(&mut State) -> Result<Option<T>, LogError>,
) -> Option<T> {
    let result = shared.with(hosted, &shared.context(), |state| {
        if state.is_uncleanable || !state.topic.compacts {
            return Ok(None);
        }
        Ok(split_disk_error(act(state))?.unwrap_or_else(|error| {
            tracing::error!(
                partition = %hosted.name.name(), %error,
                "failed to compact log; it will not be compacted until the broker restarts"
            );
            state.is_uncleanable = true;
            None
        }))
    });
    result.ok().flatten()
}

/// Returns a callback that throttles a compaction pass to `log.cleaner.io.max.bytes.per.second` and
/// cancels the pass at shutdown.
fn throttle(shared: &Shared) -> impl FnMut(u64) -> ControlFlow<()> {
    let started = Instant::now();
    let mut total_bytes = 0;
    move |bytes| {
        total_bytes += bytes;
        let due = total_bytes as f64 / shared.log_settings.cleaner_bytes_per_second;
        while !*shared.closing.borrow() {
            let ahead = due - started.elapsed().as_secs_f64();
            if ahead <= 0.0 {
                return ControlFlow::Continue(());
            }
            thread::sleep(Duration::from_secs_f64(ahead.min(MAX_SLEEP_SECONDS)));
        }
        ControlFlow::Break(())
    }
}
