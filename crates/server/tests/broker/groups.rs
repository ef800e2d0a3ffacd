//! The permissions that the group APIs require.

use klamm_metadata::{Operation, PatternType, Permission, ResourceType};
use klamm_protocol::messages::create_acls::AclCreation;
use klamm_protocol::messages::*;
use klamm_protocol::{ErrorCode, SmallString};
use klamm_testkit::{Client, eventually};

use crate::fixture::{COMBINED, Cluster};

/// Each ACL is the only one for its resource.
const ACLS: [(ResourceType, &str, Operation); 7] = [
    (ResourceType::Group, "hidden", Operation::DescribeConfigs),
    (ResourceType::Group, "describe", Operation::Describe),
    (ResourceType::Group, "read", Operation::Read),
    (ResourceType::Group, "delete", Operation::Delete),
    (ResourceType::Topic, "secret", Operation::DescribeConfigs),
    (ResourceType::TransactionalId, "secret", Operation::Describe),
    // Without DESCRIBE on the cluster, ListGroups is filtered. The broker itself needs this one.
    (
        ResourceType::Cluster,
        "kafka-cluster",
        Operation::ClusterAction,
    ),
];

/// Sends a request with the given fields in `version`.
macro_rules! send {
    ($to:expr, $api:ident::$request:ident, $version:expr, $($field:ident: $value:expr),*) => {
        $to.call_version($version, &$api::$request { $($field: $value,)* ..Default::default() })
            .await
    };
}

async fn commit(to: &Client, group: &str, topic: &str) -> i16 {
    let topics = vec![offset_commit::OffsetCommitRequestTopic {
        name: topic.into(),
        partitions: vec![Default::default()],
        ..Default::default()
    }];
    let id = group.into();
    let response = send!(to, offset_commit::OffsetCommitRequest, 9, group_id: id, topics: topics);
    response.topics[0].partitions[0].error_code
}

async fn txn_commit(to: &Client, group: &str, transactional_id: &str) -> i16 {
    let request = txn_offset_commit::TxnOffsetCommitRequest {
        transactional_id: transactional_id.into(),
        group_id: group.into(),
        topics: vec![txn_offset_commit::TxnOffsetCommitRequestTopic {
            partitions: vec![Default::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    to.call_version(4, &request).await.topics[0].partitions[0].error_code
}

/// Calls the APIs that require READ, DESCRIBE and DELETE, and returns the errors of each set.
async fn call_every_api(to: &Client, group: &str) -> [Vec<i16>; 3] {
    use {consumer_group_describe as describe, consumer_group_heartbeat as consumer};
    let id = || SmallString::from(group);
    let read = vec![
        send!(to, join_group::JoinGroupRequest, 9, group_id: id()).error_code,
        send!(to, sync_group::SyncGroupRequest, 4, group_id: id()).error_code,
        send!(to, heartbeat::HeartbeatRequest, 4, group_id: id()).error_code,
        send!(to, leave_group::LeaveGroupRequest, 2, group_id: id()).error_code,
        send!(to, consumer::ConsumerGroupHeartbeatRequest, 1, group_id: id()).error_code,
        commit(to, group, "public").await,
        txn_commit(to, group, "public").await,
    ];
    let classic = send!(to, describe_groups::DescribeGroupsRequest, 5, groups: vec![id()]);
    let consumer = send!(to, describe::ConsumerGroupDescribeRequest, 1, group_ids: vec![id()]);
    let fetch = send!(to, offset_fetch::OffsetFetchRequest, 7, group_id: id());
    let describe = vec![
        classic.groups[0].error_code,
        consumer.groups[0].error_code,
        fetch.error_code,
    ];
    let offsets = send!(to, offset_delete::OffsetDeleteRequest, 0, group_id: id());
    let groups = send!(to, delete_groups::DeleteGroupsRequest, 2, groups_names: vec![id()]);
    [
        read,
        describe,
        vec![offsets.error_code, groups.results[0].error_code],
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn group_apis_enforce_acls() {
    let mut cluster = Cluster::combined();
    cluster.enable_authorizer();
    cluster.set("allow.everyone.if.no.acl.found", "true");
    cluster.add(COMBINED).await;
    for topic in ["public", "secret", "__consumer_offsets"] {
        cluster.create(1, topic, &[1]).await;
    }
    let to = &cluster.connect(1).await;
    let acls = ACLS.map(|(kind, name, operation)| AclCreation {
        resource_type: kind.to_wire(),
        resource_name: name.into(),
        resource_pattern_type: PatternType::Literal.to_wire(),
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation: operation.to_wire(),
        permission_type: Permission::Allow.to_wire(),
        ..Default::default()
    });
    for group in ["hidden", "read"] {
        eventually("a commit", async || commit(to, group, "secret").await == 0).await;
    }
    send!(to, create_acls::CreateAclsRequest, 3, creations: acls.into());
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
    eventually("the ACLs", async || {
        commit(to, "read", "secret").await == denied
    })
    .await;

    for (group, allowed) in [
        ("hidden", [false, false, false]),
        ("describe", [false, true, false]),
        ("read", [true, true, false]),
        ("delete", [false, true, true]),
    ] {
        for (errors, is_allowed) in call_every_api(to, group).await.iter().zip(allowed) {
            let is_denied = |error: &i16| *error == ErrorCode::GROUP_AUTHORIZATION_FAILED.0;
            assert!(
                errors.iter().all(|it| is_denied(it) != is_allowed),
                "wrong authorization result for group {group}: {errors:?}"
            );
        }
    }
    assert_eq!(
        txn_commit(to, "read", "secret").await,
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.0
    );
    let listed = to
        .call_version(5, &list_groups::ListGroupsRequest::default())
        .await;
    assert!(listed.groups.iter().map(|it| &*it.group_id).eq(["read"]));
    let all = send!(to, offset_fetch::OffsetFetchRequest, 7, group_id: "read".into(), topics: None);
    assert!(all.topics.iter().map(|it| &*it.name).eq(["public"]));
}
