//! Rolls beside the gaps of broker 2, which is the preferred leader of `t-0`.

use super::*;

const ROLL: &str = "roll --plan @p --restart @hook --settle 0s";
const UNRESTORED: &str = "1 of its partitions (t-0)";

/// Broker 3 is a complete follower of both partitions.
async fn with_complete_successor(command: &'static str) -> Case {
    let case = Case::new(command, true).await;
    case.set_retention(7).await;
    case.f.reassign(0, &[2, 1, 3]).await;
    case.f.reassign(1, &[1, 2, 3]).await;
    case
}

async fn leaders(case: &Case) -> Vec<Option<i32>> {
    let partitions = case.f.partitions().await.into_iter();
    partitions.map(|it| it.leader.map(|id| id.0)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_finishes_beside_a_gap_and_restores_its_partition_later() {
    let mut case = Case::with_brokers(4, ROLL, true).await;
    case.set_retention(7).await;
    case.f.reassign(1, &[1, 2, 3]).await;

    // Broker 3 leads `t-0`. If broker 1 had a replica, its drain would put the incomplete one last.
    case.f.reassign(0, &[3, 2, 4]).await;
    case.f.reassign(0, &[2, 3, 4]).await;

    let ended = case.keep("", 1, UNRESTORED).await;
    assert!(ended.stdout.contains("4 of 4 nodes restarted"), "{ended}");
    assert!(ended.stderr.contains("kafka-delete-records.sh"), "{ended}");

    let partitions = case.f.partitions().await;
    assert_ne!(partitions[0].replicas[0], BrokerId(2));
    assert_eq!(partitions[1].replicas, ids(&[1, 3, 2]));
    let other = usable_cluster(&case.f.admin).await;
    assert_eq!(
        other.partition("other", 0).unwrap().leader,
        Some(BrokerId(2))
    );

    case.keep("", 1, UNRESTORED).await;
    case.recopy().await;
    case.keep("", 0, "4 of them by an earlier run").await;
    assert_eq!(leaders(&case).await, [Some(2), Some(1)]);
    assert_eq!(case.f.partitions().await[0].replicas, ids(&[2, 3, 4]));
}

#[tokio::test(flavor = "multi_thread")]
async fn second_half_only_warns_of_a_gap() {
    let mut case = with_complete_successor("roll --plan @p --settle 0s").await;
    for id in [2, 1] {
        case.keep(&format!("--before {id}"), 0, "").await;
        case.f.stop_node(BrokerId(id)).await;
        case.f.start_node(BrokerId(id)).await;
        case.keep(&format!("--after {id}"), 0, UNRESTORED).await;
    }

    case.recopy().await;
    case.command = "restore @p";
    case.keep("", 0, "").await;
    assert_eq!(leaders(&case).await, [Some(2), Some(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn force_covers_no_gap_of_a_restart_that_an_earlier_run_has_begun() {
    let mut case = with_complete_successor("roll 2 --plan @p --restart @hook --settle 0s").await;
    case.keep("--verify false", 1, "").await;

    let ended = case.keep(FORCE, 1, UNRESTORED).await;
    assert!(ended.stderr.contains(FORCE), "{ended}");
    case.run(FORCE, 0, "electing broker 2 deletes records")
        .await;
    assert_eq!(leaders(&case).await[0], Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_deletion_includes_the_gaps_of_later_nodes() {
    let mut case = Case::new(ROLL, true).await;

    // Broker 2 is also the only follower of a partition that broker 3 leads.
    case.f.create("u", &[&[3, 2]]).await;
    let config = case.f.config.clone();
    let producer = Producer::connect(config, Default::default()).await.unwrap();
    let timestamp = jiff::Timestamp::now().as_millisecond() - 2 * DAY_MS;
    let record = ProducerRecord::new("u").value("x").timestamp(timestamp);
    producer.send(record).await.unwrap().await.unwrap();
    eventually("the deletion", async || {
        case.offset_in("u", 2, 0, LogStart).await == Some(1)
    })
    .await;
    case.set_retention(7).await;

    let stopped = case.keep("", 1, "(t-0, t-1, u-0)").await;
    let mut lines = stopped.stderr.lines();
    let document = lines.find_map(|line| line.trim().strip_prefix("echo '"));
    let document = document.unwrap().split_once('\'').unwrap().0;
    let document: serde_json::Value = document.parse().unwrap();
    let entries = document["partitions"].as_array().unwrap().iter();
    let topics: Vec<_> = entries.map(|entry| entry["topic"].clone()).collect();
    assert_eq!(topics, ["t", "t", "u"], "{stopped}");
}
