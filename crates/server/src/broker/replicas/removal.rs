//! Truncation and deletion of records. Each removal is logged with the partition, the offset before
//! (`from`) and after (`to`), and the reason.

use klamm_log::{Log, LogError, PartitionDir, Retention};
use klamm_protocol::Offset;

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
        false => "the leader's log starts inside a batch",
    };
    tracing::warn!(partition = %partition.name(), %start, %from, %to, reason, "truncated log fully");
    Ok(())
}

/// Removes the records before `offset`.
pub(super) fn delete_before(
    log: &mut Log,
    partition: &PartitionDir,
    offset: Offset,
    reason: &str,
) -> Result<(), LogError> {
    delete(log, partition, reason, |log| log.delete_before(offset))
}

/// Deletes the segments below the high watermark that exceed a retention limit.
pub(super) fn apply_retention(
    log: &mut Log,
    partition: &PartitionDir,
    retention: Retention,
    now_ms: i64,
    high_watermark: Offset,
) -> Result<(), LogError> {
    let mut apply = |limit: Retention, reason: String| {
        delete(log, partition, &reason, |log| {
            log.retain(&limit, now_ms, high_watermark)
        })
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

fn delete(
    log: &mut Log,
    partition: &PartitionDir,
    reason: &str,
    deletion: impl FnOnce(&mut Log) -> Result<usize, LogError>,
) -> Result<(), LogError> {
    let from = log.start();
    let segments = deletion(log)?;
    let to = log.start();
    if to > from {
        tracing::info!(partition = %partition.name(), %from, %to, segments, reason, "deleted records");
    }
    Ok(())
}
