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
//! `format-1/b1773334` has the same nodes and contents, and each voter's `voter-checkpoint`.

use std::path::Path;

use klamm_client::{
    Admin, ConfigResource, Producer, ProducerOptions, ProducerRecord, ServerAddress,
};
use klamm_protocol::messages::describe_transactions::DescribeTransactionsRequest;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use klamm_server::EmbeddedCluster;
use klamm_testkit::call;
use tempfile::TempDir;

use super::TOPIC;
use crate::fixture::clients::{client_config, consume};
use crate::fixture::requests::call_until;
use crate::fixture::{COMBINED, Cluster, Role, copy_dir};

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
async fn embedded_cluster_starts_from_a_data_directory_in_klamm_storage_format_1() {
    let dir = copy_fixture("up");
    let builder = EmbeddedCluster::builder().brokers(2).dir(dir.path());
    let cluster = builder.start().await.unwrap();
    assert_complete_and_writable(&cluster.bootstrap_servers()).await;
    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn combined_node_recovers_from_a_crashed_data_directory_in_klamm_storage_format_1() {
    let mut cluster = Cluster::new(Role::Combined, [COMBINED]);
    copy_fixture_to("node", &cluster.path(COMBINED));
    cluster.start(COMBINED).await;
    assert_complete_and_writable(&cluster.broker_address(COMBINED).to_string()).await;
    cluster.stop(COMBINED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_voter_quorum_stored_in_klamm_storage_format_1_can_expand_to_three_voters() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    copy_fixture_to("node", &cluster.path(1));
    cluster.id = "2vo5BUS9RxGrg0WrfKXlSw";
    cluster.set("controller.quorum.auto.join.enable", "true");
    cluster.start_observer(2).await;
    cluster.start_observer(3).await;
    cluster.roles.insert(1, Role::Combined);
    cluster.spawn(1).await;
    cluster.commit_write().await;
    cluster.wait_for_voters(3).await;

    cluster.kill(1).await;
    cluster.commit_write().await;
    cluster.spawn(1).await;
    cluster.ready().await;
    assert_complete_and_writable(&cluster.broker_address(1).to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_directory_from_release_637cdc60_still_opens() {
    assert_embedded_cluster_opens("637cdc60").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_cluster_directory_from_release_b1773334_still_opens() {
    assert_embedded_cluster_opens("b1773334").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_quorum_directories_from_release_637cdc60_still_open() {
    assert_crashed_quorum_opens("637cdc60").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_quorum_directories_from_release_b1773334_still_open() {
    assert_crashed_quorum_opens("b1773334").await;
}

async fn assert_embedded_cluster_opens(release: &str) {
    let dir = copy_fixture(&format!("{release}/up"));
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

async fn assert_crashed_quorum_opens(release: &str) {
    let mut cluster = Cluster::quorum(Role::Combined, 3);
    cluster.set_static_voters(1..=3);
    for (key, value) in NO_EXPIRY {
        cluster.set(key, value);
    }
    for id in 1..=3 {
        copy_fixture_to(&format!("{release}/node-{id}"), &cluster.path(id));
        cluster.spawn(id).await;
    }
    cluster.ready().await;
    let brokers = [1, 2, 3].map(|id| cluster.broker_address(id));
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
        let response = call_until(brokers, &request, |it| it.groups[0].error_code == 0).await;
        let committed = response.groups[0].topics[0].partitions[0].committed_offset;
        assert_eq!(committed, 7, "wrong committed offset for group {group}");
    }

    let request = DescribeTransactionsRequest {
        transactional_ids: vec!["billing".into()],
        ..Default::default()
    };
    let response = call_until(brokers, &request, |it| {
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
    let response = call_until(brokers, &request, is_stable).await;
    let aborted = response.responses[0].partitions[0]
        .aborted_transactions
        .iter();
    assert_eq!(
        Vec::from_iter(aborted.flatten().map(|it| it.first_offset)),
        [0]
    );
}

/// Appends one record to each partition and expects it right after the stored ones.
async fn assert_complete_and_writable(servers: &str) {
    let config = client_config(ServerAddress::parse_list(servers).unwrap());

    let admin = Admin::connect(config.clone()).await.unwrap();
    let topics = [ConfigResource::topic(TOPIC)];
    let configs = admin.describe_configs(&topics, &Default::default()).await;
    let configs = configs.unwrap().remove(&topics[0]).unwrap().unwrap();
    assert_eq!(configs["retention.ms"].value.as_deref(), Some("-1"));

    let producer = Producer::connect(config.clone(), ProducerOptions::default());
    let producer = producer.await.unwrap();
    for partition in 0..2 {
        let value = |number| format!("{partition}-{number}");
        let record = ProducerRecord::new(TOPIC)
            .partition(partition)
            .value(value(STORED_RECORDS));
        producer.send(record).await.unwrap().await.unwrap();

        let values = consume(config.clone(), TOPIC, partition, STORED_RECORDS + 1).await;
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
    copy_dir(format!("embedded/format-1/{name}"), to);
}
