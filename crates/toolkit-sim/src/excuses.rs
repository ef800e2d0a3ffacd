//! Bounds the excuses of the default run.
//!
//! An excuse turns a violation into a count. Without a bound, a regression that an excuse happens to
//! cover would pass.

use std::fmt::Write;

use crate::report::{Deletion, Limit, Milestone, Report};

/// The losses of records that the default run excuses. No further one passes. Read the events of a
/// new case before you change a count.
const KNOWN_LOSSES: &[(Deletion, u64)] = &[
    // All three are in `elect-Compacts`. Broker 3 loses the controller as the election begins. That
    // holds up the demotion of broker 1, which compacts its logs, until broker 3 has been fenced.
    (Deletion::FailoverBeforeDemotion, 2),
    // The third partition has only the replicas 3 and 1.
    (Deletion::OnlySuccessor, 1),
];

/// How often the default run uses each other excuse, in the form of [`Report::excuse_counts`].
const USUAL_COUNTS: &str = include_str!("../excuses.txt");

/// A harmless change moves the steps of the sweep, and so the cases in its sample.
const SLACK: u64 = 5;

impl Report {
    /// Describes each excuse with which this report of the default run has lost records more often
    /// than is known.
    pub fn unexpected_losses(&self) -> Vec<String> {
        let mut unexpected = Vec::new();
        for (&excuse, &count) in &self.milestones {
            let known = known_losses(excuse);
            if excuses_loss(excuse) && count > known {
                unexpected.push(format!(
                    "{excuse:?} has excused {count} losses of records, but KNOWN_LOSSES in \
                     excuses.rs has {known}; --excuses lists the cases"
                ));
            }
        }
        unexpected
    }

    /// Describes each other excuse that this report of the default run has over twice as often as
    /// usual.
    pub fn overused_excuses(&self) -> Vec<String> {
        self.excuses_above(USUAL_COUNTS)
    }

    /// Lists the count of each excuse that loses no record, one in each line.
    pub fn excuse_counts(&self) -> String {
        let mut lines = String::new();
        for (excuse, count) in self.ordinary_excuses() {
            writeln!(lines, "{count:4} {excuse:?}").expect("a string can grow");
        }
        lines
    }

    fn excuses_above(&self, usual_counts: &str) -> Vec<String> {
        let mut overused = Vec::new();
        for (excuse, count) in self.ordinary_excuses() {
            let usual = find_count(usual_counts, excuse).unwrap_or(0);
            if count > 2 * usual + SLACK {
                overused.push(format!(
                    "{excuse:?} has excused {count} violations, and usually excuses {usual}; \
                     find the cause with --excuses, or update excuses.txt with UPDATE_EXPECT=1"
                ));
            }
        }
        overused
    }

    fn ordinary_excuses(&self) -> impl Iterator<Item = (Milestone, u64)> {
        self.milestones
            .iter()
            .map(|(&milestone, &count)| (milestone, count))
            .filter(|&(milestone, _)| is_excuse(milestone) && !excuses_loss(milestone))
    }
}

fn known_losses(excuse: Milestone) -> u64 {
    let mut entries = KNOWN_LOSSES.iter();
    let entry = entries.find(|&&(known, _)| excuse == Milestone::Limit(Limit::Deletion(known)));
    entry.map_or(0, |&(_, count)| count)
}

fn find_count(counts: &str, excuse: Milestone) -> Option<u64> {
    let name = format!(" {excuse:?}");
    let count = counts.lines().find_map(|line| line.strip_suffix(&name))?;
    count.trim().parse().ok()
}

fn is_excuse(milestone: Milestone) -> bool {
    matches!(
        milestone,
        Milestone::TooRecent(_)
            | Milestone::Unverified(_)
            | Milestone::OtherFault(_)
            | Milestone::OtherCommand(_)
            | Milestone::Limit(_)
    )
}

fn excuses_loss(milestone: Milestone) -> bool {
    match milestone {
        Milestone::TooRecent(check)
        | Milestone::Unverified(check)
        | Milestone::OtherFault(check)
        | Milestone::OtherCommand(check) => check.protects_records(),
        Milestone::Limit(limit) => matches!(limit, Limit::Deletion(_)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Check;
    use crate::report::JournalEntry;

    fn report(milestones: &[(Milestone, u64)]) -> Report {
        let mut report = Report::default();
        report.milestones.extend(milestones.iter().copied());
        report
    }

    #[test]
    fn only_an_excuse_that_has_multiplied_is_reported() {
        let usual = [
            (Milestone::OtherFault(Check::Outage), 100),
            (Milestone::OtherCommand(Check::Outage), 3),
            (Milestone::Limit(Limit::LostJournal(JournalEntry::Trial)), 1),
        ];
        let unused = (Milestone::TooRecent(Check::Stop), 0);
        let counts = report(&usual).excuse_counts();

        for (excuse, count) in usual.into_iter().chain([unused]) {
            let overused = |count| {
                let milestones = [(excuse, count), (Milestone::Interruption, 1_000)];
                report(&milestones).excuses_above(&counts).len()
            };
            assert_eq!(overused(2 * count + SLACK), 0, "{excuse:?}");
            assert_eq!(overused(2 * count + SLACK + 1), 1, "{excuse:?}");
        }
    }

    #[test]
    fn one_further_loss_of_records_is_reported() {
        let known = KNOWN_LOSSES
            .iter()
            .map(|&(deletion, count)| (Milestone::Limit(Limit::Deletion(deletion)), count));
        let unknown = [
            (Milestone::TooRecent(Check::Durability), 0),
            (Milestone::Unverified(Check::Recovery), 0),
        ];

        for (excuse, count) in known.chain(unknown) {
            assert_eq!(report(&[(excuse, count)]).unexpected_losses().len(), 0);

            let further = report(&[(excuse, count + 1)]);
            assert_eq!(further.unexpected_losses().len(), 1, "{excuse:?}");
            assert_eq!(further.excuse_counts(), "", "an update must not accept it");
        }
    }
}
