use klamm_client::{
    Admin, DescribeClusterOptions, DescribeTopicsOptions, ElectLeadersError, ElectLeadersOptions,
    ElectionScope, ElectionType, NewPartitions, NewTopic, TopicPartition, TopicSelection,
};
use klamm_protocol::BrokerId;
use klamm_testkit::eventually;

use crate::fixture::clients::{create_topic, has_isr_size, has_leader};
use crate::fixture::{CONTROLLER, Cluster};

async fn elect_preferred(admin: &Admin, topic: &str) -> Result<(), ElectLeadersError> {
    let partition = TopicPartition::new(topic, 0);
    let elected = admin.elect_leaders(
        ElectionType::Preferred,
        ElectionScope::Partitions(vec![partition.clone()]),
        ElectLeadersOptions::default(),
    );
    elected.partition(&partition).await
}

async fn brokers(admin: &Admin) -> Vec<i32> {
    let options = DescribeClusterOptions::default();
    let described = admin.describe_cluster(options).await;
    let brokers = described.unwrap().brokers;
    brokers.iter().map(|broker| broker.id.0).collect()
}

/// Every broker serves full metadata and forwards admin requests to the controller.
#[tokio::test(flavor = "multi_thread")]
async fn every_broker_serves_describe_cluster_create_topics_and_elect_leaders() {
    let mut cluster = Cluster::start_dedicated(3).await;
    for id in 1..=3 {
        let admin = cluster.admin(id).await;
        // The last registration may not have propagated yet.
        eventually("all brokers", async || brokers(&admin).await == [1, 2, 3]).await;
        cluster.create(id, &format!("by-{id}"), &[1, 2, 3]).await;
    }
    for id in 1..=3 {
        cluster.wait_for(id, "by-1", has_isr_size(3)).await;
    }
    // No election is needed while the preferred replica is the leader.
    let second = cluster.admin(2).await;
    let error = elect_preferred(&second, "by-1").await.unwrap_err();
    assert!(
        error.is_election_not_needed(),
        "expected ELECTION_NOT_NEEDED, got: {error}"
    );
    cluster.kill(1).await;
    cluster.wait_for(3, "by-1", has_leader(2)).await;
    let partition = cluster.partition(3, "by-1").await.unwrap();
    assert_eq!(partition.offline, [BrokerId(1)]);
    cluster.start(1).await;
    for topic in ["by-1", "by-2", "by-3"] {
        cluster.wait_for(3, topic, has_isr_size(3)).await;
    }
    for id in 1..=3 {
        let admin = cluster.admin(id).await;
        let topic = format!("by-{id}");
        elect_preferred(&admin, &topic).await.unwrap();
        cluster.wait_for(id, &topic, has_leader(1)).await;
    }
}

/// Some clients look up a topic right after creating it, and treat an unknown topic as deleted.
#[tokio::test(flavor = "multi_thread")]
async fn topic_changes_are_visible_in_a_brokers_metadata_as_soon_as_it_acknowledges_them() {
    let cluster = Cluster::start_dedicated(1).await;
    let admin = cluster.admin(1).await;
    for n in 0..20 {
        let topic = format!("topic-{n}");
        let selection = TopicSelection::named([topic.as_str()]);
        let described = async || {
            let options = DescribeTopicsOptions::default();
            let described = admin.describe_topics(&selection, options).await;
            described.unwrap().remove(&*topic)
        };
        let partitions = async || {
            let described = described().await.unwrap();
            described.map(|topic| topic.partitions.len())
        };
        create_topic(&admin, NewTopic::new(topic.as_str(), 1, 1)).await;
        assert_eq!(partitions().await.unwrap(), 1);
        let more = NewPartitions {
            total: 3,
            assignments: None,
        };
        let request = [(topic.as_str().into(), more)].into();
        let added = admin.create_partitions(&request, Default::default()).await;
        assert!(added.unwrap().into_values().all(|added| added.is_ok()));
        assert_eq!(partitions().await.unwrap(), 3);
        let deleted = admin
            .delete_topics(&[topic.as_str().into()], Default::default())
            .await;
        assert!(
            deleted
                .unwrap()
                .into_values()
                .all(|deleted| deleted.is_ok())
        );
        assert!(partitions().await.is_err());
    }
}

/// Changes propagate to all brokers, which tolerate a controller outage.
#[tokio::test(flavor = "multi_thread")]
async fn brokers_serve_cached_metadata_while_the_controller_restarts() {
    let mut cluster = Cluster::start_dedicated(2).await;
    cluster.create(1, "before", &[1, 2]).await;
    cluster.wait_for(2, "before", has_leader(1)).await;
    cluster.stop(CONTROLLER).await;
    // Cached metadata is still served.
    assert!(cluster.partition(2, "before").await.is_some());
    cluster.start(CONTROLLER).await;
    cluster.create(2, "after", &[2, 1]).await;
    for id in [1, 2] {
        cluster.wait_for(id, "after", has_leader(2)).await;
    }
}

/// A broker that joins after the log prefix was deleted fetches a snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn new_broker_fetches_a_snapshot_if_the_start_of_the_metadata_log_was_deleted() {
    let mut cluster = Cluster::dedicated();
    cluster.set("metadata.log.max.record.bytes.between.snapshots", "1");
    cluster.set("metadata.max.retention.bytes", "1");
    cluster.set("internal.metadata.log.segment.bytes", "1024");
    cluster.add(CONTROLLER).await;
    cluster.add(1).await;
    for n in 0..20 {
        cluster.create(1, &format!("topic-{n}"), &[1]).await;
    }
    let first = cluster
        .metadata_dir(CONTROLLER)
        .join("00000000000000000000.log");
    eventually("the first segment's deletion", async || !first.exists()).await;
    cluster.add(2).await;
    let admin = cluster.admin(2).await;
    let options = DescribeTopicsOptions::default();
    let described = admin.describe_topics(&TopicSelection::All, options).await;
    let described = described.unwrap();
    assert_eq!(described.len(), 20);
    assert!(described.contains_key("topic-0"));
    // The broker resumes from the snapshot after a restart.
    cluster.kill(2).await;
    cluster.create(1, "meanwhile", &[1]).await;
    cluster.start(2).await;
    cluster.wait_for(2, "meanwhile", has_leader(1)).await;
}
