//! Data directories written by a released klamm must open with all their contents.
//!
//! `format-1` was written by release 5a1ea95 and must never be regenerated. `up` is a two-broker
//! `klamm up --dir` after a clean shutdown; `node` is a combined node after `kill -9`. Both have
//! metadata snapshots and a topic `orders` with `retention.ms=-1`. Each of its two partitions holds
//! the values `PARTITION-0` to `PARTITION-49`, in one uncompressed and one zstd segment.
//! `static` is a dedicated controller that was the only voter of a static quorum.
//!
//! `format-1/637cdc60` was written by that release, with the same `orders`. `up` has three
//! controllers and two brokers after a clean shutdown; `node-1` to `node-3` are the combined nodes
//! of a static quorum after `kill -9`. The transactional id `billing` aborted and then committed one
//! record in `payments`. Each of [`GROUPS`] has committed offset 7 of `orders-0`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, ClientConfig, ConfigResource, Consumer, ConsumerOptions, OffsetReset,
    Producer, ProducerOptions, ProducerRecord, ServerAddress, TopicPartition,
};
use klamm_config::Properties;
use klamm_protocol::Request;
use klamm_protocol::messages::describe_transactions::DescribeTransactionsRequest;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use klamm_server::settings::ServerSettings;
use klamm_server::{EmbeddedCluster, ServerNode};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::quorum::fixture::{Quorum, call};
use crate::{PATIENCE, TOPIC};

const STORED_RECORDS: usize = 50;
/// A classic group, a KIP-848 group, and one whose offsets the two transactions committed.
const GROUPS: [&str; 3] = ["classic", "consumer", "transactional"];
/// Keeps the stored offsets and transactional id from expiring as the fixtures age.
const NO_EXPIRY: [(&str, &str); 2] = [
    ("offsets.retention.check.interval.ms", "86400000"),
    (
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "86400000",
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_directory_of_format_1_opens() {
    let dir = copy_fixture("up");
    let builder = EmbeddedCluster::builder().brokers(2).dir(dir.path());
    let cluster = builder.start().await.unwrap();
    assert_complete_and_writable(&cluster.bootstrap_servers()).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_node_directory_of_format_1_opens() {
    let dir = copy_fixture("node");
    let text = format!(
        "node.id=1\n\
         process.roles=broker,controller\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers=127.0.0.1:1\n\
         log.dirs={}\n",
        dir.path().display()
    );
    let properties = Properties::parse("server.properties", &text).unwrap();
    let (settings, _) = ServerSettings::read(&properties).unwrap();
    let mut node = ServerNode::start(settings).await.unwrap();
    node.ready().await.unwrap();
    assert_complete_and_writable(&node.broker_addresses()[0].to_string()).await;
    node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn single_voter_directory_of_format_1_grows_to_three_voters() {
    let mut quorum = Quorum::new(3);
    copy_fixture_to("node", &quorum.path(1));
    quorum.cluster_id = "2vo5BUS9RxGrg0WrfKXlSw".into();
    quorum.set("controller.quorum.auto.join.enable", "true");
    quorum.start_observer(2).await;
    quorum.start_observer(3).await;
    quorum.roles = "broker,controller";
    quorum.start(1).await;
    quorum.write().await;
    quorum.caught_up(3).await;

    quorum.kill(1).await;
    quorum.write().await;
    quorum.start(1).await;
    quorum.ready().await;
    assert_complete_and_writable(&quorum.broker_address(1).to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_directory_of_637cdc60_opens() {
    let dir = copy_fixture("637cdc60/up");
    let mut builder = EmbeddedCluster::builder().controllers(3).brokers(2);
    for (key, value) in NO_EXPIRY {
        builder = builder.property(key, value);
    }
    let cluster = builder.dir(dir.path()).start().await.unwrap();
    assert_complete_and_writable(&cluster.bootstrap_servers()).await;
    assert_coordinator_state(&ServerAddress::parse_list(&cluster.bootstrap_servers()).unwrap())
        .await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_quorum_directories_of_637cdc60_open() {
    let mut quorum = Quorum::new(3);
    let voters = [1, 2, 3].map(|id| format!("{id}@{}", quorum.address(id)));
    quorum.set("controller.quorum.voters", &voters.join(","));
    for (key, value) in NO_EXPIRY {
        quorum.set(key, value);
    }
    quorum.roles = "broker,controller";
    for id in 1..=3 {
        copy_fixture_to(&format!("637cdc60/node-{id}"), &quorum.path(id));
        quorum.start(id).await;
    }
    quorum.ready().await;
    let brokers = [1, 2, 3].map(|id| quorum.broker_address(id));
    assert_complete_and_writable(&brokers[0].to_string()).await;
    assert_coordinator_state(&brokers).await;
}

/// Expects the committed offsets, the transactional id and the outcome of both transactions.
async fn assert_coordinator_state(brokers: &[ServerAddress]) {
    for group in GROUPS {
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: group.into(),
                topics: None,
                ..Default::default()
            }],
            require_stable: true,
            ..Default::default()
        };
        let response = first_success(brokers, &request, |it| it.groups[0].error_code == 0).await;
        let committed = response.groups[0].topics[0].partitions[0].committed_offset;
        assert_eq!(committed, 7, "{group}");
    }

    let request = DescribeTransactionsRequest {
        transactional_ids: vec!["billing".into()],
        ..Default::default()
    };
    let response = first_success(brokers, &request, |it| {
        it.transaction_states[0].error_code == 0
    })
    .await;
    assert_eq!(
        &*response.transaction_states[0].transaction_state,
        "CompleteCommit"
    );

    let request = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let mut topics = call(&brokers[0], &request).await.topics.into_iter();
    let payments = topics.find(|topic| topic.name.as_deref() == Some("payments"));
    let request = FetchRequest {
        isolation_level: 1,
        topics: vec![FetchTopic {
            topic_id: payments.unwrap().topic_id,
            partitions: vec![FetchPartition {
                partition_max_bytes: i32::MAX,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    // Two records and their markers.
    let is_stable = |it: &FetchResponse| it.responses[0].partitions[0].last_stable_offset == 4;
    let response = first_success(brokers, &request, is_stable).await;
    let aborted = response.responses[0].partitions[0]
        .aborted_transactions
        .iter();
    assert_eq!(
        Vec::from_iter(aborted.flatten().map(|it| it.first_offset)),
        [0]
    );
}

/// Sends a request to the brokers in turn until a response is accepted.
async fn first_success<R: Request>(
    brokers: &[ServerAddress],
    request: &R,
    accept: impl Fn(&R::Response) -> bool,
) -> R::Response {
    let deadline = Instant::now() + PATIENCE;
    loop {
        for broker in brokers {
            let response = call(broker, request).await;
            if accept(&response) {
                return response;
            }
            assert!(Instant::now() < deadline, "{response:?}");
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// Appends one record to each partition and expects it right after the stored ones.
async fn assert_complete_and_writable(servers: &str) {
    let servers = ServerAddress::parse_list(servers).unwrap();
    let mut config = ClientConfig::new(Bootstrap::Brokers(servers));
    config.default_api_timeout = PATIENCE;

    let admin = Admin::connect(config.clone()).await.unwrap();
    let topics = [ConfigResource::topic(TOPIC)];
    let configs = admin.describe_configs(&topics, &Default::default()).await;
    let configs = configs.unwrap().remove(&topics[0]).unwrap().unwrap();
    assert_eq!(configs["retention.ms"].value.as_deref(), Some("-1"));

    let producer = Producer::connect(config.clone(), ProducerOptions::default());
    let producer = producer.await.unwrap();
    let options = ConsumerOptions {
        offset_reset: OffsetReset::Earliest,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::connect(config, options).await.unwrap();
    for partition in 0..2 {
        let value = |number| format!("{partition}-{number}");
        let record = ProducerRecord::new(TOPIC)
            .partition(partition)
            .value(value(STORED_RECORDS));
        producer.send(record).await.unwrap().await.unwrap();

        consumer.assign([TopicPartition::new(TOPIC, partition)]);
        let mut values = Vec::new();
        while values.last() != Some(&value(STORED_RECORDS)) {
            let fetched = consumer.poll(PATIENCE).await.unwrap();
            assert!(!fetched.is_empty(), "timed out after {values:?}");
            for record in fetched.iter().flat_map(|fetched| fetched.records()) {
                values.push(String::from_utf8(record.unwrap().value().unwrap().into()).unwrap());
            }
        }
        assert_eq!(values, (0..=STORED_RECORDS).map(value).collect::<Vec<_>>());
    }
    producer.close().await;
}

fn copy_fixture(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy_fixture_to(name, dir.path());
    dir
}

pub(crate) fn copy_fixture_to(name: &str, to: &Path) {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/embedded/format-1");
    copy_tree(&fixtures.join(name), to);
}

pub(crate) fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_tree(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
