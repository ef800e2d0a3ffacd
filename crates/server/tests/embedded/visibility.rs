//! A change through one broker is visible to the next request to another.

use std::time::Instant;

use bytes::Bytes;
use klamm_client::BrokerId;
use klamm_metadata::{ConfigResourceKind, Operation, PatternType, Permission, ResourceType};
use klamm_protocol::messages::*;
use klamm_testkit::Client;

use super::*;
use crate::fixture::requests::{ControllerClient, topic};

const ROUNDS: i32 = 200;
const USER: &str = "alice";
const RETENTION: &str = "retention.ms";
/// How long a broker waits for a change that does not become visible.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a cluster with one topic, and connects to brokers 1 and 2.
async fn start() -> (EmbeddedCluster, Client, Client) {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let builder = EmbeddedCluster::builder()
        .skip_fsync()
        .property("authorizer.class.name", authorizer)
        .property("super.users", "User:ANONYMOUS");
    let cluster = builder.start().await.unwrap();
    let servers = ServerAddress::parse_list(&cluster.bootstrap_servers()).unwrap();
    let writer = Client::connect(&servers[0]).await;
    let reader = Client::connect(&servers[1]).await;
    writer.create(&topic(TOPIC, &[&[1, 2, 3]])).await;

    (cluster, writer, reader)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_change_is_visible_at_once_on_another_broker() {
    let (cluster, writer, reader) = start().await;

    for round in 1..=ROUNDS {
        set_retention(&writer, round).await;
        assert_eq!(retention(&reader, TOPIC).await, Some(round));

        replace_configs(&writer, ROUNDS + round).await;
        assert_eq!(retention(&reader, TOPIC).await, Some(ROUNDS + round));

        create_acl(&writer).await;
        assert!(has_acl(&reader).await, "round {round}");

        delete_acls(&writer).await;
        assert!(!has_acl(&reader).await, "round {round}");

        set_quota(&writer, round.into()).await;
        assert_eq!(quota(&reader).await, Some(round.into()));

        set_scram_iterations(&writer, 4096 + round).await;
        assert_eq!(scram_iterations(&reader).await, Some(4096 + round));

        let order = [[2, 3, 1], [3, 1, 2], [1, 2, 3]][round as usize % 3];
        writer.reassign(TOPIC, 1, &order).await;
        assert_eq!(partition(&reader).await.replica_nodes[..], order);

        elect_preferred_leader(&writer).await;
        assert_eq!(partition(&reader).await.leader_id, order[0]);

        // Topics are slower to create, so there are fewer of them.
        if round % 10 == 0 {
            let name = format!("topic-{round}");
            writer.create(&topic(&name, &[&[3]])).await;
            assert!(retention(&reader, &name).await.is_some(), "{name}");
        }
    }

    cluster.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn change_does_not_wait_for_a_broker_that_receives_no_metadata() {
    let (mut cluster, writer, reader) = start().await;
    let faulty = BrokerId(3);
    let assert_prompt = async |value, fault: &str| {
        let begun = Instant::now();
        set_retention(&writer, value).await;
        assert!(begun.elapsed() < VISIBILITY_TIMEOUT, "{fault}");
        assert_eq!(retention(&reader, TOPIC).await, Some(value), "{fault}");
    };

    cluster.stall_disk(faulty).unwrap();
    assert_prompt(1, "stalled disk").await;
    cluster.resume_disk(faulty).unwrap();

    cluster.pause_broker(faulty).unwrap();
    assert_prompt(2, "pause").await;
    cluster.resume_broker(faulty).unwrap();

    cluster.isolate(faulty).unwrap();
    assert_prompt(3, "isolation").await;
    cluster.heal_all();

    cluster.part(faulty, EmbeddedCluster::CONTROLLER).unwrap();
    assert_prompt(4, "network partition").await;
    cluster.heal_all();

    cluster.kill_broker(faulty).await.unwrap();
    assert_prompt(5, "crash").await;

    cluster.stop().await.unwrap();
}

async fn elect_preferred_leader(broker: &Client) {
    let request = elect_leaders::ElectLeadersRequest {
        topic_partitions: None,
        timeout_ms: 30_000,
        ..Default::default()
    };
    assert_eq!(broker.call(&request).await.error_code, 0);
}

async fn partition(broker: &Client) -> metadata::MetadataResponsePartition {
    let request = metadata::MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let topics = broker.call(&request).await.topics;
    let topic = topics
        .iter()
        .find(|topic| topic.name.as_deref() == Some(TOPIC));
    topic.unwrap().partitions[0].clone()
}

async fn set_retention(broker: &Client, value: i32) {
    use incremental_alter_configs::*;

    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: ConfigResourceKind::TOPIC.0,
            resource_name: TOPIC.into(),
            configs: vec![AlterableConfig {
                name: RETENTION.into(),
                value: Some(value.to_string().as_str().into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(broker.call(&request).await.responses[0].error_code, 0);
}

async fn replace_configs(broker: &Client, retention: i32) {
    use alter_configs::*;

    let request = AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: ConfigResourceKind::TOPIC.0,
            resource_name: TOPIC.into(),
            configs: vec![AlterableConfig {
                name: RETENTION.into(),
                value: Some(retention.to_string().as_str().into()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(broker.call(&request).await.responses[0].error_code, 0);
}

async fn retention(broker: &Client, topic: &str) -> Option<i32> {
    use describe_configs::*;

    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: ConfigResourceKind::TOPIC.0,
            resource_name: topic.into(),
            configuration_keys: Some([RETENTION.into()].into_iter().collect()),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = broker.call(&request).await;
    let config = response.results[0].configs.first()?;
    config.value.as_deref()?.parse().ok()
}

async fn create_acl(broker: &Client) {
    let request = create_acls::CreateAclsRequest {
        creations: vec![create_acls::AclCreation {
            resource_type: ResourceType::Topic.to_wire(),
            resource_name: TOPIC.into(),
            resource_pattern_type: PatternType::Literal.to_wire(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Operation::Read.to_wire(),
            permission_type: Permission::Allow.to_wire(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(broker.call(&request).await.results[0].error_code, 0);
}

async fn delete_acls(broker: &Client) {
    let request = delete_acls::DeleteAclsRequest {
        filters: vec![delete_acls::DeleteAclsFilter {
            resource_type_filter: ResourceType::Topic.to_wire(),
            resource_name_filter: None,
            pattern_type_filter: PatternType::Literal.to_wire(),
            principal_filter: None,
            host_filter: None,
            operation: Operation::Read.to_wire(),
            permission_type: Permission::Allow.to_wire(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(broker.call(&request).await.filter_results[0].error_code, 0);
}

async fn has_acl(broker: &Client) -> bool {
    let request = describe_acls::DescribeAclsRequest {
        resource_type_filter: ResourceType::Topic.to_wire(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Literal.to_wire(),
        principal_filter: None,
        host_filter: None,
        operation: Operation::Read.to_wire(),
        permission_type: Permission::Allow.to_wire(),
        ..Default::default()
    };
    let response = broker.call(&request).await;
    assert_eq!(response.error_code, 0);
    !response.resources.is_empty()
}

async fn set_quota(broker: &Client, value: f64) {
    use alter_client_quotas::*;

    let request = AlterClientQuotasRequest {
        entries: vec![RequestEntryData {
            entity: vec![RequestEntityData {
                entity_type: "user".into(),
                entity_name: Some(USER.into()),
                ..Default::default()
            }],
            ops: vec![OpData {
                key: "producer_byte_rate".into(),
                value,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(broker.call(&request).await.entries[0].error_code, 0);
}

async fn quota(broker: &Client) -> Option<f64> {
    let request = describe_client_quotas::DescribeClientQuotasRequest::default();
    let entries = broker.call(&request).await.entries?;
    Some(entries.first()?.values[0].value)
}

async fn set_scram_iterations(broker: &Client, iterations: i32) {
    use alter_user_scram_credentials::*;

    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![ScramCredentialUpsertion {
            name: USER.into(),
            mechanism: 1,
            iterations,
            salt: Bytes::from_static(b"salt"),
            salted_password: Bytes::from_static(&[7; 32]),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(broker.call(&request).await.results[0].error_code, 0);
}

async fn scram_iterations(broker: &Client) -> Option<i32> {
    let request = describe_user_scram_credentials::DescribeUserScramCredentialsRequest::default();
    let response = broker.call(&request).await;
    let credential = response.results.first()?.credential_infos.first()?;
    Some(credential.iterations)
}
