//! Parses `--throttle`.

const UNITS: [(&[&str], i64); 7] = [
    (&["", "B"], 1),
    (&["kB", "KB", "k", "K"], 1_000),
    (&["MB", "M"], 1_000_000),
    (&["GB", "G"], 1_000_000_000),
    (&["KiB"], 1 << 10),
    (&["MiB"], 1 << 20),
    (&["GiB"], 1 << 30),
];

/// Parses a positive number of bytes per second, such as `50000000`, `50MB` or `50MiB/s`. Units are
/// case-sensitive, because `Mb` means bits.
pub(super) fn parse(text: &str) -> Result<i64, &'static str> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = UNITS.iter().find(|(names, _)| names.contains(&unit));
    (number.trim_end().parse::<i64>().ok().zip(factor))
        .and_then(|(number, (_, factor))| number.checked_mul(*factor))
        .filter(|&rate| rate > 0)
        .ok_or(
            "must be a positive whole number of bytes per second, such as 50000000, 50MB or 50MiB",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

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
