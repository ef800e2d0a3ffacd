//! The ways in which a command of a sequence can fail a check.

use std::time::Duration;

use super::script::Command;
use crate::checker::{Check, Violation};

pub(super) struct Failure {
    pub(super) kind: FailureKind,
    pub(super) at: Duration,
    pub(super) detail: String,
}

/// What a known failure records. It has no broker, host or time, so that many seeds can show it.
pub(super) type FailureKind = (Verb, Breach);

/// A command without its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Drain,
    Restore,
    DrainHook,
    RestoreHook,
    Timer,
    Balance,
    Transfer,
    Roll,
    Execute,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Breach {
    /// The command has made a drained broker preferred, despite this evidence of the drain.
    Promotes(Notice),
    /// A broker that the command should have emptied still leads a partition, or is preferred.
    LeavesLeader,
    /// A preferred leader that the command should have elected does not lead.
    OmitsElection,
    /// The restored broker is preferred for clearly less than its share, without a warning.
    LeavesBelowShare,
    /// The restored broker is preferred for more than it has ever had.
    Overloads,
    /// The same, after several restores of that broker at once.
    OverloadsTogether,
    /// One more leader change would make the counts more even.
    LeavesUneven,
    /// A replica list is not the one that the command should have left.
    LeavesWrongList,
    /// The roll has not restarted its broker.
    OmitsRestart,
}

/// The reason why a command must respect an open drain or refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    /// The command's user has the default file.
    File,
    /// The same, but the cluster has gained partitions since the drain.
    FileBeforeGrowth,
    /// The drain has changed this replica list while the command ran.
    ChangedList,
    /// The drain began and finished while the command ran, but has not changed this replica list.
    OtherLists,
    /// A hook must end no drain of its broker.
    DrainOfOwnBroker,
    /// A hook must end no refusal of its broker.
    RefusalOfOwnBroker,
}

impl Failure {
    pub(super) fn into_violation(self) -> Violation {
        let check = match self.kind {
            (_, Breach::Promotes(_)) => Check::Drain,
            _ => Check::Success,
        };
        Violation {
            check,
            at: self.at,
            detail: format!("{:?}: {}", self.kind, self.detail),
        }
    }
}

impl From<Command> for Verb {
    fn from(command: Command) -> Self {
        match command {
            Command::Drain(..) => Self::Drain,
            Command::Restore(..) => Self::Restore,
            Command::DrainHook(_) => Self::DrainHook,
            Command::RestoreHook(_) => Self::RestoreHook,
            Command::Timer => Self::Timer,
            Command::Balance => Self::Balance,
            Command::Transfer { .. } => Self::Transfer,
            Command::Roll(..) => Self::Roll,
            Command::Execute(_) => Self::Execute,
        }
    }
}
