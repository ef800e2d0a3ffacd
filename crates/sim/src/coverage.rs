//! Counts the rare situations that runs reach, to show that their checkers had something to check.

use std::collections::BTreeMap;

/// How often each milestone was reached.
pub type Coverage = BTreeMap<Milestone, u64>;

/// A situation in which the controller uses replica probes or paces its elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Milestone {
    /// A broker was fenced as hung.
    HungFenced,
    /// A hung broker could not be fenced safely.
    HungNotFenced,
    /// A held broker was readmitted because it made progress.
    ReadmittedAfterProgress,
    /// A held broker was readmitted for another reason, such as an offline partition.
    ReadmittedWithoutProgress,
    /// An unclean election compared logs.
    LogsCompared,
    /// Such an election chose a better log than Apache Kafka's controller would have.
    BetterLogElected,
    /// A wave of automatic preferred elections had the maximum size.
    FullWave,
    /// The active controller changed while a hung broker was held.
    FailoverDuringHold,
    /// The active controller changed while an unclean election was waiting.
    FailoverDuringRecoveryWait,
    /// The active controller changed directly after a full wave.
    FailoverBetweenWaves,
}
