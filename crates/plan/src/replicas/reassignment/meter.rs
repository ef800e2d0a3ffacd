//! Measures the write rates of partitions and the progress of their copies, from the log sizes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::relocation::{Relocation, Stage};
use super::window::Demand;
use crate::{LogSize, PartitionId, View};

/// The shortest time over which a write rate is measured.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(super) struct Meter {
    logs: BTreeMap<PartitionId, Log>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Log {
    /// The size in the latest sample, if it was known.
    bytes: Option<u64>,
    /// The size in the latest sample in which it was known.
    last_known_bytes: Option<u64>,
    sampled_at: Option<Duration>,
    /// A moving average in bytes per second. It never returns to zero.
    write_rate: Option<u64>,
    /// The fewest bytes that the copy has ever lacked.
    least_remaining: Option<u64>,
}

/// Whether a partition belongs to a topic such as `__consumer_offsets`, whose leaders are
/// coordinators.
pub(super) fn is_internal(id: &PartitionId) -> bool {
    crate::has_internal_prefix(&id.0)
}

impl Meter {
    /// Updates the write rates of the partitions.
    pub(super) fn sample<'a>(
        &mut self,
        view: &View,
        now: Duration,
        ids: impl Iterator<Item = &'a PartitionId>,
    ) {
        for id in ids {
            let log = self.logs.entry(id.clone()).or_default();
            let elapsed = log.sampled_at.map(|then| now.saturating_sub(then));
            if elapsed.is_some_and(|elapsed| elapsed < MIN_INTERVAL) {
                continue;
            }

            let before = log.bytes;
            log.sampled_at = Some(now);
            log.bytes = view.partition_size(id).known();
            log.last_known_bytes = log.bytes.or(log.last_known_bytes);

            // Retention and compaction hide the writes of an interval.
            let growth = log
                .bytes
                .zip(before)
                .and_then(|(new, old)| new.checked_sub(old));
            if let Some((growth, elapsed)) = growth.zip(elapsed) {
                let rate = (growth as f64 / elapsed.as_secs_f64()).ceil() as u64;
                let average = |old: u64| old.saturating_add(rate).div_ceil(2);
                log.write_rate = Some(log.write_rate.map_or(rate, average));
            }
        }
    }

    /// Whether two samples have been far enough apart to give write rates.
    pub(super) fn has_rates(&self) -> bool {
        self.logs.values().any(|log| log.write_rate.is_some())
    }

    /// Records the bytes that a copy lacks, and returns whether it has gained on the writes.
    pub(super) fn record_remaining(&mut self, id: &PartitionId, bytes: u64) -> bool {
        let least = &mut self.logs.entry(id.clone()).or_default().least_remaining;
        let has_gained = least.is_none_or(|least| bytes < least);
        if has_gained {
            *least = Some(bytes);
        }
        has_gained
    }

    /// Whether applications may be waiting for a partition. That is assumed without a measurement,
    /// and for the topics of the coordinators.
    pub(super) fn is_written(&self, id: &PartitionId) -> bool {
        self.write_rate(id) != Some(0) || is_internal(id)
    }

    /// Whether any two samples have shown a write to a partition.
    pub(super) fn has_grown(&self, id: &PartitionId) -> bool {
        self.write_rate(id).is_some_and(|rate| rate > 0)
    }

    /// Returns the size of a partition. If `view` does not show it, an earlier sample may give a
    /// lower bound.
    pub(super) fn size(&self, view: &View, id: &PartitionId) -> LogSize {
        let size = view.partition_size(id);
        match self.last_known_bytes(id) {
            Some(bytes) if !size.is_known() => LogSize::at_least(bytes.max(size.lower_bound())),
            _ => size,
        }
    }

    /// Returns the size of a partition in the latest sample in which it was known.
    pub(super) fn last_known_bytes(&self, id: &PartitionId) -> Option<u64> {
        self.logs.get(id)?.last_known_bytes
    }

    /// Returns the demands of a running copy, or of one that would start now.
    pub(super) fn demand(&self, view: &View, relocation: &Relocation) -> Demand {
        let id = &relocation.id;
        let now = relocation.partition(view);
        let mut followers = now.map_or(0, |partition| partition.replicas.len().saturating_sub(1));
        let size = self.size(view, id);
        let mut remaining: Vec<_> = view.pending_copies(id, size).collect();

        // A copy that Kafka does not list yet has the whole log ahead of it.
        if matches!(relocation.stage, Stage::Waiting | Stage::Copying) && remaining.is_empty() {
            remaining.extend(
                relocation
                    .adding(view)
                    .into_iter()
                    .map(|broker| (broker, size)),
            );
            followers += remaining.len();
        }

        Demand {
            leader: now.and_then(|partition| partition.leader),
            remaining,
            followers: followers as u64,
            is_written: self.is_written(id),
            write_rate: self.write_rate(id).unwrap_or_default(),
        }
    }

    fn write_rate(&self, id: &PartitionId) -> Option<u64> {
        self.logs.get(id)?.write_rate
    }
}
