//! Log directory failures, including that of the last directory.

use std::path::Path;

use klamm_client::{BrokerId, NewTopic, TopicPartition, TopicSelection};
use klamm_log::{MetaProperties, OsDir};
use klamm_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_server::format;
use klamm_testkit::eventually;

use crate::fixture::clients::{assigned_topic, create_topic, has_isr_size, has_leader};
use crate::fixture::{COMBINED, CONTROLLER, Cluster, file_names};

const PARTITIONS: usize = 6;

/// Counts the topic's logs in a directory.
fn logs_in(dir: &Path) -> usize {
    let names = file_names(dir).into_iter();
    names.filter(|name| name.starts_with("spread-")).count()
}

/// Waits until the given number of partitions have a leader.
async fn wait_for_leaders(cluster: &Cluster, topic: &str, expected: usize) {
    let (admin, selection) = (cluster.admin(1).await, TopicSelection::named([topic]));
    eventually(&format!("{expected} leaders of {topic}"), async || {
        let described = admin.describe_topics(&selection, Default::default()).await;
        let described = described.unwrap().remove(topic).unwrap();
        let partitions = described.map(|topic| topic.partitions).unwrap_or_default();
        let count = partitions.iter().filter(|it| it.leader.is_some()).count();
        (count == expected).then_some(()).ok_or(partitions)
    })
    .await;
}

/// Waits for all directory assignments. A directory ID appears in the metadata log once for the
/// broker and once per replica.
async fn wait_for_assignments(cluster: &Cluster, dirs: &[&Path]) {
    let log = cluster
        .metadata_dir(CONTROLLER)
        .join("00000000000000000000.log");
    for dir in dirs {
        let meta = std::fs::read_to_string(dir.join("meta.properties")).unwrap();
        let mut lines = meta.lines();
        let id = lines
            .find_map(|line| line.strip_prefix("directory.id="))
            .unwrap();
        let id: Uuid = id.parse().unwrap();
        eventually(
            &format!("the assignments to {}", dir.display()),
            async || {
                let bytes = std::fs::read(&log).unwrap();
                let windows = bytes.windows(16).filter(|bytes| *bytes == id.as_bytes());
                windows.count() > logs_in(dir)
            },
        )
        .await;
    }
}

/// The log directories that a broker reports, with their errors.
async fn log_dirs(cluster: &Cluster) -> Vec<(String, ErrorCode)> {
    let request = DescribeLogDirsRequest {
        topics: None,
        ..DescribeLogDirsRequest::default()
    };
    let results = cluster
        .connect(1)
        .await
        .call_version(4, &request)
        .await
        .results;
    let rows = results
        .iter()
        .map(|dir| (dir.log_dir.to_string(), ErrorCode(dir.error_code)));
    rows.collect()
}

/// Requests that all replicas be in `dir`, and counts those that get `error`.
async fn alter_all(cluster: &Cluster, dir: &Path, error: ErrorCode) -> usize {
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: dir.to_str().unwrap().into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: "spread".into(),
                partitions: (0..).take(PARTITIONS).collect(),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = cluster.connect(1).await.call_version(2, &request).await;
    let results = response.results[0].partitions.iter();
    results.filter(|it| it.error_code == error.0).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_replica_is_created_in_its_announced_directory() {
    let mut cluster = Cluster::start_dedicated(0).await;
    let (first, second) = (cluster.path(11), cluster.path(12));
    cluster.add(2).await;
    let admin = cluster.admin(2).await;
    create_topic(&admin, NewTopic::new("spread", PARTITIONS as i32, 1)).await;

    cluster.set(
        "log.dirs",
        &format!("{},{}", first.display(), second.display()),
    );
    cluster.add(1).await;
    wait_for_leaders(&cluster, "spread", PARTITIONS).await;
    let absent = ErrorCode::REPLICA_NOT_AVAILABLE;
    assert_eq!(alter_all(&cluster, &second, absent).await, PARTITIONS);

    let targets = (0..)
        .take(PARTITIONS)
        .map(|index| {
            (
                TopicPartition::new("spread", index),
                Some(vec![BrokerId(2), BrokerId(1)]),
            )
        })
        .collect();
    admin
        .alter_partition_reassignments(&targets, Default::default())
        .await
        .unwrap();
    eventually("the new replicas", async || {
        logs_in(&first) + logs_in(&second) == PARTITIONS
    })
    .await;
    assert_eq!(logs_in(&second), PARTITIONS);
}

#[tokio::test(flavor = "multi_thread")]
async fn log_directory_that_cannot_be_opened_is_marked_offline() {
    let mut cluster = Cluster::start_dedicated(0).await;
    let (first, second) = (cluster.path(1), cluster.path(2));
    let dirs = format!("{},{}", first.display(), second.display());
    cluster.set("log.dirs", &dirs);
    cluster.add(1).await;
    let topic = NewTopic::new("spread", PARTITIONS as i32, 1);
    create_topic(&cluster.admin(1).await, topic).await;
    wait_for_leaders(&cluster, "spread", PARTITIONS).await;
    wait_for_assignments(&cluster, &[&first, &second]).await;
    let in_first = logs_in(&first);
    assert_eq!(in_first + logs_in(&second), PARTITIONS);
    assert!(
        (1..PARTITIONS).contains(&in_first),
        "replicas should span both log directories, but the first has {in_first}"
    );
    assert_eq!(alter_all(&cluster, &first, ErrorCode::NONE).await, in_first);
    let rejected = ErrorCode::INVALID_REPLICA_ASSIGNMENT;
    assert_eq!(alter_all(&cluster, &second, rejected).await, in_first);
    cluster.stop(1).await;

    // Simulate a missing disk.
    let moved = cluster.path(3);
    std::fs::rename(&second, &moved).unwrap();
    std::fs::write(&second, "").unwrap();
    cluster.start(1).await;
    wait_for_leaders(&cluster, "spread", in_first).await;
    let name = |path: &Path| path.display().to_string();
    let expected = [
        (name(&first), ErrorCode::NONE),
        (name(&second), ErrorCode::KAFKA_STORAGE_ERROR),
    ];
    assert_eq!(log_dirs(&cluster).await, expected);
    let offline = ErrorCode::KAFKA_STORAGE_ERROR;
    assert_eq!(alter_all(&cluster, &second, offline).await, PARTITIONS);
    cluster.create(1, "more", &[1]).await;
    wait_for_leaders(&cluster, "more", 1).await;
    cluster.stop(1).await;

    std::fs::remove_file(&second).unwrap();
    std::fs::rename(&moved, &second).unwrap();
    cluster.start(1).await;
    wait_for_leaders(&cluster, "spread", PARTITIONS).await;
    assert!(
        log_dirs(&cluster)
            .await
            .iter()
            .all(|(_, code)| *code == ErrorCode::NONE)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_with_a_replaced_disk_leads_all_its_unreplicated_partitions() {
    let mut cluster = Cluster::start_dedicated(1).await;
    create_topic(&cluster.admin(1).await, NewTopic::new("t", 20, 1)).await;
    wait_for_leaders(&cluster, "t", 20).await;

    // Each start is a race between the last directory assignments and the unfencing.
    for _ in 0..5 {
        cluster.stop(1).await;
        std::fs::remove_dir_all(cluster.path(1)).unwrap();
        cluster.add(1).await;
        wait_for_leaders(&cluster, "t", 20).await;
    }
}

/// Removes a broker's directory, so that creating a log fails.
async fn fail_directory(cluster: &Cluster, id: i32) {
    let dir = cluster.path(id);
    std::fs::rename(&dir, cluster.path(9)).unwrap();
    std::fs::write(&dir, "").unwrap();
    let topic = assigned_topic("new", &[id]);
    let admin = cluster.admin(2).await;
    // The broker may exit before it responds.
    let _ = admin.create_topics(&[topic], Default::default()).await;
}

/// Checks the error of a broker that lost its only directory.
fn assert_directory_error(error: &str, dir: &Path) {
    let dir = dir.display();
    let expected = format!(
        "all log directories have failed; free disk space or repair the disk, then restart the \
         broker\n{dir}: cannot "
    );
    assert!(
        error.starts_with(&expected),
        "the error must report that all log directories have failed: {error}"
    );
}

/// A broker that loses its last directory notifies the controller before exiting, so failover does
/// not wait for the 15-minute timeout.
#[tokio::test(flavor = "multi_thread")]
async fn failure_of_the_last_log_directory_stops_the_broker_and_moves_its_leaderships() {
    let mut cluster = Cluster::dedicated();
    cluster.set("broker.session.timeout.ms", "900000");
    cluster.set("klamm.broker.connection.loss.grace.ms", "900000");
    cluster.add(CONTROLLER).await;
    cluster.add(1).await;
    cluster.add(2).await;
    cluster.create(1, "t", &[1, 2]).await;
    cluster.wait_for(2, "t", has_isr_size(2)).await;
    fail_directory(&cluster, 1).await;
    assert_directory_error(&cluster.failure(1).await, &cluster.path(1));
    cluster.wait_for(2, "t", has_leader(2)).await;
}

/// The controller stops together with the broker.
#[tokio::test(flavor = "multi_thread")]
async fn failure_of_the_last_log_directory_stops_a_combined_node() {
    let mut cluster = Cluster::start_combined(2).await;
    fail_directory(&cluster, COMBINED).await;
    assert_directory_error(&cluster.failure(COMBINED).await, &cluster.path(COMBINED));
}

/// Directories formatted before Kafka 3.7 have no `directory.id`.
#[tokio::test(flavor = "multi_thread")]
async fn broker_adds_a_missing_directory_id_to_meta_properties_at_startup() {
    let mut cluster = Cluster::start_dedicated(0).await;
    cluster.format(1);
    let dir = OsDir::open(&cluster.path(1)).unwrap();
    let read = || MetaProperties::read(&*dir).unwrap().unwrap();
    let old = MetaProperties {
        directory_id: None,
        ..read()
    };
    old.write(&*dir).unwrap();

    // `klamm info` reports no problem and changes nothing.
    let node = cluster.settings(1).node().clone();
    assert_eq!(format::problems(&node, &format::inspect(&node)), [""; 0]);
    assert_eq!(read(), old);

    cluster.start(1).await;
    let directory_id = read().directory_id;
    assert!(directory_id.is_some());
    cluster.stop(1).await;
    cluster.start(1).await;
    assert_eq!(
        read(),
        MetaProperties {
            directory_id,
            ..old
        }
    );
}
