//! Periodic work for all replicas: ISR shrinking, retention, checkpoints and producer expiry.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use klamm_log::{LogError, OffsetCheckpoint, PartitionDir, PartitionOffset};
use klamm_protocol::Offset;
use klamm_replica::RoleKind;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::hosted::{HostedReplica, ReplicaContext, State};
use super::{Shared, cleaner, flush, removal};

/// Interval between checks for expired producers.
const PRODUCERS_EVERY: Duration = Duration::from_secs(600);
/// The default of Apache Kafka's internal `log.initial.task.delay.ms`.
const FIRST_RETENTION_CHECK: Duration = Duration::from_secs(30);

/// Runs the periodic tasks until the replica manager closes.
pub(super) async fn run(shared: Weak<Shared>) {
    let Some(first) = shared.upgrade() else {
        return;
    };
    let settings = first.settings.clone();
    let mut closing = first.closing.subscribe();
    // A slow disk must not delay the other tasks.
    tokio::spawn(flush::run(&first));
    if first.log_settings.is_cleaner_enabled {
        tokio::spawn(cleaner::run(&first));
    }
    drop(first);
    let every = |period: Duration| {
        let period = period.max(Duration::from_millis(1));
        let mut interval = interval_at(Instant::now() + period, period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        interval
    };
    let mut lag = every(settings.lag_time_max / 2);
    let mut high_watermarks = every(settings.high_watermark_interval);
    let mut recovery_points = every(settings.recovery_point_interval);
    let mut log_starts = every(settings.log_start_interval);
    let mut retention = every(settings.retention_check_interval);
    retention.reset_after(FIRST_RETENTION_CHECK.min(retention.period()));
    let mut producers = every(PRODUCERS_EVERY);
    loop {
        let round: fn(&Shared) = tokio::select! {
            _ = closing.wait_for(|closing| *closing) => return,
            _ = lag.tick() => shrink_isrs,
            _ = high_watermarks.tick() => |it| checkpoint(it, OffsetCheckpoint::HighWatermark),
            _ = recovery_points.tick() => |it| checkpoint(it, OffsetCheckpoint::RecoveryPoint),
            _ = log_starts.tick() => |it| checkpoint(it, OffsetCheckpoint::LogStart),
            _ = retention.tick() => retain,
            _ = producers.tick() => expire_producers,
        };
        run_blocking(&shared, round).await;
    }
}

/// Runs a task on the blocking pool, unless shutdown has begun. Shutdown waits for a running task.
pub(super) async fn run_blocking(shared: &Weak<Shared>, task: fn(&Shared)) {
    let Some(shared) = shared.upgrade() else {
        return;
    };
    // The panic hook reports a panic, and later tasks should still run.
    let _ = tokio::task::spawn_blocking(move || {
        let is_stopped = shared
            .periodic_stopped
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        // A scan during shutdown would miss the closed logs.
        if !*is_stopped {
            task(&shared);
        }
    })
    .await;
}

/// Writes the given kind of offset checkpoint file in every online log directory where it is stale.
pub(super) fn checkpoint(shared: &Shared, checkpoint: OffsetCheckpoint) {
    let context = shared.context();
    for dir in shared.dirs.iter().filter(|dir| !dir.is_failed()) {
        let collect = || {
            let hosted = shared.all_hosted().into_iter();
            let inside = hosted.filter(|hosted| Arc::ptr_eq(&hosted.dir, dir));
            let mut entries: Vec<PartitionOffset> = inside
                .filter_map(|hosted| {
                    let offset =
                        shared.with(&hosted, &context, |state| Ok(offset_of(state, checkpoint)));
                    Some(entry(&hosted.name, offset.ok()??))
                })
                .collect();
            // Unassigned logs keep their checkpointed offsets.
            entries.extend(shared.found().values().filter_map(|found| {
                let inside = Arc::ptr_eq(&found.dir, dir);
                let offset = match checkpoint {
                    OffsetCheckpoint::RecoveryPoint => found.opened.log.flushed(),
                    OffsetCheckpoint::HighWatermark => found.opened.high_watermark,
                    OffsetCheckpoint::LogStart => found.opened.log.start(),
                };
                inside.then(|| entry(&found.name, offset))
            }));
            entries
        };
        if let Err(error) = dir.checkpoint(checkpoint, collect) {
            shared.fail_dir(dir, &error);
        }
    }
}

/// Returns the replica's high watermark, recovery point and log start offset. A change in any of
/// them means that the checkpoint files are stale.
pub(super) fn in_checkpoints(state: &State) -> [Offset; 3] {
    let high_watermark = state.replica.log().high_watermark();
    [high_watermark, state.log.flushed(), state.log.start()]
}

fn offset_of(state: &State, checkpoint: OffsetCheckpoint) -> Option<Offset> {
    match checkpoint {
        OffsetCheckpoint::RecoveryPoint => Some(state.log.flushed()),
        OffsetCheckpoint::HighWatermark => Some(state.replica.log().high_watermark()),
        OffsetCheckpoint::LogStart => {
            let start = state.log.start();
            // No entry is needed if the first segment's file name gives the offset.
            let is_implied = state.log.segments().next() == Some(start);
            (!is_implied).then_some(start)
        }
    }
}

/// Builds a partition's entry for an offset checkpoint file.
pub(super) fn entry(name: &PartitionDir, offset: Offset) -> PartitionOffset {
    PartitionOffset {
        topic: name.topic.clone(),
        partition: name.partition,
        offset,
    }
}

fn each(shared: &Shared, act: impl Fn(&mut State, &ReplicaContext) -> Result<(), LogError>) {
    let context = shared.context();
    for hosted in shared.all_hosted() {
        let hosted: &HostedReplica = &hosted;
        // `with` logs disk errors.
        let _ = shared.with(hosted, &context, |state| act(state, &context));
    }
}

fn shrink_isrs(shared: &Shared) {
    each(shared, |state, context| {
        state.replica.tick(context.now, context.image.cluster());
        Ok(())
    });
}

/// Applies time and size retention to all local replicas. As in Apache Kafka, a follower applies
/// retention independently of its leader.
pub(super) fn retain(shared: &Shared) {
    let mut suspended: BTreeMap<&str, usize> = BTreeMap::new();
    let context = shared.context();
    for hosted in shared.all_hosted() {
        let has_moved = shared.with(&hosted, &context, |state| {
            if let Some(key) = state.topic.retention_suspended_by {
                *suspended.entry(key).or_default() += 1;
                return Ok(false);
            }
            let before = state.log.start();
            if state.topic.deletes && state.replica.role() != RoleKind::Offline {
                removal::apply_retention(state, &hosted.name, context.now_ms)?;
            }
            let has_moved = state.log.start() != before;
            if has_moved {
                state.wake();
            }
            Ok(has_moved)
        });
        // Report the new log start offset in the next Fetch.
        if has_moved == Ok(true) {
            shared.fetchers.touch(hosted.place);
        }
    }
    for (key, partitions) in suspended {
        tracing::warn!(
            key,
            partitions,
            "retention is suspended because a config has no valid value; correct or delete the \
             invalid dynamic config"
        );
    }
}

fn expire_producers(shared: &Shared) {
    let expiration = shared.settings.producer_expiration;
    let expiration = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
    each(shared, |state, context| {
        state.replica.expire_producers(context.now_ms, expiration);
        Ok(())
    });
}
