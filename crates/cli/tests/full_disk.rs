//! A broker whose disk is full, as a process among others.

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
/// The broker with the full disk, which leads.
const FULL: i32 = 3;
const RECORDS: usize = 32;

/// Formats a directory for a broker of the cluster, and returns its configuration.
async fn formatted(cluster: &EmbeddedCluster, admin: &Admin, dir: &Path) -> String {
    let described = admin.describe_cluster(Default::default()).await;
    let id = described.expect("an answer").cluster_id.expect("its id");
    let controller = cluster.controller_address().expect("it runs");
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
    std::fs::write(&config, text).expect("a file");
    let config = config.display().to_string();
    let finished = klamm(&format!("format --config {config} --cluster-id {id}")).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    config
}

/// Creates the topic once all brokers are ready, so that the first replica is the leader.
async fn create(admin: &Admin) {
    eventually("three brokers", async || {
        let described = admin.describe_cluster(Default::default()).await;
        described.expect("a response").brokers.len() == 3
    })
    .await;
    let replicas = [FULL, 1, 2].map(BrokerId).to_vec();
    let topic = NewTopic {
        placement: Placement::Assigned(vec![replicas]),
        ..NewTopic::new(TOPIC, 1, 3)
    };
    let created = admin.create_topics(&[topic], Default::default()).await;
    assert!(created.expect("an answer")[TOPIC].is_ok());
}

/// The broker says why it ends, others lead, and nothing that was acknowledged is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_full_disk_ends() {
    let cluster = EmbeddedCluster::builder().brokers(2).start().await;
    let cluster = cluster.expect("a cluster");
    let servers = ServerAddress::parse_list(&cluster.bootstrap_servers()).expect("servers");
    let mut clients = ClientConfig::new(Bootstrap::Brokers(servers));
    clients.default_api_timeout = PATIENCE;
    let admin = Admin::connect(clients.clone()).await.expect("it serves");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = formatted(&cluster, &admin, dir.path()).await;
    let broker = start_within(
        "-f 512",
        &format!("broker --config {config} --log-level error"),
    );
    let broker = tokio::spawn(finish(broker));
    create(&admin).await;

    let options = ProducerOptions::default();
    let producer = Producer::connect(clients.clone(), options).await;
    let producer = producer.expect("it serves");
    // More than there is room for.
    let sent: Vec<String> = (0..RECORDS).map(|n| format!("{n:>16000}")).collect();
    for value in &sent {
        let record = ProducerRecord::new(TOPIC).partition(0).value(value.clone());
        let delivery = producer.send(record).await.expect("there is room");
        delivery.await.expect("it is acknowledged");
    }
    producer.close().await;
    let finished = tokio::time::timeout(PATIENCE, broker).await;
    let finished = finished.expect("it ends").expect("no panic");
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
    let mut consumer = consumer.expect("it serves");
    consumer.assign([TopicPartition::new(TOPIC, 0)]);
    let mut found = Vec::new();
    while found.len() < sent.len() {
        let read = consumer.poll(PATIENCE).await.expect("records");
        assert!(!read.is_empty(), "{} of {}", found.len(), sent.len());
        for record in read.iter().flat_map(|read| read.records()) {
            let value = record.expect("a record").value().expect("a value").to_vec();
            found.push(String::from_utf8(value).expect("text"));
        }
    }
    assert!(found == sent, "other records, or in another order");
    cluster.stop().await.expect("it stops well");
}
