//! The rates to which a run may lower a throttle.
//!
//! They all follow from the ceiling, which the journal has. A change therefore needs no write to
//! the journal, and a later run still recognizes the rate as klamm's. Every lowered rate is odd, so
//! that it differs from the round number that an operator sets.
//!
//! Stored journals depend on this sequence, so it must not change.

use std::iter::successors;

/// The lowest rate is about this fraction of the ceiling, to fit a link that is far slower.
const FLOOR_DIVISOR: u64 = 256;
/// Each rate is lower than the previous one by about this fraction.
const STEP_DIVISOR: u64 = 16;

/// Iterates over the rates in descending order, beginning with `ceiling`.
fn rates(ceiling: u64) -> impl Iterator<Item = u64> {
    successors(Some(ceiling), move |&rate| {
        let next = (rate - rate / STEP_DIVISOR) | 1;
        (next < rate && next >= floor(ceiling)).then_some(next)
    })
}

pub(super) fn floor(ceiling: u64) -> u64 {
    ceiling / FLOOR_DIVISOR
}

/// Whether `rate` is `ceiling`, or one of the rates to which a run lowers it.
pub(crate) fn contains(ceiling: u64, rate: u64) -> bool {
    rates(ceiling).any(|step| step == rate)
}

/// Returns the lowest rate that is at least `wanted`, or else the ceiling.
pub(super) fn round_up(ceiling: u64, wanted: u64) -> u64 {
    let sufficient = rates(ceiling).take_while(|&rate| rate >= wanted);
    sufficient.last().unwrap_or(ceiling)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_of_stored_journals_stay_the_same() {
        let all: Vec<_> = rates(50_000_000).collect();
        assert_eq!(all[..3], [50_000_000, 46_875_001, 43_945_315]);
        assert_eq!(all.len(), 86);
    }

    #[test]
    fn no_lowered_rate_is_round_or_zero() {
        for ceiling in [1, 2, 17, 1_000, 1 << 20, 50_000_000, i64::MAX as u64] {
            assert!(rates(ceiling).skip(1).all(|rate| rate % 2 == 1));
            assert!(round_up(ceiling, 0) >= floor(ceiling).max(1));
            assert_eq!(round_up(ceiling, u64::MAX), ceiling);
        }
    }
}
