//! Tests the diagnoses of `klamm check`, and runs the commands that it prints.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod certificate;
mod leaders;
mod replicas;
mod risks;
mod slow;
mod voters;

use std::process::{Command, ExitCode};

use klamm_harness::java::{Value, json};
use klamm_harness::{Cluster, Nodes, Process, Spec, Test, binary};

/// Prepares a klamm command that runs in the cluster's directory.
fn klamm(nodes: &Nodes, args: &[&str]) -> Command {
    let mut command = Process::command(binary());
    command.args(args).current_dir(nodes.dir());
    command.env("KLAMM_BOOTSTRAP_SERVER", nodes.bootstrap());
    command
}

/// Returns the report of `klamm check`, or null if it could not read the cluster.
fn check(nodes: &Nodes, args: &[&str]) -> Value {
    let mut command = klamm(nodes, &["check", "--output", "json"]);
    serde_json::from_slice(&command.args(args).output().unwrap().stdout).unwrap_or_default()
}

/// Starts a Java producer with the default settings, and waits for its first hundred records.
fn start_producer(cluster: &Cluster, topic: &str, pause_ms: u32, bytes: u32) {
    let load = json!({ "topic": topic, "pause_ms": pause_ms, "bytes": bytes });
    cluster.admin("produce_start", load);
    cluster.wait("acknowledged records", || {
        let count = cluster.admin("produce_count", json!({ "topic": topic }));
        count.as_u64() >= Some(100)
    });
}

/// Asserts that no write has failed, and that the topic has each record once and in order.
fn stop_producer(cluster: &Cluster, topic: &str) {
    let result = cluster.admin("produce_stop", json!({ "topic": topic }));
    println!("{topic}: {result}");
    for key in ["missing", "twice", "out_of_order"] {
        assert_eq!(result[key], 0, "{result}");
    }
}

fn main() -> ExitCode {
    let tests = [
        Test("certificate::rejection_is_a_fault", certificate::rejected),
        Test("voters::broken_listener_is_named", voters::broken_listener),
        Test("risks::steps_end_the_risks", risks::new_cluster),
        Test("voters::new_disk_votes_again", voters::replaced_disk),
        Test("slow::only_a_slow_follower_is_named", slow::follower),
        Test(
            "leaders::unserved_partition_is_repaired",
            leaders::leftover_directory,
        ),
        Test(
            "replicas::single_replica_topic_is_rolled",
            replicas::single_replica,
        ),
        Test(
            "replicas::destroyed_broker_is_replaced",
            replicas::destroyed_broker,
        ),
        Test(
            "replicas::empty_broker_takes_over_the_id",
            replicas::destroyed_only_replica,
        ),
    ];
    klamm_harness::run("advice", &tests, || {
        let spec = Spec::separate(1, 3).spare_broker().stallable_disks();
        spec.property("min.insync.replicas", "2").start()
    })
}
