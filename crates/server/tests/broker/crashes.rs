use klamm_client::ProducerRecord;
use klamm_protocol::BrokerId;

use crate::fixture::Cluster;
use crate::fixture::clients::{consume, has_isr_size, has_other_leader};

fn record(topic: &str, n: usize) -> ProducerRecord {
    ProducerRecord::new(topic).partition(0).value(n.to_string())
}

/// Idempotent acks=all records survive leader crashes, exactly once and in order.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_survive_leader_crashes() {
    let mut cluster = Cluster::start_dedicated(3).await;
    cluster.create(1, "orders", &[1, 2, 3]).await;
    cluster.wait_for(3, "orders", has_isr_size(3)).await;
    let producer = cluster.producer().await;
    let mut sent = 0;
    for _ in 0..2 {
        let mut deliveries = Vec::new();
        for _ in 0..100 {
            deliveries.push(producer.send(record("orders", sent)).await.unwrap());
            sent += 1;
        }
        let leader = cluster.partition(3, "orders").await.unwrap().leader;
        let leader = leader.unwrap().0;
        cluster.kill(leader).await;
        for _ in 0..100 {
            deliveries.push(producer.send(record("orders", sent)).await.unwrap());
            sent += 1;
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
        cluster.start(leader).await;
        let other = leader % 3 + 1;
        cluster.wait_for(other, "orders", has_isr_size(3)).await;
    }
    producer.close().await;
    let expected: Vec<String> = (0..sent).map(|n| n.to_string()).collect();
    assert_eq!(
        consume(cluster.client_config(), "orders", 0, sent).await,
        expected
    );
}

/// Acknowledged records survive a crash of the whole cluster.
#[tokio::test(flavor = "multi_thread")]
async fn records_survive_a_full_cluster_crash() {
    let mut cluster = Cluster::start_dedicated(3).await;
    cluster.create(1, "orders", &[1, 2, 3]).await;
    let producer = cluster.producer().await;
    for n in 0..50 {
        let delivery = producer.send(record("orders", n)).await.unwrap();
        delivery.await.unwrap();
    }
    producer.close().await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster
        .wait_for(1, "orders", has_other_leader(BrokerId::NONE))
        .await;
    let expected: Vec<String> = (0..50).map(|n| n.to_string()).collect();
    assert_eq!(
        consume(cluster.client_config(), "orders", 0, 50).await,
        expected
    );
}
