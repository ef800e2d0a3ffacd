//! Changes that are written as metadata transactions.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use klamm_harness::java::json;
use klamm_harness::{Phantom, Wire};

use crate::{CONTROLLER, Context};

/// More records than Apache Kafka's controller writes for one request.
const PARTITIONS: usize = 10_001;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Apache Kafka's brokers see a large topic atomically. Its only replicas are on a broker that is
/// registered but has no process.
pub(crate) fn large_topic(context: &mut Context) {
    const PHANTOM: i32 = 9;
    let name = context.topic("large");
    let cluster = context.healthy_cluster();
    let from = cluster.metadata_end();
    let mut connection = Wire::connect(&cluster.controller(CONTROLLER));
    let phantom = Phantom::start(&mut connection, cluster.id(), PHANTOM);
    let replicas = vec![[PHANTOM]; PARTITIONS];

    // On a busy machine, this request can take longer than a session to reach the controller.
    with_heartbeats(&phantom, &mut connection, || {
        cluster.admin(
            "create_topic",
            json!({ "topic": name, "replicas": replicas }),
        );
    });
    assert_eq!(cluster.partitions(&name).len(), PARTITIONS);

    let records = cluster.metadata_since(from);
    let at = |kind| records.iter().position(|record| record.kind == kind);
    let begin = at("BEGIN_TRANSACTION_RECORD").unwrap();
    let end = at("END_TRANSACTION_RECORD").unwrap();
    let mut kinds: Vec<&str> = records[begin..end].iter().map(|r| &*r.kind).collect();
    assert_eq!(kinds.len(), 2 + PARTITIONS);
    kinds.dedup();
    assert_eq!(kinds[1..], ["TOPIC_RECORD", "PARTITION_RECORD"]);

    cluster.admin("delete_topics", json!({ "topics": [name] }));
    phantom.unregister(&mut connection);
}

/// Keeps `phantom` unfenced until `action` returns or panics.
fn with_heartbeats(phantom: &Phantom, connection: &mut Wire, action: impl FnOnce()) {
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                phantom.set_fenced(connection, false);
            }
        });
        action();
    });
}
