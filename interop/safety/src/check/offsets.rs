//! Offset invariants: high watermarks and log end offsets never decrease.

use std::collections::BTreeMap;

use super::{Fault, History};
use crate::poller::{OffsetKind, ReportedOffset};

pub(super) fn check(history: &History, faults: &mut Vec<Fault>) {
    let mut by_log: BTreeMap<(usize, OffsetKind), Vec<ReportedOffset>> = BTreeMap::new();
    for seen in &history.offsets {
        by_log
            .entry((seen.partition, seen.end))
            .or_default()
            .push(*seen);
    }
    for ((partition, end), seen) in &mut by_log {
        seen.sort_by_key(|seen| seen.received_at);
        for (at, now) in seen.iter().enumerate() {
            // Only responses that arrived before this request was sent are comparable.
            let earlier = seen[..at]
                .iter()
                .filter(|before| before.received_at <= now.sent_at);
            let earlier = earlier.filter(|before| match end {
                // Every later leader has all committed records. A stale leader of an earlier epoch
                // may report a lower high watermark.
                OffsetKind::HighWatermark => before.epoch <= now.epoch,
                // A leader never truncates its own log.
                OffsetKind::Log => before.epoch == now.epoch,
            });
            let most = earlier.max_by_key(|before| before.offset);
            if let Some(before) = most.filter(|before| before.offset > now.offset) {
                faults.push(Fault::Back {
                    end: *end,
                    before: *before,
                    now: *now,
                });
            }
        }
        let last = history.final_read.records.get(*partition);
        let last = last.and_then(|records| records.last());
        let log_end = last.map_or(0, |placed| placed.offset + 1);
        if let Some(beyond) = seen.iter().find(|seen| seen.offset > log_end)
            && *end == OffsetKind::HighWatermark
        {
            faults.push(Fault::Beyond(*beyond, log_end));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{faults, valid_history};
    use super::*;

    fn found(doctor: impl FnOnce(&mut Vec<ReportedOffset>)) -> Vec<Fault> {
        let mut history = valid_history();
        doctor(&mut history.offsets);
        faults(&history)
    }

    fn regression(end: OffsetKind, before: ReportedOffset, now: ReportedOffset) -> Fault {
        Fault::Back { end, before, now }
    }

    #[test]
    fn decreasing_high_watermark_is_reported() {
        let seen = valid_history().offsets;
        let mut now = seen[0];
        (now.offset, now.sent_at, now.received_at) =
            (0, Duration::from_millis(50), Duration::from_millis(55));
        // In the same epoch, and in a later one.
        let in_epoch = found(|seen| seen.push(now));
        assert_eq!(
            in_epoch,
            [regression(OffsetKind::HighWatermark, seen[4], now)]
        );
        (now.broker, now.epoch, now.offset) = (2, 1, 3);
        let in_later = found(|seen| seen.push(now));
        assert_eq!(
            in_later,
            [regression(OffsetKind::HighWatermark, seen[5], now)]
        );
    }

    #[test]
    fn concurrent_responses_may_be_reordered() {
        let crossed = found(|seen| {
            let mut now = seen[5];
            now.offset = 3;
            now.received_at += Duration::from_millis(1);
            seen.push(now);
        });
        assert_eq!(crossed, []);
    }

    #[test]
    fn truncation_by_the_leader_is_reported() {
        let seen = valid_history().offsets;
        let mut now = seen[1];
        (now.offset, now.sent_at, now.received_at) =
            (2, Duration::from_millis(50), Duration::from_millis(55));
        let cut = found(|seen| seen.push(now));
        assert_eq!(cut, [regression(OffsetKind::Log, seen[1], now)]);
    }

    #[test]
    fn high_watermark_beyond_the_log_end_is_reported() {
        let mut beyond = valid_history().offsets[5];
        beyond.offset = 5;
        let beyond_end = found(|seen| seen[5] = beyond);
        assert_eq!(beyond_end, [Fault::Beyond(beyond, 4)]);
    }
}
