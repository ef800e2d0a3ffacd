//! Parses `--throttle` and `--max-bytes`.

const UNITS: [(&[&str], i64); 9] = [
    (&["", "B"], 1),
    (&["kB", "KB", "k", "K"], 1_000),
    (&["MB", "M"], 1_000_000),
    (&["GB", "G"], 1_000_000_000),
    (&["TB", "T"], 1_000_000_000_000),
    (&["KiB"], 1 << 10),
    (&["MiB"], 1 << 20),
    (&["GiB"], 1 << 30),
    (&["TiB"], 1 << 40),
];

/// Parses a positive number of bytes per second, such as `50000000`, `50MB` or `50MiB/s`. Units are
/// case-sensitive, because `Mb` means bits.
pub(super) fn parse(text: &str) -> Result<i64, &'static str> {
    positive_bytes(text.strip_suffix("/s").unwrap_or(text)).ok_or(
        "must be a positive whole number of bytes per second, such as 50000000, 50MB or 50MiB",
    )
}

/// Parses a positive number of bytes, with the units of [`parse`].
pub(super) fn parse_size(text: &str) -> Result<u64, &'static str> {
    positive_bytes(text)
        .map(i64::unsigned_abs)
        .ok_or("must be a positive whole number of bytes, such as 500GB or 2TiB")
}

fn positive_bytes(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let (_, factor) = UNITS.iter().find(|(names, _)| names.contains(&unit))?;
    let number: i64 = number.trim_end().parse().ok()?;
    number.checked_mul(*factor).filter(|&bytes| bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_not_a_rate() {
        assert_eq!(parse_size("2TiB"), Ok(2 << 40));
        for text in ["0", "50MB/s", "5Tb", "25%"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn throttle_accepts_units_of_bytes() {
        for (text, rate) in [("50", 50), ("50MB", 50_000_000), ("2 MiB/s", 2 << 20)] {
            assert_eq!(parse(text), Ok(rate));
        }
        for text in [
            "",
            "0",
            "-1MB",
            "MB",
            "50Mb",
            "1.5GB",
            "9999999999GiB",
            "5é",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
