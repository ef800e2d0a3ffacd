//! Listener handling of valid and invalid connections.

use klamm_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::unregister_controller::UnregisterControllerRequest;
use klamm_protocol::{ErrorCode, Request, decode};
use klamm_testkit::{Client, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixture::requests::set_config;
use crate::fixture::{CLUSTER_ID, COMBINED, CONTROLLER, Cluster};

async fn connect_raw(cluster: &Cluster) -> TcpStream {
    let address = cluster.controller_address(CONTROLLER);
    let stream = TcpStream::connect((address.host(), address.port())).await;
    stream.unwrap()
}

/// Sends bytes, and reads until the connection is closed.
async fn send_and_read_to_end(cluster: &Cluster, bytes: &[u8]) -> Vec<u8> {
    let mut stream = connect_raw(cluster).await;
    stream.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    // A reset counts as a close.
    let _ = stream.read_to_end(&mut response).await;
    response
}

#[tokio::test]
async fn api_versions_lists_supported_apis() {
    let cluster = Cluster::start_controller().await;
    let response = cluster
        .connect(CONTROLLER)
        .await
        .call(&ApiVersionsRequest::default())
        .await;
    assert_eq!(response.error_code, 0);
    let keys: Vec<i16> = response.api_keys.iter().map(|key| key.api_key).collect();
    assert!(
        keys.contains(&43) && keys.contains(&62) && !keys.contains(&3),
        "expected ElectLeaders and BrokerRegistration but not Metadata: {keys:?}"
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
async fn api_versions_request_with_an_unsupported_version_gets_a_v0_error_response() {
    let cluster = Cluster::start_controller().await;
    // Length, API 18, version 99, correlation id 7, no client id, no tags.
    let request = [0, 0, 0, 11, 0, 18, 0, 99, 0, 0, 0, 7, 0xff, 0xff, 0];
    let mut stream = connect_raw(&cluster).await;
    stream.write_all(&request).await.unwrap();
    let len = stream.read_i32().await.unwrap();
    let mut frame = vec![0; usize::try_from(len).unwrap()];
    stream.read_exact(&mut frame).await.unwrap();
    assert_eq!(frame[..4], [0, 0, 0, 7]);
    let body = bytes::Bytes::from(frame).slice(4..);
    let response: ApiVersionsResponse = decode(&body, 0).unwrap().value;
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
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    assert!(
        client
            .try_call_version(13, &MetadataRequest::default())
            .await
            .is_err()
    );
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
        assert_eq!(
            send_and_read_to_end(&cluster, bytes).await,
            b"",
            "the connection must be closed without a response to {bytes:?}"
        );
    }
    // Other connections are unaffected.
    let response = cluster
        .connect(CONTROLLER)
        .await
        .call(&ApiVersionsRequest::default())
        .await;
    assert_eq!(response.error_code, 0);
}

#[tokio::test]
async fn idle_connections_are_closed() {
    let mut cluster = Cluster::controller();
    cluster.set("connections.max.idle.ms", "1");
    cluster.start(CONTROLLER).await;
    assert_eq!(send_and_read_to_end(&cluster, &[]).await, b"");
}

#[tokio::test]
async fn controller_enforces_max_connections() {
    let mut cluster = Cluster::controller();
    cluster.set("max.connections", "1");
    cluster.start(CONTROLLER).await;
    let first = cluster.connect(CONTROLLER).await;
    first.call(&ApiVersionsRequest::default()).await;
    assert_eq!(
        send_and_read_to_end(&cluster, &[]).await,
        b"",
        "a connection above max.connections must be closed"
    );
    first.call(&ApiVersionsRequest::default()).await;
    drop(first);
    eventually("a free connection slot", async || {
        let client = cluster.connect(CONTROLLER).await;
        client
            .try_call_version(0, &ApiVersionsRequest::default())
            .await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dynamic_connection_limits_apply_to_brokers_and_controllers() {
    let dedicated = Cluster::start_dedicated(1).await;
    let combined = Cluster::start_combined(1).await;
    for (cluster, controller) in [(dedicated, CONTROLLER), (combined, COMBINED)] {
        let admin = Client::connect(&cluster.controller_address(controller)).await;
        let addresses = [
            cluster.controller_address(controller),
            cluster.broker_address(1),
        ];
        for (key, value) in [
            ("max.connections", "0"),
            ("max.connections.per.ip.overrides", "127.0.0.1:0"),
        ] {
            for value in [Some(value), None] {
                let mut request = set_config(key);
                let config = &mut request.resources[0].configs[0];
                config.config_operation = i8::from(value.is_none());
                config.value = value.map(Into::into);
                assert_eq!(admin.call(&request).await.responses[0].error_code, 0);
                for address in &addresses {
                    eventually("the limit to apply", async || {
                        let (client, request) = (
                            Client::connect(address).await,
                            ApiVersionsRequest::default(),
                        );
                        client.try_call_version(0, &request).await.is_ok() == value.is_none()
                    })
                    .await;
                }
            }
        }
    }
}

#[tokio::test]
async fn describe_cluster_on_a_controller_returns_unsupported_version_at_metadata_version_3_6() {
    let mut cluster = Cluster::dedicated();
    cluster.release = Some("3.6");
    cluster.add(CONTROLLER).await;
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        ..DescribeClusterRequest::default()
    };
    let response = cluster.connect(CONTROLLER).await.call(&request).await;
    assert_eq!(
        ErrorCode(response.error_code),
        ErrorCode::UNSUPPORTED_VERSION
    );
}

#[tokio::test]
async fn describe_cluster_lists_the_controller_endpoints() {
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        include_cluster_authorized_operations: true,
        ..DescribeClusterRequest::default()
    };
    let response = client.call(&request).await;
    assert_eq!((response.error_code, response.controller_id), (0, 100));
    assert_eq!(&*response.cluster_id, CLUSTER_ID);
    let brokers: Vec<_> = response
        .brokers
        .iter()
        .map(|b| (b.broker_id, b.port))
        .collect();
    assert_eq!(
        brokers,
        [(
            100,
            i32::from(cluster.controller_address(CONTROLLER).port())
        )]
    );
    // Create, Alter, Describe, ClusterAction and the config operations are all allowed.
    assert_eq!(
        response.cluster_authorized_operations,
        0b1_1111_1010_0000 & !(1 << 6)
    );
    for (endpoint_type, error) in [
        (1, ErrorCode::MISMATCHED_ENDPOINT_TYPE),
        (3, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE),
    ] {
        let request = DescribeClusterRequest {
            endpoint_type,
            ..request.clone()
        };
        let response = client.call(&request).await;
        // An error response has the default endpoint type, which is brokers.
        let result = (ErrorCode(response.error_code), response.endpoint_type);
        assert_eq!(result, (error, 1));
    }
    // Version 0 always requests brokers and has no endpoint mismatch error.
    let oldest = client
        .call_version(0, &DescribeClusterRequest::default())
        .await;
    assert_eq!(ErrorCode(oldest.error_code), ErrorCode::INVALID_REQUEST);
}

#[tokio::test]
async fn active_controller_refuses_to_unregister_itself() {
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    let request = UnregisterControllerRequest {
        controller_id: CONTROLLER,
        ..UnregisterControllerRequest::default()
    };
    let response = client.call(&request).await;
    assert_eq!(ErrorCode(response.error_code), ErrorCode::INVALID_REQUEST);
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        ..DescribeClusterRequest::default()
    };
    eventually("the controller's registration", async || {
        let nodes = client.call(&request).await.brokers;
        nodes.iter().any(|node| node.broker_id == CONTROLLER)
    })
    .await;
}

#[tokio::test]
async fn pipelined_requests_on_one_connection_get_responses_in_request_order() {
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    // The connection fails if a response arrives out of order.
    let requests = (0..200).map(|_| {
        let client = client.clone();
        async move { client.call(&ApiVersionsRequest::default()).await.error_code }
    });
    let mut tasks = tokio::task::JoinSet::new();
    requests.for_each(|request| drop(tasks.spawn(request)));
    assert_eq!(tasks.join_all().await, [0; 200]);
}
