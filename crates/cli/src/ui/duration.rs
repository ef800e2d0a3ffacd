use std::fmt;
use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// The suffix and length in milliseconds of each displayed unit, smallest first.
const UNITS: [(&str, u64); 4] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];

/// The largest timeout in Kafka's protocol: an int32 of milliseconds.
const MAX: Duration = Duration::from_millis(i32::MAX as u64);
const TOO_LONG: &str = "too long: at most 24 days, such as 596h";
const TIME_OF_DAY: &str = "expected a duration such as 90s or 1h30m, not a time of day";

/// Parses a duration such as `500ms`, `30s`, `1h30m` or `1d`, in whole milliseconds.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let has_number = unit.len() < text.len();
    match signed(text).map(Duration::try_from) {
        Some(Ok(duration)) if duration > MAX => Err(TOO_LONG.to_owned()),
        Some(Ok(duration)) if duration.subsec_nanos().is_multiple_of(1_000_000) => Ok(duration),
        None if text.contains(':') => Err(TIME_OF_DAY.to_owned()),
        None if has_number && unit.is_empty() => {
            Err(format!("the unit is missing: use {text}ms or {text}s"))
        }
        None if has_number && signed(&format!("1{unit}")).is_some() => Err(TOO_LONG.to_owned()),
        _ => Err("expected a number and a unit: 500ms, 30s, 5m or 1h".to_owned()),
    }
}

/// Parses a duration of any length or sign. A day has 24 hours; months and years are rejected.
pub(crate) fn signed(text: &str) -> Option<SignedDuration> {
    // The parser would read a time of day, such as 11:30:00, as 11.5 hours.
    if text.contains(':') {
        return None;
    }

    let span: Span = text.parse().ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
}

/// Like [`parse`], but rejects zero.
pub(crate) fn parse_positive(text: &str) -> Result<Duration, String> {
    match parse(text)? {
        Duration::ZERO => Err("must be greater than 0".to_owned()),
        duration => Ok(duration),
    }
}

/// The minimum polling interval, which limits the load on the cluster.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(100);

/// Parses a polling interval. A bare number means seconds.
pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    let is_bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let interval = parse_positive(&if is_bare {
        format!("{text}s")
    } else {
        text.to_owned()
    })?;
    if interval < SHORTEST_INTERVAL {
        return Err(format!("must be at least {}", Shown(SHORTEST_INTERVAL)));
    }
    Ok(interval)
}

/// Displays a duration in the syntax that [`parse`] accepts. Uses the largest unit that gives a
/// whole number, such as `90s` or `2m`.
pub(crate) struct Shown(pub(crate) Duration);

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = self.0.as_millis();
        let whole = |factor: u64| millis.is_multiple_of(u128::from(factor)) && millis > 0;
        let (unit, factor) = UNITS
            .iter()
            .rev()
            .find(|(_, f)| whole(*f))
            .unwrap_or(&UNITS[0]);
        write!(f, "{}{unit}", millis / u128::from(*factor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_with_units_are_parsed_and_formatted() {
        for (text, millis) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("5m", 300_000),
            ("1h", 3_600_000),
            ("0s", 0),
            ("1d", 86_400_000),
            ("1h30m", 5_400_000),
            ("1.5s", 1_500),
            ("2147483647ms", 2_147_483_647),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)));
        }
        for text in ["500ms", "30s", "5m", "1h", "1500ms", "0ms"] {
            assert_eq!(
                Shown(parse(text).expect("duration should parse")).to_string(),
                text
            );
        }
        assert_eq!(parse_interval("5"), Ok(Duration::from_secs(5)));
        assert_eq!(parse_interval("500ms"), Ok(Duration::from_millis(500)));
    }

    #[test]
    fn time_of_day_is_no_duration() {
        for text in [
            "14:39:53",
            "14:39",
            "0:00:10",
            "1d 02:00:00",
            "2027-01-08T14:39:53Z",
        ] {
            for parser in [parse, parse_positive, parse_interval] {
                assert_eq!(parser(text), Err(TIME_OF_DAY.to_owned()), "{text}");
            }
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        assert_eq!(
            parse("30"),
            Err("the unit is missing: use 30ms or 30s".to_owned())
        );
        for text in ["", "s", "-1s", "1s ago", "1us", "1mo", "30S"] {
            let write = "expected a number and a unit: 500ms, 30s, 5m or 1h";
            assert_eq!(
                parse(text),
                Err(write.to_owned()),
                "duration {text:?} must be rejected"
            );
        }
        let long = Err("too long: at most 24 days, such as 596h".to_owned());
        assert_eq!(parse("2147483648ms"), long);
        assert_eq!(parse("25d"), long);
        assert_eq!(parse("99999999999999999999h"), long);
        assert_eq!(
            parse_positive("0s"),
            Err("must be greater than 0".to_owned())
        );
        assert_eq!(
            parse_interval("0"),
            Err("must be greater than 0".to_owned())
        );
        assert_eq!(
            parse_interval("99ms"),
            Err("must be at least 100ms".to_owned())
        );
    }
}
