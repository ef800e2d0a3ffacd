//! `klamm up` as a process.

use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, ClientConfig, Consumer, ConsumerOptions, NewTopic, OffsetReset, Producer,
    ProducerOptions, ProducerRecord, ServerAddress, TopicPartition, TopicSelection,
};
use klamm_testkit::Poll;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::time::timeout;

use crate::support::{Signal, finish, klamm, signal, start, start_in, start_within};

const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster that serves, and what it said.
async fn up(flags: &str) -> (Child, Value) {
    ready(start(&format!("up --port 0 --output json {flags}"))).await
}

pub(crate) async fn ready(mut child: Child) -> (Child, Value) {
    let stdout = child.stdout.take().expect("stdout should be piped");
    let line = BufReader::new(stdout).lines().next_line().await;
    let line = line
        .expect("failed to read stdout")
        .expect("klamm up should print its addresses");
    (
        child,
        serde_json::from_str(&line).expect("startup output should be JSON"),
    )
}

fn clients(ready: &Value) -> ClientConfig {
    let servers = ready["bootstrap_servers"]
        .as_str()
        .expect("klamm up should print `bootstrap_servers` as a JSON string");
    let servers = ServerAddress::parse_list(servers).expect("bootstrap servers should parse");
    let mut config = ClientConfig::new(Bootstrap::Brokers(servers));
    config.default_api_timeout = PATIENCE;
    config
}

async fn admin(ready: &Value) -> Admin {
    Admin::connect(clients(ready))
        .await
        .expect("admin client should connect")
}

#[tokio::test]
async fn embedded_cluster_serves_requests_until_sigint_and_then_deletes_its_temp_dir() {
    let (child, ready) = up("--brokers 2").await;
    assert_eq!(ready["brokers"].as_array().map(Vec::len), Some(2));
    assert_eq!(ready["is_temporary"], true);
    let dir = ready["dir"]
        .as_str()
        .expect("klamm up should print `dir` as a JSON string")
        .to_owned();
    let admin = admin(&ready).await;
    let topics = [NewTopic::new("orders", 2, 2)];
    let created = admin.create_topics(&topics, Default::default()).await;
    for (name, created) in created.expect("CreateTopics should succeed") {
        created.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    signal(&child, Signal::INT);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    // A broker may have seen another one go.
    assert!(!finished.stderr.contains("ERROR"), "{finished}");
    assert!(
        !std::path::Path::new(&dir).exists(),
        "temporary directory {dir} must be deleted on exit"
    );
}

/// Its nodes have more files and sockets open than that.
#[tokio::test]
async fn embedded_cluster_starts_despite_a_low_soft_limit_on_open_files() {
    let (child, _) = ready(start_within("-Sn 64", "up --port 0 --output json")).await;
    signal(&child, Signal::INT);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
}

/// Each of 450 replicas has three files, and more clients come than there may be sockets.
#[tokio::test]
async fn embedded_cluster_serves_many_partitions_under_a_low_hard_limit_on_open_files() {
    const PARTITIONS: i32 = 150;
    let (child, ready) = ready(start_within("-n 256", "up --port 0 --output json")).await;
    let admin = admin(&ready).await;
    let address = ready["brokers"][0]["address"]
        .as_str()
        .expect("broker address should be a string");
    let mut crowd = Vec::new();
    for _ in 0..200 {
        crowd.push(
            TcpStream::connect(address)
                .await
                .expect("failed to connect to the broker"),
        );
    }
    let mut last = crowd
        .pop()
        .expect("at least one broker connection should be open");
    // It is closed at once, and does not wait for others to go.
    let refused = timeout(PATIENCE, last.read(&mut [0])).await;
    assert!(matches!(
        refused.expect("broker should close the excess connection"),
        Ok(0) | Err(_)
    ));
    let topics = [NewTopic::new("orders", PARTITIONS, 3)];
    let created = admin.create_topics(&topics, Default::default()).await;
    for (name, created) in created.expect("CreateTopics should succeed") {
        created.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    drop(crowd);

    let producer = Producer::connect(clients(&ready), ProducerOptions::default()).await;
    let producer = producer.expect("producer should connect");
    let mut deliveries = Vec::new();
    for partition in 0..PARTITIONS {
        let record = ProducerRecord::new("orders")
            .partition(partition)
            .value("1");
        deliveries.push(
            producer
                .send(record)
                .await
                .expect("producer buffer should have space"),
        );
    }
    for delivery in deliveries {
        delivery.await.expect("record should be acknowledged");
    }
    let options = ConsumerOptions {
        offset_reset: OffsetReset::Earliest,
        ..ConsumerOptions::default()
    };
    let consumer = Consumer::connect(clients(&ready), options).await;
    let mut consumer = consumer.expect("consumer should connect");
    consumer.assign((0..PARTITIONS).map(|partition| TopicPartition::new("orders", partition)));
    let mut read = 0;
    while read < PARTITIONS as usize {
        let polled = timeout(PATIENCE, consumer.poll(PATIENCE)).await;
        let polled = polled
            .expect("consumer poll should return before the timeout")
            .expect("consumer poll should succeed");
        read += polled.iter().flat_map(|read| read.records()).count();
    }
    signal(&child, Signal::INT);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(finished.stderr.contains("limit=256"), "{finished}");
    assert!(!finished.stderr.contains("ERROR"), "{finished}");
    assert!(!finished.stderr.contains("os error"), "{finished}");
}

#[tokio::test]
async fn embedded_cluster_keeps_topics_when_restarted_on_the_same_data_directory() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let flags = format!("--brokers 1 --dir {}", dir.path().display());
    let (child, ready) = up(&flags).await;
    assert_eq!(ready["is_temporary"], false);
    let topics = [NewTopic::new("kept", 1, 1)];
    let created = admin(&ready)
        .await
        .create_topics(&topics, Default::default())
        .await;
    for (name, created) in created.expect("CreateTopics should succeed") {
        created.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    signal(&child, Signal::TERM);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    let (child, ready) = up(&flags).await;
    let all = admin(&ready).await;
    let topics = all
        .describe_topics(&TopicSelection::named(["kept"]), Default::default())
        .await;
    let topics = topics.expect("failed to describe the topic");
    assert!(topics.values().all(Result::is_ok), "{topics:?}");
    signal(&child, Signal::TERM);
    finish(child).await;
}

#[tokio::test]
async fn invalid_embedded_cluster_options_are_usage_errors() {
    for (flags, said) in [
        ("--brokers 0", "must be an integer from 1 to 99"),
        ("--controllers 0", "must be an integer from 1 to 9\n"),
        ("--controllers 10", "must be an integer from 1 to 9\n"),
        ("--controllers 70000", "must be an integer from 1 to 9\n"),
        (
            "--property listeners=PLAINTEXT://:9092",
            "the embedded cluster manages it",
        ),
        ("--property number", "KEY=VALUE"),
        (
            "--property num.partitions=many",
            "cause: num.partitions=many: ",
        ),
        (
            "--property inter.broker.listener.name=INSIDE",
            "cause: inter.broker.listener.name=INSIDE: ",
        ),
        ("--port 65535", "beyond 65535"),
        ("--dir a,b", "comma"),
    ] {
        let finished = klamm(&format!("up {flags}")).await;
        assert_eq!(finished.code, Some(2), "{flags}: {finished}");
        assert!(finished.stderr.contains(said), "{flags}: {finished}");
    }
}

/// Nobody who runs `klamm up` has written listeners or log.dirs.
#[tokio::test]
async fn embedded_cluster_startup_errors_refer_to_cli_flags_instead_of_broker_configs() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("failed to bind a free port");
    let address = taken
        .local_addr()
        .expect("failed to get the socket's local address");
    let reason = std::net::TcpListener::bind(address).expect_err("port should already be in use");
    let port = address.port();
    let finished = klamm(&format!("up --brokers 1 --port {port}")).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    let said = format!(
        "error: the cluster could not start\n  cause: broker 1 cannot listen on {address}: {reason}\n  \
         next step: choose a port other than {port} with --port, or use --port 0 for free ports\n"
    );
    assert_eq!(finished.stderr, said);

    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let flags = format!("--brokers 1 --dir {}", dir.path().display());
    let (child, _) = up(&flags).await;
    let finished = klamm(&format!("up --port 0 {flags}")).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    let said = format!(
        "error: the cluster could not start\n  cause: {}/controller is in use by a running \
         cluster; stop that cluster or use another directory\n",
        dir.path().display()
    );
    assert_eq!(finished.stderr, said);
    signal(&child, Signal::TERM);
    finish(child).await;

    // The directory of a node of another cluster.
    std::fs::remove_dir_all(dir.path().join("controller"))
        .expect("failed to delete the controller directory");
    let finished = klamm(&format!("up --port 0 {flags}")).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    let begins = format!(
        "error: the cluster could not start\n  cause: {}/broker-1 belongs to another cluster, ",
        dir.path().display()
    );
    assert!(finished.stderr.starts_with(&begins), "{finished}");
    assert!(!finished.stderr.contains("node.id"), "{finished}");
}

/// What is in a directory.
fn listed(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).expect("failed to list the directory");
    entries
        .map(|entry| entry.expect("failed to read a directory entry").path())
        .collect()
}

/// A signal while nodes start ends the command as at any other time, whichever node it is that starts.
#[tokio::test]
async fn sigint_during_startup_leaves_no_temporary_files() {
    for (command, code) in [("up --port 0", 0), ("drill", 130)] {
        for node in ["controller", "broker-1", "broker-3"] {
            let temporary = tempfile::tempdir().expect("failed to create a temporary directory");
            let child = start_in(command, temporary.path());
            let has_dir = async || {
                let clusters = listed(temporary.path());
                clusters.iter().any(|cluster| cluster.join(node).exists())
            };
            let poll = Poll::default().every(Duration::from_millis(1));
            poll.until("the node's directory", has_dir)
                .await
                .expect("node should create its directory");
            signal(&child, Signal::INT);
            let finished = finish(child).await;
            assert_eq!(finished.code, Some(code), "{command}, {node}: {finished}");
            assert!(!finished.stderr.contains("panicked"), "{finished}");
            assert!(!finished.stderr.contains("ERROR"), "{finished}");
            let left = listed(temporary.path());
            assert!(
                left.is_empty(),
                "{command}, {node}: temporary files were not deleted: {left:?}"
            );
        }
    }
}

#[tokio::test]
async fn embedded_cluster_refuses_to_restart_with_fewer_brokers_than_its_data_dir_has() {
    let temp = tempfile::tempdir().expect("failed to create a temporary directory");
    let dir = temp.path().display();
    let (child, _) = up(&format!("--brokers 2 --dir {dir}")).await;
    signal(&child, Signal::TERM);
    finish(child).await;
    let line = format!("up --port 0 --brokers 1 --dir {dir}");
    let finished = timeout(PATIENCE, klamm(&line))
        .await
        .expect("klamm should exit before the timeout");
    assert_eq!(finished.code, Some(2), "{finished}");
    assert!(
        finished.stderr.contains("--brokers does not match"),
        "{finished}"
    );
}

#[tokio::test]
async fn embedded_cluster_applies_the_topic_and_advertised_host_flags_across_restarts() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let flags = format!(
        "--brokers 2 --advertised-host localhost --dir {}",
        dir.path().display()
    );
    for _ in 0..2 {
        let (child, ready) = up(&format!("{flags} --topic orders:4")).await;
        let servers = ready["bootstrap_servers"]
            .as_str()
            .expect("klamm up should print `bootstrap_servers` as a JSON string");
        assert!(servers.starts_with("localhost:"), "{servers}");
        let admin = admin(&ready).await;
        let cluster = admin.describe_cluster(Default::default()).await;
        assert!(format!("{cluster:?}").contains("localhost"), "{cluster:?}");
        let topics = admin.describe_topics(&TopicSelection::All, Default::default());
        let topics = topics.await.expect("failed to describe the topics");
        let partitions = &topics["orders"]
            .as_ref()
            .expect("topic should exist")
            .partitions;
        assert_eq!((partitions.len(), partitions[0].replicas.len()), (4, 2));
        signal(&child, Signal::INT);
        assert_eq!(finish(child).await.code, Some(0));
    }
    for (topic, error) in [
        (
            "twice:4 --topic twice:5",
            "already exists with a partition count of 4",
        ),
        (
            "new:1 --property default.replication.factor=3",
            "INVALID_REPLICATION_FACTOR",
        ),
        ("orders", "expected NAME:PARTITIONS"),
        ("orders:0", "must be 1 to"),
        ("a/b:1", "invalid character"),
    ] {
        let finished = klamm(&format!("up --port 0 {flags} --topic {topic}")).await;
        assert_eq!(finished.code, Some(2), "{finished}");
        assert!(finished.stderr.contains(error), "{finished}");
    }
}

#[tokio::test]
async fn each_topic_of_a_list_gets_its_own_partitions() {
    let flags = (1..=20).map(|count| format!("--topic t{count}:{count} "));
    let (child, ready) = up(&format!("--brokers 1 {}", String::from_iter(flags))).await;

    let admin = admin(&ready).await;
    let topics = admin.describe_topics(&TopicSelection::All, Default::default());
    let topics = topics.await.expect("failed to describe the topics");
    for count in 1..=20 {
        let topic = topics[format!("t{count}").as_str()].as_ref();
        assert_eq!(topic.expect("topic should exist").partitions.len(), count);
    }

    signal(&child, Signal::INT);
    assert_eq!(finish(child).await.code, Some(0));
}

#[tokio::test]
async fn reopened_cluster_keeps_its_brokers_and_warns_of_a_topic_that_differs() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    for (flags, warning) in [
        ("--topic orders:4 --brokers 1", None),
        (
            "--topic orders:2 --topic new:1",
            Some("a partition count of 4"),
        ),
        (
            "--topic orders:4 --topic-config orders:retention.ms=1",
            Some("another value of retention.ms"),
        ),
        ("--topic orders:4 --brokers 1", None),
    ] {
        let (child, ready) = up(&format!("--dir {} {flags}", dir.path().display())).await;
        assert_eq!(ready["brokers"].as_array().map(Vec::len), Some(1));

        signal(&child, Signal::INT);
        let finished = finish(child).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        match warning {
            Some(warning) => assert!(finished.stderr.contains(warning), "{finished}"),
            None => assert!(!finished.stderr.contains("ignoring"), "{finished}"),
        }
    }
}
