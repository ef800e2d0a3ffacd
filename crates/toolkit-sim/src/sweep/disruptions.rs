//! What can happen at one step of a command.

use std::time::Duration;

use klamm_protocol::BrokerId;

use super::unread::failed_reads;
use crate::fault::{Fault, ScheduledFault};
use crate::scenario::{Command, Reaction, Rival, RivalCommand, Scenario};
use crate::steps::{Step, StepKind};

/// How long before its step a fault begins. The toolkit cannot see a late one before it acts, and
/// must see an early one.
const LEADS: [(&str, Duration); 2] = [
    ("late", Duration::ZERO),
    ("early", Duration::from_millis(1_300)),
];
/// This outlasts a session timeout and a trial, but not a roll's `--wait`.
const FAULT_LENGTH: Duration = Duration::from_secs(25);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Family {
    /// klamm is killed, and the operator continues.
    Kill,
    /// klamm is killed, and the operator goes back.
    Undo,
    /// A node crashes or freezes.
    Outage,
    /// The step's broker, or the next one, has another fault.
    Fault,
    /// A second command begins.
    Rival,
    /// During a reassignment, a topic is created or deleted, or klamm is killed and its journal lost.
    Churn,
    /// The broker that the command admits fails a read.
    Read,
}

impl Family {
    /// The families that apply to every command.
    pub(super) const GENERAL: [Self; 6] = [
        Self::Kill,
        Self::Undo,
        Self::Outage,
        Self::Fault,
        Self::Rival,
        Self::Churn,
    ];

    /// The cases that a sample has at such a step, for a base of density 1.
    pub(super) fn weight(self, step: StepKind) -> f32 {
        match (self, step) {
            (Self::Kill | Self::Undo | Self::Churn | Self::Read, _) => 1.0,
            (Self::Outage, StepKind::Restart) => 4.0,
            (Self::Outage | Self::Fault, StepKind::Restart | StepKind::Prompt) => 2.0,
            (Self::Outage | Self::Fault, StepKind::Start | StepKind::Verification) => 1.0,
            (Self::Outage | Self::Fault, _) => 0.5,
            (Self::Rival, _) => 0.25,
        }
    }
}

/// Returns the named variants of `base` for the step at `index`, which concerns `node`.
pub(super) fn disruptions(
    family: Family,
    base: &Scenario,
    index: usize,
    step: &Step,
    node: BrokerId,
) -> Vec<(String, Scenario)> {
    let cluster = &base.cluster;
    let broker = BrokerId(node.0.min(cluster.brokers));
    let brokers = [broker, cluster.broker_after(broker, 1)];
    match family {
        Family::Kill => kills(base, index, step, &[Reaction::Continue]),
        Family::Undo => kills(base, index, step, ways_back(base)),
        Family::Outage => {
            let voter = cluster.voters().map(BrokerId).rfind(|&id| id != node);
            let mut nodes = Vec::from_iter((0..3).map(|steps| cluster.peer_after(node, steps)));
            nodes.extend(voter.filter(|id| !nodes.contains(id)));
            faults(base, step, &[Fault::Crash, Fault::Pause], &nodes)
        }
        Family::Fault => {
            let mut others = Vec::from(Fault::ALL);
            others.retain(|it| !matches!(it, Fault::Crash | Fault::Pause | Fault::ProxyRestart));
            if let Command::Reassign(_) = base.command {
                // Two reassignments of one partition have no single right result.
                others.retain(|it| *it != Fault::Reassignment);
                others.push(Fault::ConfigReset);
            }
            faults(base, step, &others, &brokers)
        }
        Family::Churn if matches!(base.command, Command::Reassign(_)) => {
            let topics = [Fault::TopicCreation, Fault::TopicDeletion];
            let mut variants = faults(base, step, &topics, &brokers);
            for (_, mut scenario) in kills(base, index, step, &[Reaction::Continue]) {
                scenario.loses_journal = true;
                variants.push(("LostJournal".to_owned(), scenario));
            }
            variants
        }
        Family::Churn => Vec::new(),
        Family::Rival if matches!(base.command, Command::Check { .. }) => Vec::new(),
        Family::Rival => rivals(base, step, brokers),
        Family::Read => failed_reads(base, step),
    }
}

fn ways_back(base: &Scenario) -> &'static [Reaction] {
    match base.command {
        Command::Roll(roll) if roll.is_external || roll.change.is_some() => &[],
        Command::Roll(roll) if roll.drain => &[Reaction::Undo, Reaction::Revert],
        Command::Roll(_) => &[Reaction::Revert],
        Command::DrainAndRestore | Command::BalanceAndRestore | Command::ApplyAndRestore => {
            &[Reaction::Undo]
        }
        Command::Reassign(_) => &[Reaction::Undo, Reaction::Revert],
        _ => &[],
    }
}

fn kills(
    base: &Scenario,
    index: usize,
    step: &Step,
    reactions: &[Reaction],
) -> Vec<(String, Scenario)> {
    let is_external = matches!(base.command, Command::Roll(roll) if roll.is_external);
    match step.kind {
        StepKind::Start | StepKind::Prompt => return Vec::new(),
        // klamm has exited when another tool restarts the node.
        StepKind::Restart if is_external => return Vec::new(),
        _ => {}
    }
    let kill = |&reaction| {
        let scenario = Scenario {
            fatal_step: Some(index),
            reaction,
            ..base.clone()
        };
        (format!("Kill-{reaction:?}"), scenario)
    };
    reactions.iter().map(kill).collect()
}

/// If a fault stops the command, the operator's reactions take turns.
fn faults(
    base: &Scenario,
    step: &Step,
    faults: &[Fault],
    nodes: &[BrokerId],
) -> Vec<(String, Scenario)> {
    let reactions = [&[Reaction::Continue; 2], ways_back(base)].concat();
    let mut variants = Vec::new();
    for (turn, &fault) in faults.iter().enumerate() {
        for &node in nodes {
            for (timing, lead) in LEADS {
                let start = step.at - lead;
                let mut scenario = base.clone();
                scenario.reaction = reactions[(turn + variants.len()) % reactions.len()];
                scenario.faults.push(ScheduledFault {
                    fault,
                    node,
                    period: start..start + fault.fixed_length().unwrap_or(FAULT_LENGTH),
                });
                variants.push((format!("{fault:?}-{node}-{timing}"), scenario));
            }
        }
    }
    variants
}

fn rivals(base: &Scenario, step: &Step, brokers: [BrokerId; 2]) -> Vec<(String, Scenario)> {
    let drains = brokers.map(|id| (format!("Drain-{id}"), RivalCommand::Drain(id)));
    let election = ("Elect".to_owned(), RivalCommand::Elect);
    let mut variants = Vec::new();
    for (name, command) in drains.into_iter().chain([election]) {
        for (timing, lead) in LEADS {
            let start = step.at - lead;
            let scenario = Scenario {
                rival: Some(Rival { command, start }),
                ..base.clone()
            };
            variants.push((format!("{name}-{timing}"), scenario));
        }
    }
    variants
}
