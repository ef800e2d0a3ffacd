//! Judges a campaign of fresh seeds.
//!
//! A few random scenarios fail through a coincidence of faults, so every large campaign has
//! failures. Only their kind or their number can show a regression.

use crate::report::Report;

/// About one in this many fresh seeds fails.
const RUNS_PER_FAILURE: u64 = 800;

/// Keeps chance from failing a small campaign.
const SLACK: u64 = 5;

impl Report {
    /// Describes why these runs of fresh seeds need attention: they have lost records, or have
    /// failed over twice as often as usual.
    pub fn unusual_failures(&self) -> Vec<String> {
        let mut unusual: Vec<_> = self
            .violations
            .iter()
            .filter(|(_, violation)| violation.is_record_loss())
            .map(|(replay, _)| format!("{replay} has failed a check against record loss"))
            .collect();

        let failed = self.violations.len() as u64;
        let limit = 2 * self.runs / RUNS_PER_FAILURE + SLACK;
        if failed > limit {
            unusual.push(format!("{failed} runs failed, and the limit is {limit}"));
        }
        unusual
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::checker::{Check, Violation};

    fn report(runs: u64, failed: u64, check: Check) -> Report {
        let violation = Violation {
            check,
            at: Duration::ZERO,
            detail: String::new(),
        };
        let violations = (0..failed).map(|seed| (format!("--seed {seed}"), violation.clone()));

        let mut report = Report::default();
        report.violations.extend(violations);
        report.runs = runs;
        report
    }

    #[test]
    fn failures_are_unusual_only_above_the_limit() {
        for (runs, limit) in [(100, 5), (2_000, 10), (20_000, 55)] {
            let unusual = |failed| report(runs, failed, Check::Progress).unusual_failures();
            assert_eq!(unusual(limit).len(), 0, "{runs} runs");
            assert_eq!(unusual(limit + 1).len(), 1, "{runs} runs");
        }
    }

    #[test]
    fn one_run_that_loses_records_is_unusual() {
        for check in [Check::Durability, Check::Recovery] {
            let report = report(20_000, 1, check);
            assert!(report.unusual_failures()[0].starts_with("--seed 0 "));
        }
    }
}
