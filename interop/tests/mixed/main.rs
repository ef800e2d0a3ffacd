//! Clusters of two Apache Kafka brokers and one klamm broker, with Apache Kafka's controller and
//! with klamm's, either dedicated or combined with a broker.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod combined;
mod configs;
mod drill;
mod groups;
mod logs;
mod responses;
mod settings;
mod transactions;

use std::process::ExitCode;

use klamm_harness::java::json;
use klamm_harness::{Cluster, KLAMM_LEVELS, Nodes, Program, Spec, Test, is_full};

use transactions::Transactions;

/// Brokers 1 and 2 are Apache Kafka's.
const KLAMM: i32 = 3;
const BROKERS: [i32; 3] = [1, 2, KLAMM];
const TOPIC: &str = "mixed";
/// One partition led by each broker, and a second one led by klamm's.
const REPLICAS: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[3, 2, 1]];

/// The klamm implementation.
fn klamm() -> Program {
    Program::Klamm(klamm_harness::binary().to_owned())
}

fn start(controllers: Program) -> Cluster {
    // Each of the two clusters tests one transaction protocol.
    let feature = match controllers == Program::Apache {
        true => "transaction.version=1",
        false => "transaction.version=2",
    };
    let spec = Spec::separate(1, 3)
        .controllers(controllers)
        .format_args(&["--feature", feature])
        .property("offsets.topic.num.partitions", "1")
        .property("offsets.topic.replication.factor", "3")
        .property("transaction.state.log.num.partitions", "1")
        .property("transaction.state.log.replication.factor", "3");
    begin(spec.broker(KLAMM.unsigned_abs(), klamm()))
}

/// Starts a cluster and a background producer.
fn begin(spec: Spec) -> Cluster {
    let cluster = spec
        .dynamic_quorum()
        .format_args(KLAMM_LEVELS)
        // A JVM broker may be slow to become leader.
        .property("initial.broker.registration.timeout.ms", "300000")
        .property("min.insync.replicas", "2")
        .property("log.segment.bytes", "1048576")
        .start();
    cluster.create_topic(TOPIC, &REPLICAS, &[]);
    let load = json!({ "topic": TOPIC, "bytes": 200 });
    cluster.admin("produce_start", load);
    cluster
}

/// Waits until records sent after this call are acknowledged.
fn produce_more(cluster: &Cluster) {
    let count = || {
        let count = cluster.admin("produce_count", json!({ "topic": TOPIC }));
        count.as_u64().unwrap()
    };
    let before = count();
    cluster.wait("more records", || count() > before + 200);
}

fn in_sync(cluster: &Cluster) {
    cluster.wait_for_topic(TOPIC, "full ISRs", |partitions| {
        partitions.iter().all(|p| p.isr.len() == BROKERS.len())
    });
}

/// Moves the leadership of a partition of `TOPIC`.
fn set_leader(cluster: &Cluster, partition: usize, leader: i32) {
    move_leader(cluster, TOPIC, partition, REPLICAS[partition], leader);
}

/// Makes one of a partition's replicas its preferred leader, and elects it.
fn move_leader(cluster: &Cluster, topic: &str, partition: usize, replicas: &[i32], leader: i32) {
    let others = replicas.iter().filter(|id| **id != leader);
    let replicas: Vec<i32> = [leader].iter().chain(others).copied().collect();
    let moved = json!({ "topic": topic, "partition": partition, "replicas": replicas });
    cluster.admin("reassign", moved);
    let what = format!("{topic}-{partition} to be led by {leader}");
    cluster.wait(&what, || {
        elect(cluster, topic, partition);
        let partitions = cluster.partitions(topic);
        partitions
            .get(partition)
            .is_some_and(|p| p.leader == leader)
    });
}

/// Runs Apache Kafka's election tool, which fails while the preferred leader is unavailable.
fn elect(cluster: &Cluster, topic: &str, partition: usize) {
    let partition = partition.to_string();
    let what = ["--election-type", "preferred", "--topic", topic];
    let args = [&what[..], &["--partition", &partition]].concat();
    cluster.tool("LeaderElectionCommand", &args);
}

/// Waits for full ISRs, and restores every partition's original leader.
fn restore_leaders(cluster: &Cluster) {
    in_sync(cluster);
    for (partition, replicas) in REPLICAS.iter().enumerate() {
        set_leader(cluster, partition, replicas[0]);
    }
}

/// Rotates leadership through all brokers while a client produces.
fn elections(cluster: &Cluster) {
    let rounds = if is_full() { 10 } else { 2 };
    for round in 0..rounds {
        for partition in 0..REPLICAS.len() {
            set_leader(
                cluster,
                partition,
                BROKERS[(partition + round) % BROKERS.len()],
            );
        }
        produce_more(cluster);
    }
    restore_leaders(cluster);
}

/// A broker stops, leadership moves, and the broker restarts: after a controlled shutdown and after
/// a crash.
fn leaves_and_returns(cluster: &Cluster, broker: i32) {
    let id = broker.unsigned_abs();
    for go in [Nodes::stop, Nodes::kill] {
        go(cluster, id);
        cluster.wait_for_topic(TOPIC, "new leaders", |partitions| {
            let led = |leader| leader >= 0 && leader != broker;
            partitions
                .iter()
                .all(|p| led(p.leader) && !p.isr.contains(&broker))
        });
        produce_more(cluster);
        cluster.restart(id);
        cluster.wait_for_brokers(&[1, 2, 3]);
        restore_leaders(cluster);
        produce_more(cluster);
    }
}

/// Runs with broker 2 down. Its partitions have new leaders, except one that has no other replica.
fn with_one_dead(cluster: &Cluster) {
    cluster.create_topic("alone", &[&[2]], &[("min.insync.replicas", "1")]);
    settings::set(cluster);
    cluster.kill(2);
    cluster.wait_for_brokers(&[1, 3]);
    responses::assert_equal(cluster);
    settings::assert_equal(cluster);
    cluster.restart(2);
    cluster.wait_for_brokers(&[1, 2, 3]);
    in_sync(cluster);
}

fn mixed(controllers: Program) {
    let has_klamm_controller = controllers != Program::Apache;
    let cluster = start(controllers);
    produce_more(&cluster);
    let mut transactions = Transactions::new(&cluster);
    transactions.survive_moves();
    elections(&cluster);
    for broker in [KLAMM, 1] {
        transactions.survive(|| leaves_and_returns(&cluster, broker));
    }
    with_one_dead(&cluster);
    for broker in [KLAMM, 1] {
        drill::sees_a_failover(&cluster, broker);
        restore_leaders(&cluster);
    }
    finish(&cluster, KLAMM);
    if has_klamm_controller {
        configs::assert_same_size_limits(&cluster);
        configs::assert_same_validation(&cluster);
    }
}

/// Stops the producer, and checks that no acknowledged record is missing and that all replicas are
/// identical. `klamm` is a klamm broker.
fn finish(cluster: &Cluster, klamm: i32) {
    let outcome = cluster.admin("produce_stop", json!({ "topic": TOPIC }));
    for what in ["missing", "twice", "out_of_order"] {
        assert_eq!(outcome[what], 0, "{outcome}");
    }
    assert!(outcome["acknowledged"].as_u64() > Some(1_000), "{outcome}");
    assert_eq!(outcome["read"], outcome["acknowledged"], "{outcome}");
    logs::assert_equal(cluster, klamm.unsigned_abs());
}

fn main() -> ExitCode {
    let mut tests = vec![
        Test(
            "with_apaches_controller",
            (|()| mixed(Program::Apache)) as fn(&mut ()),
        ),
        Test("groups_match_apache_kafka", |()| {
            groups::match_apache_kafka()
        }),
        Test("combined_node_formatted_by_apache", |()| {
            combined::alternate_programs(Program::Apache, klamm());
        }),
    ];
    if klamm_harness::is_full() {
        tests.push(Test("with_klamms_controller", |()| mixed(klamm())));
        tests.push(Test("combined_node_formatted_by_klamm", |()| {
            combined::alternate_programs(klamm(), Program::Apache);
        }));
    }
    klamm_harness::run("mixed", &tests, || ())
}
