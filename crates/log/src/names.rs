//! Segment file names.

use klamm_protocol::Offset;

/// The number of digits in the zero-padded offset of a file name.
pub(crate) const OFFSET_DIGITS: usize = 20;

/// The temporary suffix of a newly rolled segment's file, until the previous segment is fsynced.
pub(crate) const PENDING: &str = ".pending";

/// The type of a segment file, which determines its suffix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    /// Record batches.
    Log,
    /// The index from offsets to byte positions.
    OffsetIndex,
    /// The index from timestamps to offsets.
    TimeIndex,
    /// The index of aborted transactions.
    TransactionIndex,
    /// The producer state as of the offset in the file name.
    ProducerSnapshot,
}

impl Kind {
    /// All kinds, in deletion order. The log file is first, so that a crash during deletion leaves
    /// orphaned files rather than a segment without indexes.
    pub(crate) const ALL: [Self; 5] = [
        Self::Log,
        Self::OffsetIndex,
        Self::TimeIndex,
        Self::TransactionIndex,
        Self::ProducerSnapshot,
    ];

    const fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::OffsetIndex => ".index",
            Self::TimeIndex => ".timeindex",
            Self::TransactionIndex => ".txnindex",
            Self::ProducerSnapshot => ".snapshot",
        }
    }

    /// The name of a segment's file.
    pub(crate) fn name(self, base: Offset) -> String {
        format!("{:0OFFSET_DIGITS$}{}", base.0, self.suffix())
    }

    /// Parses a segment file name into its base offset and kind.
    pub(crate) fn parse(name: &str) -> Option<(Offset, Self)> {
        let (digits, suffix) = name.split_at_checked(OFFSET_DIGITS)?;
        let kind = Self::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;
        Some((Offset(number(digits)?), kind))
    }
}

/// Parses a number that consists only of ASCII digits.
pub(crate) fn number<T: std::str::FromStr>(digits: &str) -> Option<T> {
    let all_digits = digits.bytes().all(|b| b.is_ascii_digit());
    if all_digits {
        digits.parse().ok()
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_file_names_match_apache_kafka() {
        assert_eq!(Kind::Log.name(Offset(7)), "00000000000000000007.log");
        for kind in Kind::ALL {
            let name = kind.name(Offset(i64::MAX));
            assert_eq!(Kind::parse(&name), Some((Offset(i64::MAX), kind)));
        }
        for name in [
            "7.log",
            "00000000000000000007",
            "00000000000000000007.log.deleted",
            "+0000000000000000007.log",
            "99999999999999999999.log",
            "é0000000000000000007.log",
            "leader-epoch-checkpoint",
        ] {
            assert_eq!(
                Kind::parse(name),
                None,
                "{name} must not parse as a segment file name"
            );
        }
    }
}
