//! Listener handling of valid and invalid connections.

use klamm_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::unregister_controller::UnregisterControllerRequest;
use klamm_protocol::{ErrorCode, Request, decode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{Client, Controller, NODE, NodeDir, until};

async fn raw(controller: &Controller) -> TcpStream {
    let address = controller.address();
    let stream = TcpStream::connect((address.host(), address.port())).await;
    stream.expect("the controller listens")
}

/// Sends bytes, and reads until the connection is closed.
async fn answer_to(controller: &Controller, bytes: &[u8]) -> Vec<u8> {
    let mut stream = raw(controller).await;
    stream.write_all(bytes).await.expect("sent");
    let mut answer = Vec::new();
    // A reset counts as a close.
    let _ = stream.read_to_end(&mut answer).await;
    answer
}

#[tokio::test]
async fn api_versions_lists_supported_apis() {
    let home = NodeDir::new();
    let controller = home.start().await;
    let response = controller
        .connect()
        .await
        .ask(&ApiVersionsRequest::default())
        .await;
    assert_eq!(response.error_code, 0);
    let keys: Vec<i16> = response.api_keys.iter().map(|key| key.api_key).collect();
    assert!(
        keys.contains(&43) && keys.contains(&62) && !keys.contains(&3),
        "{keys:?}"
    );
    let level = |name: &str| {
        let mut levels = response.finalized_features.iter();
        levels
            .find(|level| &*level.name == name)
            .map(|level| level.max_version_level)
    };
    assert_eq!(level("metadata.version"), Some(33));
    assert_eq!(level("kraft.version"), Some(1));
    assert_eq!(level("eligible.leader.replicas.version"), Some(1));
    assert!(response.finalized_features_epoch > 0);
    let supported = &response.supported_features;
    assert!(
        supported
            .iter()
            .any(|range| &*range.name == "kraft.version")
    );
}

#[tokio::test]
async fn a_later_version_of_api_versions_is_answered_in_version_0() {
    let home = NodeDir::new();
    let controller = home.start().await;
    // Length, API 18, version 99, correlation id 7, no client id, no tags.
    let request = [0, 0, 0, 11, 0, 18, 0, 99, 0, 0, 0, 7, 0xff, 0xff, 0];
    let mut stream = raw(&controller).await;
    stream.write_all(&request).await.expect("sent");
    let len = stream.read_i32().await.expect("a length");
    let mut frame = vec![0; usize::try_from(len).expect("a length")];
    stream.read_exact(&mut frame).await.expect("a frame");
    assert_eq!(frame[..4], [0, 0, 0, 7]);
    let body = bytes::Bytes::from(frame).slice(4..);
    let response: ApiVersionsResponse = decode(&body, 0).expect("version 0").value;
    assert_eq!(
        ErrorCode(response.error_code),
        ErrorCode::UNSUPPORTED_VERSION
    );
    let keys: Vec<_> = response
        .api_keys
        .iter()
        .map(|v| (v.api_key, v.max_version))
        .collect();
    assert_eq!(keys, [(18, ApiVersionsRequest::STABLE.max)]);
}

#[tokio::test]
async fn unsupported_request_closes_the_connection() {
    let home = NodeDir::new();
    let controller = home.start().await;
    let client = controller.connect().await;
    assert!(client.is_refused(13, &MetadataRequest::default()).await);
    for bytes in [
        // Zero, negative and oversized frame lengths, and non-Kafka data.
        &[0, 0, 0, 0][..],
        &[0xff, 0, 0, 0],
        &[0x7f, 0xff, 0xff, 0xff],
        b"GET / HTTP/1.1\r\n\r\n",
        // A truncated header and a truncated body.
        &[0, 0, 0, 1, 0],
        &[0, 0, 0, 10, 0, 43, 0, 1, 0, 0, 0, 7, 0xff, 0xff],
    ] {
        assert_eq!(answer_to(&controller, bytes).await, b"", "{bytes:?}");
    }
    // Other connections are unaffected.
    let response = controller
        .connect()
        .await
        .ask(&ApiVersionsRequest::default())
        .await;
    assert_eq!(response.error_code, 0);
}

#[tokio::test]
async fn idle_connections_are_closed() {
    let mut home = NodeDir::new();
    home.set("connections.max.idle.ms", "1");
    let controller = home.start().await;
    assert_eq!(answer_to(&controller, &[]).await, b"");
}

#[tokio::test]
async fn connection_limit_is_enforced() {
    let mut home = NodeDir::new();
    home.set("max.connections", "1");
    let controller = home.start().await;
    let first = controller.connect().await;
    first.ask(&ApiVersionsRequest::default()).await;
    assert_eq!(
        answer_to(&controller, &[]).await,
        b"",
        "the second is closed"
    );
    first.ask(&ApiVersionsRequest::default()).await;
    drop(first);
    until("there is room again", async || {
        let client = controller.connect().await;
        !client.is_refused(0, &ApiVersionsRequest::default()).await
    })
    .await;
}

#[tokio::test]
async fn clients_find_the_controllers() {
    let home = NodeDir::new();
    let controller = home.start().await;
    let client: Client = controller.connect().await;
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        include_cluster_authorized_operations: true,
        ..DescribeClusterRequest::default()
    };
    let response = client.ask(&request).await;
    assert_eq!((response.error_code, response.controller_id), (0, 100));
    assert_eq!(&*response.cluster_id, crate::support::CLUSTER);
    let brokers: Vec<_> = response
        .brokers
        .iter()
        .map(|b| (b.broker_id, b.port))
        .collect();
    assert_eq!(brokers, [(100, i32::from(controller.address().port()))]);
    // Create, Alter, Describe, ClusterAction and the config operations are all allowed.
    assert_eq!(
        response.cluster_authorized_operations,
        0b1_1111_1010_0000 & !(1 << 6)
    );
    for (endpoint_type, error) in [
        (1, ErrorCode::MISMATCHED_ENDPOINT_TYPE),
        (3, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE),
    ] {
        let others = DescribeClusterRequest {
            endpoint_type,
            ..request.clone()
        };
        let response = client.ask(&others).await;
        // An error response has the default endpoint type, which is brokers.
        let said = (ErrorCode(response.error_code), response.endpoint_type);
        assert_eq!(said, (error, 1));
    }
    // Version 0 always requests brokers and has no endpoint mismatch error.
    let oldest = client.ask_in(0, &DescribeClusterRequest::default()).await;
    assert_eq!(ErrorCode(oldest.error_code), ErrorCode::INVALID_REQUEST);
}

#[tokio::test]
async fn active_controller_refuses_to_unregister_itself() {
    let home = NodeDir::new();
    let controller = home.start().await;
    let client = controller.connect().await;
    let request = UnregisterControllerRequest {
        controller_id: NODE,
        ..UnregisterControllerRequest::default()
    };
    let response = client.ask(&request).await;
    assert_eq!(ErrorCode(response.error_code), ErrorCode::INVALID_REQUEST);
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        ..DescribeClusterRequest::default()
    };
    until("the controller is still registered", async || {
        let found = client.ask(&request).await.brokers;
        found.iter().any(|found| found.broker_id == NODE)
    })
    .await;
}

#[tokio::test]
async fn responses_are_in_request_order() {
    let home = NodeDir::new();
    let controller = home.start().await;
    let client = controller.connect().await;
    // The connection fails if a response arrives out of order.
    let asks = (0..200).map(|_| {
        let client = client.clone();
        async move { client.ask(&ApiVersionsRequest::default()).await.error_code }
    });
    let mut tasks = tokio::task::JoinSet::new();
    asks.for_each(|ask| drop(tasks.spawn(ask)));
    assert_eq!(tasks.join_all().await, [0; 200]);
}
