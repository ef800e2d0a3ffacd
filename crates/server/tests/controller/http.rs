//! The controller's health and metrics endpoint.

use std::collections::BTreeMap;
use std::time::SystemTime;

use klamm_protocol::BrokerId;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use klamm_testkit::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixture::http::{http_get, http_request};
use crate::fixture::requests::{ControllerClient, envelope, forward, preferred, topic};
use crate::fixture::{CONTROLLER, Cluster, Role, file_names};

fn prepare() -> Cluster {
    let mut cluster = Cluster::controller();
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    cluster
}

async fn connect(cluster: &Cluster) -> TcpStream {
    let address = cluster.http_address(CONTROLLER);
    TcpStream::connect(address).await.unwrap()
}

async fn get(cluster: &Cluster, path: &str) -> (u16, String) {
    http_get(cluster.http_address(CONTROLLER), path).await
}

/// The samples of a scrape by name and label.
async fn scrape(cluster: &Cluster) -> BTreeMap<String, f64> {
    scrape_node(cluster, CONTROLLER).await
}

async fn scrape_node(cluster: &Cluster, id: i32) -> BTreeMap<String, f64> {
    let (status, text) = http_get(cluster.http_address(id), "/metrics").await;
    assert_eq!(status, 200, "GET /metrics failed: {text}");
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let samples = samples.map(|line| {
        let (name, value) = line.rsplit_once(' ').unwrap();
        (name.to_owned(), value.parse().unwrap())
    });
    samples.collect()
}

/// A `KafkaController` metric.
async fn controller_metric(cluster: &Cluster, name: &str) -> f64 {
    scrape(cluster).await[&format!("kafka_controller_kafkacontroller_{name}")]
}

#[tokio::test]
async fn corrupt_snapshot_increments_metadata_error_count_and_does_not_stop_retention() {
    let mut cluster = prepare();
    cluster.set("metadata.max.idle.interval.ms", "10");
    cluster.set("metadata.log.max.snapshot.interval.ms", "10");
    cluster.set("metadata.max.retention.bytes", "0");
    cluster.start(CONTROLLER).await;
    let damaged = cluster
        .metadata_dir(CONTROLLER)
        .join("09000000000000000000-0000000001.checkpoint");
    std::fs::write(&damaged, "").unwrap();
    let errors = async || controller_metric(&cluster, "metadataerrorcount").await;
    eventually("the error to be counted", async || errors().await > 0.0).await;
    let first = file_names(&cluster.metadata_dir(CONTROLLER))
        .into_iter()
        .find(|name| name.ends_with("1.checkpoint"));
    let first = first.unwrap();
    eventually("the first snapshot's deletion", async || {
        !file_names(&cluster.metadata_dir(CONTROLLER)).contains(&first)
    })
    .await;
}

#[tokio::test]
async fn http_endpoint_is_disabled_by_default() {
    let cluster = Cluster::start_controller().await;
    assert!(cluster.nodes[&CONTROLLER].http_address().is_none());
}

#[tokio::test]
async fn started_controller_returns_200_from_healthz_and_readyz() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    assert_eq!(get(&cluster, "/healthz").await, (200, "ok\n".to_owned()));
    eventually("readiness", async || {
        get(&cluster, "/readyz").await == (200, "active\n".to_owned())
    })
    .await;
    // The bootstrap metadata is visible once the node is ready.
    let scrape = scrape(&cluster).await;
    assert_eq!(
        scrape["kafka_controller_kafkacontroller_activecontrollercount"],
        1.0
    );
    assert_eq!(
        scrape["kafka_server_metadataloader_currentmetadataversion"],
        33.0
    );
}

#[tokio::test]
async fn unknown_http_path_returns_404_with_the_available_endpoints() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let (status, text) = get(&cluster, "/").await;
    assert_eq!(
        (status, &*text),
        (404, "Not found. Use /healthz, /readyz or /metrics.\n")
    );
    let (head, _) = http_request(cluster.http_address(CONTROLLER), "POST", "/metrics").await;
    assert!(
        head.starts_with("HTTP/1.1 405"),
        "POST must return status 405: {head}"
    );
    assert!(
        head.contains("allow: GET, HEAD"),
        "the Allow header must list GET and HEAD: {head}"
    );
    let (head, body) = http_request(cluster.http_address(CONTROLLER), "HEAD", "/metrics").await;
    assert!(
        head.contains("text/plain; version=0.0.4"),
        "expected the Prometheus text content type: {head}"
    );
    assert_eq!((&head[..15], &*body), ("HTTP/1.1 200 OK", ""));
}

#[tokio::test]
async fn http_connection_serves_multiple_requests() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let mut stream = connect(&cluster).await;
    for _ in 0..3 {
        let request = b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\nok\n") {
            response.push(stream.read_u8().await.unwrap());
        }
    }
}

#[tokio::test]
async fn controller_metrics_count_brokers_and_partitions() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let one = cluster.scripted_broker(1).await;
    let mut two = cluster.scripted_broker(2).await;
    let client = cluster.connect(CONTROLLER).await;
    client
        .create(&topic("orders", &[&[1, 2], &[2, 1], &[1, 2]]))
        .await;
    let all = scrape(&cluster).await;
    let value = |name: &str| all[&format!("kafka_controller_kafkacontroller_{name}")];
    assert_eq!(
        (value("activebrokercount"), value("fencedbrokercount")),
        (2.0, 0.0)
    );
    assert_eq!(
        (value("globaltopiccount"), value("globalpartitioncount")),
        (1.0, 3.0)
    );
    assert_eq!(value("offlinepartitionscount"), 0.0);
    assert_eq!(value("preferredreplicaimbalancecount"), 0.0);
    assert_eq!(value("brokerregistrationstate{broker=\"1\"}"), 30.0);
    assert!(value("timesincelastheartbeatreceivedms{broker=\"2\"}") >= 0.0);
    assert!(value("lastcommittedrecordoffset") <= value("lastappliedrecordoffset"));
    assert_eq!(value("newactivecontrollerscount"), 1.0);
    assert_eq!(all["kafka_server_raftmetrics_number_of_observers"], 2.0);
    assert_eq!(
        all["kafka_server_raftmetrics_current_state{current_state=\"leader\"}"],
        1.0
    );
    assert_eq!(all["kafka_server_raftmetrics_current_leader"], 100.0);
    let level = |name: &str| all[&format!("kafka_server_metadataloader_finalizedlevel{name}")];
    assert_eq!(level("{featureName=\"metadataVersion\"}"), 33.0);
    assert_eq!(level("{featureName=\"kraftVersion\"}"), 1.0);
    assert_eq!(
        level("{featureName=\"eligibleLeaderReplicasVersion\"}"),
        1.0
    );
    assert!(all["kafka_server_raftmetrics_commit_latency_max"] > 0.0);
    let handled = "kafka_controller_controllereventmanager_eventqueueprocessingtimems";
    assert!(all[&format!("{handled}_count")] > 10.0);
    assert!(all[&format!("{handled}_sum")] > 0.0);
    assert!(all[&format!("{handled}{{quantile=\"0.99\"}}")] >= 0.0);

    // Broker 1 starts a controlled shutdown.
    let shut_down = |request: &mut BrokerHeartbeatRequest| request.want_shut_down = true;
    one.heartbeat_with(shut_down).await;
    assert_eq!(
        controller_metric(&cluster, "controlledshutdownbrokercount").await,
        1.0
    );
    assert_eq!(
        controller_metric(&cluster, "brokerregistrationstate{broker=\"1\"}").await,
        20.0
    );
    assert_eq!(
        controller_metric(&cluster, "preferredreplicaimbalancecount").await,
        2.0
    );
    let changes = |why: &str| format!("klamm_leader_changes_total{{why=\"{why}\"}}");
    let all = scrape(&cluster).await;
    assert_eq!(all[&changes("controlled-shutdown")], 2.0);
    assert_eq!(all[&changes("preferred-requested")], 0.0);
    two.follower.fetch_until_leader("orders", 0, 2).await;
    two.heartbeat().await;
    assert!(one.heartbeat_with(shut_down).await.should_shut_down);
    assert_eq!(controller_metric(&cluster, "fencedbrokercount").await, 1.0);
    assert_eq!(
        controller_metric(&cluster, "brokerregistrationstate{broker=\"1\"}").await,
        10.0
    );
}

#[tokio::test]
async fn leader_change_metrics_are_labelled_by_reason() {
    let mut cluster = prepare();
    cluster.set("klamm.broker.connection.loss.grace.ms", "1");
    cluster.start(CONTROLLER).await;
    let one = cluster.scripted_broker(1).await;
    let _two = cluster.scripted_broker(2).await;
    let mut observer = cluster.observer().await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1]])).await;
    client.create(&topic("shared", &[&[2, 1]])).await;
    observer.fetch_until_leader("orders", 0, 1).await;
    drop(one);
    observer.fetch_until_leader("orders", 0, -1).await;
    assert_eq!(
        controller_metric(&cluster, "offlinepartitionscount").await,
        1.0
    );
    assert_eq!(controller_metric(&cluster, "fencedbrokercount").await, 1.0);
    let all = scrape(&cluster).await;
    let changes = |why: &str| all[&format!("klamm_leader_changes_total{{why=\"{why}\"}}")];
    assert_eq!(
        (changes("connection-lost"), changes("session-timed-out")),
        (1.0, 0.0)
    );
    client.elect(&preferred("orders", 0)).await;
    assert_eq!(controller_metric(&cluster, "metadataerrorcount").await, 0.0);
    let unclean = "kafka_controller_controllerstats_uncleanleaderelections_total";
    assert_eq!(all[unclean], 0.0);
    let broker = observer.image().cluster().broker(BrokerId(1));
    assert!(broker.unwrap().fenced);
}

#[tokio::test]
async fn connection_metrics_are_labelled_by_listener() {
    let mut cluster = prepare();
    cluster.set("max.connections", "1");
    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    client.call(&ApiVersionsRequest::default()).await;
    let mut refused = TcpStream::connect(cluster.controller_address(CONTROLLER).to_string())
        .await
        .unwrap();
    let mut received = Vec::new();
    let _ = refused.read_to_end(&mut received).await;
    let all = scrape(&cluster).await;
    let counter = |name: &str| all[&format!("klamm_connections{name}{{listener=\"CONTROLLER\"}}")];
    assert_eq!((counter(""), counter("_accepted_total")), (1.0, 1.0));
    assert_eq!(counter("_refused_total"), 1.0);
    drop(client);
    eventually("the connection to close", async || {
        let all = scrape(&cluster).await;
        all["klamm_connections{listener=\"CONTROLLER\"}"] == 0.0
    })
    .await;
}

#[tokio::test]
async fn controller_exports_request_heartbeat_timeout_and_metadata_log_metrics() {
    let mut cluster = prepare();
    // Half of this interval is 0 ms, so every heartbeat is late.
    cluster.set("broker.heartbeat.interval.ms", "1");
    cluster.set("metadata.max.idle.interval.ms", "0");
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("direct", &[&[1]])).await;
    forward(&client, "alice", &topic("forwarded", &[&[1]])).await;
    let all = scrape(&cluster).await;
    let requests = |series: &str| all[&format!("kafka_network_requestmetrics_{series}")];
    assert_eq!(
        requests(r#"requests_total{request="CreateTopics",version="7"}"#),
        2.0
    );
    assert_eq!(
        requests(r#"totaltimems_count{request="CreateTopics"}"#),
        2.0
    );
    assert!(requests(r#"totaltimems{request="CreateTopics",quantile="0.99"}"#) > 0.0);
    assert!(all["kafka_controller_kafkacontroller_timedoutbrokerheartbeatcount"] > 0.0);
    assert!(all["kafka_log_logflushstats_logflushrateandtimems_count"] >= 2.0);
    let segment = cluster
        .metadata_dir(CONTROLLER)
        .join("00000000000000000000.log");
    let size = r#"kafka_log_log_size{topic="__cluster_metadata",partition="0"}"#;
    eventually("the size of the segment", async || {
        scrape(&cluster).await[size] == segment.metadata().unwrap().len() as f64
    })
    .await;
}

#[tokio::test]
async fn request_error_metrics_are_labelled_by_api_and_error_code() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    let orders = topic("orders", &[&[1]]);
    client.create(&orders).await;
    client.call(&orders).await;
    forward(&client, "alice", &orders).await;
    client.elect(&preferred("orders", 0)).await;
    client.elect(&preferred("missing", 0)).await;
    let all = scrape(&cluster).await;
    for (request, error, count) in [
        ("CreateTopics", "NONE", 1.0),
        ("CreateTopics", "TOPIC_ALREADY_EXISTS", 2.0),
        ("ElectLeaders", "NONE", 2.0),
        ("ElectLeaders", "ELECTION_NOT_NEEDED", 1.0),
        ("ElectLeaders", "UNKNOWN_TOPIC_OR_PARTITION", 1.0),
        ("BrokerRegistration", "NONE", 1.0),
    ] {
        let labels = format!(r#"request="{request}",error="{error}""#);
        let series = format!("kafka_network_requestmetrics_errors_total{{{labels}}}");
        assert_eq!(
            all.get(&series),
            Some(&count),
            "wrong count for the metric {series}"
        );
    }
}

#[tokio::test]
async fn unsupported_requests_create_no_metric_series() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let address = cluster.controller_address(CONTROLLER).to_string();
    // Produce, and a version of CreateTopics that does not exist.
    for (key, version) in [(0, 9), (19, 99)] {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        let frame = [0, 0, 0, 10, 0, key, 0, version, 0, 0, 0, 1, 0, 0];
        stream.write_all(&frame).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
    let (_, text) = get(&cluster, "/metrics").await;
    assert!(
        !text.contains("Produce") && !text.contains("CreateTopics"),
        "unsupported requests must not appear in the metrics: {text}"
    );
}

#[tokio::test]
async fn controllers_export_election_latency_and_applied_record_lag() {
    let mut cluster = Cluster::quorum(Role::Controller, 3);
    cluster.set("klamm.http.listener", "127.0.0.1:0");
    let started = SystemTime::now();
    cluster.start_dynamic(3).await;
    cluster.commit_write().await;
    let mut election_latencies = Vec::new();
    for id in 1..=3 {
        let applied = "kafka_controller_kafkacontroller_lastappliedrecord";
        let all = eventually("an applied record", async || {
            Some(scrape_node(&cluster, id).await)
                .filter(|it| it[&format!("{applied}timestamp")] > 0.0)
        })
        .await;
        let uptime_ms = started.elapsed().unwrap().as_millis() + 1;
        assert!(all[&format!("{applied}lagms")] <= uptime_ms as f64);
        election_latencies.push(all["kafka_server_raftmetrics_election_latency_max"]);
    }
    assert!(
        election_latencies.iter().any(|it| *it > 0.0),
        "at least one controller must report an election latency: {election_latencies:?}"
    );
}

/// Every metric has a sample, unless its subject does not exist.
#[tokio::test]
async fn every_controller_metric_has_a_help_line_a_type_line_and_a_sample() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let (_, text) = get(&cluster, "/metrics").await;
    let mut lines = text.lines().peekable();
    let mut metrics = 0;
    while let Some(line) = lines.next() {
        let name = line.strip_prefix("# HELP ").expect(line);
        let name = name.split(' ').next().unwrap();
        let kind = lines.next().unwrap();
        assert!(
            kind.starts_with(&format!("# TYPE {name} ")),
            "a TYPE line must follow the HELP line, got: {kind}"
        );
        let mut samples = 0;
        while lines.next_if(|line| !line.starts_with('#')).is_some() {
            samples += 1;
        }
        assert!(samples > 0, "metric {name} must have a sample");
        metrics += 1;
    }
    assert!(metrics > 40, "expected more than 40 metrics, got {metrics}");
}

#[tokio::test]
async fn http_endpoint_closes_when_the_node_stops() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let address = cluster.http_address(CONTROLLER);
    let mut idle = connect(&cluster).await;
    cluster.stop(CONTROLLER).await;
    let mut rest = Vec::new();
    let _ = idle.read_to_end(&mut rest).await;
    assert_eq!(rest, b"");
    eventually("the listener to close", async || {
        TcpStream::connect(address).await.is_err()
    })
    .await;
}

#[tokio::test]
async fn broker_heartbeats_are_served_while_request_memory_is_exhausted() {
    const REQUEST_BYTES: i32 = 100 << 20;
    for (setting, reserved) in [
        (None, 256 << 20),
        (Some("1000000"), 1_000_000),
        (Some("-1"), 3 * REQUEST_BYTES),
    ] {
        let mut cluster = prepare();
        if let Some(value) = setting {
            cluster.set("queued.max.request.bytes", value);
        }
        cluster.start(CONTROLLER).await;
        let mut senders = Vec::new();
        for _ in 0..3 {
            let mut stream = TcpStream::connect(cluster.controller_address(CONTROLLER).to_string())
                .await
                .unwrap();
            stream.write_i32(REQUEST_BYTES).await.unwrap();
            stream.write_all(&[0; 40_000]).await.unwrap();
            senders.push(stream);
        }
        let metric = "klamm_request_memory_bytes{listener=\"CONTROLLER\"}";
        let is_reserved = async |bytes| scrape(&cluster).await[metric] == f64::from(bytes);
        eventually("the reservation", async || is_reserved(reserved).await).await;
        let broker = cluster.scripted_broker(1).await;
        assert!(!broker.heartbeat().await.is_fenced);
        drop(senders);
        eventually("the release", async || is_reserved(0).await).await;
    }
}

#[tokio::test]
async fn elect_leaders_request_adds_exactly_one_event_to_the_controller_event_queue() {
    let mut cluster = prepare();
    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    let mut total = 0.0;
    let mut new_events = async || {
        let previous = total;
        total = controller_metric(&cluster, "eventqueueoperationsstartedcount").await;
        // The previous scrape is an event too.
        total - previous - 1.0
    };
    new_events().await;
    let request = preferred("orders", 0);
    assert_eq!(client.call(&request).await.error_code, 0);
    assert_eq!(new_events().await, 1.0);
    let response = client.call(&envelope("alice", &request)).await;
    assert!(response.response_data.is_some());
    assert_eq!(new_events().await, 1.0);
    client.call(&SaslHandshakeRequest::default()).await;
    assert_eq!(new_events().await, 0.0);
}
