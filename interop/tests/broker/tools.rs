//! Features of Apache Kafka's command line tools that the other clients lack.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use klamm_harness::java::Java;
use klamm_harness::poll;

use crate::Context;
use crate::java::{self, bare_tool};

const DEADLINE: Duration = Duration::from_secs(120);
/// The number of half-second rounds allowed for the replica verifier to catch up.
const ROUNDS: usize = 240;
/// What the verifier prints in each round.
const COMPARED: &str = "max lag is ";

impl Context {
    pub(crate) fn tool(&mut self, name: &str, args: &[&str]) -> String {
        java::tool(&mut self.peer, &self.up.bootstrap, name, args)
    }

    /// Runs a tool until its output is as expected: metadata reaches brokers at different times.
    pub(crate) fn tool_until(
        &mut self,
        name: &str,
        args: &[&str],
        done: impl Fn(&str) -> bool,
    ) -> String {
        let mut printed = String::new();
        let held = poll(DEADLINE).until_blocking(name, || {
            let args = [&["--bootstrap-server", &self.up.bootstrap], args].concat();
            let (status, output) = self.peer.tool(name, &args).unwrap();
            printed = output;
            status == 0 && done(&printed)
        });
        assert!(
            held.is_ok(),
            "timed out waiting for the expected output of {name} {args:?}: {printed}"
        );
        printed
    }

    pub(crate) fn create(&mut self, topic: &str, more: &[&str]) {
        self.tool(
            "TopicCommand",
            &[&["--create", "--topic", topic], more].concat(),
        );
        self.described(topic, "Leader: none", 0);
    }

    /// Waits until a topic's description contains a text the given number of times.
    fn described(&mut self, topic: &str, text: &str, times: usize) {
        let args = ["--describe", "--topic", topic];
        self.tool_until("TopicCommand", &args, |printed| {
            printed.matches(text).count() == times
        });
    }

    /// The end or start offset of each of a topic's partitions.
    fn offsets(&mut self, topic: &str, time: &str) -> Vec<u64> {
        let printed = self.tool("GetOffsetShell", &["--topic", topic, "--time", time]);
        let offset = |line: &str| line.rsplit(':').next()?.parse().ok();
        printed.lines().filter_map(offset).collect()
    }
}

/// Creates topics, adds partitions, and deletes topics.
pub(crate) fn topics(context: &mut Context) {
    context.create("created", &["--replica-assignment", "1:2:3,2:3:1"]);
    context.described("created", "Isr: ", 2);
    let grow = ["--alter", "--topic", "created", "--partitions", "5"];
    context.tool("TopicCommand", &grow);
    context.described("created", "Leader: ", 5);
    let again = [
        "--bootstrap-server",
        &context.up.bootstrap.clone(),
        "--create",
        "--topic",
        "created",
    ];
    let (status, printed) = context.peer.tool("TopicCommand", &again).unwrap();
    assert_eq!(status, 1, "{printed}");
    assert!(
        printed.contains("Topic 'created' already exists."),
        "{printed}"
    );
    context.tool("TopicCommand", &["--delete", "--topic", "created"]);
    context.tool_until("TopicCommand", &["--list"], |printed| {
        printed.lines().all(|line| line != "created")
    });
}

/// Alters and describes topic and broker configs.
pub(crate) fn configs(context: &mut Context) {
    context.create(
        "configured",
        &["--partitions", "1", "--config", "segment.bytes=1048576"],
    );
    let of_topic = ["--entity-type", "topics", "--entity-name", "configured"];
    let set = ["--alter", "--add-config", "retention.ms=60000"];
    context.tool("ConfigCommand", &[&set[..], &of_topic].concat());
    let describe = [&["--describe"], &of_topic[..]].concat();
    context.tool_until("ConfigCommand", &describe, |printed| {
        printed.contains("retention.ms=60000") && printed.contains("segment.bytes=1048576")
    });
    let of_broker = ["--entity-type", "brokers", "--entity-name", "2"];
    let set = ["--alter", "--add-config", "log.retention.ms=120000"];
    context.tool("ConfigCommand", &[&set[..], &of_broker].concat());
    let describe = [&["--describe"], &of_broker[..]].concat();
    context.tool_until("ConfigCommand", &describe, |printed| {
        printed.contains("log.retention.ms=120000")
    });
    let all = context.tool("ConfigCommand", &[&describe[..], &["--all"]].concat());
    assert!(all.contains("min.insync.replicas=2"), "{all}");
}

/// Alters settings for clients, and describes them through any broker.
pub(crate) fn clients(context: &mut Context) {
    let of_alice = ["--entity-type", "users", "--entity-name", "alice"];
    for config in ["producer_byte_rate=1024", "SCRAM-SHA-256=[password=secret]"] {
        let set = ["--alter", "--add-config", config];
        context.tool("ConfigCommand", &[&set[..], &of_alice].concat());
    }
    let describe = [&["--describe"], &of_alice[..]].concat();
    context.tool_until("ConfigCommand", &describe, |printed| {
        printed.contains("producer_byte_rate=1024.0")
            && printed.contains("SCRAM-SHA-256=iterations=4096")
    });
    let of_metrics = ["--entity-type", "client-metrics"];
    let set = ["--alter", "--add-config", "interval.ms=50000"];
    let named = [&of_metrics[..], &["--entity-name", "some"]].concat();
    context.tool("ConfigCommand", &[&set[..], &named].concat());
    let describe = [&["--describe"], &of_metrics[..]].concat();
    context.tool_until("ConfigCommand", &describe, |printed| {
        printed.contains("client-metric some are:\n  interval.ms=50000")
    });
    // Same error as from Apache Kafka brokers without an authorizer.
    let list = ["--bootstrap-server", &context.up.bootstrap, "--list"];
    let (status, printed) = context.peer.tool("AclCommand", &list).unwrap();
    assert_eq!(status, 1, "{printed}");
    assert!(printed.contains("No Authorizer is configured"), "{printed}");
}

/// Reassigns a partition to another broker, with its records.
pub(crate) fn moves(context: &mut Context) {
    context.create("moved", &["--replica-assignment", "1:2"]);
    perform(context, "moved", "2000", &[]);
    let plan = r#"{"version":1,"partitions":[{"topic":"moved","partition":0,"replicas":[3,1]}]}"#;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("plan.json");
    std::fs::write(&file, plan).unwrap();
    let file = file.to_str().unwrap();
    let reassign = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
    let with = ["--reassignment-json-file", file];
    context.tool(reassign, &[&with[..], &["--execute"]].concat());
    context.tool_until(
        reassign,
        &[&with[..], &["--verify", "--preserve-throttles"]].concat(),
        |printed| printed.contains("moved-0 is completed"),
    );
    context.described("moved", "Replicas: 3,1\tIsr: 1,3", 1);
    context.tool(
        "LeaderElectionCommand",
        &[
            "--election-type",
            "preferred",
            "--topic",
            "moved",
            "--partition",
            "0",
        ],
    );
    context.described("moved", "Leader: 3", 1);
    assert_eq!(context.offsets("moved", "-1"), [2_000]);
}

/// Deletes records up to an offset, and reads partition sizes from the log directories.
pub(crate) fn records(context: &mut Context) {
    context.create(
        "shortened",
        &["--partitions", "1", "--replication-factor", "3"],
    );
    perform(context, "shortened", "1000", &[]);
    let plan = r#"{"version":1,"partitions":[{"topic":"shortened","partition":0,"offset":400}]}"#;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("plan.json");
    std::fs::write(&file, plan).unwrap();
    let with = ["--offset-json-file", file.to_str().unwrap()];
    let printed = context.tool("DeleteRecordsCommand", &with);
    assert!(printed.contains("low_watermark: 400"), "{printed}");
    assert_eq!(context.offsets("shortened", "-2"), [400]);
    assert_eq!(context.offsets("shortened", "-1"), [1_000]);
    let printed = context.tool(
        "LogDirsCommand",
        &["--describe", "--topic-list", "shortened"],
    );
    assert_eq!(
        printed.matches("\"partition\":\"shortened-0\"").count(),
        3,
        "{printed}"
    );
    assert!(!printed.contains("\"size\":0,"), "{printed}");
}

/// Sends records with the producer's defaults: idempotence and `acks=all`.
fn perform(context: &mut Context, topic: &str, records: &str, properties: &[&str]) {
    let mut args = vec![
        "--topic",
        topic,
        "--num-records",
        records,
        "--record-size",
        "100",
    ];
    args.extend(["--throughput", "-1"]);
    for property in properties {
        args.extend(["--command-property", property]);
    }
    let printed = context.tool("ProducerPerformance", &args);
    assert!(
        printed.contains(&format!("{records} records sent")),
        "{printed}"
    );
    assert!(!printed.contains("Exception"), "{printed}");
}

/// Runs the performance tool with every `acks` setting and large batches.
pub(crate) fn performance(context: &mut Context) {
    context.create(
        "performed",
        &["--partitions", "6", "--replication-factor", "3"],
    );
    perform(context, "performed", "20000", &[]);
    perform(
        context,
        "performed",
        "20000",
        &["batch.size=262144", "linger.ms=20", "compression.type=lz4"],
    );
    perform(
        context,
        "performed",
        "5000",
        &["acks=1", "enable.idempotence=false"],
    );
    let sum: u64 = context.offsets("performed", "-1").iter().sum();
    assert_eq!(sum, 45_000);
}

/// Describes the cluster with the tools.
pub(crate) fn cluster(context: &mut Context) {
    let status = context.tool("MetadataQuorumCommand", &["describe", "--status"]);
    assert!(status.contains("LeaderId:               100"), "{status}");
    let replication = context.tool("MetadataQuorumCommand", &["describe", "--replication"]);
    assert_eq!(replication.matches("Observer").count(), 3, "{replication}");
    let versions = context.tool("BrokerApiVersionsCommand", &[]);
    assert_eq!(
        versions.matches("Produce(0): 0 to ").count(),
        3,
        "{versions}"
    );
    assert_eq!(
        versions.matches("\tFindCoordinator(10): 0 to ").count(),
        3,
        "{versions}"
    );
    let features = context.tool("FeatureCommand", &["describe"]);
    assert!(features.contains("metadata.version"), "{features}");
    assert!(features.contains("group.version"), "{features}");
    let bootstrap = context.up.bootstrap.clone();
    let cluster_tool = |context: &mut Context, what| {
        bare_tool(
            &mut context.peer,
            "ClusterTool",
            &[what, "--bootstrap-server", &bootstrap],
        )
    };
    let id = cluster_tool(context, "cluster-id");
    assert!(id.starts_with("Cluster ID: "), "{id}");
    let endpoints = cluster_tool(context, "list-endpoints");
    for server in bootstrap.split(',') {
        let (_, port) = server.rsplit_once(':').unwrap();
        assert!(endpoints.contains(port), "{server} is not in {endpoints}");
    }
}

/// Apache Kafka can read the files, and replicas are identical, both in fetch responses and byte
/// for byte on disk.
pub(crate) fn files(context: &mut Context) {
    let configs = [
        "--config",
        "segment.bytes=1048576",
        "--config",
        "index.interval.bytes=512",
    ];
    let replicas = ["--partitions", "1", "--replication-factor", "3"];
    context.create("files", &[&configs[..], &replicas].concat());
    perform(context, "files", "20000", &["batch.size=4096"]);
    verify_replicas(&context.up.bootstrap);
    let mut first: Option<Vec<(String, Vec<u8>)>> = None;
    for broker in 1..=3 {
        let dir = context.up.partition_dir(broker, "files-0");
        // A new segment is named `.log.pending` until its predecessor has been fsynced.
        let rolled = poll(DEADLINE).until_blocking("a roll", || {
            let entries = std::fs::read_dir(&dir).unwrap();
            let mut names = entries.map(|entry| entry.unwrap().file_name());
            names.all(|name| !name.to_string_lossy().ends_with(".pending"))
        });
        assert!(rolled.is_ok(), "a segment roll is still pending in {dir:?}");
        let mut segments: Vec<(String, Vec<u8>)> = Vec::new();
        for entry in std::fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            let is = |what: &str| path.extension().is_some_and(|extension| extension == what);
            if is("log") {
                let name = path.file_name().unwrap().to_str().unwrap().to_owned();
                segments.push((name, std::fs::read(&path).unwrap()));
            }
            if is("log") || is("index") || is("timeindex") {
                let file = path.to_str().unwrap();
                let args = ["--deep-iteration", "--files", file];
                let printed = bare_tool(&mut context.peer, "DumpLogSegments", &args);
                assert!(!printed.contains("mismatch"), "{file}: {printed}");
                assert!(!printed.contains("isvalid: false"), "{file}");
            }
        }
        segments.sort();
        assert!(
            segments.len() > 1,
            "expected more than one segment: {dir:?}"
        );
        match &first {
            None => first = Some(segments),
            Some(first) => assert!(*first == segments, "broker {broker} has different records"),
        }
    }
}

/// Apache Kafka's verifier fetches from all replicas, and compares them until it is stopped.
fn verify_replicas(bootstrap: &str) {
    let mut command =
        Java::prepared().command("org.apache.kafka.tools.ReplicaVerificationTool", 256, &[]);
    command
        .args(["--broker-list", bootstrap, "--topics-include", "files"])
        .args(["--report-interval-ms", "500"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let end = "max lag is 0 for partition files-0 at offset 20000";
    let mut printed = lines.by_ref().map_while(Result::ok).take(ROUNDS);
    let verified = printed.find(|line| {
        line.contains(end) || !line.contains(COMPARED) && !line.contains("verification process")
    });
    child.kill().unwrap();
    child.wait().unwrap();
    let line = verified.expect("the replica verifier should reach the log end");
    assert!(line.contains(end), "{line}");
}
