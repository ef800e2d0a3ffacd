//! The cases in which a read fails during an admission.

use std::time::Duration;

use klamm_client::leadership::RollOptions;
use klamm_protocol::BrokerId;

use super::bases::Base;
use super::disruptions::Family;
use crate::fault::{BadChange, Fault};
use crate::scenario::{Command, ElectSpec, Placement, RollSpec, Scenario};
use crate::steps::Step;
use crate::traffic::Traffic;

/// The lengths of a fault in seconds. The first passes within an admission, and the second outlasts
/// all its attempts.
const LENGTHS: [u64; 2] = [3, 90];

/// Of the reads between two steps, only this many of the first and of the last ones begin a fault.
/// The others repeat one poll.
const EDGE_READS: usize = 20;

const DENSITY: f32 = 0.2;

pub(super) fn unread_bases() -> Vec<Base> {
    let mut bases = Vec::new();
    for (command, healthy) in admissions() {
        let rejecting = with_rejecting_broker(healthy.clone());
        for (suffix, scenario) in [("", rejecting), ("-healthy", healthy)] {
            bases.push(Base {
                name: format!("unread-{command}{suffix}"),
                scenario,
                density: DENSITY,
                families: &[Family::Read],
            });
        }
    }
    bases
}

/// Returns the strict commands that admit the scenario's broker. It is to lead a steady partition
/// and an idle one, so it looks idle if only the second can be read.
pub(crate) fn admissions() -> [(&'static str, Scenario); 4] {
    let spec = ElectSpec {
        runs: 1,
        has_plan: true,
    };
    let mut elect = Scenario::new(Command::Elect(spec), &[1], &[3, 3]);
    elect.cluster.returned = Some(BrokerId(1));

    let restore = Scenario::new(Command::DrainAndRestore, &[1], &[3, 3]);

    let spec = RollSpec {
        settle: RollOptions::default().settle,
        ..RollSpec::GOOD
    };
    let roll = Scenario::new(Command::Roll(spec), &[1], &[3, 3]);

    let replace = Command::Reassign(Placement::Replace(BrokerId(1)));
    let mut reassign = Scenario::new(replace, &[4], &[3, 3]);
    reassign.cluster.add_empty_broker();
    // Both partitions are then copied at once, and share their hand-over.
    reassign.cluster.record_bytes = 1;
    reassign.cluster.catch_up_rate = None;

    let mut admissions = [
        ("elect", elect),
        ("restore", restore),
        ("roll", roll),
        ("reassign", reassign),
    ];
    for (_, scenario) in &mut admissions {
        scenario.strict = true;
        scenario.cluster.topics[1].traffic = Traffic::Idle;
        for topic in &mut scenario.cluster.topics {
            topic.partitions = 1;
        }
    }
    admissions
}

pub(crate) fn with_rejecting_broker(mut scenario: Scenario) -> Scenario {
    let broker = *scenario.nodes.first().expect("a broker is selected");
    match &mut scenario.command {
        Command::Roll(spec) => spec.change = Some(BadChange::RejectsWrites),
        _ => scenario.cluster.defect = Some((broker, BadChange::RejectsWrites)),
    }
    scenario
}

/// Returns the variants of `base` in which its broker begins to fail one of the reads before
/// `step`.
pub(super) fn failed_reads(base: &Scenario, step: &Step) -> Vec<(String, Scenario)> {
    let broker = base.nodes.first().expect("a broker is selected");
    let repeated = EDGE_READS..step.reads.len().saturating_sub(EDGE_READS);
    let starts: Vec<(usize, &Duration)> = step
        .reads
        .iter()
        .enumerate()
        .filter(|(index, _)| !repeated.contains(index))
        .collect();

    let mut variants = Vec::new();
    for (read, scope) in Fault::UNREADABLE {
        for seconds in LENGTHS {
            for &(index, &start) in &starts {
                let mut scenario = base.clone();
                scenario.inject(Fault::Unreadable(read, scope), broker.0, start, seconds);
                variants.push((format!("{read:?}-{scope:?}-{seconds}s-{index}"), scenario));
            }
        }
    }
    variants
}
