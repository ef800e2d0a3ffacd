//! The faults of the toolkit that the sequences find, and that await their fix.
//!
//! A record names one kind of failure of one command. Any other failure fails the run. The default
//! run also fails if none of its sequences shows a recorded failure, so a fix must delete the record.

use super::failure::Breach::{
    LeavesBelowShare, LeavesUneven, OmitsElection, OverloadsTogether, Promotes,
};
use super::failure::{FailureKind, Notice, Verb};
use crate::Report;

struct KnownFailure {
    name: &'static str,
    kinds: &'static [FailureKind],
    /// Sequences that show it. The default run includes them.
    seeds: &'static [u64],
}

const KNOWN_FAILURES: &[KnownFailure] = &[
    KnownFailure {
        name: "a running --execute undoes a drain",
        kinds: &[(Verb::Execute, Promotes(Notice::ChangedList))],
        seeds: &[],
    },
    KnownFailure {
        name: "two restores at once overload a broker",
        kinds: &[(Verb::Restore, OverloadsTogether)],
        seeds: &[],
    },
    KnownFailure {
        name: "a restore does not elect its broker",
        kinds: &[(Verb::Restore, OmitsElection)],
        seeds: &[],
    },
    KnownFailure {
        name: "a restore leaves its broker below its share without a warning",
        kinds: &[(Verb::Restore, LeavesBelowShare)],
        seeds: &[],
    },
    KnownFailure {
        name: "a balance ends its host's drain after new partitions",
        kinds: &[(Verb::Balance, Promotes(Notice::FileBeforeGrowth))],
        seeds: &[],
    },
    KnownFailure {
        name: "a balance ends its host's drain beside another drain or refusal",
        kinds: &[(Verb::Balance, Promotes(Notice::File))],
        seeds: &[],
    },
    KnownFailure {
        name: "the restore hook ends a later drain",
        kinds: &[(Verb::RestoreHook, Promotes(Notice::DrainOfOwnBroker))],
        seeds: &[],
    },
    KnownFailure {
        name: "the restore hook ends a refusal",
        kinds: &[(Verb::RestoreHook, Promotes(Notice::RefusalOfOwnBroker))],
        seeds: &[],
    },
    KnownFailure {
        name: "the restore hook does not elect its broker",
        kinds: &[(Verb::RestoreHook, OmitsElection)],
        seeds: &[],
    },
    KnownFailure {
        name: "--execute ignores its host's drain file",
        kinds: &[
            (Verb::Execute, Promotes(Notice::File)),
            (Verb::Execute, Promotes(Notice::FileBeforeGrowth)),
        ],
        seeds: &[],
    },
    KnownFailure {
        name: "a drain ignores its host's file of another drain",
        kinds: &[(Verb::Drain, Promotes(Notice::FileBeforeGrowth))],
        seeds: &[],
    },
    KnownFailure {
        name: "a balance leaves the leaders uneven without a warning",
        kinds: &[(Verb::Balance, LeavesUneven)],
        seeds: &[],
    },
];

impl Report {
    /// Describes each known failure that this report of the default run lacks.
    pub fn vanished_failures(&self) -> Vec<String> {
        names()
            .filter(|name| !self.known_failures.contains_key(name))
            .map(|name| {
                format!(
                    "no sequence shows the known failure '{name}'; delete its record in \
                     sequences/known.rs if it is fixed, or else find another seed with --sequences"
                )
            })
            .collect()
    }
}

/// Returns the name of a known failure.
pub(super) fn find(kind: FailureKind) -> Option<&'static str> {
    let known = KNOWN_FAILURES
        .iter()
        .find(|known| known.kinds.contains(&kind))?;
    Some(known.name)
}

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    KNOWN_FAILURES.iter().map(|known| known.name)
}

pub(crate) fn seeds_of_known_failures() -> impl Iterator<Item = u64> {
    KNOWN_FAILURES.iter().flat_map(|known| known.seeds).copied()
}
