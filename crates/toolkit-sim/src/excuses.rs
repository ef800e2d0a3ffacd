//! Bounds the excuses of the default run.
//!
//! An excuse turns a violation into a count. Without a bound, a regression that an excuse happens to
//! cover would pass.

use crate::checker::Check;
use crate::report::{Limit, Milestone, Report};

/// How often the default run uses each excuse. It never uses the others.
const USUAL_COUNTS: &[(Milestone, u64)] = &[
    (Milestone::TooRecent(Check::Stop), 6),
    (Milestone::TooRecent(Check::Election), 13),
    (Milestone::TooRecent(Check::Success), 4),
    (Milestone::TooRecent(Check::Reorder), 2),
    (Milestone::Unverified(Check::Election), 1),
    (Milestone::Unverified(Check::Commit), 5),
    (Milestone::Unverified(Check::BadChange), 10),
    (Milestone::Unverified(Check::Outage), 2),
    (Milestone::Unverified(Check::Reorder), 1),
    (Milestone::OtherFault(Check::Durability), 5),
    (Milestone::OtherFault(Check::Election), 2),
    (Milestone::OtherFault(Check::Success), 66),
    (Milestone::OtherFault(Check::BadChange), 33),
    (Milestone::OtherFault(Check::Outage), 119),
    (Milestone::OtherFault(Check::Relocation), 8),
    (Milestone::OtherFault(Check::Preparation), 1),
    (Milestone::Limit(Limit::KilledTrial), 1),
    (Milestone::Limit(Limit::ResumedFollower), 1),
    (Milestone::Limit(Limit::LostJournal), 78),
];

/// A harmless change moves the steps of the sweep, and so the cases in its sample.
const SLACK: u64 = 5;

impl Report {
    /// Describes each excuse that this report of the default run has over twice as often as usual.
    pub fn overused_excuses(&self) -> Vec<String> {
        let mut overused = Vec::new();
        for (&milestone, &count) in &self.milestones {
            let usual = usual_count(milestone);
            if is_excuse(milestone) && count > 2 * usual + SLACK {
                overused.push(format!(
                    "{milestone:?} has excused {count} violations, and usually excuses {usual}; \
                     find the cause, or update USUAL_COUNTS in excuses.rs"
                ));
            }
        }
        overused
    }
}

fn usual_count(excuse: Milestone) -> u64 {
    let entry = USUAL_COUNTS.iter().find(|(known, _)| *known == excuse);
    entry.map_or(0, |&(_, count)| count)
}

fn is_excuse(milestone: Milestone) -> bool {
    matches!(
        milestone,
        Milestone::TooRecent(_)
            | Milestone::Unverified(_)
            | Milestone::OtherFault(_)
            | Milestone::Limit(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_excuse_that_has_multiplied_is_reported() {
        let unused = (Milestone::TooRecent(Check::Durability), 0);

        for &(excuse, usual) in USUAL_COUNTS.iter().chain([&unused]) {
            let mut report = Report::default();
            report.milestones.extend(USUAL_COUNTS.iter().copied());
            report.milestones.insert(Milestone::Interruption, 1_000);
            assert_eq!(report.overused_excuses().len(), 0);

            report.milestones.insert(excuse, 3 * usual + SLACK + 1);
            assert_eq!(report.overused_excuses().len(), 1, "{excuse:?}");
        }
    }
}
