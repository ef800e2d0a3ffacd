use expect_test::expect;
use klamm_net::testing::Reply;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::describe_quorum::DescribeQuorumRequest;
use klamm_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use klamm_protocol::messages::fetch::FetchRequest;
use klamm_protocol::messages::fetch_snapshot::FetchSnapshotRequest;
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use klamm_protocol::{ErrorCode, Request, VersionRange};
use klamm_testkit::UnusedPort;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::support::{FakeCluster, OFFERS, file, klamm, part};

const PREFERRED: &str = "--election-type preferred --all-topic-partitions";

async fn cluster() -> FakeCluster {
    let moved = || part(2, &[1, 2], &[2, 1]);
    FakeCluster::start(&[1, 2], &[("a", vec![moved(), moved(), moved()])]).await
}

/// A broker that does not offer DescribeQuorum appears to be in ZooKeeper mode.
async fn kraft_cluster() -> FakeCluster {
    let cluster = cluster().await;
    let mut offers = OFFERS.to_vec();
    offers.push((DescribeQuorumRequest::KEY, DescribeQuorumRequest::STABLE));
    cluster.server.offer(&offers, ApiVersionsRequest::STABLE);
    cluster
}

/// Starts a server that responds to any request with `bytes` and closes the connection.
async fn answering(bytes: &'static [u8]) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("failed to bind a free port");
    let port = listener
        .local_addr()
        .expect("failed to get the socket's local address")
        .port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 64];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(bytes).await;
        }
    });
    port
}

#[tokio::test]
async fn connection_refused_by_the_bootstrap_server_is_reported() {
    let unused = UnusedPort::reserve();
    let port = unused.address().port();
    let line = format!("elect --bootstrap-server 127.0.0.1:{port} {PREFERRED}");
    expect![[r#"
        --- stderr
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: connection refused; check the address, and that a Kafka server listens there
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(port));
    let line = format!("leaders --bootstrap-server 127.0.0.1:{port}");
    expect![[r#"
        --- stderr
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: connection refused; check the address, and that a Kafka server listens there
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(port));
}

#[tokio::test]
async fn connection_error_lists_every_bootstrap_server() {
    let line = format!("elect --bootstrap-server 127.0.0.1:1,127.0.0.1:2 {PREFERRED}");
    expect![[r#"
        --- stderr
        error: failed to connect to the cluster
          cause: none of the servers could be used:
            127.0.0.1:1: connection refused; check the address, and that a Kafka server listens there
            127.0.0.1:2: connection refused; check the address, and that a Kafka server listens there
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.to_string());
}

#[tokio::test]
async fn disconnect_during_api_versions_is_reported() {
    let port = answering(b"").await;
    let line = format!("elect --bootstrap-server 127.0.0.1:{port} {PREFERRED}");
    expect![[r#"
        --- stderr
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: the server closed the connection while ApiVersions (18) version 0 was in flight; check the port, security.protocol and the server's log
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(port));
}

#[tokio::test]
async fn plaintext_connection_to_a_tls_or_sasl_listener_suggests_command_config() {
    let tls_alert = &[21, 3, 3, 0, 2, 2, 80];
    let tls_port = answering(tls_alert).await;
    let sasl = cluster().await;
    let metadata = (MetadataRequest::KEY, MetadataRequest::STABLE);
    let handshake = (SaslHandshakeRequest::KEY, SaslHandshakeRequest::STABLE);
    let fetch = (FetchRequest::KEY, FetchRequest::STABLE);
    let snapshot = (FetchSnapshotRequest::KEY, FetchSnapshotRequest::STABLE);
    let offers = [metadata, handshake, fetch, snapshot];
    sasl.server.offer(&offers, ApiVersionsRequest::STABLE);
    sasl.server.on(|_, _: FetchRequest| Reply::Close);
    sasl.server.on(|_, _: MetadataRequest| Reply::Close);
    sasl.server.on(|_, _: SaslHandshakeRequest| {
        Reply::Answer(SaslHandshakeResponse {
            error_code: ErrorCode::UNSUPPORTED_SASL_MECHANISM.0,
            mechanisms: vec!["PLAIN".into()],
        })
    });
    for (port, cause) in [(tls_port, "requires TLS"), (sasl.port(), "requires SASL")] {
        for command in [
            "leaders --bootstrap-server",
            &format!("elect {PREFERRED} --bootstrap-server"),
            "history --bootstrap-controller",
        ] {
            let line = format!("{command} 127.0.0.1:{port}");
            let shown = klamm(&line).await.to_string();
            assert!(
                shown.contains(cause) && shown.contains("--command-config"),
                "{shown}"
            );
        }
    }
}

#[tokio::test]
async fn connection_error_says_when_the_bootstrap_address_is_an_http_server() {
    let port = answering(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    let line = format!("elect --bootstrap-server 127.0.0.1:{port} {PREFERRED}");
    expect![[r#"
        --- stderr
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: this is an HTTP server, not a Kafka server; check the port
        --- exit 1
    "#]]
    .assert_eq(&klamm(&line).await.shown(port));
}

#[tokio::test]
async fn correlation_id_mismatch_error_suggests_that_the_server_is_not_kafka() {
    let port = answering(&[0, 0, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8]).await;
    let line = format!("elect --bootstrap-server 127.0.0.1:{port} {PREFERRED}");
    expect![[r#"
        --- stderr
        error: failed to connect to the cluster
          cause: 127.0.0.1:PORT: received correlation ID 16909060, expected 0; this may not be a Kafka server, or a proxy reorders responses: check the address
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(port));
}

#[tokio::test]
async fn election_timeout_suggests_checking_the_controller_quorum() {
    let cluster = kraft_cluster().await;
    cluster
        .server
        .on(|_, _: ElectLeadersRequest| Reply::Silence);
    let line = format!("elect {} {PREFERRED} --timeout 2s", cluster.flag());
    let finished = klamm(&line).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    // The elapsed time and the number of attempts vary between runs.
    assert!(
        finished.stdout.contains("OUTCOME_UNKNOWN: 3 partitions"),
        "{finished}"
    );
    assert!(
        finished.stderr.contains("was applied is unknown"),
        "{finished}"
    );
    assert!(finished.stderr.contains("--timeout"), "{finished}");
    assert!(
        finished.stderr.contains("check the controller quorum"),
        "{finished}"
    );
}

#[tokio::test]
async fn election_timeout_in_zookeeper_mode_suggests_checking_zookeeper() {
    let cluster = cluster().await;
    cluster
        .server
        .on(|_, _: ElectLeadersRequest| Reply::Silence);

    let line = format!("elect {} {PREFERRED} --timeout 2s", cluster.flag());
    let finished = klamm(&line).await;
    assert_eq!(finished.code, Some(1), "{finished}");
    assert!(finished.stderr.contains("check ZooKeeper"), "{finished}");
    assert!(!finished.stderr.contains("quorum"), "{finished}");
}

#[tokio::test]
async fn elect_reports_partial_results_if_the_controller_returns_request_timed_out() {
    let cluster = kraft_cluster().await;
    cluster.server.on(|_, request: ElectLeadersRequest| {
        assert!(
            request
                .topic_partitions
                .is_some_and(|topics| topics.len() == 1)
        );
        let timed_out = ErrorCode::REQUEST_TIMED_OUT.0;
        let result = |partition_id, error_code| PartitionResult {
            partition_id,
            error_code,
            ..Default::default()
        };
        Reply::Answer(ElectLeadersResponse {
            error_code: timed_out,
            replica_election_results: vec![ReplicaElectionResult {
                topic: "a".into(),
                partition_result: vec![result(0, 0), result(1, timed_out), result(2, timed_out)],
                ..Default::default()
            }],
            ..Default::default()
        })
    });
    let config = file("no-retries.properties", "retries=0\n");
    let line = format!(
        "elect {} --election-type preferred --topic a --partition all --command-config {} \
         --output plain",
        cluster.flag(),
        config.display()
    );
    let shown = klamm(&line).await.shown(cluster.port());
    let (before, rest) = shown.split_once("gave up after ").expect(&shown);
    let (_, after) = rest.split_once(" and").expect(&shown);
    expect![[r#"
        topic=a partition=0 result=elected error_code=0 error_name=NONE leader_before=2 leader_after=2
        topic=a partition=1 result=failed error_code=7 error_name=REQUEST_TIMED_OUT leader_before=2 leader_after=2
        topic=a partition=2 result=failed error_code=7 error_name=REQUEST_TIMED_OUT leader_before=2 leader_after=2
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 3
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that the brokers keep up with the metadata log: 127.0.0.1:PORT: the server closed the connection while DescribeQuorum (55) version 2 was in flight; check the server's log; gave up after TIME and 1 try, the retry limit
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        REQUEST_TIMED_OUT (7): 2 partitions
          a-1
          a-2
          What to do: The controller did not respond in time; completed elections remain in effect. Check
          that the controller quorum has a leader, then retry with a longer --timeout or in waves
          (--batch-size).
        preferred election: 1 elected, 0 not needed, 2 failed
        error: the election results are incomplete
          cause: 127.0.0.1:PORT: ElectLeaders (43) failed with REQUEST_TIMED_OUT (7); increase the timeout, or check the controllers' logs
        --- exit 1
    "#]].assert_eq(&format!("{before}gave up after TIME and{after}"));
}

#[tokio::test]
async fn unsupported_elect_leaders_api_is_reported() {
    let cluster = cluster().await;
    cluster.offer_without(ElectLeadersRequest::KEY);
    let line = format!("elect {} {PREFERRED}", cluster.flag());
    expect![[r#"
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 3
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        error: no leader was elected
          cause: 127.0.0.1:PORT: this server does not support ElectLeaders (43): it is too old, or not a Kafka broker or controller
          next step: connect to a Kafka broker, version 2.4 or later
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
}

#[tokio::test]
async fn unclean_election_is_not_sent_to_a_broker_with_only_elect_leaders_v0() {
    let cluster = cluster().await;
    let mut offers = OFFERS;
    offers[2].1 = VersionRange::new(0, 0);
    cluster.server.offer(&offers, ApiVersionsRequest::STABLE);
    let line = format!(
        "elect {} --election-type unclean --all-topic-partitions --yes",
        cluster.flag()
    );
    expect![[r#"
        --- stderr
        warning: an unclean election may lose records permanently: the new leader may lack acknowledged records, and the other replicas truncate their logs to match it. Only leaderless partitions are affected.
        error: no leader was elected
          cause: 127.0.0.1:PORT: this server supports ElectLeaders (43) in version 0, but version 1 or later is needed for an unclean election; upgrade the server
          next step: connect to a Kafka broker, version 2.4 or later
        --- exit 1
    "#]].assert_eq(&klamm(&line).await.shown(cluster.port()));
    assert!(cluster.elections().is_empty());
}

async fn refused_with(code: ErrorCode) -> String {
    let cluster = cluster().await;
    cluster.server.on(move |_, _: ElectLeadersRequest| {
        Reply::Answer(ElectLeadersResponse {
            error_code: code.0,
            ..Default::default()
        })
    });
    let line = format!(
        "elect {} --election-type preferred --topic a --partition 0 --output json",
        cluster.flag()
    );
    klamm(&line).await.shown(cluster.port())
}

#[tokio::test]
async fn top_level_elect_leaders_error_code_is_reported_with_troubleshooting_advice() {
    let refused = refused_with(ErrorCode::CLUSTER_AUTHORIZATION_FAILED).await;
    expect![[r#"
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 1
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        error: no leader was elected
          cause: 127.0.0.1:PORT: not authorized to elect leaders (CLUSTER_AUTHORIZATION_FAILED (31)); the ALTER permission on the cluster is required
          next step: This user is not authorized to elect leaders. Run as a user with ALTER on the cluster, or have an administrator grant it.
        --- exit 1
    "#]].assert_eq(&refused);
    let refused = refused_with(ErrorCode::POLICY_VIOLATION).await;
    expect![[r#"
        --- stderr
        checking broker 1 before it receives leadership
        note: each round of elections can stall writes for over 1000 ms; with replica.fetch.backoff.ms=50 on all brokers, applications barely notice. The present value is assumed, because reading it needs DESCRIBE_CONFIGS on the cluster and a connection to every broker
        paced elections: 0 of 1
        warning: not verified: that broker 1 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: that broker 2 serves requests: several brokers advertise its address, 127.0.0.1:PORT
        warning: not verified: the retention and the record limits of broker 1: klamm cannot connect to it
        note: broker 1 was not tested as a leader: klamm cannot connect to it
        error: no leader was elected
          cause: 127.0.0.1:PORT: ElectLeaders (43) failed with POLICY_VIOLATION (44)
          next step: The request exceeds the cluster's limit on elections (Apache Kafka: 10,000). Use waves: --batch-size 1000.
        --- exit 1
    "#]].assert_eq(&refused);
}

#[tokio::test]
async fn elect_reports_partial_results_if_its_second_elect_leaders_request_is_rejected() {
    let many = vec![part(2, &[1, 2], &[2, 1]); 5_002];
    let cluster = FakeCluster::start(&[1, 2], &[("a", many)]).await;
    cluster.server.on(|_, request: ElectLeadersRequest| {
        let named: Vec<i32> = match &request.topic_partitions {
            Some(topics) => topics[0].partitions.iter().copied().collect(),
            None => Vec::new(),
        };
        if named.len() < 5_000 {
            let error_code = ErrorCode::POLICY_VIOLATION.0;
            return Reply::Answer(ElectLeadersResponse {
                error_code,
                ..Default::default()
            });
        }
        let results = named.into_iter().map(|partition_id| PartitionResult {
            partition_id,
            ..Default::default()
        });
        Reply::Answer(ElectLeadersResponse {
            replica_election_results: vec![ReplicaElectionResult {
                topic: "a".into(),
                partition_result: results.collect(),
                ..Default::default()
            }],
            ..Default::default()
        })
    });
    let line = format!(
        "elect {} {PREFERRED} --no-pace --output json",
        cluster.flag()
    );
    let finished = klamm(&line).await;
    assert_eq!(finished.code, Some(1), "{}", finished.stderr);
    let counts = r#""counts":{"elected":5000,"not_needed":0,"failed":2}"#;
    assert!(finished.stdout.contains(counts), "{}", finished.stderr);
    assert!(
        finished.stderr.contains("NOT_ASKED: 2 partitions"),
        "{}",
        finished.stderr
    );
    assert!(
        finished.stderr.contains("the election ended early"),
        "{}",
        finished.stderr
    );
}

#[tokio::test]
async fn control_characters_in_broker_responses_are_escaped() {
    let cluster = cluster().await;
    cluster.server.on(|_, _: ElectLeadersRequest| {
        Reply::Answer(ElectLeadersResponse {
            replica_election_results: vec![ReplicaElectionResult {
                topic: "a\r\x1b[2J".into(),
                partition_result: vec![PartitionResult {
                    error_code: 42,
                    error_message: Some("\x1b]0;pwned\x07".into()),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        })
    });
    for format in ["table", "plain", "json"] {
        let line = format!("elect {} {PREFERRED} --output {format}", cluster.flag());
        let finished = klamm(&line).await;
        let both = format!("{}{}", finished.stdout, finished.stderr);
        let odd = both.chars().find(|c| c.is_control() && *c != '\n');
        assert_eq!(odd, None, "{format}: {finished}");
        assert!(both.contains("]0;pwned"), "{format}: {finished}");
    }
}
