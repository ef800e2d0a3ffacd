//! `klamm history` against an embedded cluster.

mod incident;
mod log;

use std::fs;

use klamm_client::{Admin, Bootstrap, BrokerId, ClientConfig, NewTopic, Placement, ServerAddress};
use klamm_server::EmbeddedCluster;
use klamm_testkit::eventually;
use serde_json::{Value, json};

#[cfg(unix)]
use crate::support::Terminal;
use crate::support::klamm;

async fn create_topic(cluster: &EmbeddedCluster, name: &str, replicas: &[i32]) {
    let servers = ServerAddress::parse_list(&cluster.bootstrap_servers())
        .expect("bootstrap servers should parse");
    let config = ClientConfig::new(Bootstrap::Brokers(servers));
    let admin = Admin::connect(config)
        .await
        .expect("admin client should connect");
    let mut topic = NewTopic::new(name, 1, 1);
    topic.placement = Placement::Assigned(vec![replicas.iter().copied().map(BrokerId).collect()]);
    let results = admin.create_topics(&[topic], Default::default()).await;
    for (_, result) in results.expect("CreateTopics should succeed") {
        result.expect("topic should be created");
    }
}

/// The flags that select the live controller and its directory.
fn sources(cluster: &EmbeddedCluster) -> [String; 2] {
    let address = cluster
        .controller_address()
        .expect("controller should be running");
    [
        format!("--bootstrap-controller {address}"),
        format!("--dir {}/controller", cluster.dir().display()),
    ]
}

async fn history(flags: &str) -> Value {
    let run = klamm(&format!("history --output json {flags}")).await;
    assert_eq!(run.code, Some(0), "{}", run.stderr);
    serde_json::from_str(&run.stdout).expect("history output should be JSON")
}

fn outline(history: &Value) -> Value {
    let changes = history["changes"]
        .as_array()
        .expect("`changes` in the history output should be a JSON array")
        .iter();
    changes
        .map(|c| json!([c["previous_leader"], c["leader"], c["cause"]]))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_history_includes_failovers_from_before_the_latest_metadata_snapshot() {
    let mut cluster = EmbeddedCluster::builder()
        .brokers(2)
        .property("metadata.log.max.record.bytes.between.snapshots", "1")
        .start()
        .await
        .unwrap();
    let [live, dir] = sources(&cluster);
    create_topic(&cluster, "orders", &[1, 2]).await;
    cluster.stop_broker(BrokerId(1)).await.unwrap();
    cluster.kill_broker(BrokerId(2)).await.unwrap();
    eventually("three changes", async || {
        history(&live).await["changes"][2].is_object()
    })
    .await;

    let fetched = history(&live).await;
    let expected = json!([
        [null, 1, "created"],
        [1, 2, "controlled_shutdown"],
        [2, null, "broker_fenced"]
    ]);
    assert_eq!(outline(&fetched), expected);
    assert_eq!(history(&dir).await["changes"], fetched["changes"]);

    for (partitions, expected) in [
        ("0-2", &expected),
        ("all", &expected),
        ("1-2 --partition 0", &expected),
        ("1-2,5", &json!([])),
    ] {
        let filtered = history(&format!("{dir} --partition {partitions}")).await;
        assert_eq!(
            outline(&filtered),
            *expected,
            "wrong leader changes listed with --partition {partitions}"
        );
    }

    let page = cluster.dir().join("history.html");
    let table = klamm(&format!("history {dir} --html {}", page.display())).await;
    let page = fs::read_to_string(page).unwrap();
    for text in [
        "orders-0",
        "controlled shutdown",
        "log begins at offset 0",
        "Unclean elections",
        "1 partition still leaderless",
        "1 by broker 1",
    ] {
        assert!(
            table.stdout.contains(text) && page.contains(text),
            "table and HTML page must both contain {text}"
        );
    }
    // Two fenced brokers, the partition's three leaders, and the strip of its outage.
    assert_eq!(page.matches("<rect").count(), 2 + 3 + 1);
    assert!(page.matches("class=\"tick").count() >= 2, "{page}");
    assert!(
        table
            .stdout
            .starts_with("3 leader changes.\nUnclean elections: none\n")
    );
    let plain = klamm(&format!("history {dir} --output plain --limit 1"))
        .await
        .stdout;
    assert!(plain.contains(" previous_leader=2 leader=none "), "{plain}");
    assert!(plain.ends_with(" omitted=2\n"), "{plain}");
    assert!(plain.contains(" unclean=false\nlog "), "{plain}");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(unix)]
async fn isr_history_fits_in_80_columns_without_truncating_topic_names() {
    let mut cluster = EmbeddedCluster::builder().brokers(2).start().await.unwrap();
    let [_, dir] = sources(&cluster);
    let topic = "payments.europe.settlement-requests.v2";
    create_topic(&cluster, topic, &[1, 2]).await;
    cluster.stop_broker(BrokerId(2)).await.unwrap();

    let flags = format!("history {dir} --isr --cause broker_fenced");
    let plain = klamm(&format!("{flags} --output plain")).await.stdout;
    let fields = " cause=broker_fenced unclean=false isr=1 isr_added=none isr_removed=2\n";
    assert!(
        plain.lines().count() == 2 && plain.contains(fields),
        "{plain}"
    );

    let (_, screen) = Terminal::start_as(&flags, (80, 24), "dumb").end().await;
    assert!(screen.lines().all(|line| line.len() <= 80), "{screen}");
    let rows = format!("  1 (-2)  {topic}-0");
    assert!(
        screen.contains("Z  broker fenced") && screen.contains(&rows),
        "{screen}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn history_starts_at_the_oldest_snapshot_after_log_segments_are_deleted() {
    let mut cluster = EmbeddedCluster::builder()
        .brokers(1)
        .property("metadata.log.max.record.bytes.between.snapshots", "2000")
        .property("internal.metadata.log.segment.bytes", "2048")
        .property("metadata.max.retention.bytes", "50000")
        .property("metadata.max.idle.interval.ms", "0")
        .start()
        .await
        .unwrap();
    create_topic(&cluster, "orders", &[1]).await;
    let [live, dir] = sources(&cluster).map(|source| source + " --topic orders");
    let mut count = 0;
    eventually("the log to be trimmed", async || {
        count += 1;
        create_topic(&cluster, &format!("{count:0240}"), &[1]).await;
        outline(&history(&live).await) == json!([])
    })
    .await;
    cluster.stop_broker(BrokerId(1)).await.unwrap();

    // This controller writes nothing while idle, but a live read still covers the present.
    for (flags, code, message) in [
        (format!("{live} --since 0s"), 0, ""),
        (format!("{live} --since 1h"), 0, "covers only a part"),
        (format!("{live} --until 1h"), 1, "does not cover"),
        (format!("{live} --since 2999-01-01"), 1, "does not cover"),
    ] {
        let run = klamm(&format!("history {flags}")).await;
        assert_eq!(run.code, Some(code), "{flags}: {run}");
        assert!(run.stderr.contains(message), "{flags}: {run}");
        assert_eq!(run.stderr.is_empty(), message.is_empty(), "{flags}: {run}");
    }

    let fetched = history(&live).await;
    cluster.stop_controller().await.unwrap();
    for history in [fetched, history(&dir).await] {
        assert_eq!(outline(&history), json!([[1, null, "controlled_shutdown"]]));
        assert!(history["log"]["start_offset"].as_i64() > Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_reports_the_leader_changes_that_precede_a_corrupt_metadata_log_tail() {
    let mut cluster = EmbeddedCluster::builder().brokers(1).start().await.unwrap();
    let [_, dir] = sources(&cluster);
    create_topic(&cluster, "orders", &[1]).await;
    cluster.stop_broker(BrokerId(1)).await.unwrap();
    cluster.stop_controller().await.unwrap();
    let segment = cluster
        .dir()
        .join("controller/__cluster_metadata-0/00000000000000000000.log");
    let log = fs::read(&segment).unwrap();
    let torn = &log[..log.len() - 1];
    for (bytes, code, message) in [
        ([&log[..], &[0; 100]].concat(), 0, ""),
        (torn.to_vec(), 0, "ignoring an incomplete batch"),
        ([torn, &[0xff]].concat(), 1, "failed to replay"),
        ([&log[..], &[0xff; 100]].concat(), 1, "invalid magic"),
        (log.repeat(2), 1, "found offset 0"),
    ] {
        fs::write(&segment, &bytes).unwrap();
        let run = klamm(&format!("history {dir}")).await;
        assert_eq!(run.code, Some(code), "{}", run.stderr);
        assert!(run.stderr.contains(message), "{}", run.stderr);
        assert!(run.stdout.contains("created"), "{}", run.stdout);
        assert_eq!(fs::read(&segment).unwrap(), bytes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_rejects_an_invalid_directory_bootstrap_address_or_time_range() {
    let cluster = EmbeddedCluster::builder().brokers(1).start().await.unwrap();
    let [live, dir] = sources(&cluster);
    let broker = cluster.bootstrap_servers();
    for (flags, code, message) in [
        (String::new(), 2, "--dir"),
        (String::new(), 2, "--bootstrap-controller"),
        (format!("{dir} {live}"), 2, "cannot be used with"),
        (format!("{dir}/missing"), 2, "failed to list"),
        (format!("{dir}/.."), 2, "no metadata log segments"),
        (format!("{dir} --since 1h --until 2h"), 2, "must be earlier"),
        (format!("{dir} --cause crash"), 2, "broker_fenced"),
        (format!("--bootstrap-server {broker}"), 2, "do not serve"),
        (format!("--bootstrap-controller {broker}"), 1, "not a KRaft"),
    ] {
        let run = klamm(&format!("history {flags}")).await;
        assert_eq!(run.code, Some(code), "{flags}: {}", run.stderr);
        assert!(run.stderr.contains(message), "{flags}: {}", run.stderr);
    }
}

#[tokio::test]
async fn history_ignores_log_files_that_are_not_named_like_segments() {
    for name in [
        "1.log",
        "0.log",
        "2026-03-01.log",
        "+0000000000000000000.log",
        "00000000000000000000.copy.log",
    ] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(name), "").unwrap();
        let run = klamm(&format!("history --dir {}", dir.path().display())).await;
        assert_eq!(run.code, Some(2), "{name}: {run}");
        assert!(run.stderr.contains("no metadata log segments"), "{run}");
    }
}

#[tokio::test]
async fn history_html_output_refuses_to_overwrite_a_non_empty_file_that_is_not_html() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, page) = (dir.path(), dir.path().join("page.html"));
    fs::write(dir.join("00000000000000000000.log"), "").unwrap();
    let command = format!("history --dir {} --html {}", dir.display(), page.display());
    for (content, code) in [
        (&b""[..], 0),
        (b"<!DOCTYPE html>", 0),
        (b"\n<HTML>", 0),
        (br#"{"klamm_plan_version":1}"#, 2),
        (b"<?xml", 2),
        (b"\0\xff", 2),
    ] {
        fs::write(&page, content).unwrap();
        let run = klamm(&command).await;
        assert_eq!(run.code, Some(code), "{run}");
        assert_eq!(fs::read(&page).unwrap() == content, code == 2, "{run}");
    }
}
