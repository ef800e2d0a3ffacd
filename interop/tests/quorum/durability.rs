//! The controller is killed under a load of changes.

use std::time::Duration;

use klamm_harness::Program;
use klamm_harness::java::json;

use crate::{CONTROLLER, Context};

/// The number of acknowledged changes before the controller is killed.
const CHANGES: u64 = 10;

/// Every acknowledged change survives `kill -9` and a restart, at any stage of processing a change,
/// and the disconnected client resumes.
pub(crate) fn killed(context: &mut Context) {
    // Apache Kafka's controller takes seconds to start, and is not under test.
    let is_long = klamm_harness::is_full() && matches!(crate::program(), Program::Klamm(_));
    let rounds = if is_long { 200 } else { 20 };
    let cluster = context.healthy_cluster();
    for round in 0..rounds {
        cluster.admin("quotas_start", json!({}));
        cluster.wait("changes", || {
            cluster.admin("quotas_count", json!({})).as_u64() >= Some(CHANGES)
        });
        // A change takes a few milliseconds. Each round interrupts a different stage.
        std::thread::sleep(Duration::from_micros(700 * round));
        context.restart_controller();
        assert_eq!(cluster.active_controller(), CONTROLLER);
        cluster.admin("quotas_stop", json!({}));
        cluster.wait("every acknowledged change", || {
            cluster.admin("quotas_missing", json!({})).as_u64() == Some(0)
        });
    }
    context.healthy_cluster();
}

/// Topics, which have replicas on brokers, survive as well.
pub(crate) fn killed_after_topics(context: &mut Context) {
    let names: Vec<String> = (0..5).map(|_| context.topic("durability")).collect();
    let cluster = context.healthy_cluster();
    for name in &names {
        let topic = json!({ "topic": name, "partitions": 3, "replication": 3 });
        cluster.admin("create_topic", topic);
    }
    context.restart_controller();
    assert_eq!(cluster.active_controller(), CONTROLLER);
    for name in &names {
        cluster.wait_for_topic(name, "leaders and full ISRs", |partitions| {
            let is_healthy = |p: &klamm_harness::Partition| p.leader >= 0 && p.isr.len() == 3;
            partitions.len() == 3 && partitions.iter().all(is_healthy)
        });
    }
    cluster.admin("delete_topics", json!({ "topics": names }));
}
