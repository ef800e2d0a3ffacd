//! Estimates the bytes per second that Kafka's quota has counted for one sender.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use super::rate::QUOTA_WINDOW;
use crate::PartitionId;
use crate::replicas::reassignment::schedule::RunningCopy;

#[derive(Clone, Debug, Default)]
pub(super) struct Speedometer {
    /// The bytes that were counted between each two views, as far back as the quota's window.
    intervals: VecDeque<(Range<Duration>, f64)>,
}

impl Speedometer {
    /// Adds the `time` in which the sender's copies have got from `before` to `after`.
    pub(super) fn record<'a>(
        &mut self,
        time: Range<Duration>,
        before: impl Iterator<Item = (&'a PartitionId, &'a RunningCopy)>,
        after: &BTreeMap<PartitionId, RunningCopy>,
    ) {
        if time.is_empty() {
            return;
        }

        let mut bytes = 0.0;
        for (id, old) in before.filter(|(_, copy)| copy.is_throttled) {
            let remaining = after.get(id).map_or(Some(0), |copy| copy.remaining);
            if let Some((old_bytes, new_bytes)) = old.remaining.zip(remaining) {
                let writes = old.traffic as f64 * (time.end - time.start).as_secs_f64();
                bytes += (old_bytes as f64 - new_bytes as f64 + writes).max(0.0);
            }
        }

        self.intervals
            .retain(|(earlier, _)| earlier.end + QUOTA_WINDOW > time.end);
        self.intervals.push_back((time, bytes));
    }

    /// Returns the mean over the window that ends with the latest view.
    pub(super) fn speed(&self) -> u64 {
        let end = self.intervals.back().map(|(time, _)| time.end);
        let start = end.unwrap_or_default().saturating_sub(QUOTA_WINDOW);

        let bytes = self.intervals.iter().map(|(time, bytes)| {
            let within = time.end - time.start.max(start);
            bytes * within.div_duration_f64(time.end - time.start)
        });
        (bytes.sum::<f64>() / QUOTA_WINDOW.as_secs_f64()) as u64
    }
}
