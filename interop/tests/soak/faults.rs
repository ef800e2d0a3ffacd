//! Rounds of random faults. A round affects at most one broker and one controller, which a
//! replication factor of three and a quorum of three must survive.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::deployment::{BROKERS, CONTROLLERS, Deployment, LONG_LIVED};
use crate::network::CLIENTS;
use crate::workload::Workload;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Kill,
    Terminate,
    Freeze,
    HungDisk,
    Partition,
    InboundPartition,
    OutboundPartition,
}

/// Each kind with its weights for brokers and for controllers. A broker is expensive to restart.
const KINDS: [(Kind, usize, usize); 7] = [
    (Kind::Kill, 1, 3),
    (Kind::Terminate, 1, 2),
    (Kind::Freeze, 3, 2),
    (Kind::HungDisk, 3, 1),
    (Kind::Partition, 2, 1),
    (Kind::InboundPartition, 1, 1),
    (Kind::OutboundPartition, 1, 1),
];
/// The groups of hosts from which a network partition separates a node.
const PEERS: [&[u32]; 3] = [&CONTROLLERS, &BROKERS, &[1, 2, 3, 101, 102, 103, CLIENTS]];

struct Fault {
    node: u32,
    kind: Kind,
    peers: &'static [u32],
}

impl Fault {
    fn of_broker(rng: &mut Rng) -> Self {
        let node = rng.choice(BROKERS).unwrap();
        Self::draw(rng, node, KINDS.map(|(kind, weight, _)| (kind, weight)))
    }

    fn of_controller(rng: &mut Rng, active: u32) -> Self {
        let any = rng.choice(CONTROLLERS).unwrap();
        let node = if rng.bool() { active } else { any };
        let mut fault = Self::draw(rng, node, KINDS.map(|(kind, _, weight)| (kind, weight)));
        if node == LONG_LIVED && matches!(fault.kind, Kind::Kill | Kind::Terminate) {
            fault.kind = Kind::Freeze;
        }
        fault
    }

    fn draw(rng: &mut Rng, node: u32, weights: [(Kind, usize); KINDS.len()]) -> Self {
        let kinds = weights.map(|(kind, weight)| vec![kind; weight]).concat();
        let (kind, peers) = (rng.choice(kinds).unwrap(), rng.choice(PEERS).unwrap());
        Self { node, kind, peers }
    }

    fn inject(&self, deployment: &Deployment) {
        let Self { node, kind, peers } = *self;
        let (cluster, network) = (&deployment.cluster, &deployment.network);
        // A kill would hide an earlier exit.
        deployment.assert_no_crash();
        deployment.log(&format!("node {node}: {kind:?}"));
        match kind {
            Kind::Kill => cluster.kill(node),
            Kind::Terminate => cluster.stop(node),
            Kind::Freeze => cluster.pause(node),
            Kind::HungDisk => cluster.stall_disk(node),
            Kind::Partition | Kind::InboundPartition | Kind::OutboundPartition => {
                let peers = Vec::from_iter(peers.iter().copied().filter(|peer| *peer != node));
                for &peer in &peers {
                    if kind != Kind::OutboundPartition {
                        network.block(peer, node);
                    }
                    if kind != Kind::InboundPartition {
                        network.block(node, peer);
                    }
                }
                deployment.log(&format!("node {node} is separated from {peers:?}"));
            }
        }
    }

    fn heal(&self, deployment: &Deployment) {
        let cluster = &deployment.cluster;
        match self.kind {
            Kind::Kill | Kind::Terminate => cluster.restart(self.node),
            Kind::Freeze => cluster.resume(self.node),
            Kind::HungDisk => cluster.resume_disk(self.node),
            Kind::Partition | Kind::InboundPartition | Kind::OutboundPartition => {
                deployment.network.heal();
            }
        }
    }
}

/// Runs rounds for `duration`, and prints the number of faults of each kind.
pub(crate) fn run(deployment: &Deployment, workload: &Workload, seed: u64, duration: Duration) {
    let mut rng = Rng::with_seed(seed);
    let mut counts = BTreeMap::<_, u32>::new();
    let start = Instant::now();
    while start.elapsed() < duration {
        let active = deployment.wait_for_quorum();
        deployment.log(&format!("controller {active} is active"));
        // The broker is first, because its controlled shutdown needs a controller.
        let faults = match rng.u8(..3) {
            0 => vec![Fault::of_broker(&mut rng)],
            1 => vec![Fault::of_controller(&mut rng, active)],
            _ => vec![
                Fault::of_broker(&mut rng),
                Fault::of_controller(&mut rng, active),
            ],
        };
        for fault in &faults {
            sleep(Duration::from_millis(rng.u64(..6_000)));
            fault.inject(deployment);
            let target = match fault.node {
                node if BROKERS.contains(&node) => "broker",
                node if node == active => "active controller",
                _ => "standby controller",
            };
            *counts.entry((target, fault.kind)).or_default() += 1;
        }
        // On both sides of the timeouts for elections, sessions and hung brokers.
        sleep(Duration::from_millis(rng.u64(1_000..20_000)));
        faults.iter().for_each(|fault| fault.heal(deployment));
        deployment.log("healed");
        deployment.recover(workload);
    }
    for ((target, kind), count) in counts {
        println!("| {target} | {kind:?} | {count} |");
    }
}
