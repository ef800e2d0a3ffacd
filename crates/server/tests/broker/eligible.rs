//! Eligible leader replicas (KIP-966): a former ISR member is electable after a restart if its
//! stored broker epoch shows a clean shutdown.

use std::fs::File;

use klamm_client::{PartitionDescription, ProducerRecord, TopicSelection};
use klamm_protocol::{BrokerId, PartitionIndex};
use klamm_testkit::eventually;

use crate::fixture::clients::{assigned_topic, consume, create_topic, has_isr_size};
use crate::fixture::{CONTROLLER, Cluster};

const TOPIC: &str = "t";

/// Waits until broker 3, which has no replica, reports this leader, ISR and ELR.
async fn wait_for_state(cluster: &Cluster, leader: Option<i32>, isr: &[i32], elr: &[i32]) {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let (leader, isr, elr) = (leader.map(BrokerId), ids(isr), Some(ids(elr)));
    let matches = |it: &PartitionDescription| it.leader == leader && it.isr == isr && it.elr == elr;
    let admin = cluster.admin(3).await;
    eventually(&format!("{leader:?} {isr:?} {elr:?}"), async || {
        let selection = TopicSelection::named([TOPIC]);
        let described = admin.describe_topic_partitions(&selection, Default::default());
        let described = described.await.unwrap().remove(TOPIC).unwrap();
        let partition = described
            .ok()
            .and_then(|topic| topic.partitions.into_iter().next());
        partition
            .as_ref()
            .is_some_and(matches)
            .then_some(())
            .ok_or(partition)
    })
    .await;
}

/// Three brokers and a partition with two replicas, both needed for min ISR.
async fn cluster() -> Cluster {
    let cluster = Cluster::start_dedicated(3).await;
    let mut topic = assigned_topic(TOPIC, &[1, 2]);
    let min_isr = ("min.insync.replicas".into(), "2".into());
    topic.configs.extend([min_isr]);
    create_topic(&cluster.admin(3).await, topic).await;
    wait_for_state(&cluster, Some(1), &[1, 2], &[]).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanly_stopped_elr_member_is_elected_leader() {
    let mut cluster = cluster().await;
    cluster.stop(2).await;
    wait_for_state(&cluster, Some(1), &[1], &[2]).await;
    cluster.stop(1).await;
    wait_for_state(&cluster, None, &[], &[1, 2]).await;
    cluster.start(2).await;
    wait_for_state(&cluster, Some(2), &[2], &[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_replica_is_removed_from_the_elr_and_not_elected() {
    let mut cluster = cluster().await;
    cluster.kill(2).await;
    wait_for_state(&cluster, Some(1), &[1], &[2]).await;
    cluster.stop(1).await;
    wait_for_state(&cluster, None, &[], &[1, 2]).await;
    cluster.start(2).await;
    wait_for_state(&cluster, None, &[], &[1]).await;
    // The running broker was not elected; otherwise the other replica would follow it.
    cluster.start(1).await;
    wait_for_state(&cluster, Some(1), &[1, 2], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_known_leader_that_lost_records_is_not_elected() {
    let mut cluster = Cluster::dedicated();
    cluster.tolerate_slow_brokers();
    cluster.set("broker.session.timeout.ms", "4000");
    cluster.set("broker.heartbeat.interval.ms", "200");
    cluster.set("klamm.unclean.recovery.timeout.ms", "3600000");
    for id in [CONTROLLER, 1, 2] {
        cluster.add(id).await;
    }
    let mut topic = assigned_topic(TOPIC, &[1, 2]);
    let min_isr = ("min.insync.replicas".into(), "2".into());
    topic.configs.extend([min_isr]);
    create_topic(&cluster.admin(1).await, topic).await;
    let (producer, values) = (cluster.producer().await, ["a", "b", "c", "d"]);
    for value in values {
        let record = ProducerRecord::new(TOPIC).value(value);
        producer.send(record).await.unwrap().await.unwrap();
    }
    producer.close().await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let mut observer = cluster.observer().await;
    observer.fetch_until_leader(TOPIC, 0, -1).await;
    let topic = observer.image().topics().by_name(TOPIC).unwrap();
    let last = topic.partition(PartitionIndex(0)).unwrap().last_known_elr()[0].0;
    let segment = cluster.path(last).join(format!("{TOPIC}-0/{:020}.log", 0));
    let segment = File::options().write(true).open(segment).unwrap();
    let half = segment.metadata().unwrap().len() / 2;
    segment.set_len(half).unwrap();

    // The controller may not have probed the brokers before they were killed, and would then apply
    // Kafka's rule. A restarted controller presumes access, as it must after a power failure.
    cluster.kill(CONTROLLER).await;
    cluster.start(CONTROLLER).await;

    // Kafka would elect the last known leader as soon as the other broker has registered.
    let other = 3 - last;
    cluster.start(last).await;
    cluster.start(other).await;
    let online = cluster.wait_for(other, TOPIC, has_isr_size(2)).await;
    assert_eq!(online[0].leader, Some(BrokerId(other)));
    assert_eq!(consume(cluster.client_config(), TOPIC, 0, 4).await, values);
}
