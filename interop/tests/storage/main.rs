//! One node with traffic of every kind is killed, restarted and stopped. klamm reads and rewrites
//! its files, and Apache Kafka's tools and the node itself read the result.

#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod compaction;
mod copies;
mod dumps;
mod explain;
mod files;
mod reads;
mod takeover;
mod transactions;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use klamm_harness::java::json;
use klamm_harness::{Cluster, Spec, Test};
use tempfile::TempDir;

use explain::{compare, whole};

struct Context {
    /// One node, stopped.
    cluster: Cluster,
    /// Its data directory as `kill -9` left it.
    killed: TempDir,
    /// Its data directory after a controlled shutdown.
    stopped: TempDir,
}

impl Context {
    fn start() -> Self {
        let cluster = Spec::combined(1)
            .authorizer()
            // Assignments advance with each heartbeat, which is every five seconds by default.
            .property("group.consumer.min.heartbeat.interval.ms", "300")
            .property("group.consumer.heartbeat.interval.ms", "300")
            .property("group.share.min.heartbeat.interval.ms", "300")
            .property("group.share.heartbeat.interval.ms", "300")
            .property("metadata.log.max.record.bytes.between.snapshots", "2000")
            .property("share.coordinator.state.topic.replication.factor", "1")
            .property("share.coordinator.state.topic.min.isr", "1")
            .property("share.coordinator.state.topic.num.partitions", "2")
            .start();
        cluster.admin("traffic", json!({}));
        let metadata = cluster.data_dir(1).join("__cluster_metadata-0");
        cluster.wait("a metadata snapshot", || has_snapshot(&metadata));
        cluster.kill(1);
        let killed = copy_of(&cluster.data_dir(1));
        cluster.restart(1);
        cluster.wait_for_brokers(&[1]);
        cluster.stop(1);
        let stopped = copy_of(&cluster.data_dir(1));
        if let Some(directory) = std::env::var_os("KLAMM_RECORD") {
            files::copy(stopped.path(), Path::new(&directory));
        }
        Self {
            cluster,
            killed,
            stopped,
        }
    }
}

/// Whether a node has written a snapshot. The bootstrap snapshot ends at offset 0.
fn has_snapshot(dir: &Path) -> bool {
    let names = std::fs::read_dir(dir).unwrap();
    names.into_iter().any(|entry| {
        let name = entry.unwrap().file_name();
        let name = name.to_string_lossy();
        name.ends_with(".checkpoint") && !name.starts_with(&"0".repeat(20))
    })
}

fn copy_of(dir: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    files::copy(dir, copy.path());
    copy
}

/// The partition directories, sorted by name.
fn partitions(data: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(data).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut dirs: Vec<PathBuf> = paths.filter(|path| path.is_dir()).collect();
    dirs.sort_unstable();
    assert!(
        dirs.len() > 5,
        "{} has too few partitions: {dirs:?}",
        data.display()
    );
    dirs
}

fn main() -> ExitCode {
    klamm_harness::run(
        "storage",
        &[
            Test("reads::logs_after_a_clean_shutdown", reads::closed),
            Test("reads::logs_of_a_killed_node", reads::killed),
            Test("reads::snapshots", reads::snapshots),
            Test("files::round_trip_unchanged", files::round_trip_unchanged),
            Test("copies::have_identical_segments", copies::are_the_same),
            Test(
                "transactions::rebuilt_state_matches_apache_kafka",
                transactions::rebuilt_state_matches,
            ),
            Test(
                "compaction::apache_reads_compacted_logs",
                compaction::apache_reads_compacted_logs,
            ),
            Test(
                "dumps::apache_reads_klamms_segments_and_indexes",
                dumps::segments,
            ),
            Test("dumps::apache_reads_klamms_snapshots", dumps::snapshots),
            Test("explain::every_record_is_decoded", whole::records),
            Test("explain::every_byte_is_decoded", whole::bytes),
            Test("explain::every_kind_of_record_is_there", whole::kinds),
            Test(
                "explain::metadata_log_matches_kafka_dump_log",
                compare::metadata,
            ),
            Test(
                "explain::metadata_snapshots_match_kafka_dump_log",
                compare::snapshots,
            ),
            Test("explain::groups_match_kafka_dump_log", compare::groups),
            Test(
                "explain::transactions_match_kafka_dump_log",
                compare::transactions,
            ),
            Test(
                "explain::share_states_match_kafka_dump_log",
                compare::share_states,
            ),
            Test("explain::user_topics_match_kafka_dump_log", compare::topics),
            Test("takeover::apache_starts_on_copies", takeover::of_copies),
            Test(
                "takeover::apache_starts_on_recovered_logs_of_a_killed_node",
                takeover::of_a_killed_node,
            ),
        ],
        Context::start,
    )
}
