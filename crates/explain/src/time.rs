use jiff::SignedDuration;
use jiff::civil::date;

/// Formats epoch milliseconds as `2026-11-29T20:15:00.000Z`; `None` outside the years 1 to 9999.
pub(crate) fn utc(millis: i64) -> Option<String> {
    // `jiff::Timestamp` ends a day before the year 9999 does.
    let epoch = date(1970, 1, 1).at(0, 0, 0, 0);
    let time = epoch
        .checked_add(SignedDuration::from_millis(millis))
        .ok()?;
    (time.year() >= 1).then(|| format!("{time:.3}Z"))
}

#[cfg(test)]
mod tests {
    use super::utc;

    #[test]
    fn timestamps_are_formatted_as_utc_dates() {
        for (millis, text) in [
            (0, Some("1970-01-01T00:00:00.000Z")),
            (-1, Some("1969-12-31T23:59:59.999Z")),
            (951_782_400_000, Some("2000-02-29T00:00:00.000Z")),
            (1_700_000_000_123, Some("2023-11-14T22:13:20.123Z")),
            (253_402_300_799_999, Some("9999-12-31T23:59:59.999Z")),
            (-62_135_596_800_000, Some("0001-01-01T00:00:00.000Z")),
            (-62_135_596_800_001, None),
            (i64::MAX, None),
            (i64::MIN, None),
        ] {
            assert_eq!(utc(millis).as_deref(), text);
        }
    }
}
