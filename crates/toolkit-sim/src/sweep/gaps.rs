//! The bases in which broker 2 has had a short retention, and so lacks records of every partition.

use klamm_protocol::BrokerId;

use super::bases::{Base, base, roll};
use super::disruptions::Family;
use crate::scenario::{Command, ElectSpec, Placement, Scenario};

const CORRECTED: BrokerId = BrokerId(2);

pub(super) fn gap_bases() -> Vec<Base> {
    let elect = Command::Elect(ElectSpec {
        runs: 1,
        has_plan: false,
    });
    let scenarios = [
        ("elect", Scenario::new(elect, &[2], &[3, 2])),
        ("drain", Scenario::new(Command::DrainAndRestore, &[1], &[3])),
        // One partition has no complete successor.
        (
            "drain-skipped",
            Scenario::new(Command::DrainAndRestore, &[1], &[3, 2]),
        ),
        (
            "restore",
            Scenario::new(Command::DrainAndRestore, &[2], &[3]),
        ),
        (
            "balance",
            Scenario::new(Command::BalanceAndRestore, &[1], &[3, 3]),
        ),
        ("reassign", replacement(1)),
        // Broker 2 is to lead the second partition.
        ("reassign-refused", replacement(2)),
        ("roll", roll(&[1, 2], |_| {})),
        ("roll-undrained", roll(&[1, 2], |spec| spec.drain = false)),
    ];

    let mut bases = Vec::new();
    for (command, scenario) in scenarios {
        // The operator repairs a gap only on its way forward, and the rebalancer ignores gaps.
        let families: &[_] = match scenario.command {
            // Without a drain, a continued roll does not know which elections it has skipped.
            Command::Roll(spec) if !spec.drain => &[Family::Outage],
            Command::Elect(_) => &[Family::Kill, Family::Outage, Family::Fault],
            _ => &[Family::Kill, Family::Outage],
        };
        for (suffix, is_compacted) in [("", false), ("-compacted", true)] {
            let name = format!("gap-{command}{suffix}");
            let base = base(&name, 0.03, &scenario, |it| {
                it.cluster.returned = Some(CORRECTED);
                it.cluster.corrected = Some(CORRECTED);
                it.cluster.has_compacted_topics = is_compacted;
            });
            bases.push(Base { families, ..base });
        }
    }
    bases
}

/// Replaces broker 1 with a new broker. A kill is followed by a cancellation too.
fn replacement(partitions: i32) -> Scenario {
    let command = Command::Reassign(Placement::Replace(BrokerId(1)));
    let mut scenario = Scenario::new(command, &[4], &[3]);
    scenario.cluster.add_empty_broker();
    scenario.cluster.topics[0].partitions = partitions;
    scenario
}
