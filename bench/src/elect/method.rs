//! The ways to move leadership.

use std::time::Duration;
use std::{fmt, fs, thread};

use klamm_harness::Nodes;

use super::cluster::{BROKERS, Cluster, Direction};
use crate::Result;
use crate::process::{self, Sample, apache_tool, klamm_tool};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Method {
    /// `klamm elect --pace`
    Paced,
    /// `klamm elect`
    Unpaced,
    /// Apache Kafka's tool
    Apache,
    /// `klamm roll`
    PacedRoll,
    /// `klamm roll --no-pace`
    UnpacedRoll,
    /// The automatic rebalancer of klamm's controller
    Rebalancer,
    /// No election
    Idle,
}

impl Method {
    /// Takes the steps that are not measured.
    pub(super) fn prepare(self, cluster: &Cluster, direction: Direction) -> Result<()> {
        match self {
            Self::Paced | Self::Unpaced | Self::Apache => cluster.reorder(direction),
            Self::PacedRoll | Self::UnpacedRoll | Self::Rebalancer | Self::Idle => Ok(()),
        }
    }

    /// Starts to move the leaders, and returns the cost of the command, if there is one.
    pub(super) fn run(self, cluster: &Cluster, direction: Direction) -> Result<Option<Sample>> {
        let nodes = &cluster.nodes;
        match self {
            Self::Paced => elect(nodes, &klamm_tool("elect"), &["--pace"]).map(Some),
            Self::Unpaced => elect(nodes, &klamm_tool("elect"), &[]).map(Some),
            Self::Apache => elect(nodes, &apache_tool(), &[]).map(Some),
            Self::PacedRoll => roll(nodes, &[]).map(Some),
            Self::UnpacedRoll => roll(nodes, &["--no-pace"]).map(Some),
            Self::Rebalancer => cluster.reorder(direction).map(|()| None),
            Self::Idle => Ok(None),
        }
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Paced => "`klamm elect --pace`",
            Self::Unpaced => "`klamm elect`",
            Self::Apache => "Apache Kafka's tool",
            Self::PacedRoll => "`klamm roll`",
            Self::UnpacedRoll => "`klamm roll --no-pace`",
            Self::Rebalancer => "automatic rebalancer",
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

/// Restarts all brokers. They are children of this process, so the restart command only creates a
/// file that requests the restart.
fn roll(nodes: &Nodes, flags: &[&str]) -> Result<Sample> {
    let dir = tempfile::tempdir()?;
    let (bootstrap, path) = (nodes.bootstrap(), dir.path().display());
    let plan = format!("--plan={path}/plan.json");
    let restart = format!("--restart=touch '{path}'/$KLAMM_NODE_ID");
    let mut arguments = vec!["--bootstrap-server", &bootstrap, &plan, &restart];
    arguments.extend(["--settle=3s", "--wait=3m"].iter().chain(flags));
    thread::scope(|scope| {
        let roll = scope.spawn(|| process::sample(&klamm_tool("roll"), &arguments));
        while !roll.is_finished() {
            for id in BROKERS {
                if fs::remove_file(dir.path().join(id.to_string())).is_ok() {
                    nodes.stop(id);
                    nodes.restart(id);
                }
            }
            thread::sleep(Duration::from_millis(50));
        }
        roll.join().or(Err("the roll's thread panicked"))?
    })
}
