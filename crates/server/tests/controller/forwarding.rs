//! Request forwarding and authorization.

use bytes::Bytes;
use klamm_metadata::{Operation, Permission, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use klamm_protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use klamm_protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::describe_quorum::DescribeQuorumRequest;
use klamm_protocol::messages::envelope::EnvelopeRequest;
use klamm_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics,
};
use klamm_protocol::messages::vote::VoteRequest;
use klamm_server::format::InitialQuorum;

use crate::fixture::requests::{
    ControllerClient, envelope, forward, preferred, registration_error, topic,
};
use crate::fixture::{CONTROLLER, Cluster};

#[tokio::test]
async fn forwarded_request_gets_its_response_in_an_envelope() {
    let cluster = Cluster::start_controller().await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1]])).await;
    let response = forward(&client, "alice", &preferred("orders", 0)).await;
    let result = &response.replica_election_results[0].partition_result[0];
    assert_eq!(ErrorCode(result.error_code), ErrorCode::ELECTION_NOT_NEEDED);
}

#[tokio::test]
async fn envelope_with_a_non_forwardable_or_malformed_request_is_rejected() {
    let cluster = Cluster::start_controller().await;
    let client = cluster.connect(CONTROLLER).await;
    let error = async |request: &EnvelopeRequest| ErrorCode(client.call(request).await.error_code);
    let valid = envelope("alice", &preferred("orders", 0));
    let heartbeat = envelope("alice", &BrokerHeartbeatRequest::default());
    assert_eq!(error(&heartbeat).await, ErrorCode::INVALID_REQUEST);
    let nested = envelope("alice", &valid);
    assert_eq!(error(&nested).await, ErrorCode::INVALID_REQUEST);
    let truncated = EnvelopeRequest {
        request_data: valid.request_data.slice(..20),
        ..valid.clone()
    };
    assert_eq!(error(&truncated).await, ErrorCode::INVALID_REQUEST);
    let no_principal = EnvelopeRequest {
        request_principal: None,
        ..valid.clone()
    };
    let code = ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE;
    assert_eq!(error(&no_principal).await, code);
    let bad_address = EnvelopeRequest {
        client_host_address: Bytes::from_static(&[1, 2, 3]),
        ..valid
    };
    assert_eq!(error(&bad_address).await, ErrorCode::INVALID_REQUEST);
}

#[tokio::test]
async fn forwarded_request_is_authorized_with_the_original_clients_principal() {
    let mut cluster = Cluster::controller();
    cluster.enable_authorizer();
    cluster.set("super.users", "User:ANONYMOUS;User:admin");
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1]])).await;
    let response = forward(&client, "admin", &preferred("orders", 0)).await;
    assert_eq!(response.error_code, 0);
    let response = forward(&client, "alice", &preferred("orders", 0)).await;
    let code = ErrorCode(response.error_code);
    assert_eq!(code, ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
}

#[tokio::test]
async fn delete_acl_on_the_cluster_resource_allows_deleting_any_topic() {
    let mut cluster = Cluster::controller();
    cluster.enable_authorizer();
    cluster.set("super.users", "User:ANONYMOUS");
    cluster.start(CONTROLLER).await;
    let _broker = cluster.scripted_broker(1).await;
    let client = cluster.connect(CONTROLLER).await;
    client.create(&topic("orders", &[&[1]])).await;
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some("orders".into()),
            ..DeleteTopicState::default()
        }],
        ..DeleteTopicsRequest::default()
    };
    let delete = async || {
        let response = forward(&client, "alice", &request).await;
        ErrorCode(response.responses[0].error_code)
    };
    assert_eq!(delete().await, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let allowed = CreateAclsRequest {
        creations: vec![AclCreation {
            resource_type: ResourceType::Cluster.to_wire(),
            resource_name: "kafka-cluster".into(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Operation::Delete.to_wire(),
            permission_type: Permission::Allow.to_wire(),
            ..AclCreation::default()
        }],
        ..CreateAclsRequest::default()
    };
    let created = client.call(&allowed).await;
    assert_eq!(ErrorCode(created.results[0].error_code), ErrorCode::NONE);
    assert_eq!(delete().await, ErrorCode::NONE);
}

#[tokio::test]
async fn describe_cluster_on_a_controller_requires_an_alter_acl_on_the_cluster() {
    let mut cluster = Cluster::controller();
    cluster.enable_authorizer();
    cluster.set("allow.everyone.if.no.acl.found", "true");
    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    let request = DescribeClusterRequest {
        endpoint_type: 2,
        ..DescribeClusterRequest::default()
    };
    for (operation, permission, expected) in [
        (Operation::All, Permission::Allow, ErrorCode::NONE),
        (
            Operation::Alter,
            Permission::Deny,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ),
    ] {
        let acl = CreateAclsRequest {
            creations: vec![AclCreation {
                resource_type: ResourceType::Cluster.to_wire(),
                resource_name: "kafka-cluster".into(),
                principal: "User:ANONYMOUS".into(),
                host: "*".into(),
                operation: operation.to_wire(),
                permission_type: permission.to_wire(),
                ..AclCreation::default()
            }],
            ..CreateAclsRequest::default()
        };
        assert_eq!(client.call(&acl).await.results[0].error_code, 0);
        let response = client.call(&request).await;
        assert_eq!(ErrorCode(response.error_code), expected);
        assert_eq!(response.brokers.is_empty(), expected != ErrorCode::NONE);
    }
}

#[tokio::test]
async fn broker_registration_and_envelope_requests_require_cluster_authorization() {
    let mut cluster = Cluster::controller();
    cluster.enable_authorizer();
    cluster.set("super.users", "User:admin");
    cluster.start(CONTROLLER).await;
    let mut broker = cluster.unregistered_broker(1, 1).await;
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    assert_eq!(registration_error(&mut broker).await, denied);
    let client = cluster.connect(CONTROLLER).await;
    let forwarded = envelope("admin", &preferred("orders", 0));
    let malformed = EnvelopeRequest {
        request_principal: None,
        ..forwarded.clone()
    };
    let for_raft = envelope("admin", &DescribeQuorumRequest::default());
    for request in [forwarded, malformed, for_raft] {
        assert_eq!(ErrorCode(client.call(&request).await.error_code), denied);
    }
    let response = client.call(&preferred("orders", 0)).await;
    assert_eq!(ErrorCode(response.error_code), denied);
}

#[tokio::test]
async fn reassignment_authorization_error_lists_the_requested_partitions() {
    let mut cluster = Cluster::controller();
    cluster.enable_authorizer();
    cluster.start(CONTROLLER).await;
    let client = cluster.connect(CONTROLLER).await;
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let reassignment = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: "orders".into(),
            partitions: vec![ReassignablePartition {
                partition_index: 3,
                ..ReassignablePartition::default()
            }],
            ..ReassignableTopic::default()
        }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    let response = client.call(&reassignment).await;
    assert_eq!(ErrorCode(response.error_code), denied);
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.partition_index, 3);
    assert_eq!(ErrorCode(partition.error_code), denied);

    let listing = ListPartitionReassignmentsRequest {
        topics: Some(vec![ListPartitionReassignmentsTopics {
            name: "orders".into(),
            partition_indexes: [3].into_iter().collect(),
            ..ListPartitionReassignmentsTopics::default()
        }]),
        ..ListPartitionReassignmentsRequest::default()
    };
    let response = client.call(&listing).await;
    assert_eq!(ErrorCode(response.error_code), denied);
    assert_eq!(response.topics[0].name, "orders");
    assert_eq!(response.topics[0].partitions[0].partition_index, 3);
}

#[tokio::test]
async fn only_super_users_are_served_until_the_acls_are_loaded() {
    // The other voter never responds, so the controller cannot catch up.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let voters = format!("{CONTROLLER}@{0},1@{0}", silent.local_addr().unwrap());
    let mut cluster = Cluster::unformatted_controller();
    cluster.set("controller.quorum.bootstrap.servers", "");
    cluster.set("controller.quorum.voters", &voters);
    cluster.enable_authorizer();
    cluster.set("allow.everyone.if.no.acl.found", "true");
    cluster.format_with(CONTROLLER, InitialQuorum::Unsaid);
    // The test's connection is `User:ANONYMOUS`.
    for (super_users, direct, forwarded) in [
        ("User:alice", false, false),
        ("User:ANONYMOUS", true, false),
        ("User:ANONYMOUS;User:alice", true, true),
    ] {
        cluster.set("super.users", super_users);
        cluster.start(CONTROLLER).await;
        let client = cluster.connect(CONTROLLER).await;
        assert_eq!(
            client
                .call_version(0, &ApiVersionsRequest::default())
                .await
                .error_code,
            0
        );
        let describe = envelope("alice", &DescribeQuorumRequest::default());
        let errors = [
            client.call(&VoteRequest::default()).await.error_code,
            client.call(&describe).await.error_code,
        ];
        let is_served = errors.map(|error| error != ErrorCode::NOT_CONTROLLER.0);
        assert_eq!(
            is_served,
            [direct, forwarded],
            "only super users ({super_users}) may be served before the ACLs are loaded: {errors:?}"
        );
        cluster.stop(CONTROLLER).await;
    }
}
