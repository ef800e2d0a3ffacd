//! The replica orders that commands leave on Apache Kafka, whose rebalancer runs every few seconds.
//! A Java producer writes with `acks=all` throughout.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the test reports its steps")]

mod emergencies;
mod overlap;
mod rebalancer;

use std::process::ExitCode;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Partition, Role, Spec, Test};

const TOPIC: &str = "orders";
const BROKERS: [u32; 4] = [1, 2, 3, 4];
const LISTS: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 4], &[3, 4, 1], &[4, 1, 2]];
const PARTITIONS: usize = 40;

fn start() -> Cluster {
    let cluster = Spec::separate(1, 4)
        .linked()
        .stallable_disks()
        .property("min.insync.replicas", "2")
        .property("auto.leader.rebalance.enable", "true")
        .property("leader.imbalance.check.interval.seconds", "3")
        // Otherwise, the controller would replace a frozen leader before klamm does.
        .property("broker.session.timeout.ms", "45000")
        .role_property(Role::Broker, "log.retention.check.interval.ms", "500")
        .role_property(Role::Broker, "log.initial.task.delay.ms", "0")
        .start();
    cluster.create_topic(TOPIC, &LISTS.repeat(PARTITIONS / LISTS.len()), &[]);
    cluster
}

/// Requires that `work` keeps each record, and ends with the original leaders.
fn under_load(cluster: &Cluster, work: impl FnOnce()) {
    let load = json!({ "topic": TOPIC, "pause_ms": 20 });
    cluster.admin("produce_start", load.clone());
    wait_for_records(cluster);

    work();

    wait_for_records(cluster);
    let audit = cluster.admin("produce_stop", load);
    println!("{audit}");
    for key in ["missing", "twice", "out_of_order", "timed_out"] {
        assert_eq!(audit[key], 0, "{audit}");
    }
    wait_for_original_leaders(cluster);
}

fn wait_for_records(cluster: &Cluster) {
    let count = || cluster.admin("produce_count", json!({ "topic": TOPIC }));
    let goal = count().as_u64().unwrap() + 2 * PARTITIONS as u64;
    cluster.wait("acknowledged records", || count().as_u64() >= Some(goal));
}

fn wait_for_full_isrs(cluster: &Cluster) {
    cluster.wait_for_brokers(&BROKERS);
    cluster.wait_for_topic(TOPIC, "full ISRs", |partitions| {
        let is_full = |partition: &Partition| partition.isr.len() == partition.replicas.len();
        partitions.iter().all(is_full)
    });
}

fn wait_for_original_leaders(cluster: &Cluster) {
    cluster.wait_for_topic(TOPIC, "the original leaders", |partitions| {
        let mut pairs = partitions.iter().zip(LISTS.iter().cycle());
        pairs.all(|(partition, list)| partition.is_preferred() && partition.leader == list[0])
    });
}

fn main() -> ExitCode {
    let tests = [
        Test("refused_broker_is_not_elected", rebalancer::refusal),
        Test("simultaneous_drains_both_last", overlap::drains),
        Test("simultaneous_deadlines_keep_the_lists", overlap::deadlines),
        Test("frozen_broker_is_drained", emergencies::frozen),
        Test("hung_disk_is_drained", emergencies::hung_disk),
        Test("cut_off_leader_is_drained", emergencies::cut_off),
    ];
    klamm_harness::run("orders", &tests, start)
}
