//! End-to-end tests of `klamm drill`.

use std::time::Duration;

use klamm_client::{
    Admin, Bootstrap, BrokerId, ClientConfig, ConfigChange, ConfigOperation, ConfigResource,
    ElectLeadersOptions, ElectionScope, ElectionType, NewTopic, ServerAddress, TopicSelection,
};
use klamm_server::EmbeddedCluster;
use klamm_testkit::eventually;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr};
use tokio::time::timeout;

use crate::support::{finish, interrupt, klamm, start};

/// Timeout for the next line of output.
const LINE_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn failover_drill_on_an_embedded_cluster_loses_no_records() {
    let line = "drill --output json --partitions 7 --rate 200 --calm 300ms";
    let finished = klamm(line).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    let report: Value =
        serde_json::from_str(&finished.stdout).expect("drill report should be JSON");
    for none in ["lost", "doubled", "out_of_order", "unacked_and_there"] {
        assert_eq!(report[none], 0, "{finished}");
    }
    assert!(report["acked"].as_u64() > Some(100), "{finished}");
    assert_eq!(report["sent"], report["acked"], "{finished}");
    // With seven partitions on three brokers, the busiest broker leads three.
    assert_eq!(report["partitions_hit"], 3, "{finished}");
    let leaders = &report["leaders"];
    let killed = report["killed"].to_string();
    assert_eq!(leaders["before"], leaders["election"], "{finished}");
    assert_eq!(leaders["failover"][&killed], 0, "{finished}");
    for times in ["unavailability_ms", "leaderless_ms"] {
        let of = |name: &str| {
            report[times][name]
                .as_u64()
                .expect("duration in the JSON drill report should be an integer")
        };
        assert!(of("min") <= of("median") && of("median") <= of("max"));
    }
    for printed in [
        "started 3 brokers",
        "was killed",
        " a leader again",
        "is back",
    ] {
        assert!(finished.stderr.contains(printed), "{finished}");
    }
}

#[tokio::test]
async fn drill_fails_over_without_losing_records_for_every_fault_type() {
    let drill = async |fault: &str, description: &str| {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let page = dir.path().join("drill.html");
        let flags = "--output json --partitions 3 --rate 50 --calm 200ms";
        let finished = klamm(&format!(
            "drill --fault {fault} {flags} --html {}",
            page.display()
        ))
        .await;
        assert_eq!(finished.code, Some(0), "{finished}");
        let report: Value =
            serde_json::from_str(&finished.stdout).expect("drill report should be JSON");
        assert_eq!(report["fault"], fault, "{finished}");
        assert_eq!(report["sent"], report["acked"], "{finished}");
        assert_eq!(
            report["killed_controller"].is_number(),
            fault == "controller"
        );
        assert_eq!(
            report["leaders"]["failover"][report["killed"].to_string()],
            0,
            "{finished}"
        );
        let page = std::fs::read_to_string(page).expect("HTML report should be readable");
        assert!(page.contains(description), "{page}");
        assert_eq!(page.contains("shortened for tests"), fault != "controller");
    };
    tokio::join!(
        drill("freeze", "was frozen"),
        drill("isolate", "was isolated"),
        drill("controller", "together with active controller"),
    );
}

#[tokio::test]
async fn ctrl_c_stops_the_failover_drill_with_exit_code_130() {
    let (child, mut progress) = start_drill("drill --calm 600s");
    progress.expect("records/s").await;
    interrupt(&child);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(130), "{finished}");
    assert_eq!(finished.stdout, "");
}

#[tokio::test]
async fn failover_drill_with_the_html_flag_writes_a_timeline_page() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let path = dir.path().join("drill.html");
    let html = format!("--html {}", path.display());
    let load = "--partitions 3 --rate 100 --calm 200ms";
    let finished = klamm(&format!("drill {load} {html}")).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    let page = std::fs::read_to_string(&path).expect("HTML report should be readable");
    assert!(page.ends_with("</html>\n"), "{page}");
    for printed in [
        "Every acknowledged record was read back once and in order.",
        "broker 1 was killed; it led 1 partition",
    ] {
        assert!(page.contains(printed), "{page}");
    }
    // An interrupted drill leaves no file.
    std::fs::remove_file(&path).expect("HTML report should be removable");
    let (child, mut progress) = start_drill(&format!("drill --calm 600s {html}"));
    progress.expect("records/s").await;
    interrupt(&child);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(130), "{finished}");
    assert!(!path.exists());
}

#[tokio::test]
async fn out_of_range_drill_flag_values_are_usage_errors() {
    for flags in [
        "--brokers 2",
        "--partitions 0",
        "--rate 0",
        "--calm 0s",
        "--controllers 0",
        "--fault controller --controllers 2",
    ] {
        let finished = klamm(&format!("drill {flags}")).await;
        assert_eq!(finished.code, Some(2), "{flags}: {finished}");
    }
}

/// The progress output of a running drill.
struct Progress {
    lines: Lines<BufReader<ChildStderr>>,
    printed: Vec<String>,
}

fn start_drill(words: &str) -> (Child, Progress) {
    let mut child = start(words);
    let stderr = child.stderr.take().expect("stderr should be piped");
    let progress = Progress {
        lines: BufReader::new(stderr).lines(),
        printed: Vec::new(),
    };
    (child, progress)
}

impl Progress {
    /// Waits for a line that contains `text`.
    async fn expect(&mut self, text: &str) -> String {
        while let Ok(line) = timeout(LINE_TIMEOUT, self.lines.next_line()).await {
            let Some(line) = line.expect("failed to read klamm's stderr") else {
                break;
            };
            self.printed.push(line.clone());
            if line.contains(text) {
                return line;
            }
        }
        panic!("expected {text:?} in the drill output: {:#?}", self.printed);
    }

    /// Returns the remaining output, once the drill has exited.
    async fn rest(&mut self) -> String {
        let mut rest = String::new();
        while let Ok(Ok(Some(line))) = timeout(LINE_TIMEOUT, self.lines.next_line()).await {
            rest += &line;
        }
        rest
    }

    /// Waits until `count` partitions have moved to `leader`, possibly over several lines.
    async fn expect_moves_to(&mut self, leader: &str, mut count: usize) {
        while count > 0 {
            let line = self.expect(" a new leader: ").await;
            let (_, moves) = line
                .split_once(": ")
                .expect("drill output line should list leader changes");
            for moved in moves.split(", ") {
                let (moved, to) = moved
                    .rsplit_once(" to ")
                    .expect("drill output should name the new leader");
                let (moved, _) = moved
                    .split_once(" from ")
                    .expect("drill output should name the previous leader");
                if to == leader {
                    count -= moved
                        .trim()
                        .parse::<usize>()
                        .expect("partition count should be an integer");
                }
            }
        }
    }
}

async fn cluster(brokers: u16) -> (EmbeddedCluster, Admin) {
    let cluster = EmbeddedCluster::builder().brokers(brokers).start().await;
    let cluster = cluster.expect("cluster should start");
    let servers = ServerAddress::parse_list(&cluster.bootstrap_servers())
        .expect("bootstrap servers should parse");
    let admin = Admin::connect(ClientConfig::new(Bootstrap::Brokers(servers))).await;
    (cluster, admin.expect("admin client should connect"))
}

/// Waits until exactly these topics exist; metadata reaches brokers asynchronously.
async fn wait_for_topics(admin: &Admin, wanted: &[&str]) {
    eventually(&format!("the topics {wanted:?}"), async || {
        let topics = admin
            .describe_topics(&TopicSelection::All, Default::default())
            .await;
        let names = Vec::from_iter(topics.expect("failed to describe the topics").into_keys());
        (names == wanted).then_some(()).ok_or(names)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_reports_a_failover_on_an_existing_cluster() {
    let (mut cluster, admin) = cluster(3).await;
    let servers = cluster.bootstrap_servers();
    let flags = "--partitions 6 --rate 200 --output json";
    let (child, mut progress) = start_drill(&format!("drill --bootstrap-server {servers} {flags}"));
    progress
        .expect("6 partitions, replication factor 3, min ISR 2")
        .await;
    progress.expect("disrupt the cluster now").await;
    let one = BrokerId(1);
    cluster
        .kill_broker(one)
        .await
        .expect("failed to kill the broker");
    progress.expect("broker 1 is offline").await;
    progress.expect("from broker 1 to").await;
    cluster
        .start_broker(one)
        .await
        .expect("broker should restart");
    progress.expect("broker 1 is back after ").await;
    progress.expect("all replicas are in sync").await;
    let options = ElectLeadersOptions::default();
    let elected = admin.elect_leaders(ElectionType::Preferred, ElectionScope::All, options);
    elected
        .all()
        .await
        .expect("preferred leader election should succeed");
    progress.expect_moves_to("1", 2).await;
    interrupt(&child);
    progress.expect("reading the records back").await;
    let rest = progress.rest().await;
    assert!(!rest.contains("warning"), "{rest}");
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    let report: Value =
        serde_json::from_str(&finished.stdout).expect("drill report should be JSON");
    for none in ["lost", "doubled", "out_of_order", "unacked_and_there"] {
        assert_eq!(report[none], 0, "{finished}");
    }
    assert!(report["acked"].as_u64() > Some(0), "{finished}");
    assert_eq!(report["sent"], report["acked"], "{finished}");
    // Broker 1's partitions, plus any that stalled.
    assert!(report["partitions_hit"].as_u64() >= Some(2), "{finished}");
    let of = |name: &str| {
        report["unavailability_ms"][name]
            .as_u64()
            .expect("duration in the JSON drill report should be an integer")
    };
    assert!(of("min") <= of("median") && of("median") <= of("max"));
    assert_eq!(report["leaders"]["before"], report["leaders"]["after"]);
    let events = report["events"]
        .as_array()
        .expect("`events` in the drill report should be a JSON array");
    assert!(
        events
            .iter()
            .any(|event| event["what"] == "broker 1 is offline")
    );
    wait_for_topics(&admin, &[]).await;
    cluster
        .stop()
        .await
        .expect("cluster should shut down cleanly");
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_with_the_keep_topic_flag_does_not_delete_its_topic() {
    let (cluster, admin) = cluster(2).await;
    let servers = cluster.bootstrap_servers();
    let flags = "--partitions 2 --rate 100 --duration 300ms --topic rehearsal --keep-topic";
    let finished = klamm(&format!("drill --bootstrap-server {servers} {flags}")).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(
        finished.stdout.contains(" 0 lost, 0 duplicated"),
        "{finished}"
    );
    assert!(
        finished.stdout.contains("none observed in metadata"),
        "{finished}"
    );
    assert!(
        finished.stderr.contains("keeping topic rehearsal"),
        "{finished}"
    );
    assert!(
        finished.stderr.contains("warning: no leader changed"),
        "{finished}"
    );
    wait_for_topics(&admin, &["rehearsal"]).await;
    // A second run must not touch the existing topic.
    let finished = klamm(&format!("drill --bootstrap-server {servers} {flags}")).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    assert!(
        finished.stderr.contains("TOPIC_ALREADY_EXISTS"),
        "{finished}"
    );
    assert!(
        finished.stderr.contains("next step: give --topic a name"),
        "{finished}"
    );
    wait_for_topics(&admin, &["rehearsal"]).await;
    cluster
        .stop()
        .await
        .expect("cluster should shut down cleanly");
}

#[tokio::test(flavor = "multi_thread")]
async fn second_ctrl_c_aborts_the_drill_without_waiting_for_pending_produce_requests() {
    let (mut cluster, _admin) = cluster(3).await;
    let servers = cluster.bootstrap_servers();
    let flags = "--partitions 3 --rate 100 --topic left";
    let (child, mut progress) = start_drill(&format!("drill --bootstrap-server {servers} {flags}"));
    progress.expect("disrupt the cluster now").await;
    for id in [1, 2] {
        cluster
            .kill_broker(BrokerId(id))
            .await
            .expect("failed to kill the broker");
        progress.expect(&format!("broker {id} is offline")).await;
    }
    interrupt(&child);
    // A single live replica is below the min ISR.
    progress.expect("not acknowledged yet").await;
    interrupt(&child);
    progress.expect("topic left may still exist").await;
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(130), "{finished}");
    assert_eq!(finished.stdout, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_drill_fails_unless_the_cluster_is_reachable_and_has_at_least_two_brokers() {
    let (cluster, admin) = cluster(1).await;
    let servers = cluster.bootstrap_servers();
    let finished = klamm(&format!("drill --bootstrap-server {servers}")).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    for printed in [
        "error: the cluster has too few brokers",
        "cause: 1 broker online",
        "next step: start another broker",
    ] {
        assert!(finished.stderr.contains(printed), "{finished}");
    }
    let topic = NewTopic::new("a", 1, 1);
    let made = admin.create_topics(&[topic], Default::default()).await;
    made.expect("cluster should still serve requests");
    cluster
        .stop()
        .await
        .expect("cluster should shut down cleanly");
    let finished = klamm("drill --bootstrap-server 127.0.0.1:1").await;
    assert_eq!(finished.code, Some(1), "{finished}");
    let printed =
        "error: failed to connect to the cluster\n  cause: 127.0.0.1:1: connection refused";
    assert!(finished.stderr.contains(printed), "{finished}");
}

/// A compacted topic rejects the drill's records, which have no key.
#[tokio::test(flavor = "multi_thread")]
async fn drill_fails_without_asking_for_a_disruption_if_writes_never_begin() {
    let cluster = EmbeddedCluster::builder()
        .brokers(2)
        .property("log.cleanup.policy", "compact");
    let cluster = cluster.start().await.expect("cluster should start");

    let servers = cluster.bootstrap_servers();
    let finished = klamm(&format!(
        "drill --bootstrap-server {servers} --duration 300ms"
    ))
    .await;
    assert_eq!(finished.code, Some(1), "{finished}");
    assert!(finished.stderr.contains("INVALID_RECORD"), "{finished}");
    assert!(!finished.stderr.contains("disrupt"), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_fails_if_writes_do_not_resume() {
    let (mut cluster, admin) = cluster(3).await;
    let servers = cluster.bootstrap_servers();
    let flags = "--partitions 3 --rate 1000 --topic t --output json";
    let (child, mut progress) = start_drill(&format!("drill --bootstrap-server {servers} {flags}"));
    progress.expect("disrupt the cluster now").await;

    // A new leader has applied this earlier change, so it rejects every record.
    let compact = ConfigChange {
        name: "cleanup.policy".into(),
        operation: ConfigOperation::Set("compact".into()),
    };
    let changes = [(ConfigResource::topic("t"), vec![compact])].into();
    let altered = admin.incremental_alter_configs(&changes, Default::default());
    assert!(altered.await.unwrap().values().all(Result::is_ok));
    cluster.kill_broker(BrokerId(1)).await.unwrap();
    progress.expect("from broker 1 to").await;

    interrupt(&child);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    assert_eq!(report["lost"], 0, "{finished}");
    assert!(
        report["partitions_unwritable"].as_u64() > Some(0),
        "{finished}"
    );
}
