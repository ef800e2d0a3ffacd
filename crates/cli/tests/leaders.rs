use std::time::Duration;

use expect_test::expect;
use klamm_client::{Bootstrap, ClientConfig, Producer, ProducerRecord, ServerAddress};
use klamm_protocol::Request;
use klamm_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use klamm_server::EmbeddedCluster;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::support::{FakeCluster, file, finish, interrupt, klamm, part, start};

async fn cluster() -> FakeCluster {
    let mut leaderless = part(-1, &[3], &[]);
    leaderless.elr = vec![3];
    let topics = [
        (
            "orders.eu",
            vec![part(2, &[1, 2, 3], &[2, 1]), part(2, &[2, 3, 1], &[2, 1])],
        ),
        ("orders.us", vec![leaderless]),
        ("payments", vec![part(1, &[1, 2], &[1, 2])]),
    ];
    FakeCluster::start(&[1, 2], &topics).await
}

#[tokio::test]
async fn leaders_command_lists_and_filters_brokers_and_partitions() {
    let cluster = cluster().await;
    let line = format!("leaders {}", cluster.flag());
    expect![[r#"
        BROKER  ADDRESS          LEADS  PREFERRED  DIFF  REPLICAS  OUT OF SYNC
             1  127.0.0.1:PORT      1          2    -1         3            0
             2  127.0.0.1:PORT      2          1    +1         3            0
             3  down                 0          1    -1         3            3

        4 partitions of 3 topics: 2 off their preferred leader, 1 leaderless, 3 under-replicated
        --- stderr
        --- exit 0
    "#]]
    .assert_eq(&klamm(&line).await.shown(cluster.port()));
    let partitions = klamm(&format!("{line} --partitions")).await;
    expect![[r#"
        PARTITION    LEADER  PREFERRED  REPLICAS  ISR   ELR
        orders.eu-0       2          1  1,2,3     2,1   none
        orders.eu-1       2          2  2,3,1     2,1   none
        orders.us-0    none          3  3         none  3
        payments-0        1          1  1,2       1,2   none

        4 partitions of 3 topics: 2 off their preferred leader, 1 leaderless, 3 under-replicated
        --- stderr
        --- exit 0
    "#]]
    .assert_eq(&partitions.shown(cluster.port()));
    let filtered = klamm(&format!(
        "{line} --not-preferred --topic orders.* --output plain"
    ))
    .await;
    expect![[r#"
        topic=orders.eu partition=0 leader=2 preferred=1 replicas=1,2,3 isr=2,1 elr=none
        topic=orders.us partition=0 leader=none preferred=3 replicas=3 isr=none elr=3
        --- stderr
        --- exit 0
    "#]]
    .assert_eq(&filtered.shown(cluster.port()));
    let none = klamm(&format!(
        "{line} --leaderless --topic payments --topic no* --broker 9,1"
    ))
    .await;
    expect![[r#"
        0 partitions of 0 topics: 0 off their preferred leader, 0 leaderless, 0 under-replicated
        --- stderr
        warning: no topic matches no*
        warning: no broker has the id 9
        --- exit 0
    "#]]
    .assert_eq(&none.shown(cluster.port()));
}

#[tokio::test]
async fn elr_is_unknown_without_the_describe_topic_partitions_api() {
    let cluster = cluster().await;
    cluster.offer_without(DescribeTopicPartitionsRequest::KEY);
    let line = format!(
        "leaders {} --topic orders.us --partitions --output plain",
        cluster.flag()
    );
    expect![[r#"
        topic=orders.us partition=0 leader=none preferred=3 replicas=3 isr=none elr=-
        --- stderr
        --- exit 0
    "#]]
    .assert_eq(&klamm(&line).await.shown(cluster.port()));
}

#[tokio::test]
async fn leaders_watch_mode_appends_reports_until_ctrl_c_if_stdout_is_not_a_terminal() {
    let cluster = cluster().await;
    let line = format!("leaders {} --output json --watch 100ms", cluster.flag());
    let mut child = start(&line);
    let mut lines = BufReader::new(child.stdout.as_mut().expect("stdout should be piped")).lines();
    for _ in 0..3 {
        let line = lines
            .next_line()
            .await
            .expect("failed to read klamm's stdout")
            .expect("leaders --watch should print a report");
        assert!(
            line.starts_with(r#"{"ok":true,"counts":"#) && line.ends_with("]}"),
            "{line}"
        );
    }
    interrupt(&child);
    let finished = finish(child).await;
    assert_eq!(finished.code, Some(130));
    assert!(finished.stderr.lines().all(is_stale_warning), "{finished}");
}

#[tokio::test]
async fn leaders_watch_mode_resumes_after_a_failed_metadata_request() {
    let cluster = cluster().await;
    let config = file("watch.properties", "retries=0\n");
    let config = config.display();
    let line = format!(
        "leaders {} --command-config {config} --watch 100ms",
        cluster.flag()
    );
    let mut child = start(&format!("{line} --output plain --broker 1"));
    let mut lines = BufReader::new(child.stdout.take().expect("stdout should be piped")).lines();
    let mut talk = BufReader::new(child.stderr.take().expect("stderr should be piped")).lines();
    lines
        .next_line()
        .await
        .expect("failed to read klamm's stdout")
        .expect("leaders --watch should print a report");
    cluster.break_off();
    let error = loop {
        let line = talk
            .next_line()
            .await
            .expect("failed to read klamm's stderr")
            .expect("leaders --watch should report an error");
        if !is_stale_warning(&line) {
            break line;
        }
    };
    assert_eq!(error, "error: failed to fetch metadata");
    cluster.recover();
    while lines
        .next_line()
        .await
        .expect("failed to read klamm's stdout")
        .expect("leaders --watch should print a report")
        .is_empty()
    {}
    lines
        .next_line()
        .await
        .expect("failed to read klamm's stdout")
        .expect("leaders --watch should print a report");
    interrupt(&child);
    assert_eq!(finish(child).await.code, Some(130));
}

#[tokio::test]
async fn leaders_watch_exits_quietly_when_stdout_is_closed() {
    let cluster = cluster().await;
    let mut child = start(&format!(
        "leaders {} --watch 100ms --output json",
        cluster.flag()
    ));
    let mut lines = BufReader::new(child.stdout.take().expect("stdout should be piped")).lines();
    lines
        .next_line()
        .await
        .expect("failed to read klamm's stdout")
        .expect("leaders --watch should print a report");
    drop(lines);
    let finished = tokio::time::timeout(Duration::from_secs(20), finish(child)).await;
    let finished = finished.expect("klamm should exit when stdout is closed");
    assert_eq!(finished.code, Some(0));
    assert!(finished.stderr.lines().all(is_stale_warning), "{finished}");
}

#[tokio::test]
async fn leaders_command_rejects_bootstrap_controller() {
    let finished = klamm("leaders --bootstrap-controller 127.0.0.1:1").await;
    expect![[r#"
        --- stderr
        error: klamm leaders does not work with --bootstrap-controller
          cause: controllers do not serve topic metadata
          next step: use --bootstrap-server with a broker
        --- exit 2
    "#]]
    .assert_eq(&finished.to_string());
}

/// Writes to partition 1 of `t` forever.
async fn produce(servers: &str) -> ! {
    let servers = ServerAddress::parse_list(servers).expect("addresses should parse");
    let config = ClientConfig::new(Bootstrap::Brokers(servers));
    let producer = Producer::connect(config, Default::default()).await;
    let producer = producer.expect("producer should connect");
    loop {
        let record = ProducerRecord::new("t").partition(1).value("value");
        let delivery = producer.send(record).await.expect("record should fit");
        delivery.await.expect("record should be acknowledged");
    }
}

#[tokio::test]
async fn leaders_traffic_lists_the_written_partition_first_and_stops_at_ctrl_c() {
    let cluster = EmbeddedCluster::builder().skip_fsync().start().await;
    let cluster = cluster.expect("cluster should start");
    let created = cluster.create_topic("t", 3, None).await;
    created.expect("topic should be created");
    let servers = cluster.bootstrap_servers();
    let line = format!("leaders --traffic --topic t --bootstrap-server {servers}");

    let mut child = start(&format!(
        "{line} --partitions --sample 200ms --watch 100ms --output json"
    ));
    let mut lines = BufReader::new(child.stdout.as_mut().expect("stdout should be piped")).lines();
    let report_with_traffic = async {
        loop {
            let line = lines.next_line().await.expect("stdout should be readable");
            let line = line.expect("leaders --watch should print a report");
            let report: Value = serde_json::from_str(&line).expect("report should be JSON");
            if report["traffic"]["bytes_per_second"].as_u64() > Some(0) {
                break report;
            }
        }
    };
    let report = tokio::select! {
        report = tokio::time::timeout(Duration::from_secs(60), report_with_traffic) => report,
        _ = produce(&servers) => unreachable!(),
    };
    let report = report.expect("a sample should find the traffic");

    let [busiest, idle] = [0, 1].map(|position| &report["partitions"][position]);
    assert_eq!(busiest["partition"], 1, "{report}");
    assert_eq!(idle["bytes_per_second"], 0, "{report}");
    for broker in report["brokers"].as_array().expect("brokers is an array") {
        let is_busy = broker["broker"] == busiest["leader"];
        assert_eq!(broker["share"], f64::from(is_busy), "{report}");
    }
    interrupt(&child);
    let finished = finish(child).await;
    assert_eq!(finished.stderr.matches("sampling").count(), 1, "{finished}");

    let mut child = start(&format!("{line} --sample 1h"));
    let mut talk = BufReader::new(child.stderr.as_mut().expect("stderr should be piped")).lines();
    let progress = talk.next_line().await.expect("stderr should be readable");
    assert_eq!(progress.as_deref(), Some("sampling log sizes for 1h"));
    interrupt(&child);
    let finished = finish(child).await;
    assert_eq!((finished.code, &*finished.stdout), (Some(130), ""));
}

#[tokio::test]
async fn leaders_size_fails_if_no_broker_reports_its_log_directories() {
    let cluster = cluster().await;
    let finished = klamm(&format!("leaders --size {}", cluster.flag())).await;
    assert_eq!((finished.code, &*finished.stdout), (Some(1), ""));
    let is_explained = finished.stderr.contains("failed to read the log sizes");
    assert!(is_explained, "{finished}");
}

#[tokio::test]
async fn leaders_sample_requires_traffic() {
    let finished = klamm("leaders --bootstrap-server 127.0.0.1:1 --sample 5s").await;
    assert_eq!(finished.code, Some(2));
    assert!(finished.stderr.contains("--traffic"), "{finished}");
}

/// A busy machine can delay any refresh enough to cause this warning.
fn is_stale_warning(line: &str) -> bool {
    line.starts_with("warning: the last result is stale")
}
