//! Upgrade from a static to a dynamic quorum.

use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_testkit::{Client, describe_quorum_request};

use crate::fixture::{CLUSTER_ID, CONTROLLER, Cluster};

/// The only voter's directory ID, from DescribeQuorum.
async fn directory(client: &Client) -> Uuid {
    let response = client.call(&describe_quorum_request()).await;
    let [voter] = &response.topics[0].partitions[0].current_voters[..] else {
        panic!("expected exactly one voter: {response:?}");
    };
    voter.replica_directory_id
}

async fn remove_only_voter(client: &Client, directory: Uuid) -> ErrorCode {
    let request = RemoveRaftVoterRequest {
        cluster_id: Some(CLUSTER_ID.into()),
        voter_id: CONTROLLER,
        voter_directory_id: directory,
        ..Default::default()
    };
    ErrorCode(client.call(&request).await.error_code)
}

async fn upgrade(client: &Client, validate_only: bool) {
    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: "kraft.version".into(),
            max_version_level: 1,
            upgrade_type: 1,
            ..Default::default()
        }],
        timeout_ms: 60_000,
        validate_only,
        ..Default::default()
    };
    let response = client.call(&request).await;
    assert_eq!(
        ErrorCode(response.error_code),
        ErrorCode::NONE,
        "the kraft.version upgrade failed: {response:?}"
    );
}

#[tokio::test]
async fn kraft_version_upgrade_survives_a_restart() {
    let mut cluster = Cluster::static_controller();
    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    let broker = cluster.scripted_broker(1).await;
    let unknown = Uuid::from_bytes([7; 16]);
    let unsupported = ErrorCode::UNSUPPORTED_VERSION;
    assert_eq!(remove_only_voter(&client, unknown).await, unsupported);
    upgrade(&client, true).await;
    assert_eq!(directory(&client).await, Uuid::ZERO);
    upgrade(&client, false).await;
    let assigned = directory(&client).await;
    assert_ne!(assigned, Uuid::ZERO);
    // Brokers are unaffected.
    assert!(!broker.heartbeat().await.is_fenced);
    cluster.stop(CONTROLLER).await;

    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    assert_eq!(directory(&client).await, assigned);
    let not_found = ErrorCode::VOTER_NOT_FOUND;
    assert_eq!(remove_only_voter(&client, unknown).await, not_found);
    let invalid = ErrorCode::INVALID_REQUEST;
    assert_eq!(remove_only_voter(&client, assigned).await, invalid);
    upgrade(&client, false).await;
}
