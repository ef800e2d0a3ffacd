//! The `controller_mutation_rate` quota.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, OpData, RequestEntityData, RequestEntryData,
};

use crate::fixture::requests::{forward, topic};
use crate::fixture::{CONTROLLER, Cluster};

#[tokio::test]
async fn controller_mutation_quota_applies_per_client_principal_to_forwarded_requests() {
    let mut cluster = Cluster::controller();
    // At the rate below, a bucket holds 2 tokens and gains one every 1,000 seconds.
    cluster.set("controller.quota.window.num", "4");
    cluster.set("controller.quota.window.size.seconds", "500");
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    let default_user = RequestEntryData {
        entity: vec![RequestEntityData {
            entity_type: "user".into(),
            entity_name: None,
            ..RequestEntityData::default()
        }],
        ops: vec![OpData {
            key: "controller_mutation_rate".into(),
            value: 0.001,
            ..OpData::default()
        }],
        ..RequestEntryData::default()
    };
    let quotas = AlterClientQuotasRequest {
        entries: vec![default_user],
        ..AlterClientQuotasRequest::default()
    };
    assert_eq!(client.call(&quotas).await.entries[0].error_code, 0);

    let create = async |user, name| {
        let response = forward(&client, user, &topic(name, &[&[1]])).await;
        let code = ErrorCode(response.topics[0].error_code);
        (code, response.throttle_time_ms)
    };
    for name in ["a", "b", "c"] {
        assert_eq!(create("alice", name).await, (ErrorCode::NONE, 0));
    }
    let (code, throttle_time_ms) = create("alice", "d").await;
    assert_eq!(code, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    assert!((500_000..=1_000_000).contains(&throttle_time_ms));
    // The forwarding broker's connection is not throttled.
    assert_eq!(create("bob", "d").await, (ErrorCode::NONE, 0));
}
