//! Truncation and deletion of records. Each removal is logged with the partition, the offset before
//! (`from`) and after (`to`), and the reason.

use klamm_log::{Log, LogError, PartitionDir, Retention};
use klamm_protocol::Offset;

use super::hosted::State;
use super::producers;

/// Removes the records at and after `offset`, and returns the new log end offset.
pub(super) fn truncate(
    log: &mut Log,
    partition: &PartitionDir,
    offset: Offset,
    reason: &str,
) -> Result<Offset, LogError> {
    let from = log.end();
    let to = log.truncate_to(offset)?;
    if to < from {
        tracing::warn!(partition = %partition.name(), %from, %to, reason, "truncated log");
    }
    Ok(to)
}

/// Removes all of a follower's records and restarts its log at `to`.
pub(super) fn truncate_fully(
    log: &mut Log,
    partition: &PartitionDir,
    to: Offset,
) -> Result<(), LogError> {
    let (start, from) = (log.start(), log.end());
    log.reset_to(to)?;
    let reason = match to > from {
        true => "behind the leader's log start offset",
        false => "the leader has records below the log start offset",
    };
    tracing::warn!(partition = %partition.name(), %start, %from, %to, reason, "truncated log fully");
    Ok(())
}

/// Removes the records before `offset`.
pub(super) fn delete_before(
    State { log, replica, .. }: &mut State,
    partition: &PartitionDir,
    offset: Offset,
    reason: &str,
) -> Result<(), LogError> {
    let from = log.start();
    if offset <= from {
        return Ok(());
    }
    replica.log_start_moved(offset);
    if offset == log.end() {
        // No record will be left from which to rebuild the producer state.
        producers::save(log, replica.producers())?;
    }
    let segments = log.delete_before(offset)?;
    tracing::info!(
        partition = %partition.name(), %from, to = %offset, segments, reason, "deleted records"
    );
    Ok(())
}

/// Deletes the segments below the high watermark that exceed a retention limit.
pub(super) fn apply_retention(
    state: &mut State,
    partition: &PartitionDir,
    now_ms: i64,
) -> Result<(), LogError> {
    let retention = state.topic.retention;
    let up_to = state.replica.log().high_watermark();
    let mut apply = |limit: Retention, reason: String| {
        let start = state.log.start_after_retention(&limit, now_ms, up_to)?;
        delete_before(state, partition, start, &reason)
    };
    if let Some(bytes) = retention.bytes {
        let limit = Retention {
            ms: None,
            ..retention
        };
        apply(limit, format!("retention.bytes={bytes} exceeded"))?;
    }
    if let Some(ms) = retention.ms {
        let limit = Retention {
            bytes: None,
            ..retention
        };
        apply(limit, format!("retention.ms={ms} exceeded"))?;
    }
    Ok(())
}
