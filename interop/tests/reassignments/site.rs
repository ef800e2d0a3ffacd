//! One test's topics and producers, on all brokers but the new one.

use klamm_harness::java::json;
use klamm_harness::{Cluster, Partition};

/// The broker that is filled and retired.
pub(crate) const NEW: i32 = 4;
const REPLICATED: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2]];
/// These partitions accept writes only because Kafka caps their min ISR.
const UNREPLICATED: [&[i32]; 4] = [&[1], &[2], &[3], &[2]];
/// About 3 MB for each partition of the idle topic, so that its copy takes a while.
const ARCHIVE_RECORDS: u64 = 120;
const ARCHIVE_RECORD_BYTES: u32 = 100_000;

pub(crate) struct Site<'a> {
    pub(crate) cluster: &'a Cluster,
    busy: [String; 2],
    archive: String,
    archive_offsets: [String; 2],
}

impl<'a> Site<'a> {
    pub(crate) fn new(cluster: &'a Cluster, name: &str) -> Self {
        let [orders, audit, archive] =
            ["orders", "audit", "archive"].map(|it| format!("{name}-{it}"));
        // Another tool's item, in a list that klamm changes too.
        let throttled = [("leader.replication.throttled.replicas", "0:1")];
        cluster.create_topic(&orders, &REPLICATED.repeat(2), &throttled);
        cluster.create_topic(&audit, &UNREPLICATED, &[]);
        cluster.create_topic(&archive, &REPLICATED, &[]);
        start_producer(cluster, &archive, ARCHIVE_RECORD_BYTES, ARCHIVE_RECORDS);
        stop_producer(cluster, &archive);
        let busy = [orders, audit];
        for topic in &busy {
            start_producer(cluster, topic, 100, 20);
        }
        Self {
            cluster,
            busy,
            archive_offsets: offsets(cluster, &archive),
            archive,
        }
    }

    /// Returns the partitions of all topics, in order.
    pub(crate) fn partitions(&self) -> Vec<Partition> {
        let mut partitions = self.cluster.all_partitions();
        partitions.sort_by_key(|it| (it.topic.clone(), it.partition));
        partitions
    }

    /// Returns the dynamic configs of the topics and the brokers, as Kafka's tool describes them.
    pub(crate) fn configs(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for kind in ["topics", "brokers"] {
            let args = ["--describe", "--entity-type", kind];
            let (status, output) = self.cluster.tool("ConfigCommand", &args);
            assert!(
                status == 0 && output.contains("Dynamic configs"),
                "{output}"
            );
            let mut resource = "";
            for line in output.lines() {
                match line.split_once(" sensitive=") {
                    Some((setting, _)) => lines.push(format!("{resource}{setting}")),
                    None => resource = line,
                }
            }
        }
        lines.sort();
        lines
    }

    /// Asserts that no write was rejected and no record lost, and deletes the topics.
    pub(crate) fn finish(self) {
        let cluster = self.cluster;
        for topic in &self.busy {
            stop_producer(cluster, topic);
        }
        // A producer's retries would hide this.
        let rejecting = cluster.log_contains("NotEnoughReplicas");
        assert_eq!(rejecting, None, "a broker rejected a write");
        assert_eq!(offsets(cluster, &self.archive), self.archive_offsets);
        let topics = [&self.busy[..], &[self.archive]].concat();
        cluster.admin("delete_topics", json!({ "topics": topics }));
        cluster.wait("the deletion", || {
            topics
                .iter()
                .all(|it| cluster.partitions_now(it).is_empty())
        });
    }
}

/// Starts a Java producer with the default settings, and waits for its first records.
fn start_producer(cluster: &Cluster, topic: &str, bytes: u32, records: u64) {
    cluster.admin(
        "produce_start",
        json!({ "topic": topic, "pause_ms": 20, "bytes": bytes }),
    );
    cluster.wait("acknowledged records", || {
        let count = cluster.admin("produce_count", json!({ "topic": topic }));
        count.as_u64() >= Some(records)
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

/// Returns the start and end offsets of a topic, as Kafka's tool prints them.
fn offsets(cluster: &Cluster, topic: &str) -> [String; 2] {
    ["earliest", "latest"].map(|time| {
        let (status, output) = cluster.tool("GetOffsetShell", &["--topic", topic, "--time", time]);
        assert!(status == 0 && output.contains(topic), "{output}");
        output
    })
}
