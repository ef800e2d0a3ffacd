//! Damaged files on one of three voters.

use std::fs;
use std::path::{Path, PathBuf};

use klamm_log::{OsDir, QuorumState, SnapshotId};
use klamm_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_server::ServerNode;
use klamm_server::format::InitialQuorum;

use crate::quorum::fixture::{Quorum, set_config};
use crate::released::copy_tree;

const LOG_DIR: &str = "__cluster_metadata-0";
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
    let mut found: Vec<PathBuf> = paths
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect();
    found.sort();
    found
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

/// A node's snapshots, without the bootstrap snapshot.
fn snapshots(quorum: &Quorum, id: i32) -> Vec<SnapshotId> {
    let files = files(&quorum.path(id));
    let ids = files
        .iter()
        .filter_map(|file| SnapshotId::parse(name(file)));
    ids.filter(|id| *id != SnapshotId::BOOTSTRAP).collect()
}

/// The number of a node's segments that start after its latest snapshot.
fn segments_after_snapshot(quorum: &Quorum, id: i32) -> usize {
    let end = snapshots(quorum, id).last().unwrap().end.0;
    let base = |file: &PathBuf| name(file).strip_suffix(".log")?.parse::<i64>().ok();
    let files = files(&quorum.path(id));
    files
        .iter()
        .filter_map(base)
        .filter(|base| *base > end)
        .count()
}

/// Commits a config, and returns the number of `write.*` configs that node `id` has applied by
/// then.
async fn applied_writes(quorum: &mut Quorum, id: i32, marker: &str) -> usize {
    quorum
        .until(&set_config(marker), |response| {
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
    // Poll only that node.
    let mut others = std::mem::take(&mut quorum.nodes);
    quorum.nodes.extend(others.remove_entry(&id));
    let response = quorum
        .until(&request, |response| {
            response.results[0]
                .configs
                .iter()
                .any(|config| *config.name == *marker)
        })
        .await;
    quorum.nodes.append(&mut others);
    let configs = response.results[0].configs.iter();
    configs
        .filter(|config| config.name.starts_with("write."))
        .count()
}

/// Only voters 1 and 2 have the committed writes, and voter 2 stays down. Voter 1 must therefore
/// recover them from its own files, and replicate them to voter 3.
#[tokio::test(flavor = "multi_thread")]
async fn voter_with_a_damaged_file_recovers_or_names_the_file() {
    let mut quorum = Quorum::new(3);
    quorum.set("controller.quorum.election.timeout.ms", "50");
    quorum.set("metadata.max.idle.interval.ms", "0");
    quorum.set("internal.metadata.log.segment.bytes", "1024");
    quorum.set(SNAPSHOT_BYTES, "1500");
    quorum.start_dynamic(3).await;
    quorum.write().await;
    applied_writes(&mut quorum, 3, "started").await;
    quorum.kill(3).await;
    while snapshots(&quorum, 1).len() < 2 {
        quorum.write().await;
    }
    quorum.set(SNAPSHOT_BYTES, "1000000");
    quorum.kill(1).await;
    quorum.start(1).await;
    while segments_after_snapshot(&quorum, 1) < 2 {
        quorum.write().await;
    }
    let writes = applied_writes(&mut quorum, 1, "written").await;
    quorum.kill(2).await;
    quorum.kill(1).await;

    // Apache Kafka's storage tool also writes this file.
    let log_dir = quorum.path(1).join(LOG_DIR);
    let bootstrap = log_dir.join(SnapshotId::BOOTSTRAP.file_name());
    fs::copy(bootstrap, quorum.path(1).join("bootstrap.checkpoint")).unwrap();
    let saved = tempfile::tempdir().unwrap();
    let copies = [1, 3].map(|id| (quorum.path(id), saved.path().join(id.to_string())));
    for (dir, copy) in &copies {
        copy_tree(dir, copy);
    }
    let vote = || {
        let state = QuorumState::read(&*OsDir::open(&log_dir).unwrap()).ok()??;
        Some((state.leader_epoch, state.voted.map(|vote| vote.id)))
    };
    let intact_vote = vote();

    for file in files(&quorum.path(1)) {
        for damage in Damage::ALL {
            for (dir, copy) in &copies {
                fs::remove_dir_all(dir).unwrap();
                copy_tree(copy, dir);
            }
            if !damage.apply(&file) {
                continue;
            }
            let case = format!("{} {damage:?}", name(&file));
            let has_vote = vote() == intact_vote;
            match ServerNode::start(quorum.settings(1)).await {
                Err(error) => {
                    assert!(error.to_string().contains(name(&file)), "{case}: {error}");
                }
                Ok(node) => {
                    assert!(has_vote, "{case}: the voter has forgotten its vote");
                    quorum.nodes.insert(1, node);
                    quorum.start(3).await;
                    for id in [1, 3] {
                        let applied = applied_writes(&mut quorum, id, "recovered").await;
                        assert_eq!(applied, writes, "{case}: node {id}");
                    }
                    quorum.kill(3).await;
                    quorum.kill(1).await;
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_replaces_a_damaged_snapshot_that_a_voter_fetches() {
    let mut quorum = Quorum::new(3);
    quorum.set(SNAPSHOT_BYTES, "1");
    quorum.set("metadata.max.retention.bytes", "0");
    quorum.start_static(3).await;
    quorum.kill(3).await;
    let has_start = |quorum: &Quorum, id| {
        quorum
            .path(id)
            .join(LOG_DIR)
            .join(format!("{:020}.log", 0))
            .exists()
    };
    while has_start(&quorum, 1) || has_start(&quorum, 2) {
        quorum.write().await;
    }
    // From now on, only the damage causes a snapshot.
    quorum.set(SNAPSHOT_BYTES, "100000000");
    for id in [1, 2] {
        quorum.kill(id).await;
        quorum.start(id).await;
    }
    let writes = applied_writes(&mut quorum, 1, "written").await;
    for id in [1, 2] {
        let latest = snapshots(&quorum, id).last().unwrap().file_name();
        Damage::Corrupted.apply(&quorum.path(id).join(LOG_DIR).join(latest));
    }
    fs::remove_dir_all(quorum.path(3)).unwrap();
    quorum.format(3, InitialQuorum::Unsaid);
    quorum.start(3).await;
    assert_eq!(applied_writes(&mut quorum, 3, "replaced").await, writes);
}
