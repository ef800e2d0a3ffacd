//! Client and resource configuration APIs, tested with raw requests.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, OpData, RequestEntityData, RequestEntryData,
};
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use klamm_protocol::messages::describe_acls::DescribeAclsRequest;
use klamm_protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use klamm_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use klamm_protocol::messages::list_config_resources::ListConfigResourcesRequest;
use klamm_protocol::messages::unregister_controller::UnregisterControllerRequest;
use klamm_testkit::eventually;

use crate::fixture::Cluster;

const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;

/// Alters configs through one broker and describes them through the other.
#[tokio::test(flavor = "multi_thread")]
async fn client_quotas_and_client_metrics_configs_set_via_one_broker_are_visible_on_another() {
    let cluster = Cluster::start_dedicated(2).await;
    let (first, second) = (cluster.connect(1).await, cluster.connect(2).await);
    let quota = RequestEntryData {
        entity: vec![RequestEntityData {
            entity_type: "user".into(),
            entity_name: Some("alice".into()),
            ..RequestEntityData::default()
        }],
        ops: vec![OpData {
            key: "producer_byte_rate".into(),
            value: 1024.0,
            ..OpData::default()
        }],
        ..RequestEntryData::default()
    };
    let quotas = AlterClientQuotasRequest {
        entries: vec![quota],
        ..AlterClientQuotasRequest::default()
    };
    let altered = first.call_version(1, &quotas).await;
    assert_eq!(ErrorCode(altered.entries[0].error_code), ErrorCode::NONE);
    let metrics = AlterConfigsResource {
        resource_type: CLIENT_METRICS,
        resource_name: "some".into(),
        configs: vec![AlterableConfig {
            name: "interval.ms".into(),
            value: Some("50000".into()),
            ..AlterableConfig::default()
        }],
        ..AlterConfigsResource::default()
    };
    let configs = IncrementalAlterConfigsRequest {
        resources: vec![metrics],
        ..IncrementalAlterConfigsRequest::default()
    };
    let altered = first.call_version(1, &configs).await;
    assert_eq!(ErrorCode(altered.responses[0].error_code), ErrorCode::NONE);

    // Version 0 lists only client metrics, which were set last.
    let list = ListConfigResourcesRequest::default();
    eventually("the second broker to list the resource", async || {
        !second
            .call_version(0, &list)
            .await
            .config_resources
            .is_empty()
    })
    .await;
    let listed = second.call_version(1, &list).await.config_resources;
    let listed = listed
        .iter()
        .map(|it| (it.resource_type, &*it.resource_name));
    let all = [
        (CLIENT_METRICS, "some"),
        (BROKER_LOGGER, "1"),
        (BROKER_LOGGER, "2"),
        (BROKER, "1"),
        (BROKER, "2"),
    ];
    assert_eq!(listed.collect::<Vec<_>>(), all);
    let described = second
        .call_version(1, &DescribeClientQuotasRequest::default())
        .await;
    let entries = described.entries.unwrap();
    let quota = &entries[0].values[0];
    assert_eq!((&*quota.key, quota.value), ("producer_byte_rate", 1024.0));
}

/// Requests that need authentication are rejected, and controller requests are forwarded.
#[tokio::test(flavor = "multi_thread")]
async fn broker_without_security_rejects_delegation_token_and_acl_requests() {
    let cluster = Cluster::start_dedicated(1).await;
    let connection = cluster.connect(1).await;
    // If forwarded, the controller would trust the broker and report a missing token secret.
    let token = connection
        .call_version(3, &CreateDelegationTokenRequest::default())
        .await;
    let not_allowed = ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED;
    assert_eq!(ErrorCode(token.error_code), not_allowed);
    let acls = connection
        .call_version(3, &DescribeAclsRequest::default())
        .await;
    assert_eq!(ErrorCode(acls.error_code), ErrorCode::SECURITY_DISABLED);
    let request = UnregisterControllerRequest {
        controller_id: 999,
        ..UnregisterControllerRequest::default()
    };
    let response = connection.call_version(0, &request).await;
    let unknown = ErrorCode::CONTROLLER_ID_NOT_REGISTERED;
    assert_eq!(ErrorCode(response.error_code), unknown);
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_forwards_only_valid_config_changes_to_the_controller() {
    let cluster = Cluster::start_dedicated(1).await;
    let connection = cluster.connect(1).await;
    let set = |name: &str, key: &str, value: Option<&str>| AlterConfigsResource {
        resource_type: BROKER,
        resource_name: name.into(),
        configs: vec![AlterableConfig {
            name: key.into(),
            value: value.map(Into::into),
            ..AlterableConfig::default()
        }],
        ..AlterConfigsResource::default()
    };
    let longest = "x".repeat(i16::MAX as usize);
    for invalid in [
        set("", "log.retention.hours", Some("72h")),
        set("", "log.retention.hours", Some("72")),
        set("", "log.retention.ms", Some("30d")),
        set("", "log.retention.ms", Some("0")),
        set("", "log.retention.ms", Some(&longest)),
        set("", "log.retention.ms", None),
        set("", "log.cleanup.policy", Some("Compact")),
        set("", "log.local.retention.ms", Some("-1")),
        set("", "min.insync.replicas", Some("two")),
        set("", "num.io.threads", Some("17")),
        set("", "ssl.protocol", Some("TLSv1.3")),
        set("2", "log.retention.ms", Some("1")),
    ] {
        let request = IncrementalAlterConfigsRequest {
            resources: vec![invalid, set("1", "log.retention.bytes", Some("-1"))],
            ..IncrementalAlterConfigsRequest::default()
        };
        for version in [0, 1] {
            let results = connection.call_version(version, &request).await.responses;
            let codes: Vec<_> = results.iter().map(|it| ErrorCode(it.error_code)).collect();
            assert_eq!(
                codes,
                [ErrorCode::INVALID_REQUEST, ErrorCode::NONE],
                "only the invalid config change must be rejected: {request:?}"
            );
        }
    }
}
