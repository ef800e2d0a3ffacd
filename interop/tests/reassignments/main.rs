//! Fills and retires a broker of Apache Kafka with the commands that klamm prints, while producers
//! write with `acks=all` and the automatic rebalancer runs every few seconds.

#![allow(clippy::unwrap_used, reason = "it is a test")]

mod execution;
mod retirement;
mod site;

use std::process::ExitCode;

use klamm_harness::java::{classpath_3_9, json};
use klamm_harness::{Cluster, Spec, Test, is_full};

use execution::{Ending, Execution};
use site::{NEW, Site};

fn main() -> ExitCode {
    let mut tests = vec![
        Test("filling_and_retiring_are_undone", filling_and_retiring),
        Test("killed_filling_is_continued", killed_filling),
    ];
    if is_full() {
        tests.extend([
            Test("killed_retiring_is_continued", killed_retiring),
            Test("cordoned_broker_is_retired", cordoned_broker),
            Test("ten_strict_fills_pass", strict_fills),
            Test("guide_retires_a_cordoned_broker", retirement::with_cordon),
            Test("guide_retires_a_broker_of_3_9", retirement::on_3_9),
            Test("zookeeper_broker_is_filled_and_retired", zookeeper),
        ]);
    }
    klamm_harness::run("reassignments", &tests, || start(Spec::separate(1, 4)))
}

fn start(spec: Spec) -> Cluster {
    spec.property("min.insync.replicas", "2")
        .property("auto.leader.rebalance.enable", "true")
        .property("leader.imbalance.check.interval.seconds", "3")
        .property("leader.imbalance.per.broker.percentage", "0")
        .start()
}

fn filling_and_retiring(cluster: &mut Cluster) {
    let site = Site::new(cluster, "plain");
    let filling = fill(&site, Ending::Normal);
    let retiring = retire(&site, Ending::Normal, &[]);
    retiring.undo(&site);
    filling.undo(&site);
    site.finish();
}

/// The way back must lead to the lists from before the first run.
fn killed_filling(cluster: &mut Cluster) {
    let site = Site::new(cluster, "killed-filling");
    fill(&site, Ending::Killed).undo(&site);
    site.finish();
}

fn killed_retiring(cluster: &mut Cluster) {
    let site = Site::new(cluster, "killed-retiring");
    fill(&site, Ending::Normal);
    retire(&site, Ending::Killed, &[]).undo(&site);
    site.finish();
}

/// Copies keep finishing during the hand-overs, and remove replicas that the run is sampling.
fn strict_fills(cluster: &mut Cluster) {
    let site = Site::new(cluster, "strict");
    for _ in 0..10 {
        fill(&site, Ending::Normal).undo(&site);
    }
    site.finish();
}

/// No replica survives in the unreplicated topic, so its hand-over is not verified.
fn cordoned_broker(cluster: &mut Cluster) {
    let site = Site::new(cluster, "cordoned");
    fill(&site, Ending::Normal);
    set_cordoned(cluster, "*");
    let retiring = retire(&site, Ending::Normal, &["--strict"]);
    assert_ne!(
        retiring.report["unverified"],
        json!([]),
        "{}",
        retiring.report
    );
    set_cordoned(cluster, "");
    retiring.undo(&site);
    site.finish();
}

fn zookeeper(_: &mut Cluster) {
    let cluster = start(Spec::zookeeper(4).classpath(&classpath_3_9()));
    let site = Site::new(&cluster, "zookeeper");
    fill(&site, Ending::Normal);
    retire(&site, Ending::Killed, &[]).undo(&site);
    site.finish();
}

/// Gives the new broker a quarter of the replicas and of the leaders of each topic.
fn fill(site: &Site, ending: Ending) -> Execution {
    let execution = Execution::generated(site, "--add-broker", ending, &[]);
    let partitions = site.partitions();
    for topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
        let replicas = topic.iter().flat_map(|it| &it.replicas);
        let hosted = replicas.clone().filter(|&&id| id == NEW).count();
        let led = topic.iter().filter(|it| it.leader == NEW).count();
        assert_eq!(
            [hosted, led],
            [replicas.count() / 4, topic.len() / 4],
            "{topic:?}"
        );
    }
    execution
}

fn retire(site: &Site, ending: Ending, omitted: &[&str]) -> Execution {
    let execution = Execution::generated(site, "--remove-broker", ending, omitted);
    let partitions = site.partitions();
    assert!(
        partitions.iter().all(|it| !it.replicas.contains(&NEW)),
        "{partitions:?}"
    );
    execution
}

/// Sets the new broker's `cordoned.log.dirs`, and waits until the controller has learned of it.
fn set_cordoned(cluster: &Cluster, dirs: &str) {
    let from = cluster.metadata_end();
    let configs = json!({ "cordoned.log.dirs": dirs });
    cluster.admin("configure", json!({ "broker": NEW, "configs": configs }));
    cluster.wait("the broker to report its cordoned directories", || {
        let records = cluster.metadata_since(from);
        (records.iter()).any(|it| it.changes_broker(NEW) && it.data["cordonedLogDirs"].is_array())
    });
}
