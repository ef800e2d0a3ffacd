//! Failure detection with three klamm controllers, three Apache Kafka brokers and default timeouts.
//!
//! `KLAMM_FULL=1` selects the long forms. `KLAMM_BUSY_THREADS` sets the number of threads that
//! saturate the CPU; the default is two per core.
//!
//! No broker may be fenced during saturated CPU, replication throttles, rejected credentials, slow
//! or jointly stalled disks, slow log creation, a 4 s pause, proxy outages, or controller pauses
//! and restarts. `bash .ci/full detection` takes about 25 minutes.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod credentials;
mod failures;
mod firewall;
mod healthy;
mod hung;
mod large_topic;
mod produce;
mod secured;
mod starved;
mod throttled;

use std::process::ExitCode;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Nodes, Program, Spec, Test, is_full};

const BROKERS: [u32; 3] = [1, 2, 3];
const CONTROLLERS: [u32; 3] = [101, 102, 103];
const TOPIC: &str = "orders";
const ROTATED: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];

fn klamm() -> Program {
    Program::Klamm(klamm_harness::binary().to_owned())
}

fn start() -> Cluster {
    let mut spec = Spec::separate(3, 3).controllers(klamm());
    if is_full() {
        // Long windows turn a replication throttle into a fixed allowance, which a test exhausts.
        spec = spec
            .metrics()
            .property("replication.quota.window.size.seconds", "3600");
    }
    let cluster = spec.linked().stallable_disks().start();
    cluster.create_topic(TOPIC, &ROTATED, &[]);
    start_producer(&cluster, TOPIC);
    let logs = Logs {
        nodes: &cluster,
        starts: [0; 3],
    };
    BROKERS
        .into_iter()
        .for_each(|id| logs.wait_for_validation(id));
    cluster
}

fn start_producer(cluster: &Cluster, topic: &str) {
    cluster.admin("produce_start", json!({ "topic": topic, "pause_ms": 50 }));
}

fn stop_producer(cluster: &Cluster, topic: &str) {
    let result = cluster.admin("produce_stop", json!({ "topic": topic }));
    assert_eq!(result["missing"], 0, "{topic}: {result}");
}

fn acknowledged(cluster: &Cluster, topic: &str) -> u64 {
    let count = cluster.admin("produce_count", json!({ "topic": topic }));
    count.as_u64().unwrap()
}

/// Waits for `count` more acknowledged records. A producer sends its first records one by one, and
/// only then writes to all partitions at once.
fn wait_for_writes(cluster: &Cluster, topic: &str, count: u64) {
    let target = acknowledged(cluster, topic) + count;
    cluster.wait("the producer", || acknowledged(cluster, topic) > target);
}

fn wait_for_full_isrs(cluster: &Cluster) {
    cluster.wait_for_brokers(&BROKERS);
    cluster.wait_for_topic(TOPIC, "full ISRs", |all| {
        all.iter().all(|p| p.isr.len() == 3)
    });
}

fn read_log(nodes: &Nodes, id: u32) -> String {
    std::fs::read_to_string(nodes.dir().join(format!("node-{id}/server.log"))).unwrap()
}

/// The controllers' log lines after some point in time.
struct Logs<'a> {
    nodes: &'a Nodes,
    starts: [usize; 3],
}

impl<'a> Logs<'a> {
    fn from_now(nodes: &'a Nodes) -> Self {
        let starts = CONTROLLERS.map(|id| read_log(nodes, id).len());
        Self { nodes, starts }
    }

    /// The number of controllers that have logged `text`.
    fn count(&self, text: &str) -> usize {
        let logs = CONTROLLERS.into_iter().zip(self.starts);
        logs.filter(|(id, start)| read_log(self.nodes, *id)[*start..].contains(text))
            .count()
    }

    /// Finds a line that contains all of `parts`.
    fn find(&self, parts: &[&str]) -> Option<String> {
        let mut logs = CONTROLLERS.into_iter().zip(self.starts);
        logs.find_map(|(id, start)| {
            let log = read_log(self.nodes, id);
            let mut lines = log[start..].lines();
            let line = lines.find(|line| parts.iter().all(|part| line.contains(part)));
            line.map(str::to_owned)
        })
    }

    fn wait_for_validation(&self, broker: u32) {
        let line = format!("broker responds to probes broker={broker}");
        self.nodes
            .wait(&line, || self.count(&line) == CONTROLLERS.len());
    }
}

fn main() -> ExitCode {
    let mut tests = vec![
        Test(
            "healthy::proxy_restarts_fence_no_broker",
            healthy::proxy_restarts,
        ),
        Test(
            "healthy::controller_pause_fences_no_broker",
            healthy::controller_pause,
        ),
        Test(
            "healthy::rolling_restart_of_controllers_fences_no_broker",
            healthy::rolling_restart,
        ),
        Test(
            "starved::saturated_cpu_fences_no_broker",
            starved::saturated_cpu,
        ),
        Test(
            "hung::broker_is_fenced_with_one_producer",
            hung::one_producer,
        ),
    ];
    if is_full() {
        tests.push(Test(
            "hung::broker_is_fenced_with_twelve_producers",
            hung::twelve_producers,
        ));
        tests.push(Test(
            "hung::inconclusive_stalls_fence_no_broker",
            hung::lookalikes,
        ));
        tests.push(Test(
            "failures::frozen_broker_is_fenced_after_the_silence_timeout",
            failures::frozen_broker_with_silence_timeout,
        ));
        tests.push(Test(
            "throttled::reassignment_fences_no_broker",
            throttled::reassignment,
        ));
        tests.push(Test(
            "credentials::rejected_probe_credentials_are_reported",
            credentials::rejected,
        ));
        tests.push(Test(
            "large_topic::slow_follower_is_not_fenced",
            large_topic::slow_follower,
        ));
    }
    tests.extend([
        Test(
            "failures::paused_broker_is_not_fenced_early_by_default",
            failures::paused_broker,
        ),
        Test(
            "failures::killed_broker_is_fenced_early",
            failures::killed_broker,
        ),
        // These leave the cluster unfit for the tests above.
        Test(
            "healthy::firewall_that_rejects_probes_fences_no_broker",
            healthy::firewall,
        ),
        Test(
            "secured::probes_cause_no_errors_in_the_broker_log",
            secured::probes_are_quiet,
        ),
    ]);
    klamm_harness::run("detection", &tests, start)
}
