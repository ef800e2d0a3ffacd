//! The cases of the advice. Their faults last until the operator follows a step that ends them.

use std::time::Duration;

use super::Case;
use crate::fault::Fault;
use crate::scenario::{ClusterSpec, Command, OFFSETS_TOPIC, Scenario};

const WHOLE_RUN: u64 = 3_600;
/// The second at which a single fault begins: long before the first check, or just before it.
const AGES: [(&str, u64); 2] = [("settled", 20), ("fresh", 59)];
const ORDERS: [[i32; 3]; 6] = [
    [1, 2, 3],
    [1, 3, 2],
    [2, 1, 3],
    [2, 3, 1],
    [3, 1, 2],
    [3, 2, 1],
];

type Layout = (&'static str, fn(&mut ClusterSpec));

const LAYOUTS: [Layout; 4] = [
    ("dedicated", |_| {}),
    ("combined", |cluster| cluster.is_combined = true),
    ("old", |cluster| cluster.is_old = true),
    ("min-isr-1", |cluster| cluster.topics[0].min_isr = 1),
];

/// A fault, its node, the second at which it begins, and its length in seconds.
type Event = (Fault, i32, u64, u64);
type Incident = (String, Vec<Event>);

/// Returns the cases `incidents/INCIDENT/LAYOUT`.
pub(crate) fn incident_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (layout, adapt) in LAYOUTS {
        let mut base = Scenario::new(Command::Respond, &[1], &[3, 3]);
        base.pace = false;
        base.cluster.max_lag = Duration::from_secs(12);
        base.cluster.topics[1].name = OFFSETS_TOPIC.to_owned();
        adapt(&mut base.cluster);

        let cluster = &base.cluster;
        let incidents = [
            single_faults(cluster),
            lost_quorums(cluster),
            outages(cluster),
        ];
        for (name, events) in incidents.concat() {
            let mut scenario = base.clone();
            for (fault, node, start, length) in events {
                scenario.inject(fault, node, Duration::from_secs(start), length);
            }

            let name = format!("incidents/{name}/{layout}");
            cases.push(Case { name, scenario });
        }
    }
    cases
}

fn single_faults(cluster: &ClusterSpec) -> Vec<Incident> {
    let others = [Fault::BackLinkCut, Fault::LoadFailure, Fault::PowerLoss];
    let of_brokers = [&Fault::ALL[..], &others].concat();
    let of_controllers = [Fault::Crash, Fault::Pause, Fault::ControllerCut];

    let mut incidents = Vec::new();
    for node in 1..=cluster.nodes() {
        let faults = match node <= cluster.brokers {
            true => &of_brokers[..],
            false => &of_controllers,
        };
        for &fault in faults {
            for (age, start) in AGES {
                incidents.push((
                    format!("{fault:?}-{node}-{age}"),
                    events(fault, node, start),
                ));
            }
        }
    }
    incidents
}

/// Returns a fault with the events that it needs to have an effect.
fn events(fault: Fault, node: i32, start: u64) -> Vec<Event> {
    let lasting = |fault| (fault, node, start, WHOLE_RUN);

    match fault {
        Fault::PowerLoss => vec![lasting(Fault::Crash), lasting(fault)],
        Fault::SlowStart => vec![lasting(fault), (Fault::Crash, node, start, 1)],
        Fault::LoadFailure => vec![(fault, node, 0, WHOLE_RUN)],
        _ if fault.fixed_length().is_some() => vec![(fault, node, start, 1)],
        _ => vec![lasting(fault)],
    }
}

fn lost_quorums(cluster: &ClusterSpec) -> Vec<Incident> {
    let mut incidents = Vec::new();
    for fault in [Fault::Crash, Fault::PowerLoss, Fault::ControllerCut] {
        for survivor in cluster.voters() {
            let failed = cluster.voters().filter(|&id| id != survivor);
            let all = failed.flat_map(|id| events(fault, id, 40)).collect();
            incidents.push((format!("quorum-{fault:?}-{survivor}"), all));
        }
    }
    incidents
}

/// Returns the incidents that take partitions offline. The brokers leave the ISRs in each order.
fn outages(cluster: &ClusterSpec) -> Vec<Incident> {
    use Fault::{Crash, PowerLoss, Stall};

    let mut incidents = Vec::new();
    for [first, second, last] in ORDERS {
        let mut add = |name: &str, parts: &[&[Event]]| {
            incidents.push((format!("{name}-{first}{second}{last}"), parts.concat()));
        };

        // The first broker runs, but lacks committed records.
        let stale = [(Crash, first, 10, 12), (Stall, first, 10, 45)];
        let crash = events(Crash, second, 36);
        add("stale", &[&stale, &crash, &events(Crash, last, 39)]);
        add(
            "stale-power",
            &[&stale, &crash, &events(PowerLoss, last, 39)],
        );

        // Combined nodes cannot all leave the ISRs in turn, because they lose the quorum.
        if cluster.is_combined {
            continue;
        }

        let restarts = [(Crash, first, 30, 20), (Crash, second, 33, 17)];
        add("power-late", &[&restarts, &events(PowerLoss, last, 36)]);

        // With a min ISR of 1, the last leader has flushed records that it committed alone.
        let absences = [(Crash, first, 5, 45), (Crash, second, 8, 42)];
        add("power-alone", &[&absences, &events(PowerLoss, last, 36)]);

        // Without another replica in the ELR, Kafka elects it before any operator arrives.
        let has_elr = !cluster.is_old && cluster.topics[0].min_isr > 1;
        if has_elr {
            let returned = [(Crash, last, 39, 12), (PowerLoss, last, 39, WHOLE_RUN)];
            add("power-early", &[&stale, &crash, &returned]);
        }
    }
    incidents
}
