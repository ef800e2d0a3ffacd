//! End-to-end test of a broker process whose disk fills up.

use std::path::Path;
use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, BrokerId, ClientConfig, Consumer, ConsumerOptions, NewTopic, OffsetReset,
    Placement, Producer, ProducerOptions, ProducerRecord, ServerAddress, TopicPartition,
};
use klamm_server::EmbeddedCluster;
use klamm_testkit::eventually;

use crate::support::{finish, klamm, start_within};

const PATIENCE: Duration = Duration::from_secs(60);
const TOPIC: &str = "orders";
/// The broker with the full disk, which is the initial partition leader.
const FULL: i32 = 3;
const RECORDS: usize = 40;

/// Formats a directory for a broker of the cluster, and returns its configuration.
async fn formatted(cluster: &EmbeddedCluster, admin: &Admin, dir: &Path) -> String {
    let described = admin.describe_cluster(Default::default()).await;
    let id = described
        .expect("DescribeCluster should succeed")
        .cluster_id
        .expect("cluster id should be set");
    let controller = cluster
        .controller_address()
        .expect("controller should be running");
    let config = dir.join("server.properties");
    let text = format!(
        "node.id={FULL}\n\
         process.roles=broker\n\
         listeners=PLAINTEXT://127.0.0.1:0\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers={controller}\n\
         log.dirs={}\n",
        dir.join("data").display()
    );
    std::fs::write(&config, text).expect("failed to write the broker config file");
    let config = config.display().to_string();
    let finished = klamm(&format!("format --config {config} --cluster-id {id}")).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    config
}

/// Creates the topic once all brokers are ready, so that the first replica is the leader.
async fn create(admin: &Admin) {
    eventually("three brokers", async || {
        let described = admin.describe_cluster(Default::default()).await;
        described
            .expect("DescribeCluster should succeed")
            .brokers
            .len()
            == 3
    })
    .await;
    let replicas = [FULL, 1, 2].map(BrokerId).to_vec();
    let topic = NewTopic {
        placement: Placement::Assigned(vec![replicas]),
        ..NewTopic::new(TOPIC, 1, 3)
    };
    let created = admin.create_topics(&[topic], Default::default()).await;
    assert!(created.expect("CreateTopics should succeed")[TOPIC].is_ok());
}

/// The broker reports the disk error, leadership fails over, and no acknowledged record is lost.
#[tokio::test(flavor = "multi_thread")]
async fn broker_exits_on_full_disk_without_losing_acknowledged_records() {
    let cluster = EmbeddedCluster::builder().brokers(2).start().await;
    let cluster = cluster.expect("cluster should start");
    let servers = ServerAddress::parse_list(&cluster.bootstrap_servers())
        .expect("bootstrap servers should parse");
    let mut clients = ClientConfig::new(Bootstrap::Brokers(servers));
    clients.default_api_timeout = PATIENCE;
    let admin = Admin::connect(clients.clone())
        .await
        .expect("admin client should connect");
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let config = formatted(&cluster, &admin, dir.path()).await;
    let broker = start_within(
        "-f 512",
        &format!("broker --config {config} --log-level error"),
    );
    let broker = tokio::spawn(finish(broker));
    create(&admin).await;

    let options = ProducerOptions::default();
    let producer = Producer::connect(clients.clone(), options).await;
    let producer = producer.expect("producer should connect");
    // The total size exceeds the file size limit, whether the shell's unit is 512 or 1,024 bytes.
    let sent: Vec<String> = (0..RECORDS).map(|n| format!("{n:>16000}")).collect();
    for value in &sent {
        let record = ProducerRecord::new(TOPIC).partition(0).value(value.clone());
        let delivery = producer
            .send(record)
            .await
            .expect("producer buffer should have space");
        delivery.await.expect("record should be acknowledged");
    }
    producer.close().await;
    let finished = tokio::time::timeout(PATIENCE, broker).await;
    let finished = finished
        .expect("broker should exit when its disk is full")
        .expect("task that runs the broker should not panic");
    assert_eq!(finished.code, Some(1), "{finished}");
    let data = dir.path().join("data");
    let data = data.display();
    let said = format!(
        "error: the broker has stopped\n  cause: all log directories have failed; free disk space \
         or repair the disk, then restart the broker\n    {data}: cannot write \
         {data}/{TOPIC}-0/00000000000000000000.log: File too large (os error 27)\n"
    );
    assert!(finished.stderr.ends_with(&said), "{finished}");

    let options = ConsumerOptions {
        offset_reset: OffsetReset::Earliest,
        ..ConsumerOptions::default()
    };
    let consumer = Consumer::connect(clients, options).await;
    let mut consumer = consumer.expect("consumer should connect");
    consumer.assign([TopicPartition::new(TOPIC, 0)]);
    let mut found = Vec::new();
    while found.len() < sent.len() {
        let read = consumer
            .poll(PATIENCE)
            .await
            .expect("consumer poll should succeed");
        assert!(
            !read.is_empty(),
            "consumed only {} of {} records",
            found.len(),
            sent.len()
        );
        for record in read.iter().flat_map(|read| read.records()) {
            let value = record
                .expect("record should decode")
                .value()
                .expect("record should have a value")
                .to_vec();
            found.push(String::from_utf8(value).expect("record value should be UTF-8"));
        }
    }
    assert!(
        found == sent,
        "consumed records differ from the produced ones in content or order"
    );
    cluster
        .stop()
        .await
        .expect("cluster should shut down cleanly");
}
