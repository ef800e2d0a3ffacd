//! A broker whose data disk hangs while its heartbeats continue.

use klamm_client::{BrokerId, ClientBuilder, NewTopic, Placement, ProducerRecord};
use klamm_metadata::Partition;
use klamm_protocol::PartitionIndex;
use klamm_server::EmbeddedCluster;
use klamm_testkit::eventually;

use super::TOPIC;
use crate::fixture::clients::{create_topic, has_isr_size, wait_for};

/// Waits until a partition in the cluster's metadata satisfies a condition, and returns it.
async fn partition(
    cluster: &EmbeddedCluster,
    index: i32,
    holds: impl Fn(&Partition) -> bool,
) -> Partition {
    eventually("the partition's state", async || {
        let image = cluster.metadata().latest();
        let topic = image.topics().by_name(TOPIC);
        let found = topic.and_then(|topic| topic.partition(PartitionIndex(index)));
        let matching = found.filter(|it| holds(it)).cloned();
        matching.ok_or_else(|| format!("{found:?}"))
    })
    .await
}

/// The brokers require TLS, SASL and ACLs, so the controller needs `klamm.broker.client.config`.
#[tokio::test(flavor = "multi_thread")]
async fn hung_broker_is_fenced_and_rejoins_the_isr_after_it_recovers() {
    let builder = EmbeddedCluster::builder()
        .secure()
        .property("klamm.broker.stall.timeout.ms", "1500")
        .property("broker.heartbeat.interval.ms", "200")
        // Nothing else takes the broker out of an ISR.
        .property("klamm.broker.silence.timeout.ms", "0")
        .property("broker.session.timeout.ms", "3600000")
        .property("replica.lag.time.max.ms", "3600000");
    let mut cluster = builder.start().await.unwrap();
    let client = ClientBuilder::from_file(cluster.client_config().unwrap()).unwrap();
    let admin = client.admin().await.unwrap();
    let assignment = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|ids| ids.map(BrokerId).into());
    let topic = NewTopic {
        placement: Placement::Assigned(assignment.into()),
        ..NewTopic::new(TOPIC, 3, 3)
    };
    create_topic(&admin, topic).await;
    let producer = client.producer(Default::default()).await.unwrap();
    let send = async |index: i32| {
        let record = ProducerRecord::new(TOPIC).partition(index).value("value");
        producer.send(record).await.unwrap().await.unwrap();
    };
    for index in 0..3 {
        send(index).await;
    }

    let hung = BrokerId(3);
    cluster.stall_disk(hung).unwrap();
    tokio::join!(send(0), send(1));
    let moved = partition(&cluster, 2, |it| it.leader() != hung).await;
    assert_eq!(moved.isr()[..], [1, 2].map(BrokerId));
    assert!(!cluster.metadata().latest().cluster().is_active(hung));

    cluster.resume_disk(hung).unwrap();
    wait_for(&admin, TOPIC, has_isr_size(3)).await;
    cluster.stop().await.unwrap();
}
