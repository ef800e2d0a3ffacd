//! Fault plans. A plan is fully determined by its seed.
//!
//! Up to four faults are active at a time:
//!
//! - A broker or controller is killed and restarted, or paused and resumed. The quorum may lose its
//!   majority.
//! - In a quarter of the plans, one broker loses power: each of its logs is truncated somewhere
//!   after the flushed position. No other broker is killed in these plans, because two brokers may
//!   hold the only copies of a record.
//! - Links are cut, which closes their connections, or stalled, which delays data. Each directed
//!   link between nodes has a proxy. Clients connect directly, so an isolated leader still receives
//!   writes.
//! - Preferred leader elections are requested.
//!
//! The seed also selects a static or dynamic quorum, compression, limits, timeouts, snapshot
//! intervals, retention, and the evidence on which brokers are fenced.

mod draw;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use klamm_client::Compression;

pub(crate) const CONTROLLERS: [u32; 3] = [101, 102, 103];
pub(crate) const BROKERS: [u32; 3] = [1, 2, 3];

/// The configuration, load and faults of one run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// Whether the voters are stored in the log instead of `controller.quorum.voters`.
    pub(crate) dynamic_quorum: bool,
    /// Properties of all nodes.
    pub(crate) properties: Vec<(&'static str, u64)>,
    pub(crate) load: Load,
    /// A broker that loses its unflushed data when it is killed, as in a power failure. No other
    /// broker is killed in such a plan, because two brokers may hold the only copies of a record.
    pub(crate) lossy_broker: Option<u32>,
    /// Ordered by time. All faults are healed after the last step.
    pub(crate) steps: Vec<Step>,
}

/// The producer workload.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Load {
    pub(crate) partitions: usize,
    /// `log.roll.ms`.
    pub(crate) segment_ms: u64,
    pub(crate) producers: Vec<Sender>,
}

/// A producer's settings.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sender {
    /// Records per second.
    pub(crate) rate: u32,
    /// The maximum value size.
    pub(crate) value_bytes: usize,
    pub(crate) linger: Duration,
    pub(crate) batch_size: usize,
    pub(crate) max_in_flight: usize,
    pub(crate) request_timeout: Duration,
    pub(crate) delivery_timeout: Duration,
    pub(crate) compression: Compression,
}

/// An action and its time, measured from the start of the load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Step {
    pub(crate) at: Duration,
    pub(crate) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// `kill -9`.
    Kill(u32),
    Start(u32),
    /// SIGSTOP.
    Pause(u32),
    /// SIGCONT.
    Resume(u32),
    /// Closes existing connections and prevents new ones.
    Cut(LinkSet),
    /// Holds back traffic without closing connections.
    Stall(LinkSet),
    Heal(LinkSet),
    /// Runs a preferred leader election.
    Elect,
}

/// A set of directed network links that fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkSet {
    /// A single link.
    One { from: u32, to: u32 },
    /// All links to a node.
    To(u32),
    /// All links from a node.
    From(u32),
    /// All links to and from a node.
    Around(u32),
    /// The links between a node and the controllers. Brokers still reach a controller that is
    /// partitioned like this.
    Quorum(u32),
}

impl LinkSet {
    /// The source and destination of each link.
    pub(crate) fn links(self) -> Vec<(u32, u32)> {
        let is_one = |from: u32, to: u32| match self {
            Self::One {
                from: one,
                to: other,
            } => (from, to) == (one, other),
            Self::To(node) => to == node,
            Self::From(node) => from == node,
            Self::Around(node) => from == node || to == node,
            Self::Quorum(node) => {
                from == node && CONTROLLERS.contains(&to)
                    || to == node && CONTROLLERS.contains(&from)
            }
        };
        all_links()
            .filter(|(from, to)| is_one(*from, *to))
            .collect()
    }
}

/// The links from brokers to all other nodes, and between controllers.
pub(crate) fn all_links() -> impl Iterator<Item = (u32, u32)> {
    let nodes = || BROKERS.into_iter().chain(CONTROLLERS);
    let pairs = nodes().flat_map(move |from| nodes().map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to && (BROKERS.contains(from) || CONTROLLERS.contains(to)))
}

/// The combined effect of all active faults on one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkState {
    Open,
    Stalled,
    Cut,
}

/// Returns a link's state, which the most severe active fault determines.
pub(crate) fn link_state(active_faults: &[Action], link: (u32, u32)) -> LinkState {
    let has = |link_set: &LinkSet| link_set.links().contains(&link);
    let is_cut = |action: &Action| matches!(action, Action::Cut(link_set) if has(link_set));
    let is_stalled = |action: &Action| matches!(action, Action::Stall(link_set) if has(link_set));
    match () {
        () if active_faults.iter().any(is_cut) => LinkState::Cut,
        () if active_faults.iter().any(is_stalled) => LinkState::Stalled,
        () => LinkState::Open,
    }
}

impl Action {
    /// Returns the action that heals this one, or `None` if this one is not a fault.
    pub(crate) fn undone_by(self) -> Option<Self> {
        match self {
            Self::Kill(node) => Some(Self::Start(node)),
            Self::Pause(node) => Some(Self::Resume(node)),
            Self::Cut(link_set) | Self::Stall(link_set) => Some(Self::Heal(link_set)),
            Self::Start(_) | Self::Resume(_) | Self::Heal(_) | Self::Elect => None,
        }
    }

    /// Applies this action to the list of active faults.
    pub(crate) fn note(self, active_faults: &mut Vec<Self>) {
        if self.undone_by().is_some() {
            // A killed node is no longer paused.
            if let Self::Kill(node) = self {
                active_faults.retain(|other| *other != Self::Pause(node));
            }
            active_faults.push(self);
        } else {
            active_faults.retain(|other| other.undone_by() != Some(self));
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}", self.seed)?;
        writeln!(f, "  kraft.version={}", u8::from(self.dynamic_quorum))?;
        for (key, value) in &self.properties {
            writeln!(f, "  {key}={value}")?;
        }
        let Load {
            partitions,
            segment_ms,
            producers,
        } = &self.load;
        writeln!(f, "  {partitions} partitions, segments of {segment_ms} ms")?;
        for producer in producers {
            writeln!(f, "  {producer:?}")?;
        }
        if let Some(broker) = self.lossy_broker {
            writeln!(
                f,
                "  broker {broker} loses what was not flushed when it is killed"
            )?;
        }
        for step in &self.steps {
            writeln!(f, "  {step}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:6.3} s  {}", self.at.as_secs_f64(), self.action)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(node) => write!(f, "kill {node}"),
            Self::Start(node) => write!(f, "start {node}"),
            Self::Pause(node) => write!(f, "pause {node}"),
            Self::Resume(node) => write!(f, "resume {node}"),
            Self::Cut(link_set) => write!(f, "cut {link_set}"),
            Self::Stall(link_set) => write!(f, "stall {link_set}"),
            Self::Heal(link_set) => write!(f, "heal {link_set}"),
            Self::Elect => f.write_str("elect preferred leaders"),
        }
    }
}

impl fmt::Display for LinkSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One { from, to } => write!(f, "{from} -> {to}"),
            Self::To(node) => write!(f, "all -> {node}"),
            Self::From(node) => write!(f, "{node} -> all"),
            Self::Around(node) => write!(f, "all <-> {node}"),
            Self::Quorum(node) => write!(f, "controllers <-> {node}"),
        }
    }
}
