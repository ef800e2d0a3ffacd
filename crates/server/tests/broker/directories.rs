//! Log directory failures, including that of the last directory.

use std::path::Path;
use std::time::Duration;

use klamm_client::{NewTopic, PartitionDescription, Placement, TopicSelection};
use klamm_config::Properties;
use klamm_log::{MetaProperties, OsDir};
use klamm_net::{Connection, ConnectionOptions, TcpConnector};
use klamm_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use klamm_protocol::{BrokerId, ErrorCode, Uuid};
use klamm_server::format;
use klamm_server::settings::BrokerSettings;
use tokio::time::Instant;

use crate::cluster::{COMBINED, Cluster, PATIENCE, WITHOUT};
use crate::versions::{ask, connect};

const PARTITIONS: usize = 6;

/// How many partitions of the topic have a log in a directory.
fn logs_in(dir: &Path) -> usize {
    let entries = std::fs::read_dir(dir).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("spread-")).count()
}

/// Waits until the given number of partitions have a leader.
async fn led(cluster: &Cluster, topic: &str, wanted: usize) -> Vec<PartitionDescription> {
    let admin = cluster.admin(1).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let selection = TopicSelection::named([topic]);
        let described = admin.describe_topics(&selection, Default::default()).await;
        let (_, described) = described.unwrap().into_iter().next().unwrap();
        let partitions = described.map(|topic| topic.partitions).unwrap_or_default();
        let count = partitions.iter().filter(|p| p.leader.is_some()).count();
        if count == wanted {
            return partitions;
        }
        assert!(
            Instant::now() < deadline,
            "{count} of {wanted} are led: {partitions:?}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits for all directory assignments. A directory ID appears in the metadata log once for the
/// broker and once per replica.
async fn assigned(cluster: &Cluster, dirs: &[&Path]) {
    let log = cluster
        .path(100)
        .join("__cluster_metadata-0/00000000000000000000.log");
    for dir in dirs {
        let meta = std::fs::read_to_string(dir.join("meta.properties")).unwrap();
        let mut lines = meta.lines();
        let id = lines
            .find_map(|line| line.strip_prefix("directory.id="))
            .unwrap();
        let id: Uuid = id.parse().unwrap();
        let deadline = Instant::now() + PATIENCE;
        loop {
            let bytes = std::fs::read(&log).unwrap();
            let windows = bytes.windows(16).filter(|bytes| *bytes == id.as_bytes());
            if windows.count() > logs_in(dir) {
                break;
            }
            assert!(
                Instant::now() < deadline,
                "replicas in {} are not assigned",
                dir.display()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// The log directories that a broker reports, with their errors.
async fn described(cluster: &Cluster) -> Vec<(String, ErrorCode)> {
    let (connector, options) = (TcpConnector::default(), ConnectionOptions::default());
    let deadline = Instant::now() + PATIENCE;
    let server = cluster.address(1);
    let opened = Connection::open(&connector, &server, options, deadline).await;
    let request = DescribeLogDirsRequest {
        topics: None,
        ..DescribeLogDirsRequest::default()
    };
    let answer = opened.unwrap();
    let answer = answer.call(4, &request, deadline, |_| Duration::ZERO).await;
    let results = answer.unwrap().results;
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
    let response = ask(&connect(cluster, 1).await, 2, &request).await;
    let results = response.results[0].partitions.iter();
    results.filter(|it| it.error_code == error.0).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_cannot_be_opened_is_offline() {
    let mut cluster = Cluster::with_features(&WITHOUT).await;
    let (first, second) = (cluster.path(1), cluster.path(2));
    let dirs = format!("{},{}", first.display(), second.display());
    cluster.set("log.dirs", &dirs);
    cluster.add(1).await;
    let topic = NewTopic::new("spread", PARTITIONS as i32, 1);
    let created = cluster
        .admin(1)
        .await
        .create_topics(&[topic], Default::default())
        .await;
    assert!(
        created
            .unwrap()
            .into_values()
            .all(|outcome| outcome.is_ok())
    );
    led(&cluster, "spread", PARTITIONS).await;
    assigned(&cluster, &[&first, &second]).await;
    let in_first = logs_in(&first);
    assert_eq!(in_first + logs_in(&second), PARTITIONS);
    assert!(
        (1..PARTITIONS).contains(&in_first),
        "{in_first} in the first"
    );
    assert_eq!(alter_all(&cluster, &first, ErrorCode::NONE).await, in_first);
    let refused = ErrorCode::INVALID_REPLICA_ASSIGNMENT;
    assert_eq!(alter_all(&cluster, &second, refused).await, in_first);
    cluster.stop(1).await;

    // Simulate a missing disk.
    let aside = cluster.path(3);
    std::fs::rename(&second, &aside).unwrap();
    std::fs::write(&second, "").unwrap();
    cluster.start(1).await;
    led(&cluster, "spread", in_first).await;
    let name = |path: &Path| path.display().to_string();
    let expected = [
        (name(&first), ErrorCode::NONE),
        (name(&second), ErrorCode::KAFKA_STORAGE_ERROR),
    ];
    assert_eq!(described(&cluster).await, expected);
    let offline = ErrorCode::KAFKA_STORAGE_ERROR;
    assert_eq!(alter_all(&cluster, &second, offline).await, PARTITIONS);
    cluster.create(1, "more", &[1]).await;
    led(&cluster, "more", 1).await;
    cluster.stop(1).await;

    std::fs::remove_file(&second).unwrap();
    std::fs::rename(&aside, &second).unwrap();
    cluster.start(1).await;
    led(&cluster, "spread", PARTITIONS).await;
    assert!(
        described(&cluster)
            .await
            .iter()
            .all(|(_, code)| *code == ErrorCode::NONE)
    );
}

/// Removes a broker's directory, so that creating a log fails.
async fn lose(cluster: &Cluster, id: i32) {
    let dir = cluster.path(id);
    std::fs::rename(&dir, cluster.path(9)).unwrap();
    std::fs::write(&dir, "").unwrap();
    let topic = NewTopic {
        placement: Placement::Assigned(vec![vec![BrokerId(id)]]),
        ..NewTopic::new("new", 1, 1)
    };
    let admin = cluster.admin(2).await;
    // The broker may exit before it responds.
    let _ = admin.create_topics(&[topic], Default::default()).await;
}

/// Checks the error of a broker that lost its only directory.
fn is_told(said: &str, dir: &Path) {
    let dir = dir.display();
    let expected = format!(
        "all log directories have failed; free disk space or repair the disk, then restart the \
         broker\n{dir}: cannot "
    );
    assert!(said.starts_with(&expected), "{said}");
}

/// A broker that loses its last directory notifies the controller before exiting, so failover does
/// not wait for the 15-minute timeout.
#[tokio::test(flavor = "multi_thread")]
async fn last_directory_failure_stops_the_broker_and_moves_leaders() {
    let mut cluster = Cluster::of(0).await;
    cluster.stop_controller().await;
    cluster.set("broker.session.timeout.ms", "900000");
    cluster.set("klamm.broker.connection.loss.grace.ms", "900000");
    cluster.start_controller().await;
    cluster.add(1).await;
    cluster.add(2).await;
    cluster.create(1, "t", &[1, 2]).await;
    let whole = |p: &PartitionDescription| p.isr.len() == 2;
    cluster.until(2, "t", "both are in sync", whole).await;
    lose(&cluster, 1).await;
    is_told(&cluster.ends(1).await, &cluster.path(1));
    let moved = |p: &PartitionDescription| p.leader == Some(BrokerId(2));
    cluster.until(2, "t", "the other leads", moved).await;
}

/// The controller stops together with the broker.
#[tokio::test(flavor = "multi_thread")]
async fn last_directory_failure_stops_a_combined_node() {
    let mut cluster = Cluster::combined(2).await;
    lose(&cluster, COMBINED).await;
    is_told(&cluster.ends(COMBINED).await, &cluster.path(COMBINED));
}

/// Directories formatted before Kafka 3.7 have no `directory.id`.
#[tokio::test(flavor = "multi_thread")]
async fn missing_directory_id_is_added_once_at_startup() {
    let mut cluster = Cluster::with_features(&WITHOUT).await;
    cluster.prepare(1);
    let dir = OsDir::open(&cluster.path(1)).unwrap();
    let read = || MetaProperties::read(&*dir).unwrap().unwrap();
    let old = MetaProperties {
        directory_id: None,
        ..read()
    };
    old.write(&*dir).unwrap();

    // `klamm info` reports no problem and changes nothing.
    let file = Properties::parse("server.properties", &cluster.broker_file(1)).unwrap();
    let node = BrokerSettings::read(&file).unwrap().0.node;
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
