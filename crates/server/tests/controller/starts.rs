//! Startup failures and their messages.

use std::net::TcpListener;
use std::path::PathBuf;

use expect_test::expect;
use klamm_server::ControllerNode;
use klamm_server::settings::ControllerSettings;
use klamm_testkit::eventually;

use crate::fixture::{CONTROLLER, Cluster, file_names};

async fn start_and_stop(cluster: &Cluster) {
    let node = cluster.try_spawn(CONTROLLER).await.unwrap();
    node.stop().await.unwrap();
}

fn first_segment(cluster: &Cluster) -> PathBuf {
    let dir = cluster.metadata_dir(CONTROLLER);
    dir.join("00000000000000000000.log")
}

async fn startup_error(cluster: &Cluster) -> String {
    let error = cluster.try_spawn(CONTROLLER).await.unwrap_err();
    error
        .to_string()
        .replace(&cluster.path(CONTROLLER).display().to_string(), "DIR")
}

#[tokio::test]
async fn controller_refuses_to_start_on_an_unformatted_directory() {
    let cluster = Cluster::unformatted_controller();
    expect!["DIR is not formatted: run klamm format first"]
        .assert_eq(&startup_error(&cluster).await);
}

#[tokio::test]
async fn controller_refuses_to_start_on_a_missing_metadata_log_dir() {
    let mut cluster = Cluster::unformatted_controller();
    cluster.set("metadata.log.dir", "/nowhere/at/all");
    expect!["/nowhere/at/all is not formatted: run klamm format first"]
        .assert_eq(&startup_error(&cluster).await);
}

#[tokio::test]
async fn controller_refuses_to_start_if_metadata_log_dir_is_a_file() {
    let mut cluster = Cluster::unformatted_controller();
    let file = cluster.path(CONTROLLER).join("file");
    std::fs::write(&file, "").unwrap();
    cluster.set("metadata.log.dir", &file.display().to_string());
    expect!["DIR/file: not a directory; check metadata.log.dir and log.dirs"]
        .assert_eq(&startup_error(&cluster).await);
}

#[tokio::test]
async fn controller_refuses_to_start_on_a_directory_formatted_for_another_node() {
    let cluster = Cluster::controller();
    let file = cluster.path(CONTROLLER).join("meta.properties");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("node.id=100", "node.id=7")).unwrap();
    expect!["DIR was formatted for node 7, and node.id is 100; use the directory's own node.id, or another directory"]
        .assert_eq(&startup_error(&cluster).await);
}

#[tokio::test]
async fn controller_refuses_to_start_on_a_locked_directory() {
    let mut cluster = Cluster::start_controller().await;
    expect!["DIR is in use: another process, or another node in this one, holds .lock; stop it first, or give this node a directory of its own (log.dirs)"]
        .assert_eq(&startup_error(&cluster).await);
    cluster.stop(CONTROLLER).await;
    let (settings, _) = ControllerSettings::read_secured(&cluster.properties(CONTROLLER)).unwrap();
    let node = ControllerNode::start(settings).await.unwrap();
    node.stop().await.unwrap();
}

#[tokio::test]
async fn controller_startup_fails_if_its_listener_port_is_in_use() {
    let mut cluster = Cluster::controller();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other.local_addr().unwrap().to_string();
    cluster.set("listeners", &format!("CONTROLLER://{address}"));
    let error = startup_error(&cluster).await.replace(&address, "ADDRESS");
    let in_use = TcpListener::bind(&address).unwrap_err();
    let error = error.replace(&in_use.to_string(), "IN_USE");
    expect!["listener CONTROLLER cannot listen on ADDRESS: IN_USE; check listeners"]
        .assert_eq(&error);
}

#[tokio::test]
async fn controller_startup_fails_if_its_http_port_is_in_use() {
    let mut cluster = Cluster::controller();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other.local_addr().unwrap().to_string();
    cluster.set("klamm.http.listener", &address);
    let error = startup_error(&cluster).await.replace(&address, "ADDRESS");
    let in_use = TcpListener::bind(&address).unwrap_err();
    let error = error.replace(&in_use.to_string(), "IN_USE");
    expect!["klamm.http.listener cannot listen on ADDRESS: IN_USE; give another address"]
        .assert_eq(&error);
}

#[tokio::test]
async fn controller_startup_tolerates_metadata_log_corruption_only_at_the_tail() {
    let cluster = Cluster::controller();
    start_and_stop(&cluster).await;
    let file = first_segment(&cluster);
    let intact = std::fs::read(&file).unwrap();
    std::fs::write(&file, [&intact[..], &intact[..70]].concat()).unwrap();
    start_and_stop(&cluster).await;

    let mut damaged = std::fs::read(&file).unwrap();
    damaged[70] ^= 1;
    std::fs::write(&file, damaged).unwrap();
    let error = startup_error(&cluster).await;
    assert!(
        error.contains("00000000000000000000.log"),
        "the error must name the corrupt segment: {error}"
    );
    assert!(
        error.contains("offset 0"),
        "the error must give the offset of the corrupt batch: {error}"
    );
}

#[tokio::test]
async fn corrupt_metadata_file_error_advises_disk_replacement() {
    for (name, byte) in [
        ("00000000000000000000.log", 70),
        ("00000000000000000000-0000000000.checkpoint", 70),
        ("quorum-state", 0),
    ] {
        let cluster = Cluster::controller();
        start_and_stop(&cluster).await;
        let file = cluster.metadata_dir(CONTROLLER).join(name);
        let mut damaged = std::fs::read(&file).unwrap();
        damaged[byte] ^= 1;
        // A snapshot is read-only.
        std::fs::remove_file(&file).unwrap();
        std::fs::write(&file, damaged).unwrap();
        let error = startup_error(&cluster).await;
        assert!(
            error.contains("Replacing a disk"),
            "the error must name the docs section on replacing a disk: {error}"
        );
        assert!(
            !error.contains("another replica"),
            "the error must not advise restoring from another replica: {error}"
        );
    }
}

/// Starting would bootstrap a new cluster without the brokers' partitions.
#[tokio::test]
async fn controller_refuses_to_start_if_its_metadata_log_lost_its_records() {
    let cluster = Cluster::controller();
    start_and_stop(&cluster).await;
    let file = first_segment(&cluster);
    std::fs::write(&file, "").unwrap();
    for _ in 0..2 {
        expect![[r#"DIR/__cluster_metadata-0/*.log: the log is empty, but its leader-epoch-checkpoint shows that leader epoch 1 began at offset 0: records have been lost. Nothing was changed. Follow "Replacing a disk" in docs/nodes/quorum-recovery.md. Restore a backup only if this node is the only voter: on one of several voters, restoring, truncating or deleting files can lose committed metadata"#]]
            .assert_eq(&startup_error(&cluster).await);
    }
    std::fs::remove_file(&file).unwrap();
    startup_error(&cluster).await;
}

#[tokio::test]
async fn controller_refuses_to_start_on_an_emptied_metadata_log_despite_a_snapshot() {
    let mut cluster = Cluster::controller();
    cluster.set("metadata.log.max.snapshot.interval.ms", "1");
    cluster.start(CONTROLLER).await;
    let is_snapshot = |name: &String| name.ends_with("-0000000001.checkpoint");
    eventually("a snapshot", async || {
        file_names(&cluster.metadata_dir(CONTROLLER))
            .iter()
            .any(is_snapshot)
    })
    .await;
    cluster.stop(CONTROLLER).await;
    // Apache Kafka and earlier releases do not write this file.
    std::fs::remove_file(cluster.metadata_dir(CONTROLLER).join("voter-checkpoint")).unwrap();
    std::fs::write(first_segment(&cluster), "").unwrap();
    let error = startup_error(&cluster).await;
    assert!(
        error.contains("the log is empty"),
        "the error must say that the metadata log is empty: {error}"
    );
}

#[tokio::test]
async fn static_quorum_writes_its_voters_to_a_version_0_quorum_state_file() {
    let cluster = Cluster::static_controller();
    for _ in 0..2 {
        start_and_stop(&cluster).await;
    }
    assert!(file_names(&cluster.metadata_dir(CONTROLLER)).contains(&"quorum-state".to_owned()));
    let state =
        std::fs::read_to_string(cluster.metadata_dir(CONTROLLER).join("quorum-state")).unwrap();
    assert!(
        state.contains("\"data_version\":0"),
        "quorum-state must have data_version 0: {state}"
    );
    assert!(
        state.contains("\"currentVoters\":[{\"voterId\":100}]"),
        "quorum-state must list the static voter: {state}"
    );
}

/// Older storage tools write the bootstrap records to a file next to the log.
#[tokio::test]
async fn legacy_bootstrap_checkpoint_file_is_loaded() {
    let mut cluster = Cluster::static_controller();
    let checkpoint = cluster
        .metadata_dir(CONTROLLER)
        .join("00000000000000000000-0000000000.checkpoint");
    let old = cluster.path(CONTROLLER).join("bootstrap.checkpoint");
    std::fs::rename(checkpoint, &old).unwrap();
    let intact = std::fs::read(&old).unwrap();
    let mut damaged = intact.clone();
    let name = b"metadata.version";
    let position = intact.windows(name.len()).position(|window| window == name);
    damaged[position.unwrap()] ^= 1;
    // The first batch is the header. Its length field excludes 12 bytes.
    let header = &intact[..12 + usize::from(intact[11])];
    // A snapshot is read-only.
    std::fs::remove_file(&old).unwrap();
    for broken in [&damaged[..], &intact[..intact.len() - 1], header, &[]] {
        std::fs::write(&old, broken).unwrap();
        cluster.start(CONTROLLER).await;
        let error = cluster.failure(CONTROLLER).await;
        assert!(
            error.contains("bootstrap.checkpoint"),
            "the error must name bootstrap.checkpoint: {error}"
        );
    }
    std::fs::write(&old, &intact).unwrap();
    start_and_stop(&cluster).await;
    let log = std::fs::read(first_segment(&cluster)).unwrap();
    assert!(log.windows(name.len()).any(|window| window == name));
}

#[tokio::test]
async fn controller_restarts_when_the_bootstrap_records_exceed_one_batch() {
    let mut cluster = Cluster::controller();
    cluster.set("internal.metadata.max.batch.size.in.bytes", "200");
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    cluster.stop(CONTROLLER).await;
    cluster.start(CONTROLLER).await;
    let mut observer = cluster.observer().await;
    observer.fetch_until_fenced(1, false).await;
}
