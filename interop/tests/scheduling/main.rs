//! Runs the shipped timers and alert rules beside Apache Kafka. Maintenance must raise no critical
//! alert and none about the election, while real faults must. All durations are scaled down.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]
#![allow(clippy::print_stdout, reason = "the test reports its steps")]

mod prometheus;
mod scale;
mod timers;

use std::fs;
use std::process::{Command, ExitCode};
use std::time::Instant;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Process, Spec, Test, binary, poll};
use klamm_protocol::ApiKey;

use crate::prometheus::Prometheus;
use crate::scale::MINUTE;
use crate::timers::Timers;

const ELECTION_ALERT: &str = "ScheduledElectionFailing";

/// The fields are dropped in this order, so that the timers stop before the cluster.
struct Site {
    prometheus: Prometheus,
    timers: Timers,
    cluster: Cluster,
}

fn roll(site: &Site) {
    let cluster = &site.cluster;
    let restart = "f=restart-$KLAMM_NODE_ID; touch $f; while [ -e $f ]; do sleep 0.1; done";
    let mut command = site.klamm("roll --yes --plan roll.json --settle 1s --restart");
    let mut roll = Process::spawn(command.arg(restart));
    for id in 1..=3 {
        let request = cluster.dir().join(format!("restart-{id}"));
        cluster.wait("a restart request", || request.exists());
        cluster.stop(id);
        cluster.restart(id);
        fs::remove_file(request).unwrap();
    }
    assert!(roll.0.wait().unwrap().success());
    site.assert_quiet();
}

/// The future leader stays out of sync until the throttle is raised. It becomes preferred only then.
fn reassignment(site: &Site) {
    let cluster = &site.cluster;
    let target = json!({ "topic": "archive", "partition": 0, "replicas": [3, 1, 2] });
    let file = json!({ "version": 1, "partitions": [target] });
    fs::write(cluster.dir().join("move.json"), file.to_string()).unwrap();
    let execute = "reassignments --execute move.json --journal journal.json --yes --throttle";
    let throttled = Process::spawn(site.klamm(execute).arg("20000"));
    cluster.wait_for_topic("archive", "the copy", |all| all[0].replicas.contains(&3));
    site.stay_quiet();
    assert!(!cluster.partitions("archive")[0].isr.contains(&3));

    drop(throttled);
    let finished = site.klamm(execute).arg("100000000").status();
    assert!(finished.unwrap().success());
    cluster.wait_for_topic("archive", "the election", |all| all[0].leader == 3);
    site.assert_quiet();
}

fn stopped_broker(site: &Site) {
    site.cluster.stop(3);
    site.stay_quiet();
    site.wait_for_alert("KafkaDegraded", Some("broker_down"));
}

/// Broker 3 is still stopped.
fn min_isr(site: &Site) {
    let set_min_isr = |value: u32| {
        let args = format!("--alter --topic logs --add-config min.insync.replicas={value}");
        let args = Vec::from_iter(args.split(' '));
        let (status, output) = site.cluster.tool("ConfigCommand", &args);
        assert_eq!(status, 0, "{output}");
    };
    set_min_isr(2);
    site.wait_for_alert("KafkaCriticalProblem", Some("under_min_isr"));
    set_min_isr(1);
}

/// Broker 3 returns with working listeners, but its followers cannot fetch from it.
fn broken_broker(site: &Site) {
    let cluster = &site.cluster;
    for follower in [1, 2] {
        cluster.link(follower, 3).stall_api(ApiKey::FETCH);
    }
    cluster.restart(3);
    cluster.wait("the drain", || {
        let partitions = cluster.all_partitions();
        (partitions.iter()).all(|it| it.leader != 3 && it.replicas[0] != 3)
    });
    site.wait_for_alert(ELECTION_ALERT, None);
}

impl Site {
    fn start() -> Self {
        let cluster = Spec::separate(1, 3)
            .linked()
            .property("min.insync.replicas", "2")
            .property("auto.leader.rebalance.enable", "false")
            .start();
        cluster.create_topic("orders", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]);
        // With the brokers' default, each restart would take this topic below its min ISR.
        let own_min_isr = [("min.insync.replicas", "1")];
        cluster.create_topic("logs", &[&[1, 2], &[2, 3], &[1, 3]], &own_min_isr);
        cluster.create_topic("archive", &[&[1, 2]], &own_min_isr);
        // Whatever the throttle, a replica copies a megabyte every few seconds.
        start_producer(&cluster, "archive", 10, 300_000);
        cluster.admin("produce_stop", json!({ "topic": "archive" }));
        start_producer(&cluster, "orders", 50, 100);

        let timers = Timers::start(&cluster);
        let prometheus = Prometheus::start(cluster.dir(), timers.exporter_port());
        cluster.wait("a passed check", || {
            !prometheus.query("klamm_check_ok == 1").is_empty()
        });
        Self {
            prometheus,
            timers,
            cluster,
        }
    }

    fn klamm(&self, args: &str) -> Command {
        let mut command = Process::command(binary());
        command.args(args.split(' '));
        command.current_dir(self.cluster.dir());
        command.env("KLAMM_BOOTSTRAP_SERVER", self.cluster.bootstrap());
        command
    }

    /// Outlasts the rule about the election, whose last run must have succeeded.
    fn stay_quiet(&self) {
        let (start, earlier_runs) = (Instant::now(), self.timers.elections().len());
        while start.elapsed() < 20 * MINUTE {
            std::thread::sleep(MINUTE);
            self.assert_quiet();
        }
        let runs = &self.timers.elections()[earlier_runs..];
        assert_eq!(runs.last(), Some(&true), "{runs:?}");
    }

    /// Asserts that no alert has fired so far that an operator would have to act on at once.
    fn assert_quiet(&self) {
        for labels in self.prometheus.fired_alerts() {
            let is_false =
                labels["severity"] == "critical" || labels["alertname"] == ELECTION_ALERT;
            assert!(!is_false, "{labels}");
        }
    }

    fn wait_for_alert(&self, name: &str, kind: Option<&str>) {
        let fired = poll(60 * MINUTE).until_blocking(name, || {
            let alerts = self.prometheus.fired_alerts();
            (alerts.iter()).any(|it| it["alertname"] == name && it["kind"].as_str() == kind)
        });
        fired.unwrap();
    }
}

/// Starts a producer, and waits for its first hundred records.
fn start_producer(cluster: &Cluster, topic: &str, pause_ms: u32, bytes: u32) {
    let load = json!({ "topic": topic, "pause_ms": pause_ms, "bytes": bytes });
    cluster.admin("produce_start", load);
    cluster.wait("acknowledged records", || {
        let count = cluster.admin("produce_count", json!({ "topic": topic }));
        count.as_u64() >= Some(100)
    });
}

/// Each step leaves the cluster in the state that the next one needs.
fn only_faults_alert(site: &mut Site) {
    let steps: [(_, fn(&Site)); 5] = [
        ("a roll", roll),
        ("a reassignment", reassignment),
        ("a stopped broker", stopped_broker),
        ("a partition below its min ISR", min_isr),
        ("a broken broker", broken_broker),
    ];
    for (name, step) in steps {
        let earlier_runs = site.timers.elections().len();
        step(site);
        let runs = &site.timers.elections()[earlier_runs..];
        let failed = runs.iter().filter(|&&is_ok| !is_ok).count();
        println!("| {name}: {failed} of {} elections failed", runs.len());
    }
    for labels in site.prometheus.fired_alerts() {
        println!("| fired: {} {}", labels["alertname"], labels["kind"]);
    }
}

fn main() -> ExitCode {
    let tests = [Test("only_faults_alert", only_faults_alert)];
    klamm_harness::run("scheduling", &tests, Site::start)
}
