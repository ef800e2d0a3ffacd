//! Ticks for a time axis in UTC.

use jiff::Timestamp;

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const MAX_TICKS: i64 = 7;

/// Returns the round times from `start` to `end`, with their labels.
pub(super) fn ticks(start: Timestamp, end: Timestamp) -> Vec<(Timestamp, String)> {
    let (start, end) = (start.as_millisecond(), end.as_millisecond());
    let span = end - start;
    let units: [(i64, &[i64]); 5] = [
        (1, &[1, 2, 5, 10, 20, 50, 100, 200, 500]),
        (SECOND, &[1, 2, 5, 10, 15, 30]),
        (MINUTE, &[1, 2, 5, 10, 15, 30]),
        (HOUR, &[1, 2, 3, 6, 12]),
        (DAY, &[span / MAX_TICKS / DAY + 1]),
    ];
    let mut steps = units
        .into_iter()
        .flat_map(|(unit, counts)| counts.iter().map(move |count| count * unit));
    let step = steps.find(|step| span / step < MAX_TICKS).unwrap_or(DAY);
    let format = match step {
        ..SECOND => "%H:%M:%S%.3f",
        SECOND..MINUTE => "%H:%M:%S",
        MINUTE..DAY if start / DAY == end / DAY => "%H:%M",
        MINUTE..DAY => "%m-%d %H:%M",
        DAY.. => "%Y-%m-%d",
    };
    ((start + step - 1).div_euclid(step)..=end.div_euclid(step))
        .filter_map(|index| Timestamp::from_millisecond(index * step).ok())
        .map(|time| (time, time.strftime(format).to_string()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_chart_time_axis_has_at_most_seven_ticks_at_round_times() {
        let start: Timestamp = "2026-03-01T22:58:07.250Z".parse().unwrap();
        let labels = |millis: i64| {
            let end = Timestamp::from_millisecond(start.as_millisecond() + millis).unwrap();
            Vec::from_iter(ticks(start, end).into_iter().map(|(_, label)| label))
        };
        assert_eq!(labels(0), ["22:58:07.250"]);
        assert_eq!(labels(3 * SECOND)[0], "22:58:07.500");
        assert_eq!(labels(40 * SECOND)[..2], ["22:58:10", "22:58:20"]);
        assert_eq!(labels(20 * MINUTE), ["23:00", "23:05", "23:10", "23:15"]);
        assert_eq!(labels(6 * HOUR)[..2], ["03-01 23:00", "03-02 00:00"]);
        assert_eq!(labels(5 * DAY)[0], "2026-03-02");
        assert!(labels(-SECOND).is_empty());
        for exponent in 2..28 {
            let count = labels(3_i64.pow(exponent)).len();
            assert!(
                (2..=7).contains(&count),
                "expected 2 to 7 ticks, got {count} for 3^{exponent}"
            );
        }
    }
}
