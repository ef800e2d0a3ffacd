//! Generates a plan from a seed.

use std::time::Duration;

use fastrand::Rng;
use klamm_client::Compression;

use super::{Action, BROKERS, CONTROLLERS, LinkSet, Load, Plan, Sender, Step, all_links};

/// The duration of the fault injection phase.
const FAULTY_MS: std::ops::Range<u64> = 3_500..5_500;

impl Plan {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let lossy_broker = (rng.u8(..4) == 0).then(|| BROKERS[rng.usize(..BROKERS.len())]);
        Self {
            seed,
            dynamic_quorum: rng.bool(),
            properties: properties(rng),
            load: load(rng),
            lossy_broker,
            steps: steps(rng, lossy_broker),
        }
    }
}

fn properties(rng: &mut Rng) -> Vec<(&'static str, u64)> {
    let session = rng.u64(1_500..4_000);
    let heartbeat = session / rng.u64(4..8);
    // With no grace period, brokers are fenced by the session alone, as by Apache Kafka's controller.
    let (grace, silence) = [(0, 0), (100, session / 2), (300, 0)][rng.usize(..3)];
    vec![
        ("broker.session.timeout.ms", session),
        ("broker.heartbeat.interval.ms", heartbeat),
        ("klamm.broker.connection.loss.grace.ms", grace),
        ("klamm.broker.silence.timeout.ms", silence),
        ("replica.lag.time.max.ms", rng.u64(400..2_500)),
        ("replica.fetch.wait.max.ms", rng.u64(20..500)),
        ("replica.socket.timeout.ms", rng.u64(500..2_000)),
        ("num.replica.fetchers", rng.u64(1..3)),
        ("controller.socket.timeout.ms", rng.u64(500..2_000)),
        ("controller.quorum.request.timeout.ms", rng.u64(500..2_000)),
        ("controller.quorum.fetch.timeout.ms", rng.u64(500..2_000)),
        ("controller.quorum.election.timeout.ms", rng.u64(400..1_000)),
        ("request.timeout.ms", rng.u64(500..3_000)),
        (
            "replica.high.watermark.checkpoint.interval.ms",
            rng.u64(50..5_000),
        ),
        (
            "log.flush.offset.checkpoint.interval.ms",
            rng.u64(50..5_000),
        ),
        // Take a metadata snapshot after only a few records.
        (
            "metadata.log.max.record.bytes.between.snapshots",
            rng.u64(1_000..50_000),
        ),
        // A node that falls behind the retained log must fetch a snapshot.
        ("internal.metadata.log.segment.bytes", rng.u64(16..64) << 10),
        ("metadata.max.retention.bytes", rng.u64(..100_000)),
    ]
}

fn load(rng: &mut Rng) -> Load {
    let producers = rng.usize(1..=3);
    Load {
        partitions: rng.usize(3..=6),
        segment_ms: rng.u64(8..200) * 5,
        producers: (0..producers).map(|_| sender(rng)).collect(),
    }
}

fn sender(rng: &mut Rng) -> Sender {
    let millis = Duration::from_millis;
    Sender {
        rate: rng.u32(50..400),
        value_bytes: [60, 300, 3_000][rng.usize(..3)],
        linger: millis(rng.u64(..15)),
        batch_size: [200, 2_000, 16_384][rng.usize(..3)],
        max_in_flight: rng.usize(1..=5),
        request_timeout: millis(rng.u64(400..3_000)),
        // Some producers time out records during faults.
        delivery_timeout: match rng.u8(..3) {
            0 => millis(rng.u64(1_500..4_000)),
            _ => Duration::from_secs(600),
        },
        compression: Compression::ALL[rng.usize(..Compression::ALL.len())],
    }
}

fn steps(rng: &mut Rng, lossy_broker: Option<u32>) -> Vec<Step> {
    let end = rng.u64(FAULTY_MS);
    // The maximum number of concurrent faults, and the frequency of steps.
    let most = rng.usize(1..=4);
    let pause = rng.u64(60..500);
    let mut steps = Vec::new();
    let mut active_faults: Vec<Action> = Vec::new();
    let mut at = rng.u64(100..500);
    while at < end {
        let heals = !active_faults.is_empty() && (active_faults.len() >= most || rng.bool());
        let action = match () {
            () if rng.u8(..8) == 0 => Action::Elect,
            () if heals => pick_heal(rng, &active_faults),
            () => pick_fault(rng, &active_faults, lossy_broker),
        };
        action.note(&mut active_faults);
        steps.push(Step {
            at: Duration::from_millis(at),
            action,
        });
        at += rng.u64(10..2 * pause);
    }
    while !active_faults.is_empty() {
        let action = pick_heal(rng, &active_faults);
        action.note(&mut active_faults);
        steps.push(Step {
            at: Duration::from_millis(at),
            action,
        });
        at += rng.u64(..100);
    }
    steps
}

fn pick_heal(rng: &mut Rng, active_faults: &[Action]) -> Action {
    let action = active_faults[rng.usize(..active_faults.len())];
    action
        .undone_by()
        .expect("an active fault has an action that heals it")
}

/// Picks a fault that is not already active.
fn pick_fault(rng: &mut Rng, active_faults: &[Action], lossy_broker: Option<u32>) -> Action {
    loop {
        let node = node(rng);
        let action = match rng.u8(..10) {
            0..=2 if BROKERS.contains(&node) => Action::Kill(lossy_broker.unwrap_or(node)),
            0..=2 => Action::Kill(node),
            3..=4 => Action::Pause(node),
            5..=7 => Action::Cut(link_set(rng)),
            _ => Action::Stall(link_set(rng)),
        };
        let is_possible = match action {
            Action::Kill(node) => !active_faults.contains(&Action::Kill(node)),
            Action::Pause(node) => {
                let down = [Action::Kill(node), Action::Pause(node)];
                !down.iter().any(|action| active_faults.contains(action))
            }
            // Healing a set of links heals every fault on that set.
            action => !active_faults
                .iter()
                .any(|other| other.undone_by() == action.undone_by()),
        };
        if is_possible {
            return action;
        }
    }
}

fn node(rng: &mut Rng) -> u32 {
    let nodes = if rng.bool() { BROKERS } else { CONTROLLERS };
    nodes[rng.usize(..nodes.len())]
}

fn link_set(rng: &mut Rng) -> LinkSet {
    let node = node(rng);
    match rng.u8(..10) {
        0..=2 => {
            let links: Vec<_> = all_links().collect();
            let (from, to) = links[rng.usize(..links.len())];
            LinkSet::One { from, to }
        }
        3..=4 => LinkSet::Quorum(node),
        5 => LinkSet::To(node),
        6 => LinkSet::From(node),
        _ => LinkSet::Around(node),
    }
}
