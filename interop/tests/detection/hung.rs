//! Hung data disks, which heartbeats do not reveal, and the disturbances that resemble them.

use std::thread::sleep;
use std::time::{Duration, Instant};

use klamm_harness::java::json;
use klamm_harness::{Cluster, Wire, full_metadata_request, is_full};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use crate::healthy::assert_no_fencing;
use crate::{
    BROKERS, Logs, ROTATED, TOPIC, start_producer, stop_producer, wait_for_full_isrs,
    wait_for_writes,
};

pub(crate) const VICTIM: u32 = 3;
const SESSION_TIMEOUT: Duration = Duration::from_secs(9);
/// Longer than it takes to fence a hung broker.
pub(crate) const DISTURBANCE: Duration = Duration::from_secs(15);

/// Gives every broker a partition to lead, because it takes two leaders to detect a hang.
pub(crate) fn balance(cluster: &Cluster) {
    wait_for_full_isrs(cluster);
    cluster.wait("preferred leaders and full ISRs", || {
        let all = cluster.all_partitions();
        let is_balanced = all.iter().all(|p| p.is_preferred() && p.isr.len() == 3);
        if !is_balanced {
            elect_preferred_leaders(cluster);
        }
        is_balanced
    });
    wait_for_writes(cluster, TOPIC, 10);
}

pub(crate) fn elect_preferred_leaders(cluster: &Cluster) {
    let all_preferred = ElectLeadersRequest {
        topic_partitions: None,
        ..Default::default()
    };
    Wire::connect(&cluster.broker(1)).call(2, &all_preferred);
}

fn assert_fenced_and_readmitted(cluster: &Cluster) {
    balance(cluster);
    // A client could choose the hung broker for its requests.
    let mut survivor = Wire::connect(&cluster.broker(1));
    let request = full_metadata_request();
    let mut has_victim_left = || {
        let topics = survivor.call(12, &request).topics;
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        partitions.all(|it| it.leader_id >= 0 && !it.isr_nodes.contains(&(VICTIM as i32)))
    };
    let (logs, start) = (Logs::from_now(cluster), Instant::now());
    cluster.stall_disk(VICTIM);
    cluster.wait("new leaders", &mut has_victim_left);
    let elapsed = start.elapsed();
    println!("new leaders after {elapsed:.2?}");
    let line = format!("broker={VICTIM} why=\"broker-hung\"");
    cluster.wait(&line, || logs.count(&line) > 0);
    if is_full() {
        let limit = SESSION_TIMEOUT + Duration::from_secs(4);
        assert!(elapsed < limit, "{}", cluster.tails());
        // The next active controller must keep the broker out, too.
        sleep(SESSION_TIMEOUT);
        let active = cluster.active_controller();
        cluster.stop(active);
        cluster.restart(active);
        sleep(SESSION_TIMEOUT);
        let brokers = survivor.call(12, &request).brokers;
        assert_eq!(brokers.len(), 2, "{}", cluster.tails());
    }
    cluster.resume_disk(VICTIM);
    wait_for_full_isrs(cluster);
    for id in BROKERS.into_iter().filter(|id| *id != VICTIM) {
        assert_eq!(logs.count(&format!("broker={id} why=")), 0);
    }
}

pub(crate) fn one_producer(cluster: &mut Cluster) {
    assert_fenced_and_readmitted(cluster);
}

/// Their writes occupy all of the hung broker's request handlers, so it answers no probe.
pub(crate) fn twelve_producers(cluster: &mut Cluster) {
    let topics: Vec<_> = (1..12).map(|index| format!("load-{index}")).collect();
    for topic in &topics {
        cluster.create_topic(topic, &ROTATED, &[]);
        start_producer(cluster, topic);
    }
    topics
        .iter()
        .for_each(|it| wait_for_writes(cluster, it, 10));
    assert_fenced_and_readmitted(cluster);
    topics.iter().for_each(|it| stop_producer(cluster, it));
}

pub(crate) fn stall(cluster: &Cluster, brokers: &[u32]) {
    brokers.iter().for_each(|id| cluster.stall_disk(*id));
    sleep(DISTURBANCE);
    brokers.iter().for_each(|id| cluster.resume_disk(*id));
}

pub(crate) fn lookalikes(cluster: &mut Cluster) {
    balance(cluster);
    assert_no_fencing(cluster, "a slow disk", || {
        cluster.slow_disk(VICTIM, Duration::from_millis(100));
        sleep(DISTURBANCE);
        cluster.resume_disk(VICTIM);
    });
    assert_no_fencing(cluster, "a stall of every disk", || {
        stall(cluster, &BROKERS)
    });

    let backlog = json!({ "topic": "backlog", "pause_ms": 2, "bytes": 10_000 });
    cluster.create_topic("backlog", &ROTATED, &[]);
    cluster.stop(VICTIM);
    cluster.admin("produce_start", backlog);
    wait_for_writes(cluster, "backlog", 5_000);
    let logs = Logs::from_now(cluster);
    cluster.restart(VICTIM);
    balance(cluster);
    assert_eq!(
        logs.count("broker-hung"),
        0,
        "a broker that catches up after a restart should not be reported as hung"
    );
    stop_producer(cluster, "backlog");

    stop_producer(cluster, TOPIC);
    assert_no_fencing(cluster, "an idle cluster", || stall(cluster, &[VICTIM]));

    cluster.create_topic("led", &[&[3, 1, 2], &[3, 2, 1]], &[]);
    start_producer(cluster, "led");
    wait_for_writes(cluster, "led", 10);
    assert_no_fencing(cluster, "a hung leader", || stall(cluster, &[VICTIM]));
    stop_producer(cluster, "led");
    start_producer(cluster, TOPIC);
}
