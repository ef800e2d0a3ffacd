use std::time::Duration;

use bytes::Bytes;
use expect_test::expect;
use klamm_client::{
    ApiKey, ClientError, CreateTopicsOptions, DescribeTopicsOptions, ErrorCode, NewTopic,
    TopicSelection,
};
use klamm_net::testing::Reply;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use klamm_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use tokio::time::Instant;

use crate::support::*;

const DONE: ErrorCode = ErrorCode::NONE;

fn created(code: ErrorCode) -> CreateTopicsResponse {
    let topic = CreatableTopicResult {
        name: "a".into(),
        error_code: code.0,
        ..Default::default()
    };
    CreateTopicsResponse {
        topics: vec![topic],
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn retry_backoff_grows_exponentially() {
    let cluster = Cluster::new(1);
    let mut tries = Vec::new();
    let (times, seen) = std::sync::mpsc::channel();
    cluster.broker(1).on(move |_, _: ElectLeadersRequest| {
        tries.push(Instant::now());
        let _ = times.send(Instant::now());
        match tries.len() {
            6 => Reply::Answer(elected([("a", 0, DONE)])),
            _ => Reply::Answer(refused(ErrorCode::NOT_CONTROLLER)),
        }
    });
    let admin = cluster.admin().await;
    elect(&admin, &[("a", 0)]).all().await.unwrap();
    let times: Vec<_> = seen.try_iter().collect();
    let pauses: Vec<_> = times
        .windows(2)
        .map(|pair| (pair[1] - pair[0]).as_millis())
        .collect();
    for (pause, expected) in pauses.iter().zip([100, 200, 400, 800, 1_000]) {
        assert!(
            (expected * 8 / 10..=expected * 12 / 10 + 1).contains(pause),
            "backoffs are outside the jitter range: {pauses:?}"
        );
    }
    assert_eq!(pauses.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn retries_stop_at_the_configured_limit() {
    let cluster = Cluster::new(1);
    cluster
        .broker(1)
        .on(|_, _: ElectLeadersRequest| Reply::Close);
    let admin = cluster
        .admin_with(|config| {
            config.retries = 2;
            config.retry_backoff = Duration::ZERO;
        })
        .await;
    expect!["broker-1:9092: the server closed the connection while ElectLeaders (43) version 2 was in flight; check the server's log; gave up after 0 ms and 3 tries, the retry limit; whether ElectLeaders (43) was applied is unknown"].assert_eq(&outcome(&elect(&admin, &[("a", 0)])).await);
    assert_eq!(
        cluster.broker(1).versions_of(ApiKey::ELECT_LEADERS).len(),
        3
    );
}

#[tokio::test(start_paused = true)]
async fn non_idempotent_request_is_not_retried_if_its_outcome_is_unknown() {
    for reply in [
        Reply::Close,
        Reply::CloseMidAnswer(created(DONE)),
        Reply::Silence,
        Reply::WrongId(created(DONE)),
        Reply::Raw(Bytes::from_static(b"\0\0\0\x05\0\0\0\x02\0")),
    ] {
        let cluster = Cluster::new(1);
        cluster
            .broker(1)
            .on(move |_, _: CreateTopicsRequest| reply.clone());
        let admin = cluster.admin().await;
        let options = CreateTopicsOptions::default();
        let error = admin
            .create_topics(&[NewTopic::new("a", 1, 1)], options)
            .await
            .unwrap_err();
        assert!(
            matches!(error, ClientError::OutcomeUnknown { .. }),
            "expected an OutcomeUnknown error: {error:?}"
        );
        assert_eq!(
            cluster.broker(1).versions_of(ApiKey::CREATE_TOPICS).len(),
            1
        );
    }
    let cluster = Cluster::new(1);
    cluster
        .broker(1)
        .on(|_, _: CreateTopicsRequest| Reply::Close);
    let admin = cluster.admin().await;
    let options = CreateTopicsOptions::default();
    let error = admin
        .create_topics(&[NewTopic::new("a", 1, 1)], options)
        .await
        .unwrap_err();
    expect!["broker-1:9092: the server closed the connection while CreateTopics (19) version 7 was in flight; check the server's log; whether CreateTopics (19) was applied is unknown: check the cluster's state before retrying"].assert_eq(&error.to_string());
}

#[tokio::test(start_paused = true)]
async fn elect_leaders_reports_an_unknown_outcome_after_a_malformed_response() {
    for reply in [
        Reply::WrongId(ElectLeadersResponse::default()),
        Reply::Raw(Bytes::from_static(b"\0\0\0\x05\0\0\0\x02\0")),
    ] {
        let cluster = Cluster::new(1);
        cluster
            .broker(1)
            .on(move |_, _: ElectLeadersRequest| reply.clone());
        let admin = cluster.admin().await;
        let text = outcome(&elect(&admin, &[("a", 0)])).await;
        assert!(
            text.contains("was applied is unknown"),
            "error must report an unknown outcome: {text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn admin_call_is_reported_as_not_applied_if_the_api_versions_handshake_fails() {
    for reply in [Reply::Close, Reply::Silence] {
        let cluster = Cluster::new(2);
        cluster.metadata().controller_id = 2;
        cluster
            .broker(2)
            .on(move |_, _: ApiVersionsRequest| reply.clone());
        let broker = cluster.broker(1);
        broker.on(|_, _: ElectLeadersRequest| Reply::Answer(refused(ErrorCode::NOT_CONTROLLER)));
        broker.on(|_, _: CreateTopicsRequest| Reply::Answer(created(ErrorCode::NOT_CONTROLLER)));
        let admin = cluster.admin().await;
        let text = outcome(&elect(&admin, &[("a", 0)])).await;
        assert!(
            text.contains("gave up after"),
            "error must report that retries were exhausted: {text}"
        );
        assert!(
            !text.contains("unknown"),
            "error must not report an unknown outcome: {text}"
        );
        let options = CreateTopicsOptions::default();
        let error = admin
            .create_topics(&[NewTopic::new("a", 1, 1)], options)
            .await
            .unwrap_err();
        assert!(
            matches!(
                error,
                ClientError::GaveUp {
                    outcome_unknown: false,
                    ..
                }
            ),
            "expected a GaveUp error with a known outcome: {error:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn create_topics_is_retried_after_not_controller_and_connection_failures() {
    let cluster = Cluster::new(2);
    let moving = cluster.clone();
    cluster.broker(1).on(move |_, _: CreateTopicsRequest| {
        moving.metadata().controller_id = 2;
        Reply::Answer(created(ErrorCode::NOT_CONTROLLER))
    });
    cluster
        .broker(2)
        .on(|_, _: CreateTopicsRequest| Reply::Answer(created(DONE)));
    let admin = cluster.admin().await;
    // Broker 2 starts late, so the first attempts to reach it send no request.
    let (network, server) = (cluster.network.clone(), cluster.broker(2).clone());
    network.remove(&broker(2));
    tokio::spawn(async move {
        tokio::time::sleep(SECOND).await;
        network.add(&broker(2), &server);
    });
    let options = CreateTopicsOptions::default();
    let results = admin
        .create_topics(&[NewTopic::new("a", 1, 1)], options)
        .await
        .unwrap();
    assert!(results["a"].is_ok());
    assert_eq!(
        cluster.broker(2).versions_of(ApiKey::CREATE_TOPICS).len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn throttle_time_ms_in_a_response_delays_later_admin_calls() {
    let cluster = Cluster::new(1);
    cluster.broker(1).on(|_, _: ElectLeadersRequest| {
        Reply::Answer(ElectLeadersResponse {
            throttle_time_ms: 10_000,
            ..elected([("a", 0, DONE)])
        })
    });
    let admin = cluster.admin().await;
    let start = Instant::now();
    elect(&admin, &[("a", 0)]).all().await.unwrap();
    assert!(
        start.elapsed() < SECOND,
        "a response with throttle_time_ms must be returned without delay"
    );

    // A call with a shorter timeout fails, rather than bypassing the throttle on a new connection.
    let options = DescribeTopicsOptions {
        timeout: Some(2 * SECOND),
        ..Default::default()
    };
    let error = admin
        .describe_topics(&TopicSelection::All, options)
        .await
        .unwrap_err();
    expect!["broker-1:9092: Metadata (3) version 13 was not sent within 2 s: the server is throttling this client for another 8 s; gave up after 2 s and 1 try"].assert_eq(&error.to_string());

    let options = DescribeTopicsOptions::default();
    admin
        .describe_topics(&TopicSelection::All, options)
        .await
        .unwrap();
    assert!((Duration::from_secs(10)..Duration::from_secs(12)).contains(&start.elapsed()));
    assert_eq!(cluster.broker(1).connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn admin_client_reconnects_after_the_broker_closes_the_connection() {
    let cluster = Cluster::new(1);
    let mut asked = 0;
    cluster.broker(1).on(move |_, _: ElectLeadersRequest| {
        asked += 1;
        if asked == 2 {
            Reply::Close
        } else {
            Reply::Answer(elected([("a", 0, DONE)]))
        }
    });
    let admin = cluster.admin().await;
    elect(&admin, &[("a", 0)]).all().await.unwrap();
    elect(&admin, &[("a", 0)]).all().await.unwrap();
    assert_eq!(cluster.broker(1).connections(), 2);
}

#[tokio::test(start_paused = true)]
async fn error_after_the_last_retry_includes_the_unreachable_broker_address() {
    let cluster = Cluster::new(1);
    cluster
        .broker(1)
        .on(|_, _: ElectLeadersRequest| Reply::Close);
    let admin = cluster.admin().await;
    cluster.network.remove(&broker(1));
    expect!["broker-1:9092: connection refused; check the address, and that a Kafka server listens there; gave up; whether ElectLeaders (43) was applied is unknown"].assert_eq(&without_tries(&outcome(&elect(&admin, &[("a", 0)])).await));
}

#[tokio::test(start_paused = true)]
async fn client_reconnects_and_retries_after_the_request_timeout() {
    let cluster = Cluster::new(1);
    let mut asked = 0;
    cluster.broker(1).on(move |_, _: ElectLeadersRequest| {
        asked += 1;
        if asked == 1 {
            Reply::Silence
        } else {
            Reply::Answer(elected([("a", 0, DONE)]))
        }
    });
    let admin = cluster.admin().await;
    let start = Instant::now();
    elect(&admin, &[("a", 0)]).all().await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 30);
    assert_eq!(cluster.broker(1).connections(), 2);
}

#[tokio::test(start_paused = true)]
async fn concurrent_admin_calls_share_one_broker_connection() {
    let cluster = Cluster::new(2);
    cluster.metadata().controller_id = 2;
    cluster
        .broker(2)
        .on(|_, _: ElectLeadersRequest| Reply::After(SECOND, elected([("a", 0, DONE)])));
    let admin = cluster.admin().await;
    let results: Vec<_> = (0..20).map(|_| elect(&admin, &[("a", 0)])).collect();
    for result in results {
        result.all().await.unwrap();
    }
    assert_eq!(cluster.broker(2).connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn broker_that_reports_a_timeout_is_not_tried_again_first() {
    // The bootstrap broker is cut off from the controller.
    let cluster = Cluster::new(2);
    for (id, code) in [(1, ErrorCode::REQUEST_TIMED_OUT), (2, ErrorCode::NONE)] {
        let response = ListPartitionReassignmentsResponse {
            error_code: code.0,
            ..Default::default()
        };
        let respond =
            move |_, _: ListPartitionReassignmentsRequest| Reply::Answer(response.clone());
        cluster.broker(id).on(respond);
    }

    let admin = cluster.admin().await;
    let listed = admin.list_partition_reassignments(None, Default::default());
    assert!(listed.await.unwrap().is_empty());
}
