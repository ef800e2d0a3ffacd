//! The ways to move leadership.

use std::fmt;

use klamm_harness::Nodes;

use crate::Result;
use crate::process::{self, Sample};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Method {
    /// `klamm elect`
    Paced,
    /// `klamm elect --no-pace`
    Unpaced,
    /// Apache Kafka's tool
    Apache,
    /// `klamm roll`
    DrainedRoll,
    /// `klamm roll --no-drain`
    PacedRoll,
    /// `klamm roll --no-drain --no-pace`
    UnpacedRoll,
    /// Restart each broker, wait for the ISRs, and elect all its leaders at once
    Script,
    /// `klamm drain` and `klamm restore`
    PacedDrain,
    /// The same commands of the binary that --baseline names
    BaselineDrain,
    /// `klamm drain --no-pace` and `klamm restore --no-pace`
    UnpacedDrain,
    /// Kafka's controlled shutdown
    Stop,
    /// `klamm drain --deadline 2m`, and then that shutdown
    HookedStop,
    /// No election
    Idle,
}

impl Method {
    /// Whether the method needs the leaders to be away from their preferred broker.
    pub(super) fn is_election(self) -> bool {
        matches!(self, Self::Paced | Self::Unpaced | Self::Apache)
    }

    /// Whether the method leaves the preferred broker stopped.
    pub(super) fn is_stop(self) -> bool {
        matches!(self, Self::Stop | Self::HookedStop)
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Paced => "`klamm elect`",
            Self::Unpaced => "`klamm elect --no-pace`",
            Self::Apache => "Apache Kafka's tool",
            Self::DrainedRoll => "`klamm roll`",
            Self::PacedRoll => "`klamm roll --no-drain`",
            Self::UnpacedRoll => "`klamm roll --no-drain --no-pace`",
            Self::Script => "restart script",
            Self::PacedDrain => "paced drain and restore",
            Self::BaselineDrain => "the baseline's paced drain and restore",
            Self::UnpacedDrain => "unpaced drain and restore",
            Self::Stop => "stop",
            Self::HookedStop => "stop with the hook",
            Self::Idle => "no election",
        })
    }
}

/// Elects all preferred leaders.
pub(super) fn elect(nodes: &Nodes, tool: &[String], flags: &[&str]) -> Result<Sample> {
    let connection = ["--bootstrap-server", &nodes.bootstrap()];
    let scope = ["--election-type", "preferred", "--all-topic-partitions"];
    process::sample(tool, &[&connection, &scope[..], flags].concat())
}
