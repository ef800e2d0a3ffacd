use klamm_client::{
    Admin, Bootstrap, BrokerId, Bytes, ClientConfig, NewTopic, ProducerOptions, ProducerRecord,
    ServerAddress, TopicSelection,
};
use klamm_server::EmbeddedCluster;

use super::*;

const TOPIC: &str = "drill";

/// A client that bootstraps from these brokers only.
fn clients_of(cluster: &EmbeddedCluster, ids: &[BrokerId]) -> ClientBuilder {
    let brokers = cluster.brokers().filter(|(id, _)| ids.contains(id));
    let servers = brokers.filter_map(|(_, address)| Some(address?.to_string()));
    let servers = ServerAddress::parse_list(&servers.collect::<Vec<_>>().join(","));
    ClientBuilder::from(ClientConfig::new(Bootstrap::Brokers(
        servers.expect("bootstrap servers should parse"),
    )))
}

async fn create(admin: &Admin, partitions: i32, replicas: i16) {
    let topic = NewTopic::new(TOPIC, partitions, replicas);
    let created = admin.create_topics(&[topic], Default::default()).await;
    for (_, created) in created.expect("CreateTopics should succeed") {
        created.expect("topic should be created");
    }
}

async fn leaders(admin: &Admin) -> Vec<Option<BrokerId>> {
    let selection = TopicSelection::named([TOPIC]);
    let topics = admin.describe_topics(&selection, Default::default()).await;
    let mut topics = topics
        .expect("failed to describe the topic")
        .into_values()
        .flatten();
    let topic = topics.next().expect("topic should exist");
    topic.partitions.iter().map(|of| of.leader).collect()
}

/// Produces records with these sequence numbers and waits for their acknowledgements.
async fn send(client: ClientBuilder, partition: i32, numbers: std::ops::Range<u64>) -> Vec<Sent> {
    let producer = client.producer(ProducerOptions::default()).await;
    let producer = producer.expect("producer should connect");
    let mut sent = Vec::new();
    for number in numbers {
        let record = ProducerRecord::new(TOPIC).partition(partition);
        let record = record.value(Bytes::copy_from_slice(&number.to_be_bytes()));
        let delivery = producer
            .send(record)
            .await
            .expect("producer buffer should have space");
        delivery.await.expect("record should be acknowledged");
        sent.push(Sent {
            at: Duration::ZERO,
            ended: Duration::ZERO,
            failure: None,
        });
    }
    producer.close().await;
    sent
}

/// Reads back with growing timeouts until partition 0 has been read.
///
/// The callers expect a timeout to expire, so it must be short, but no fixed timeout is long enough
/// for the readable partition on a busy machine.
async fn read_first_partition(client: &ClientBuilder, sent: &[Vec<Sent>]) -> ReadBack {
    let mut timeout = Duration::from_millis(250);
    loop {
        let timeouts = ReadTimeouts {
            idle: timeout,
            retry: timeout,
        };
        let read = read_back(client.clone(), &TOPIC.into(), sent, timeouts).await;
        if read.numbers[0].is_some() || timeout > Duration::from_secs(30) {
            return read;
        }
        timeout *= 2;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_consumer_ignores_the_stale_log_of_a_network_partitioned_leader() {
    let started = EmbeddedCluster::builder()
        .brokers(3)
        .property("broker.session.timeout.ms", "3000")
        .property("broker.heartbeat.interval.ms", "300")
        .start()
        .await;
    let mut cluster = started.expect("cluster should start");
    let ids: Vec<BrokerId> = cluster.brokers().map(|(id, _)| id).collect();
    let all = clients_of(&cluster, &ids);
    let admin = all.admin().await.expect("admin client should connect");
    create(&admin, 1, 3).await;
    let mut sent = send(all.clone(), 0, 0..10).await;
    let first = leaders(&admin).await[0].expect("partition should have a leader");
    let others: Vec<BrokerId> = ids.into_iter().filter(|id| *id != first).collect();
    cluster
        .part(first, EmbeddedCluster::CONTROLLER)
        .expect("failed to disconnect the leader from the controller");
    for other in &others {
        cluster
            .part(first, *other)
            .expect("failed to disconnect the leader from a follower");
    }
    let others = clients_of(&cluster, &others);
    let admin = others.admin().await.expect("admin client should connect");
    while leaders(&admin).await[0].is_none_or(|leader| leader == first) {
        sleep(POLL_INTERVAL).await;
    }
    sent.extend(send(others, 0, 10..20).await);
    // The bootstrap broker is chosen at random.
    for _ in 0..8 {
        let sent = std::slice::from_ref(&sent);
        let read = read_back(all.clone(), &TOPIC.into(), sent, ReadTimeouts::default()).await;
        assert_eq!(read.numbers, [Some((0..20).collect())], "{read:?}");
    }
    cluster.heal_all();
    cluster
        .stop()
        .await
        .expect("cluster should shut down cleanly");
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_consumer_skips_a_leaderless_partition_and_reads_the_others() {
    let started = EmbeddedCluster::builder().brokers(2).start().await;
    let mut cluster = started.expect("cluster should start");
    let ids: Vec<BrokerId> = cluster.brokers().map(|(id, _)| id).collect();
    let client = clients_of(&cluster, &ids);
    let admin = client.admin().await.expect("admin client should connect");
    create(&admin, 2, 1).await;
    let mut sent = Vec::new();
    for partition in 0..2 {
        sent.push(send(client.clone(), partition, 0..5).await);
    }
    let gone = leaders(&admin).await[1].expect("partition should have a leader");
    cluster
        .stop_broker(gone)
        .await
        .expect("failed to stop the broker");
    let client = clients_of(&cluster, &ids);
    let admin = client.admin().await.expect("admin client should connect");
    while leaders(&admin).await[1].is_some() {
        sleep(POLL_INTERVAL).await;
    }
    let read = read_first_partition(&client, &sent).await;
    assert_eq!(read.numbers, [Some((0..5).collect()), None], "{read:?}");
    assert_eq!(
        read.last_error.as_deref(),
        Some("timed out listing the end offsets of 1 partition")
    );
    // After the timeout a short log is accepted, so its missing records count as lost.
    sent.truncate(1);
    sent[0].extend_from_within(..);
    let read = read_first_partition(&client, &sent).await;
    assert_eq!(read.numbers, [Some((0..5).collect())], "{read:?}");
    cluster
        .stop()
        .await
        .expect("cluster should shut down cleanly");
}
