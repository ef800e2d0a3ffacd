//! Changes that are written as metadata transactions.

use klamm_harness::java::json;
use klamm_harness::{Phantom, Wire};

use crate::{CONTROLLER, Context};

/// More records than Apache Kafka's controller writes for one request.
const PARTITIONS: usize = 10_001;

/// Apache Kafka's brokers see a large topic atomically. Its only replicas are on a broker that is
/// registered but has no process.
pub(crate) fn large_topic(context: &mut Context) {
    const PHANTOM: i32 = 9;
    let name = context.topic("large");
    let cluster = context.healthy_cluster();
    // Reading the log is slow, and must not use up the scripted broker's only session.
    let from = cluster.metadata_end();
    let mut connection = Wire::connect(&cluster.controller(CONTROLLER));
    let phantom = Phantom::start(&mut connection, cluster.id(), PHANTOM);
    let replicas = vec![[PHANTOM]; PARTITIONS];
    cluster.admin(
        "create_topic",
        json!({ "topic": name, "replicas": replicas }),
    );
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
