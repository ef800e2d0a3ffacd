//! Why a plan is executed, and which checks follow from that.

use crate::leadership::admission::Policy;

/// Why a command executes a plan. A purpose with a [`Policy`] screens the new leaders under it. For
/// the others, the caller has compared them, or no comparison may delay the run.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// Moves leaders, for a plan command or a roll.
    Move(Policy),
    /// The same for a drain that has just been planned, and so has its unfit replicas last.
    Drain(Policy),
    /// Puts a refused broker last, and elects nothing.
    Reorder(Policy),
    /// Hands the partitions of a reassignment over to their new leaders.
    Reassign,
    /// Returns those partitions to their old leaders, because a new one was refused.
    TakeBack,
    /// Drains a failed broker, whose clients may be failing too.
    Evacuate,
    /// Elects a broker for a trial that the caller watches.
    Trial,
}

/// What a run does after its screening.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Procedure {
    /// Whether it admits the new leaders and paces their elections. Otherwise, it sends whole waves.
    pub(super) admits: bool,
    /// Whether a health check of the whole cluster follows the last wave.
    pub(super) checks_health: bool,
    /// Whether its partitions must pass the postcondition.
    pub(super) verifies: bool,
    /// Whether it takes leadership from a refused broker. Neither a stalled link nor a timeout of
    /// this client may prevent that.
    pub(super) takes_back: bool,
}

impl Purpose {
    pub(super) fn procedure(&self) -> Procedure {
        match self {
            Self::Move(_) | Self::Drain(_) | Self::Reassign => Procedure {
                admits: true,
                checks_health: true,
                verifies: true,
                takes_back: false,
            },
            Self::TakeBack => Procedure {
                admits: true,
                checks_health: true,
                verifies: false,
                takes_back: true,
            },
            Self::Evacuate => Procedure {
                admits: false,
                checks_health: true,
                verifies: false,
                takes_back: true,
            },
            // The requests of a trial would wait behind those of a health check, for longer than the
            // ISR may last.
            Self::Trial | Self::Reorder(_) => Procedure {
                admits: false,
                checks_health: false,
                verifies: false,
                takes_back: false,
            },
        }
    }

    /// Returns the policy under which the run screens its new leaders, if it does.
    pub(super) fn policy(&self) -> Option<&Policy> {
        match self {
            Self::Move(policy) | Self::Drain(policy) | Self::Reorder(policy) => Some(policy),
            Self::Reassign | Self::TakeBack | Self::Evacuate | Self::Trial => None,
        }
    }
}
