//! Startup failures and their messages.

use std::net::TcpListener;

use expect_test::expect;

use crate::support::{Broker, Follower, NodeDir, until};

async fn problem(home: &NodeDir) -> String {
    let Err(error) = home.try_start().await else {
        panic!("it started");
    };
    error
        .to_string()
        .replace(&home.data().display().to_string(), "DIR")
}

#[tokio::test]
async fn unformatted_directory_is_rejected() {
    let home = NodeDir::unformatted();
    expect!["DIR is not formatted: run klamm format first"].assert_eq(&problem(&home).await);
}

#[tokio::test]
async fn missing_directory_is_rejected() {
    let mut home = NodeDir::unformatted();
    home.set("metadata.log.dir", "/nowhere/at/all");
    expect!["/nowhere/at/all is not formatted: run klamm format first"]
        .assert_eq(&problem(&home).await);
}

#[tokio::test]
async fn file_as_directory_is_rejected() {
    let mut home = NodeDir::unformatted();
    let file = home.data().join("file");
    std::fs::write(&file, "").expect("written");
    home.set("metadata.log.dir", &file.display().to_string());
    expect!["DIR/file: not a directory; check metadata.log.dir and log.dirs"]
        .assert_eq(&problem(&home).await);
}

#[tokio::test]
async fn directory_of_another_node_is_rejected() {
    let home = NodeDir::new();
    let file = home.data().join("meta.properties");
    let text = std::fs::read_to_string(&file).expect("the file");
    std::fs::write(&file, text.replace("node.id=100", "node.id=7")).expect("written");
    expect!["DIR was formatted for node 7, and node.id is 100; use the directory's own node.id, or another directory"]
        .assert_eq(&problem(&home).await);
}

#[tokio::test]
async fn locked_directory_is_rejected() {
    let home = NodeDir::new();
    let controller = home.start().await;
    expect!["DIR is in use: another process, or another node in this one, holds .lock; stop it first, or give this node a directory of its own (log.dirs)"]
        .assert_eq(&problem(&home).await);
    controller.stop().await;
    home.start().await.stop().await;
}

#[tokio::test]
async fn port_in_use_fails_startup() {
    let mut home = NodeDir::new();
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = other.local_addr().expect("bound").to_string();
    home.set("listeners", &format!("CONTROLLER://{address}"));
    let problem = problem(&home).await.replace(&address, "ADDRESS");
    expect!["listener CONTROLLER cannot listen on ADDRESS: Address already in use (os error 98); check listeners"]
        .assert_eq(&problem);
}

#[tokio::test]
async fn http_port_in_use_fails_startup() {
    let mut home = NodeDir::new();
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = other.local_addr().expect("bound").to_string();
    home.set("klamm.http.listener", &address);
    let problem = problem(&home).await.replace(&address, "ADDRESS");
    expect!["klamm.http.listener cannot listen on ADDRESS: Address already in use (os error 98); give another port"].assert_eq(&problem);
}

#[tokio::test]
async fn torn_tail_is_truncated_but_earlier_corruption_is_not() {
    let home = NodeDir::new();
    home.start().await.stop().await;
    let file = home.log_dir().join("00000000000000000000.log");
    let whole = std::fs::read(&file).expect("the log");
    std::fs::write(&file, [&whole[..], &whole[..70]].concat()).expect("written");
    home.start().await.stop().await;

    let mut damaged = std::fs::read(&file).expect("the log");
    damaged[70] ^= 1;
    std::fs::write(&file, damaged).expect("written");
    let problem = problem(&home).await;
    assert!(problem.contains("00000000000000000000.log"), "{problem}");
    assert!(problem.contains("offset 0"), "{problem}");
}

#[tokio::test]
async fn corrupt_metadata_files_advise_disk_replacement() {
    for (name, byte) in [
        ("00000000000000000000.log", 70),
        ("00000000000000000000-0000000000.checkpoint", 70),
        ("quorum-state", 0),
    ] {
        let home = NodeDir::new();
        home.start().await.stop().await;
        let file = home.log_dir().join(name);
        let mut damaged = std::fs::read(&file).expect("the file");
        damaged[byte] ^= 1;
        std::fs::remove_file(&file).expect("removed, because a snapshot is read-only");
        std::fs::write(&file, damaged).expect("written");
        let problem = problem(&home).await;
        assert!(problem.contains("Replacing a disk"), "{problem}");
        assert!(!problem.contains("another replica"), "{problem}");
    }
}

/// Starting would bootstrap a new cluster without the brokers' partitions.
#[tokio::test]
async fn log_that_lost_its_records_is_rejected() {
    let home = NodeDir::new();
    home.start().await.stop().await;
    let file = home.log_dir().join("00000000000000000000.log");
    std::fs::write(&file, "").expect("written");
    for _ in 0..2 {
        expect![[r#"DIR/__cluster_metadata-0/*.log: the log is empty, but its leader-epoch-checkpoint shows that leader epoch 1 began at offset 0: records have been lost. Nothing was changed. Follow "Replacing a disk" in docs/quorum.md. Restore a backup only if this node is the only voter: on one of several voters, restoring, truncating or deleting files can lose committed metadata"#]]
            .assert_eq(&problem(&home).await);
    }
    std::fs::remove_file(&file).expect("removed");
    problem(&home).await;
}

#[tokio::test]
async fn log_that_lost_its_records_is_rejected_after_a_snapshot() {
    let mut home = NodeDir::new();
    home.set("metadata.log.max.snapshot.interval.ms", "1");
    let controller = home.start().await;
    let is_snapshot = |name: &String| name.ends_with("-0000000001.checkpoint");
    until("a snapshot", async || home.files().iter().any(is_snapshot)).await;
    controller.stop().await;
    // Apache Kafka and earlier releases do not write this file.
    std::fs::remove_file(home.log_dir().join("voter-checkpoint")).expect("removed");
    std::fs::write(home.log_dir().join("00000000000000000000.log"), "").expect("written");
    let problem = problem(&home).await;
    assert!(problem.contains("the log is empty"), "{problem}");
}

#[tokio::test]
async fn static_voters_and_a_restart() {
    let mut home = NodeDir::unformatted();
    home.set("controller.quorum.voters", "100@127.0.0.1:1");
    home.format_as_configured();
    for _ in 0..2 {
        home.start().await.stop().await;
    }
    assert!(home.files().contains(&"quorum-state".to_owned()));
    let state = std::fs::read_to_string(home.log_dir().join("quorum-state")).expect("the file");
    assert!(state.contains("\"data_version\":0"), "{state}");
    assert!(
        state.contains("\"currentVoters\":[{\"voterId\":100}]"),
        "{state}"
    );
}

/// Older storage tools write the bootstrap records to a file next to the log.
#[tokio::test]
async fn legacy_bootstrap_file_is_loaded() {
    let mut home = NodeDir::unformatted();
    home.set("controller.quorum.voters", "100@127.0.0.1:1");
    home.format_as_configured();
    let checkpoint = home
        .log_dir()
        .join("00000000000000000000-0000000000.checkpoint");
    let old = home.data().join("bootstrap.checkpoint");
    std::fs::rename(checkpoint, &old).expect("moved");
    let whole = std::fs::read(&old).expect("the file");
    let mut damaged = whole.clone();
    let name = b"metadata.version";
    let at = whole.windows(name.len()).position(|window| window == name);
    damaged[at.expect("the first record")] ^= 1;
    // The first batch is the header. Its length field excludes 12 bytes.
    let header = &whole[..12 + usize::from(whole[11])];
    std::fs::remove_file(&old).expect("removed, because a snapshot is read-only");
    for broken in [&damaged[..], &whole[..whole.len() - 1], header, &[]] {
        std::fs::write(&old, broken).expect("written");
        let controller = home.start().await;
        let problem = controller.failed().await;
        assert!(problem.contains("bootstrap.checkpoint"), "{problem}");
    }
    std::fs::write(&old, &whole).expect("written");
    home.start().await.stop().await;
    let log = std::fs::read(home.log_dir().join("00000000000000000000.log")).expect("the log");
    assert!(log.windows(name.len()).any(|window| window == name));
}

#[tokio::test]
async fn controller_restarts_when_the_bootstrap_records_exceed_one_batch() {
    let mut home = NodeDir::new();
    home.set("internal.metadata.max.batch.size.in.bytes", "200");
    home.set("broker.session.timeout.ms", "3600000");
    let controller = home.start().await;
    let _broker = Broker::started(&controller, 1).await;
    controller.stop().await;
    let controller = home.start().await;
    let mut observer = Follower::new(&controller, -1).await;
    observer.until_fenced(1, false).await;
}
