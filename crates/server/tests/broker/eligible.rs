//! Eligible leader replicas (KIP-966): a former ISR member is electable after a restart if its
//! stored broker epoch shows a clean shutdown.

use klamm_client::{NewTopic, PartitionDescription, Placement, TopicSelection};
use klamm_protocol::BrokerId;
use tokio::time::Instant;

use crate::cluster::{Cluster, PATIENCE};

const TOPIC: &str = "t";

/// Waits until broker 3, which has no replica, reports this leader, ISR and ELR.
async fn until(cluster: &Cluster, leader: Option<i32>, isr: &[i32], elr: &[i32]) {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let (leader, isr, elr) = (leader.map(BrokerId), ids(isr), Some(ids(elr)));
    let is_so = |it: &PartitionDescription| it.leader == leader && it.isr == isr && it.elr == elr;
    let admin = cluster.admin(3).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let selection = TopicSelection::named([TOPIC]);
        let described = admin.describe_topic_partitions(&selection, Default::default());
        let described = described.await.unwrap().remove(TOPIC).unwrap();
        let partition = described
            .ok()
            .and_then(|topic| topic.partitions.into_iter().next());
        if partition.as_ref().is_some_and(is_so) {
            return;
        }
        let late = Instant::now() > deadline;
        assert!(!late, "{leader:?} {isr:?} {elr:?}: {partition:?}");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// Three brokers and a partition with two replicas, both needed for min ISR.
async fn cluster() -> Cluster {
    let cluster = Cluster::of(3).await;
    let mut topic = NewTopic {
        placement: Placement::Assigned(vec![vec![BrokerId(1), BrokerId(2)]]),
        ..NewTopic::new(TOPIC, 1, 2)
    };
    let both = ("min.insync.replicas".into(), "2".into());
    topic.configs.extend([both]);
    let admin = cluster.admin(3).await;
    let created = admin.create_topics(&[topic], Default::default()).await;
    assert!(created.unwrap()[TOPIC].is_ok());
    until(&cluster, Some(1), &[1, 2], &[]).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanly_stopped_replica_is_eligible() {
    let mut cluster = cluster().await;
    cluster.stop(2).await;
    until(&cluster, Some(1), &[1], &[2]).await;
    cluster.stop(1).await;
    until(&cluster, None, &[], &[1, 2]).await;
    cluster.start(2).await;
    until(&cluster, Some(2), &[2], &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_replica_is_not_eligible() {
    let mut cluster = cluster().await;
    cluster.kill(2).await;
    until(&cluster, Some(1), &[1], &[2]).await;
    cluster.stop(1).await;
    until(&cluster, None, &[], &[1, 2]).await;
    cluster.start(2).await;
    until(&cluster, None, &[], &[1]).await;
    // The running broker was not elected; otherwise the other replica would follow it.
    cluster.start(1).await;
    until(&cluster, Some(1), &[1, 2], &[]).await;
}
