//! The faults of the toolkit that the sequences find, and that await their fix.
//!
//! A record names a command, and the way in which it fails. Any other failure fails the run. The
//! default run also fails if none of its sequences shows a recorded failure, so a fix must delete
//! the record.

use super::failure::Breach::{
    LeavesBelowShare, LeavesUneven, OmitsElection, OverloadsTogether, Promotes,
};
use super::failure::{FailureKind, Notice, Verb};
use crate::Report;

struct KnownFailure {
    name: &'static str,
    kinds: &'static [FailureKind],
    /// Sequences that show it. The default run includes them, but any other may show it instead.
    seeds: &'static [u64],
}

const KNOWN_FAILURES: &[KnownFailure] = &[
    KnownFailure {
        name: "a restore does not elect its broker",
        kinds: &[(Verb::Restore, OmitsElection)],
        seeds: &[3, 10],
    },
    KnownFailure {
        name: "a restore leaves its broker below its share without a warning",
        kinds: &[(Verb::Restore, LeavesBelowShare)],
        seeds: &[28, 204],
    },
    KnownFailure {
        name: "two restores at once overload a broker",
        kinds: &[(Verb::Restore, OverloadsTogether)],
        seeds: &[570, 937, 981, 1674],
    },
    KnownFailure {
        name: "the restore hook does not elect its broker",
        kinds: &[(Verb::RestoreHook, OmitsElection)],
        seeds: &[10, 30],
    },
    KnownFailure {
        name: "the restore hook ends a refusal",
        kinds: &[(Verb::RestoreHook, Promotes(Notice::RefusalOfOwnBroker))],
        seeds: &[13, 21],
    },
    KnownFailure {
        name: "the restore hook's old refusal ends a later drain",
        kinds: &[(Verb::RestoreHook, Promotes(Notice::DrainOfOwnBroker))],
        seeds: &[185, 204],
    },
    KnownFailure {
        name: "the restore hook's demotion prefers a broker that was drained meanwhile",
        kinds: &[(Verb::RestoreHook, Promotes(Notice::ChangedList))],
        seeds: &[462],
    },
    KnownFailure {
        name: "a running --execute undoes a drain",
        kinds: &[(Verb::Execute, Promotes(Notice::ChangedList))],
        seeds: &[1, 23, 486],
    },
    KnownFailure {
        name: "a running --execute prefers a drained broker in a list that the drain has kept",
        kinds: &[(Verb::Execute, Promotes(Notice::OtherLists))],
        seeds: &[124, 693, 820],
    },
    KnownFailure {
        name: "--execute ignores its host's drain file",
        kinds: &[
            (Verb::Execute, Promotes(Notice::File)),
            (Verb::Execute, Promotes(Notice::FileBeforeGrowth)),
        ],
        seeds: &[85, 142],
    },
    KnownFailure {
        name: "a balance ends its host's drain after new partitions",
        kinds: &[(Verb::Balance, Promotes(Notice::FileBeforeGrowth))],
        seeds: &[17, 165],
    },
    KnownFailure {
        name: "a balance ends its host's drain that other changes have hidden",
        kinds: &[(Verb::Balance, Promotes(Notice::File))],
        seeds: &[157, 971, 1004],
    },
    KnownFailure {
        name: "a balance leaves out a broker that only appears drained, without a warning",
        kinds: &[(Verb::Balance, LeavesUneven)],
        seeds: &[90, 344],
    },
    KnownFailure {
        name: "a drain ignores its host's file of another drain",
        kinds: &[
            (Verb::Drain, Promotes(Notice::File)),
            (Verb::Drain, Promotes(Notice::FileBeforeGrowth)),
        ],
        seeds: &[67, 144],
    },
    KnownFailure {
        name: "a drain prefers a broker that is being drained at the same time",
        kinds: &[(Verb::Drain, Promotes(Notice::ChangedList))],
        seeds: &[365, 1211, 1265],
    },
    KnownFailure {
        name: "a roll ignores its host's file of another drain",
        kinds: &[(Verb::Roll, Promotes(Notice::FileBeforeGrowth))],
        seeds: &[1311, 1391, 1998],
    },
    KnownFailure {
        name: "a running roll undoes a drain of its broker",
        kinds: &[(Verb::Roll, Promotes(Notice::ChangedList))],
        seeds: &[2837],
    },
    KnownFailure {
        name: "a running balance prefers a drained broker in a list that the drain has kept",
        kinds: &[(Verb::Balance, Promotes(Notice::OtherLists))],
        seeds: &[2678],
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
