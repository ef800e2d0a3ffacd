//! The control API of `klamm up`.

use std::path::Path;

use klamm_testkit::eventually;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;

use crate::support::{Signal, finish, klamm, signal, start};
use crate::up::ready;

struct Up {
    child: Child,
    ready: Value,
}

impl Up {
    async fn start(flags: &str) -> Self {
        let words = format!("up --port 0 --output json --control 127.0.0.1:0 {flags}");
        let (child, ready) = ready(start(&words)).await;
        Self { child, ready }
    }

    fn address(&self) -> &str {
        let url = self.ready["control_url"]
            .as_str()
            .expect("klamm up should print `control_url` as a JSON string");
        url.strip_prefix("http://")
            .expect("control_url should start with http://")
    }

    fn token(&self) -> &str {
        self.ready["control_token"]
            .as_str()
            .expect("klamm up should print `control_token` as a JSON string")
    }

    /// The header lines of a valid request.
    fn headers(&self) -> String {
        let (host, token) = (self.address(), self.token());
        format!("host: {host}\r\nauthorization: Bearer {token}\r\n")
    }

    async fn send(&self, line: &str, headers: &str, body: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(self.address())
            .await
            .expect("failed to connect to the control API");
        let request = format!("{line} HTTP/1.1\r\nconnection: close\r\n{headers}\r\n{body}");
        stream
            .write_all(request.as_bytes())
            .await
            .expect("failed to send the HTTP request");
        let mut response = String::new();
        stream
            .read_to_string(&mut response)
            .await
            .expect("failed to read the HTTP response");
        let (head, body) = response
            .split_once("\r\n\r\n")
            .expect("HTTP headers should end with a blank line");
        (
            head[9..12].parse().expect("HTTP status code should parse"),
            body.to_owned(),
        )
    }

    async fn call(&self, line: &str, body: &str) -> (u16, Value) {
        let headers = format!("{}content-length: {}\r\n", self.headers(), body.len());
        let (status, body) = self.send(line, &headers, body).await;
        (
            status,
            serde_json::from_str(&body).expect("response body should be JSON"),
        )
    }

    async fn ok(&self, line: &str, body: &str) -> Value {
        let (status, response) = self.call(line, body).await;
        assert_eq!(status, 200, "{line}: {response}");
        response
    }

    async fn node(&self, id: impl std::fmt::Display, action: &str) {
        self.ok(&format!("POST /api/nodes/{id}/{action}"), "").await;
    }

    async fn statuses(&self) -> Vec<String> {
        let state = self.ok("GET /api/state", "").await;
        let nodes = state["nodes"]
            .as_array()
            .expect("`nodes` in the control API response should be a JSON array")
            .iter();
        let status = |node: &Value| {
            node["status"]
                .as_str()
                .expect("node status should be a string")
                .to_owned()
        };
        nodes.map(status).collect()
    }

    async fn partition(&self) -> Value {
        self.ok("GET /api/topics/orders", "").await["partitions"][0].take()
    }

    /// Shuts the cluster down and returns its log.
    async fn stop(self) -> String {
        signal(&self.child, Signal::TERM);
        let finished = finish(self.child).await;
        assert_eq!(finished.code, Some(0), "{finished}");
        finished.stderr
    }
}

#[tokio::test]
async fn killed_leader_fails_over_and_regains_leadership_by_preferred_election() {
    let up = Up::start("").await;
    let topic = r#"{"name": "orders", "partitions": 1}"#;
    let created = up.ok("POST /api/topics", topic).await["partitions"][0].take();
    assert_eq!(created["replicas"].as_array().unwrap().len(), 3);
    let leader = &created["leader"];
    up.node(leader, "kill").await;
    assert_ne!(up.partition().await["leader"], *leader);
    let has_leader = async || !up.partition().await["leader"].is_null();
    eventually("a new leader", has_leader).await;
    let error = "PREFERRED_LEADER_NOT_AVAILABLE";
    assert_eq!(
        up.ok("POST /api/elect", "").await,
        json!({ "elected": 0, "failed": [{ "topic": "orders", "partition": 0, "error": error }] })
    );
    up.node(leader, "start").await;
    let has_full_isr = async || up.partition().await["isr"].as_array().unwrap().len() == 3;
    eventually("a full ISR", has_full_isr).await;
    let elected = up.ok("POST /api/elect", r#"{"type": "preferred"}"#).await;
    assert_eq!(elected, json!({ "elected": 1, "failed": [] }));
    assert_eq!(up.partition().await["leader"], *leader);
    let timeline = up.ok("GET /api/timeline", "").await.to_string();
    assert!(timeline.contains(&format!("kill broker {leader}")));
    assert!(timeline.contains(&format!("broker {leader} is elected for 1 partition")));
    up.stop().await;
}

#[tokio::test]
async fn faults_injected_through_the_control_api_are_reflected_in_node_status_immediately() {
    let up = Up::start("--brokers 4 --controllers 3").await;
    up.node(4, "stop").await;
    for (id, action) in [
        (1, "pause"),
        (2, "isolate"),
        (3, "stall-disk"),
        (102, "kill"),
    ] {
        up.node(id, action).await;
    }
    let faults = ["paused", "isolated", "stalled", "stopped"];
    assert_eq!(up.statuses().await[..4], faults);
    assert_eq!(up.statuses().await[6], "stopped");
    // Only broker 3 receives metadata.
    let topic = r#"{"name": "orders", "partitions": 1, "replication_factor": 1}"#;
    up.ok("POST /api/topics", topic).await;
    for (id, action) in [(1, "resume"), (2, "heal"), (3, "resume-disk"), (4, "start")] {
        up.node(id, action).await;
    }
    up.node(102, "start").await;
    assert_eq!(up.statuses().await, ["running"; 7]);
    for (id, action) in [(1, "pause"), (2, "isolate"), (3, "stall-disk")] {
        up.node(id, action).await;
    }
    up.stop().await;
}

#[tokio::test]
async fn control_api_marks_its_metadata_as_stale_while_a_controller_or_broker_is_unavailable() {
    let up = Up::start("--brokers 1 --topic orders:1").await;
    let is_stale = async || {
        let topic = up.ok("GET /api/topics/orders", "").await;
        topic["is_stale"].as_bool().unwrap()
    };
    assert!(!is_stale().await);
    for (id, fault, repair) in [
        (100, "isolate", "heal"),
        (100, "kill", "start"),
        (1, "pause", "resume"),
    ] {
        up.node(id, fault).await;
        assert!(
            is_stale().await,
            "metadata must be marked stale after {fault}"
        );
        assert_eq!(up.ok("GET /api/state", "").await["is_stale"], true);
        up.node(id, repair).await;
        eventually("current metadata", async || !is_stale().await).await;
    }
    up.stop().await;
}

#[tokio::test]
async fn invalid_control_api_request_returns_an_error_message_and_has_no_effect() {
    let up = Up::start("--brokers 2 --topic orders:1").await;
    let rejects = async |line: &str, body: &str, status: u16, cause: &str| {
        let before = up.statuses().await;
        let (actual, response) = up.call(line, body).await;
        let error = response["error"].as_str().unwrap_or_default();
        assert!(
            actual == status && error.contains(cause),
            "{line} {body}: {actual} {response}"
        );
        assert_eq!(
            up.statuses().await,
            before,
            "{line} must not change any node status"
        );
        assert_eq!(
            up.ok("GET /api/state", "").await["client_faults"],
            json!([])
        );
    };
    for (line, body, status, cause) in [
        ("POST /api/nodes/7/kill", "", 404, "the nodes are 1, 2, 100"),
        ("POST /api/nodes/one/kill", "", 404, "not a number"),
        ("POST /api/nodes/1/crash", "", 404, "use one of kill"),
        ("GET /api/nodes/1/kill", "", 405, "must be POST"),
        (
            "POST /api/nodes/1/kill",
            r#"{"after": 1}"#,
            400,
            "unknown field",
        ),
        ("POST /api/nodes/1/start", "", 409, "already running"),
        ("POST /api/nodes/1/resume", "", 409, "not paused"),
        ("POST /api/nodes/1/heal", "", 409, "not isolated"),
        ("POST /api/nodes/1/resume-disk", "", 409, "not stalled"),
        ("POST /api/nodes/100/pause", "", 409, "not a broker"),
        (
            "POST /api/elect?type=unclean",
            "",
            400,
            "no query parameters",
        ),
        (
            "POST /api/elect",
            r#"{"type": "best"}"#,
            400,
            "unknown variant",
        ),
        ("POST /api/topics", "{", 400, "invalid JSON"),
        ("GET /api/topics/absent", "", 404, "unknown topic absent"),
        ("POST /api/wait/rain", "", 404, "use one of leader"),
        (
            "POST /api/wait/in-sync",
            r#"{"timeout": -1}"#,
            400,
            "timeout must",
        ),
        (
            "POST /api/wait/hits",
            r#"{"fault": 1}"#,
            404,
            "unknown fault",
        ),
        (
            "POST /api/records",
            r#"{"topic": "a"}"#,
            404,
            "unknown topic",
        ),
        ("GET /api/brokers", "", 404, "unknown path"),
    ] {
        rejects(line, body, status, cause).await;
    }
    for (action, body, cause) in [
        ("drop-responses", json!({ "api": "Publish" }), "unknown API"),
        ("drop-responses", json!({ "api": "Vote" }), "does not serve"),
        ("drop-responses", json!({ "count": 0 }), "at least 1"),
        ("drop-responses", json!({ "count": -1 }), "at least 1"),
        ("delay-responses", json!({ "seconds": -1 }), "above 0"),
        ("delay-responses", json!({ "seconds": 1e300 }), "at most"),
        ("drop-responses", json!({ "group": "g" }), "by group"),
        (
            "drop-responses",
            json!({ "api": "EndTxn", "topic": "a" }),
            "by topic",
        ),
        ("drop-responses", json!({ "partition": 0 }), "its topic"),
        ("drop-responses", json!({ "topic": "a*" }), "invalid topic"),
        (
            "drop-responses",
            json!({ "count": 1, "until_healed": true }),
            "cannot be combined",
        ),
        ("cut-clients", json!({ "topic": "a" }), "by client_id"),
        ("cut-clients", json!({ "count": 1 }), "unknown field"),
    ] {
        rejects(
            &format!("POST /api/nodes/1/{action}"),
            &body.to_string(),
            400,
            cause,
        )
        .await;
    }
    for (api, error, cause) in [
        ("Produce", "BROKEN", "unknown error"),
        ("Produce", "NONE", "does not fail"),
        ("Produce", "REBALANCE_IN_PROGRESS", "does not fail"),
        ("Produce", "DUPLICATE_SEQUENCE_NUMBER", "does not fail"),
        ("Produce", "REQUEST_TIMED_OUT", "has appended"),
        (
            "Produce",
            "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
            "has appended",
        ),
        ("OffsetCommit", "REQUEST_TIMED_OUT", "does not fail"),
        ("Heartbeat", "COORDINATOR_LOAD_IN_PROGRESS", "does not fail"),
        ("ListGroups", "NOT_COORDINATOR", "use one of Produce"),
    ] {
        let body = json!({ "api": api, "error": error }).to_string();
        rejects("POST /api/nodes/1/fail-requests", &body, 400, cause).await;
    }
    rejects("POST /api/nodes/100/cut-clients", "", 409, "not a broker").await;
    rejects("GET /api/faults/1", "", 404, "unknown fault").await;
    for (name, partitions, replicas, status, cause) in [
        ("orders", 1, 1, 409, "already exists"),
        ("<b>", 1, 1, 400, "invalid character"),
        ("new", 0, 1, 400, "at least 1"),
        ("new", 1, -1, 400, "at least 1"),
        ("new", 1, 3, 400, "INVALID_REPLICATION_FACTOR"),
    ] {
        let body =
            json!({ "name": name, "partitions": partitions, "replication_factor": replicas });
        rejects("POST /api/topics", &body.to_string(), status, cause).await;
    }
    up.node(2, "isolate").await;
    rejects("POST /api/nodes/2/stop", "", 409, "heal it first").await;
    up.node(2, "kill").await;
    rejects("POST /api/nodes/2/kill", "", 409, "not running").await;
    rejects("POST /api/nodes/2/start", "", 409, "heal it first").await;
    up.node(2, "heal").await;
    up.node(100, "kill").await;
    rejects(
        "POST /api/nodes/2/start",
        "",
        409,
        "majority of the controllers",
    )
    .await;
    rejects("POST /api/elect", "", 503, "majority of the controllers").await;
    up.stop().await;
}

#[tokio::test]
async fn control_api_rejects_a_bad_token_host_or_origin_and_an_oversized_body() {
    let up = Up::start("--brokers 1 --log-level debug").await;
    let (valid, address, token) = (up.headers(), up.address(), up.token().to_owned());
    let kill = "POST /api/nodes/1/kill";
    for (headers, status) in [
        (format!("host: {address}\r\n"), 401),
        (valid.replace(&token, &token[1..]), 401),
        (valid.replace(&token, &"A".repeat(token.len())), 401),
        (valid.replace("Bearer", "Basic"), 401),
        (valid.replace(address, "rebound.example"), 421),
        (valid.replace(address, "127.0.0.1.rebound.example"), 421),
        (format!("{valid}origin: http://other.example\r\n"), 403),
        (format!("{valid}origin: http://127.0.0.1:1\r\n"), 403),
        (format!("{valid}origin: null\r\n"), 403),
        (format!("{valid}sec-fetch-site: same-site\r\n"), 403),
        (format!("{valid}content-length: 1000000000\r\n"), 413),
    ] {
        assert_eq!(
            up.send(kill, &headers, "").await.0,
            status,
            "wrong HTTP status for headers {headers}"
        );
    }
    let chunked = format!("{valid}transfer-encoding: chunked\r\n");
    let body = format!("1001\r\n{}\r\n0\r\n\r\n", " ".repeat(0x1001));
    assert_eq!(up.send(kill, &chunked, &body).await.0, 413);
    assert_eq!(up.statuses().await, ["running"; 2]);

    let anonymous = "host: localhost:1\r\n";
    assert_eq!(up.send("GET /api/state", anonymous, "").await.0, 401);
    let (status, page) = up.send("GET /", anonymous, "").await;
    assert!(status == 200 && !page.contains(&token));
    let same_origin = format!("{valid}origin: http://{address}\r\n");
    assert_eq!(up.send(kill, &same_origin, "").await.0, 200);
    let log = up.stop().await;
    assert!(log.contains("kill broker 1") && !log.contains(&token));
}

#[tokio::test]
async fn embedded_cluster_with_the_stop_on_eof_flag_shuts_down_when_stdin_is_closed() {
    let mut up = Up::start("--stop-on-eof").await;
    up.node(1, "stall-disk").await;
    let dir = Path::new(up.ready["dir"].as_str().unwrap());
    assert!(dir.exists());
    drop(up.child.stdin.take());
    let finished = finish(up.child).await;
    assert_eq!(finished.code, Some(0), "{finished}");
    assert!(!dir.exists());
}

#[tokio::test]
async fn embedded_cluster_shutdown_does_not_wait_for_a_killed_broker() {
    let flags = "--failover kafka --topic orders:3 --property broker.session.timeout.ms=600000";
    let up = Up::start(flags).await;
    up.node(1, "kill").await;
    let log = up.stop().await;
    assert!(!log.contains("controlled shutdown timed out"), "{log}");
}

#[tokio::test]
async fn embedded_cluster_rejects_a_malformed_topic_config_flag() {
    let dir = tempfile::tempdir().unwrap();
    let topic = format!(
        "--brokers 1 --dir {} --topic orders:1",
        dir.path().display()
    );
    for _ in 0..2 {
        let up = Up::start(&format!("{topic} --topic-config orders:retention.ms=5")).await;
        up.stop().await;
    }
    for (config, cause) in [
        ("audit:retention.ms=5", "unknown topic audit"),
        ("retention.ms=5", "expected NAME:KEY=VALUE"),
    ] {
        let finished = klamm(&format!("up --port 0 {topic} --topic-config {config}")).await;
        assert_eq!(finished.code, Some(2), "{finished}");
        assert!(finished.stderr.contains(cause), "{finished}");
    }
}

#[tokio::test]
async fn embedded_cluster_fails_to_start_if_the_control_api_port_is_in_use() {
    let occupied = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = occupied.local_addr().unwrap();
    let finished = klamm(&format!("up --port 0 --control {address}")).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    assert!(finished.stderr.contains("with --control"), "{finished}");
}
