//! Decides from readings of a broker's log end offsets whether its partitions are idle.
//!
//! A broker may be admitted without a trial if they are, so that takes proof: equal readings of
//! every partition, far enough apart. Anything less is [`State::Unknown`].
//!
//! | Case | Silence that proves a partition idle |
//! | --- | --- |
//! | A move or a reassignment | 2 s, or up to 10 s if a record's timestamp is that recent |
//! | The restore of a broker that has failed | 10 s |
//! | A roll | 10 s, which usually pass while the cluster settles |
//! | A roll with a `--settle` below 10 s | that time, but between 0.5 s and 3 s |
//! | The command has seen the partition grow, or has failed to read it | 20 s |
//!
//! The log ends are those of the new leader. If it stops fetching just during the readings, and
//! resumes before its election, its partitions therefore count as idle.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use klamm_protocol::Offset;
use tokio::time::Instant;

use crate::{PartitionError, TopicPartition};

/// The silence that proves a partition idle once it has grown, or may have grown unseen because a
/// read has failed. A shorter one could be the pause of a producer.
pub(super) const LONG_SILENCE: Duration = Duration::from_secs(20);

/// The result of one read, for each requested partition.
pub(super) type Offsets = BTreeMap<TopicPartition, Result<Offset, PartitionError>>;

/// The number of new offsets of each partition that is known to have grown.
pub(super) type Growth = BTreeMap<TopicPartition, i64>;

/// What the readings show about some partitions.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum State {
    /// A partition has not been readable, or not silent, for long enough.
    Unknown,
    /// All partitions are readable, and these have grown within [`LONG_SILENCE`].
    Written(Growth),
    Idle(Silence),
}

/// The proof that partitions are idle. Only [`Activity::state`] constructs it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Silence(());

/// Everything that one command has read about the log ends of one broker.
#[derive(Debug, Default)]
pub(super) struct Activity {
    logs: BTreeMap<TopicPartition, Log>,
}

#[derive(Debug, Default)]
struct Log {
    /// `None` until the first reading, and after a failed read.
    readings: Option<Readings>,
    has_failed: bool,
    has_grown: bool,
}

/// An unbroken series of readings of one log.
#[derive(Debug)]
struct Readings {
    end: Offset,
    /// The difference to the previous end, if the series has had another one.
    growth: Option<i64>,
    first_at: Instant,
    /// The time of the first reading of `end`.
    unchanged_since: Instant,
    latest_at: Instant,
}

impl Activity {
    /// Records the response to a request that was in flight for `period`.
    pub(super) fn record(&mut self, period: Range<Instant>, ends: &Offsets) {
        for (name, end) in ends {
            let log = self.logs.entry(name.clone()).or_default();
            match end {
                Ok(end) => log.record(&period, *end),
                Err(_) => log.record_failure(),
            }
        }
    }

    /// Records that a request for `names` has failed as a whole.
    pub(super) fn record_failure(&mut self, names: &[TopicPartition]) {
        for name in names {
            self.logs.entry(name.clone()).or_default().record_failure();
        }
    }

    /// Records that the command has seen a partition grow by other means.
    pub(super) fn record_write(&mut self, name: TopicPartition) {
        self.logs.entry(name).or_default().has_grown = true;
    }

    /// Returns the state of `names`. A partition that has neither grown nor failed is idle after
    /// `min_silence`. An empty list has no readings, and so proves nothing.
    pub(super) fn state(&self, names: &[TopicPartition], min_silence: Duration) -> State {
        if names.is_empty() {
            return State::Unknown;
        }

        let mut written = Growth::new();
        let mut are_all_silent = true;
        for name in names {
            let Some(log) = self.logs.get(name) else {
                return State::Unknown;
            };
            let Some(readings) = &log.readings else {
                return State::Unknown;
            };

            // The other partitions' traffic must not stand in for that of an unread one.
            let readable_for = readings.latest_at.duration_since(readings.first_at);
            if log.has_failed && readable_for < LONG_SILENCE {
                return State::Unknown;
            }

            let silent_for = readings.latest_at.duration_since(readings.unchanged_since);
            let required = if log.has_grown {
                LONG_SILENCE
            } else {
                min_silence
            };
            if silent_for < required {
                are_all_silent = false;
                written.extend(readings.growth.map(|count| (name.clone(), count)));
            }
        }

        if !written.is_empty() {
            State::Written(written)
        } else if are_all_silent {
            State::Idle(Silence(()))
        } else {
            State::Unknown
        }
    }
}

impl Log {
    /// A series counts from its first response to its latest request, so that a slow response adds
    /// no silence.
    fn record(&mut self, period: &Range<Instant>, end: Offset) {
        let readings = self.readings.get_or_insert(Readings {
            end,
            growth: None,
            first_at: period.end,
            unchanged_since: period.end,
            latest_at: period.start,
        });
        readings.latest_at = readings.latest_at.max(period.start);

        if end != readings.end {
            readings.growth = Some(end.0 - readings.end.0);
            readings.end = end;
            readings.unchanged_since = period.end;
            self.has_grown = true;
        }
    }

    fn record_failure(&mut self) {
        self.readings = None;
        self.has_failed = true;
    }
}

/// Compares the partitions that both readings have. An empty result does not prove them idle.
pub(super) fn growth(before: &Offsets, after: &Offsets) -> Growth {
    let grown = after.iter().filter_map(|(name, end)| {
        let previous = before.get(name)?.as_ref().ok()?;
        let count = end.as_ref().ok()?.0 - previous.0;
        (count > 0).then(|| (name.clone(), count))
    });
    grown.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_SILENCE: Duration = Duration::from_secs(2);
    const STEP: Duration = Duration::from_secs(2);

    fn names() -> [TopicPartition; 2] {
        [0, 1].map(|index| TopicPartition::new("t", index))
    }

    /// Reads both partitions every two seconds. The second never changes. The first is unchanged
    /// (`=`), has grown (`+`) or fails (`!`), or else the whole request fails (`#`).
    fn state_after(mut activity: Activity, readings: &str) -> State {
        let [first, second] = names();
        let mut now = Instant::now();
        let mut end = 0;
        for reading in readings.chars() {
            now += STEP;
            end += i64::from(reading == '+');
            let result = match reading {
                '#' => {
                    activity.record_failure(&names());
                    continue;
                }
                '!' => Err(PartitionError::left_out()),
                _ => Ok(Offset(end)),
            };
            let ends = [(first.clone(), result), (second.clone(), Ok(Offset(7)))];
            activity.record(now..now, &ends.into());
        }
        activity.state(&names(), MIN_SILENCE)
    }

    #[test]
    fn only_complete_and_equal_readings_prove_idleness() {
        let idle = || State::Idle(Silence(()));
        let written = || State::Written([(TopicPartition::new("t", 0), 1)].into());
        for (readings, expected) in [
            ("", State::Unknown),
            ("=", State::Unknown),
            ("==", idle()),
            ("==!", State::Unknown),
            ("==#", State::Unknown),
            ("!!!!!!!!!!!!", State::Unknown),
            ("!==========", State::Unknown),
            ("!===========", idle()),
            ("#===========", idle()),
            ("=+", written()),
            ("=+!", State::Unknown),
            ("!=+++", State::Unknown),
            ("!=++++++++++", written()),
            ("=+=========", written()),
            ("=+==========", idle()),
        ] {
            assert_eq!(
                state_after(Activity::default(), readings),
                expected,
                "{readings}"
            );
        }
    }

    #[test]
    fn empty_list_is_not_idle() {
        assert_eq!(Activity::default().state(&[], MIN_SILENCE), State::Unknown);
    }

    #[test]
    fn earlier_write_lengthens_the_silence() {
        for (readings, is_idle) in [("==========", false), ("===========", true)] {
            let mut activity = Activity::default();
            activity.record_write(TopicPartition::new("t", 0));
            let state = state_after(activity, readings);
            assert_eq!(matches!(state, State::Idle(_)), is_idle, "{readings}");
        }
    }

    #[test]
    fn slow_response_adds_no_silence() {
        let ends = names().map(|name| (name, Ok(Offset(7)))).into();
        let start = Instant::now();
        let mut activity = Activity::default();
        activity.record(start..start + 2 * STEP, &ends);
        activity.record(start + 2 * STEP..start + 4 * STEP, &ends);
        assert_eq!(activity.state(&names(), MIN_SILENCE), State::Unknown);
    }
}
