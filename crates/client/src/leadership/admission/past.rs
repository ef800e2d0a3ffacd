//! Proves from the timestamps of its records that a partition was steady until its election. A
//! producer that exits at its first error leaves no other evidence against the broker.
//!
//! Each of the [`PERIODS`] before the election must have a record of its own. If the records arrive
//! at random, and a period has one with the probability `p`, a minute of silence then follows with
//! the probability `p^6 (1 - p)^6`. The write for which the search has chosen the partition fills
//! one period for free, which leaves at most 0.06%, whatever the rate. Among many partitions, one
//! always has such a past, so **the search must not choose by it.**
//!
//! Producers may set any timestamp. Old ones, future ones and a failed lookup prove nothing.

use klamm_protocol::Offset;

use super::MAX_GAP;
use super::sample::Replica;
use crate::ReplicaOffsetKind::FirstSince;
use crate::{PartitionError, TopicPartition};

/// The number of periods of [`MAX_GAP`] that must each have a record.
const PERIODS: i64 = 6;

/// Whether the log of `name` on `broker` was steady in the minute before `elected_at_ms`.
pub(super) async fn was_steady(
    broker: &Replica,
    name: &TopicPartition,
    elected_at_ms: i64,
) -> bool {
    let mut first_records = Vec::new();
    for periods_before in (0..=PERIODS).rev() {
        let since = elected_at_ms - periods_before * MAX_GAP.as_millis() as i64;
        let lookup = broker.offsets(std::slice::from_ref(name), FirstSince(since));
        match lookup.await.ok().and_then(|mut found| found.remove(name)) {
            Some(Ok(offset)) => first_records.push(Some(offset)),
            Some(Err(error)) if error == PartitionError::left_out() => first_records.push(None),
            Some(Err(_)) | None => return false,
        }
    }
    has_record_in_each_period(&first_records)
}

/// `first_records` has the first record since the start of each period, and since the end of the
/// last. A record lies within its period unless the next lookup finds it too.
fn has_record_in_each_period(first_records: &[Option<Offset>]) -> bool {
    first_records.windows(2).all(|bounds| match bounds {
        [Some(first), Some(next)] => first < next,
        [Some(_), None] => true,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges a log whose records have these timestamps, in seconds after the election.
    fn is_steady(timestamps: &[i64]) -> bool {
        let first_since = |period: i64| {
            let found = timestamps.iter().position(|&time| time >= 10 * period);
            found.map(|offset| Offset(offset as i64))
        };
        let first_records: Vec<_> = (-PERIODS..=0).map(first_since).collect();
        has_record_in_each_period(&first_records)
    }

    #[test]
    fn each_period_needs_its_own_record() {
        let steady = [-55, -45, -35, -25, -15, -5];
        assert!(is_steady(&steady));
        for missing in 0..steady.len() {
            let mut timestamps = steady.to_vec();
            timestamps.remove(missing);
            assert!(!is_steady(&timestamps), "{timestamps:?}");
        }
    }

    #[test]
    fn producer_with_a_fast_clock_is_steady() {
        assert!(is_steady(&[-55, -45, -35, -25, -15, -5, 5, 15]));
    }

    #[test]
    fn other_timestamps_prove_nothing() {
        for timestamps in [
            &[][..],
            &[-1; 7],
            &[-160, -150, -140, -130, -120, -110, -100],
            &[100, 110, 120, 130, 140, 150, 160],
            &[-5, -15, -25, -35, -45, -55],
        ] {
            assert!(!is_steady(timestamps), "{timestamps:?}");
        }
    }
}
