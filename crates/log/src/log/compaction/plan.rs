//! Decides whether a log needs compaction, and up to which offset.

use std::collections::VecDeque;

use klamm_protocol::Offset;

use super::filter::Filter;
use super::{Compaction, Source};
use crate::error::LogError;
use crate::log::Log;
use crate::log::slice::LogPosition;

/// A topic's compaction settings. The default is Kafka's.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct CompactionPolicy {
    /// `min.cleanable.dirty.ratio`: the share of dirty bytes above which a log is compacted.
    pub min_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: a segment is not compacted while it has a record younger than this.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`: an uncompacted record older than this triggers compaction,
    /// regardless of the dirty ratio.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones and obsolete markers survive compaction.
    pub delete_retention_ms: i64,
}

impl Default for CompactionPolicy {
    fn default() -> Self {
        Self {
            min_dirty_ratio: 0.5,
            min_lag_ms: 0,
            max_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 60 * 60 * 1000,
        }
    }
}

impl Log {
    /// Plans a compaction pass, if `policy` calls for one. The active segment and the records at or
    /// after `last_stable` are never compacted.
    ///
    /// `first_dirty` is the previous pass's [`Compaction::cleaned_to`], or 0. If the log is
    /// truncated below that offset, the caller must lower `first_dirty` to match.
    pub fn plan_compaction(
        &self,
        policy: &CompactionPolicy,
        first_dirty: Offset,
        last_stable: Offset,
        now_ms: i64,
    ) -> Result<Option<Compaction>, LogError> {
        self.check()?;
        let is_valid = (self.start..=self.end).contains(&first_dirty);
        let first_dirty = if is_valid { first_dirty } else { self.start };
        let age = |timestamp: i64| now_ms.saturating_sub(timestamp);
        let mut sources = VecDeque::new();
        let (mut total_bytes, mut dirty_bytes, mut is_overdue) = (0, 0, false);
        // Each deferred roll leaves one closed segment that is not durable yet.
        let durable = &self.closed[..self.closed.len() - self.rolls.len()];
        for (&segment, end) in durable.iter().zip(self.segments().skip(1)) {
            if segment.base >= last_stable {
                break;
            }
            if end > first_dirty
                && let Some(first) = self.find(segment, first_dirty)?
            {
                if policy.min_lag_ms > 0 && age(self.latest_ms(segment)?) < policy.min_lag_ms {
                    break;
                }
                is_overdue |= age(first.header.max_timestamp) > policy.max_lag_ms;
                dirty_bytes += segment.len - first.position;
            }
            total_bytes += segment.len;
            sources.push_back(Source { segment, end });
        }
        let dirty = first_dirty
            ..sources
                .back()
                .map_or(first_dirty, |last| last.end.min(last_stable));
        let dirty_ratio = dirty_bytes as f64 / total_bytes.max(1) as f64;
        let is_due = !dirty.is_empty() && (is_overdue || dirty_ratio > policy.min_dirty_ratio);
        Ok(is_due.then(|| Compaction {
            files: self.files.view(""),
            options: self.options,
            transactions: self.transactions.clone(),
            sources,
            dirty,
            dirty_ratio,
            map: None,
            filter: Filter::new(now_ms, policy.delete_retention_ms),
            log: self.truncations.part(LogPosition::END),
        }))
    }

    /// Whether a log truncation or segment deletion has invalidated a compaction pass since it was
    /// planned. The caller should ignore errors from an invalidated pass.
    pub fn has_invalidated(&self, compaction: &Compaction) -> bool {
        let next = compaction.sources.front().map(|source| source.segment.base);
        compaction.log.is_truncated() || next.is_some() && next < self.segments().next()
    }
}
