//! Decides how much metadata to delete under the retention size and time limits.

use klamm_log::{LogError, Snapshot, SnapshotId};
use klamm_protocol::Offset;

use super::disk::DiskEvent;
use super::replay;
use super::store::{Store, validate};
use crate::settings::MetadataLogSettings;

/// Returns the oldest snapshot to keep, or `None` if nothing should be deleted. Older snapshots and
/// log records can then be deleted. The latest valid snapshot and the log after it are always kept.
///
/// A damaged file must not stop retention, so the check skips it and returns an event for it.
pub(super) fn check(
    store: &Store,
    settings: &MetadataLogSettings,
    now_ms: i64,
) -> (Option<SnapshotId>, Vec<DiskEvent>) {
    let mut errors = Vec::new();
    let mut snapshots = Vec::new();
    let ids = or_default(store.snapshots().list(), &mut errors);
    for id in ids.into_iter().filter(|id| *id != SnapshotId::BOOTSTRAP) {
        snapshots.extend(or_default(store.snapshots().read(id), &mut errors));
    }
    let mut kept = store.log().len() + snapshots.iter().map(Snapshot::len).sum::<u64>();
    let mut trim_to = None;
    let mut log_before = Offset(0);
    let mut previous_len = 0;
    for snapshot in snapshots {
        let id = snapshot.id();
        // A crash can leave a snapshot before the log start, which the next trim deletes.
        if id.end >= store.log().start() {
            let is_too_much = settings.max_retention_bytes.is_some_and(|max| kept > max);
            let is_too_old = |created_ms: i64| {
                let age = u128::try_from(now_ms.saturating_sub(created_ms)).unwrap_or(0);
                settings
                    .max_retention
                    .is_some_and(|max| age > max.as_millis())
            };
            if !is_too_much && created_ms(&snapshot).is_some_and(|ms| !is_too_old(ms)) {
                break;
            }
            match validate(&snapshot) {
                Ok(()) => trim_to = Some(id),
                Err(defect) => errors.push(DiskEvent::SnapshotDamaged(id, defect)),
            }
        }
        // Trimming to a snapshot keeps that snapshot and deletes the previous one.
        let log_len = or_default(log_len(store, log_before, id.end), &mut errors);
        kept = kept.saturating_sub(log_len + previous_len);
        previous_len = snapshot.len();
        log_before = id.end;
    }
    (trim_to, errors)
}

fn or_default<T: Default>(result: Result<T, LogError>, errors: &mut Vec<DiskEvent>) -> T {
    result.unwrap_or_else(|error| {
        errors.push(DiskEvent::RetentionFailed(error.into()));
        T::default()
    })
}

/// A snapshot's creation time in Unix milliseconds, or `None` if its first batch is unreadable.
fn created_ms(snapshot: &Snapshot) -> Option<i64> {
    let first = replay::batches(snapshot.batches(0, 1).ok()?).next()?;
    Some(first.ok()?.header().max_timestamp)
}

/// The size in bytes of the log between two offsets, which must be batch boundaries.
fn log_len(store: &Store, from: Offset, to: Offset) -> Result<u64, LogError> {
    let log = store.log();
    let [from, to] = [from, to].map(|offset| offset.clamp(log.start(), log.end()));
    let mut len = 0;
    let mut begin = from;
    let inner = log.segments().filter(|base| from < *base && *base < to);
    for end in inner.chain([to]) {
        // A read stays within a segment.
        len += log.read(begin, end, usize::MAX)?.len() as u64;
        begin = end;
    }
    Ok(len)
}
