//! Damaged files on one of three voters.

use std::fs;
use std::path::{Path, PathBuf};

use klamm_log::{OsDir, QuorumState, SnapshotId};
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_server::format::InitialQuorum;

use crate::fixture::requests::{call_until, set_config};
use crate::fixture::{Cluster, Role, copy_dir};

const SNAPSHOT_BYTES: &str = "metadata.log.max.record.bytes.between.snapshots";

#[derive(Clone, Copy, Debug)]
enum Damage {
    Emptied,
    Truncated,
    Corrupted,
    Deleted,
}

impl Damage {
    const ALL: [Self; 4] = [
        Self::Emptied,
        Self::Truncated,
        Self::Corrupted,
        Self::Deleted,
    ];

    /// Returns whether the file has changed.
    fn apply(self, file: &Path) -> bool {
        let intact = fs::read(file).unwrap();
        let (mut bytes, middle) = (intact.clone(), intact.len() / 2);
        // A snapshot is read-only.
        fs::remove_file(file).unwrap();
        match self {
            Self::Emptied => bytes.clear(),
            Self::Truncated => bytes.truncate(middle),
            Self::Corrupted if bytes.is_empty() => bytes.extend([0x55; 24]),
            Self::Corrupted => bytes[middle] ^= 2,
            Self::Deleted => return true,
        }
        fs::write(file, &bytes).unwrap();
        bytes != intact
    }
}

/// The files in a directory and its subdirectories, in order.
fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut all: Vec<PathBuf> = paths
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect();
    all.sort();
    all
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

/// A node's snapshots, without the bootstrap snapshot.
fn snapshots(cluster: &Cluster, id: i32) -> Vec<SnapshotId> {
    let files = files(&cluster.path(id));
    let ids = files
        .iter()
        .filter_map(|file| SnapshotId::parse(name(file)));
    ids.filter(|id| *id != SnapshotId::BOOTSTRAP).collect()
}

/// The number of a node's segments that start after its latest snapshot.
fn segments_after_snapshot(cluster: &Cluster, id: i32) -> usize {
    let end = snapshots(cluster, id).last().unwrap().end.0;
    let base = |file: &PathBuf| name(file).strip_suffix(".log")?.parse::<i64>().ok();
    let files = files(&cluster.path(id));
    files
        .iter()
        .filter_map(base)
        .filter(|base| *base > end)
        .count()
}

/// Commits a config, and returns the number of `write.*` configs that node `id` has applied by
/// then.
async fn applied_writes(cluster: &Cluster, id: i32, marker: &str) -> usize {
    cluster
        .call_controllers(&set_config(marker), |response| {
            response.responses[0].error_code == 0
        })
        .await;
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: 4,
            configuration_keys: None,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call_until(&[cluster.controller_address(id)], &request, |response| {
        let mut configs = response.results[0].configs.iter();
        configs.any(|config| *config.name == *marker)
    })
    .await;
    let configs = response.results[0].configs.iter();
    configs
        .filter(|config| config.name.starts_with("write."))
        .count()
}

/// Only voters 1 and 2 have the committed writes, and voter 2 stays down. Voter 1 must therefore
/// recover them from its own files, and replicate them to voter 3.
#[tokio::test(flavor = "multi_thread")]
async fn voter_with_a_corrupt_file_never_starts_without_its_committed_records_and_vote() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.set("controller.quorum.election.timeout.ms", "50");
    cluster.set("metadata.max.idle.interval.ms", "0");
    cluster.set("internal.metadata.log.segment.bytes", "1024");
    cluster.set(SNAPSHOT_BYTES, "1500");
    cluster.start_dynamic(3).await;
    cluster.commit_write().await;
    applied_writes(&cluster, 3, "started").await;
    cluster.kill(3).await;
    while snapshots(&cluster, 1).len() < 2 {
        cluster.commit_write().await;
    }
    cluster.set(SNAPSHOT_BYTES, "1000000");
    cluster.kill(1).await;
    cluster.spawn(1).await;
    while segments_after_snapshot(&cluster, 1) < 2 {
        cluster.commit_write().await;
    }
    let writes = applied_writes(&cluster, 1, "written").await;
    cluster.kill(2).await;
    cluster.kill(1).await;

    // Apache Kafka's storage tool also writes this file.
    let log_dir = cluster.metadata_dir(1);
    let bootstrap = log_dir.join(SnapshotId::BOOTSTRAP.file_name());
    fs::copy(bootstrap, cluster.path(1).join("bootstrap.checkpoint")).unwrap();
    let saved = tempfile::tempdir().unwrap();
    let copies = [1, 3].map(|id| (cluster.path(id), saved.path().join(id.to_string())));
    for (dir, copy) in &copies {
        copy_dir(dir, copy);
    }
    let vote = || {
        let state = QuorumState::read(&*OsDir::open(&log_dir).unwrap()).ok()??;
        Some((state.leader_epoch, state.voted.map(|vote| vote.id)))
    };
    let intact_vote = vote();

    for file in files(&cluster.path(1)) {
        for damage in Damage::ALL {
            for (dir, copy) in &copies {
                fs::remove_dir_all(dir).unwrap();
                copy_dir(copy, dir);
            }
            if !damage.apply(&file) {
                continue;
            }
            let case = format!("{} {damage:?}", name(&file));
            let has_vote = vote() == intact_vote;
            match cluster.try_spawn(1).await {
                Err(error) => {
                    assert!(
                        error.to_string().contains(name(&file)),
                        "{case}: the startup error must name the file: {error}"
                    );
                }
                Ok(node) => {
                    assert!(
                        has_vote,
                        "{case}: the voter started although it lost its persisted vote"
                    );
                    cluster.nodes.insert(1, node);
                    cluster.spawn(3).await;
                    for id in [1, 3] {
                        let applied = applied_writes(&cluster, id, "recovered").await;
                        assert_eq!(
                            applied, writes,
                            "{case}: node {id} must have applied every committed write"
                        );
                    }
                    cluster.kill(3).await;
                    cluster.kill(1).await;
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_without_its_metadata_log_directory_refuses_to_start() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.start_dynamic(3).await;
    cluster.commit_write().await;
    cluster.kill(1).await;
    let dir = cluster.metadata_dir(1);
    fs::remove_dir_all(&dir).unwrap();
    for case in ["missing", "empty"] {
        let error = cluster.try_spawn(1).await.expect_err(case).to_string();
        assert!(
            error.contains("__cluster_metadata-0"),
            "{case}: the startup error must name the metadata log directory: {error}"
        );
        fs::create_dir_all(&dir).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_leader_replaces_its_corrupt_snapshot_when_a_follower_fetches_it() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.set(SNAPSHOT_BYTES, "1");
    cluster.set("metadata.max.retention.bytes", "0");
    cluster.start_static(3).await;
    cluster.kill(3).await;
    let has_start = |cluster: &Cluster, id| {
        cluster
            .metadata_dir(id)
            .join(format!("{:020}.log", 0))
            .exists()
    };
    while has_start(&cluster, 1) || has_start(&cluster, 2) {
        cluster.commit_write().await;
    }
    // From now on, only the damage causes a snapshot.
    cluster.set(SNAPSHOT_BYTES, "100000000");
    for id in [1, 2] {
        cluster.kill(id).await;
        cluster.spawn(id).await;
    }
    let writes = applied_writes(&cluster, 1, "written").await;
    for id in [1, 2] {
        let latest = snapshots(&cluster, id).last().unwrap().file_name();
        Damage::Corrupted.apply(&cluster.metadata_dir(id).join(latest));
    }
    fs::remove_dir_all(cluster.path(3)).unwrap();
    cluster.format_with(3, InitialQuorum::Unsaid);
    cluster.spawn(3).await;
    assert_eq!(applied_writes(&cluster, 3, "replaced").await, writes);
}
