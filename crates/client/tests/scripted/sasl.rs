//! SASL authentication, re-authentication and authorization.

use std::sync::{Arc, Mutex};

use klamm_client::properties::Properties;
use klamm_client::{
    Admin, ApiKey, ClientBuilder, ClientConfig, ClientError, Connector, Consumer, ErrorCode,
    TopicSelection,
};
use klamm_net::SecureConnector;
use klamm_net::testing::Reply;
use klamm_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use klamm_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, ResponsePartitionData, ResponseTopicData,
};
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use klamm_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{Cluster, SECOND, connect_to_controllers, partition};

/// One broker whose sessions last 100 s, and which accepts the first `logins` authentications.
fn cluster(mut logins: i32) -> Cluster {
    let cluster = Cluster::new(1);
    cluster.broker(1).on(|_, request: SaslHandshakeRequest| {
        let code = if request.mechanism == "PLAIN" {
            ErrorCode::NONE
        } else {
            ErrorCode::UNSUPPORTED_SASL_MECHANISM
        };
        Reply::Answer(SaslHandshakeResponse {
            error_code: code.0,
            mechanisms: vec!["PLAIN".into()],
        })
    });
    cluster
        .broker(1)
        .on(move |_, request: SaslAuthenticateRequest| {
            assert_eq!(request.auth_bytes, "\0alice\0secret");
            logins -= 1;
            let code = if logins >= 0 {
                ErrorCode::NONE
            } else {
                ErrorCode::SASL_AUTHENTICATION_FAILED
            };
            Reply::After(
                SECOND,
                SaslAuthenticateResponse {
                    error_code: code.0,
                    session_lifetime_ms: 100_000,
                    ..Default::default()
                },
            )
        });
    cluster
}

fn secured(cluster: &Cluster) -> (ClientConfig, Arc<dyn Connector>) {
    with_password(cluster, "secret")
}

fn with_password(cluster: &Cluster, password: &str) -> (ClientConfig, Arc<dyn Connector>) {
    let text = "bootstrap.servers=broker-1:9092,down:9092\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
        sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
        username=alice password=secret;";
    let text = &text.replace("secret", password);
    let builder =
        ClientBuilder::from_properties(&Properties::parse("f", text).unwrap(), None).unwrap();
    let connector = SecureConnector::new(cluster.network.clone(), builder.security);
    (builder.config, Arc::new(connector))
}

async fn connect(cluster: &Cluster) -> Result<Admin, ClientError> {
    let (config, connector) = secured(cluster);
    Admin::connect_with(config, connector).await
}

async fn describe(admin: &Admin) -> Result<(), ClientError> {
    admin
        .describe_topics(&TopicSelection::named(["t"]), Default::default())
        .await
        .map(drop)
}

#[tokio::test(start_paused = true)]
async fn sasl_reauthentication_happens_once_even_if_the_triggering_call_is_cancelled() {
    let cluster = cluster(2);
    let admin = connect(&cluster).await.unwrap();
    sleep(80 * SECOND).await;
    describe(&admin).await.unwrap();
    sleep(10 * SECOND).await;
    timeout(SECOND / 2, describe(&admin)).await.unwrap_err();
    tokio::try_join!(describe(&admin), describe(&admin)).unwrap();

    let login = [ApiKey::SASL_HANDSHAKE, ApiKey::SASL_AUTHENTICATE];
    let expected = [
        &[ApiKey::API_VERSIONS][..],
        &login,
        &[ApiKey::METADATA],
        &login,
        &[ApiKey::METADATA; 2],
    ]
    .concat();
    assert_eq!(
        Vec::from_iter(cluster.broker(1).requests().iter().map(|api| api.key)),
        expected
    );
}

#[tokio::test(start_paused = true)]
async fn sasl_authentication_failure_is_not_retried() {
    for logins in [0, 1] {
        let cluster = cluster(logins);
        let session = async {
            let admin = connect(&cluster).await?;
            sleep(100 * SECOND).await;
            describe(&admin).await
        };
        let error = session.await.unwrap_err().to_string();
        assert!(
            error.contains("rejected the PLAIN credentials"),
            "expected a SASL authentication error: {error}"
        );
        assert_eq!(cluster.broker(1).connections(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn missing_sasl_configuration_is_reported_within_a_second() {
    let cluster = cluster(0);
    cluster.broker(1).on(|_, _: MetadataRequest| Reply::Close);
    let start = Instant::now();
    let error = describe(&cluster.admin().await)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("requires SASL") && error.ends_with("PLAIN"),
        "error must say that SASL is required and list the mechanism: {error}"
    );
    assert!(start.elapsed() < SECOND);
}

#[cfg(feature = "leadership")]
#[tokio::test(start_paused = true)]
async fn readiness_check_reports_missing_sasl_configuration() {
    use klamm_client::BrokerId;
    use klamm_client::leadership::ReadinessCheck;

    let cluster = cluster(0);
    cluster.broker(1).on(|_, _: MetadataRequest| Reply::Close);

    let check = ReadinessCheck::new(BrokerId(1), Default::default());
    let error = check.run(&cluster.admin().await, |_| {}).await.unwrap_err();
    assert!(error.to_string().contains("requires SASL"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn consumer_poll_fails_if_sasl_reauthentication_is_rejected() {
    let cluster = cluster(1);
    cluster.add_topic("a", [1]);
    let (config, connector) = secured(&cluster);
    let consumer = Consumer::connect_with(config, Default::default(), connector);
    let mut consumer = consumer.await.unwrap();
    sleep(100 * SECOND).await;
    consumer.assign([partition("a", 0)]);
    let error = consumer.poll(60 * SECOND).await.unwrap_err().to_string();
    assert!(
        error.contains("rejected the PLAIN credentials"),
        "expected a SASL authentication error: {error}"
    );
}

#[tokio::test(start_paused = true)]
async fn sasl_plain_login_falls_back_to_latin_1_if_a_non_ascii_password_is_rejected() {
    let (utf8, latin1) = ("a§", "aÂ§");
    for (stored, expected) in [
        (utf8, &[utf8, utf8][..]),
        (latin1, &[utf8, latin1, latin1]),
        ("other", &[utf8, latin1, utf8, latin1]),
    ] {
        let (cluster, received) = (cluster(0), Arc::new(Mutex::new(Vec::new())));
        let log = received.clone();
        cluster
            .broker(1)
            .on(move |_, request: SaslAuthenticateRequest| {
                let password =
                    String::from_utf8_lossy(&request.auth_bytes).replace("\0alice\0", "");
                let code = if password == stored {
                    ErrorCode::NONE
                } else {
                    ErrorCode::SASL_AUTHENTICATION_FAILED
                };
                log.lock().unwrap().push(password);
                Reply::Answer(SaslAuthenticateResponse {
                    error_code: code.0,
                    ..Default::default()
                })
            });
        let (config, connector) = with_password(&cluster, utf8);
        for _ in 0..2 {
            let admin = Admin::connect_with(config.clone(), connector.clone()).await;
            assert_eq!(admin.is_ok(), stored != "other");
        }
        assert_eq!(*received.lock().unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn describe_quorum_does_not_require_the_cluster_alter_permission() {
    let cluster = Cluster::new(2);
    for (id, code) in [(1, ErrorCode::NOT_LEADER_OR_FOLLOWER), (2, ErrorCode::NONE)] {
        cluster.broker(id).on(|_, _: DescribeClusterRequest| {
            Reply::Answer(DescribeClusterResponse {
                error_code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
                ..Default::default()
            })
        });
        cluster.broker(id).on(move |_, _: DescribeQuorumRequest| {
            Reply::Answer(DescribeQuorumResponse {
                topics: vec![ResponseTopicData {
                    partitions: vec![ResponsePartitionData {
                        error_code: code.0,
                        leader_id: 2,
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            })
        });
    }
    let admin = connect_to_controllers(&cluster.network, "broker-1:9092,broker-2:9092").await;
    assert_eq!(admin.unwrap().describe_quorum().await.unwrap().leader.0, 2);

    let follower_only = connect_to_controllers(&cluster.network, "broker-1:9092").await;
    let error = follower_only.unwrap_err().to_string();
    assert!(
        error.contains("must include the active controller"),
        "error must ask for the active controller's address: {error}"
    );
}
