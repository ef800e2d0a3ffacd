//! Configuration, requests forwarded to the controller, and requests that require authentication:
//! every broker returns the same response.

use std::fmt::Debug;

use klamm_harness::Cluster;
use klamm_protocol::Request;
use klamm_protocol::messages::add_raft_voter::AddRaftVoterRequest;
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use klamm_protocol::messages::describe_acls::DescribeAclsRequest;
use klamm_protocol::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest,
};
use klamm_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use klamm_protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, UserName,
};
use klamm_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use klamm_protocol::messages::list_config_resources::ListConfigResourcesRequest;
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest;
use klamm_protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use klamm_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use klamm_protocol::messages::unregister_controller::UnregisterControllerRequest;

use crate::KLAMM;
use crate::responses::{APACHE, assert_same_response, call};

/// In the format of Apache Kafka's tool. A broker that has applied the last entry has applied all.
const SET: [(&str, &str); 4] = [
    ("users/alice", "SCRAM-SHA-256=[password=secret]"),
    ("users/alice/clients/", "producer_byte_rate=1000"),
    ("groups/some", "consumer.session.timeout.ms=50000"),
    ("client-metrics/some", "interval.ms=50000"),
];

/// Applies the configuration through whichever broker the tool picks.
pub(crate) fn set(cluster: &Cluster) {
    for (entity, config) in SET {
        let mut args = vec!["--alter", "--add-config", config];
        let mut parts = entity.split('/');
        while let (Some(kind), Some(name)) = (parts.next(), parts.next()) {
            args.extend(["--entity-type", kind]);
            match name {
                "" => args.push("--entity-default"),
                name => args.extend(["--entity-name", name]),
            }
        }
        let (status, output) = cluster.tool("ConfigCommand", &args);
        assert_eq!(status, 0, "{args:?}: {output}");
    }
}

/// Apache Kafka's broker and klamm's respond identically.
pub(crate) fn assert_equal(cluster: &Cluster) {
    let metrics = ListConfigResourcesRequest::default();
    cluster.wait("the configuration to propagate", || {
        let listed = |broker| call(cluster, broker, 0, &metrics).config_resources;
        let knows = |broker| !listed(broker).is_empty();
        knows(APACHE) && knows(KLAMM)
    });
    quotas(cluster);
    credentials(cluster);
    resources(cluster);
    for_the_controller(cluster);
    security_requests(cluster);
}

fn equal<R: Request>(cluster: &Cluster, version: i16, request: R)
where
    R::Response: PartialEq + Debug,
{
    assert_same_response(cluster, version, &request, |response| response);
}

/// Apache Kafka's brokers return entries in hash order.
fn sort<T: Debug>(list: &mut [T]) {
    list.sort_by_key(|item| format!("{item:?}"));
}

fn quotas(cluster: &Cluster) {
    let component = |kind: &str, match_type, name: Option<&str>| ComponentData {
        entity_type: kind.into(),
        match_type,
        r#match: name.map(Into::into),
        ..ComponentData::default()
    };
    let (named, default, any) = (0, 1, 2);
    let filters = [
        vec![],
        vec![component("user", named, Some("alice"))],
        vec![
            component("user", any, None),
            component("client-id", default, None),
        ],
        vec![component("nothing", any, None)],
    ];
    for (components, strict) in filters.into_iter().zip([false, false, true, false]) {
        let query = DescribeClientQuotasRequest {
            components,
            strict,
            ..DescribeClientQuotasRequest::default()
        };
        assert_same_response(cluster, 1, &query, |response| {
            let mut entries = response.entries.unwrap_or_default();
            for entry in &mut entries {
                sort(&mut entry.entity);
            }
            sort(&mut entries);
            (response.error_code, response.error_message, entries)
        });
    }
}

fn credentials(cluster: &Cluster) {
    for users in [vec![], vec!["alice", "nobody"], vec!["alice", "alice"]] {
        let users = users.into_iter().map(|name| UserName {
            name: name.into(),
            ..UserName::default()
        });
        let query = DescribeUserScramCredentialsRequest {
            users: Some(users.collect()),
            ..DescribeUserScramCredentialsRequest::default()
        };
        equal(cluster, 0, query);
    }
}

fn resources(cluster: &Cluster) {
    let (topic, nothing, group) = (2, 3, 32);
    for (version, kinds) in [
        (0, vec![]),
        (1, vec![]),
        (1, vec![topic, group]),
        (1, vec![topic, nothing]),
    ] {
        let query = ListConfigResourcesRequest {
            resource_types: kinds,
            ..ListConfigResourcesRequest::default()
        };
        assert_same_response(cluster, version, &query, |mut response| {
            sort(&mut response.config_resources);
            response
        });
    }
}

/// The requests name nonexistent resources, so that nothing changes.
fn for_the_controller(cluster: &Cluster) {
    let add = AddRaftVoterRequest {
        cluster_id: Some("another".into()),
        ..AddRaftVoterRequest::default()
    };
    equal(cluster, 1, add);
    let remove = RemoveRaftVoterRequest {
        voter_id: 999,
        ..RemoveRaftVoterRequest::default()
    };
    equal(cluster, 0, remove);
    let unregister = UnregisterControllerRequest {
        controller_id: 999,
        ..UnregisterControllerRequest::default()
    };
    equal(cluster, 0, unregister);
}

fn security_requests(cluster: &Cluster) {
    let all = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..DescribeAclsRequest::default()
    };
    equal(cluster, 3, all);
    let create = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("alice".into()),
        ..CreateDelegationTokenRequest::default()
    };
    equal(cluster, 3, create);
    equal(cluster, 2, RenewDelegationTokenRequest::default());
    equal(cluster, 2, ExpireDelegationTokenRequest::default());
    equal(cluster, 3, DescribeDelegationTokenRequest::default());
    equal(cluster, 1, SaslHandshakeRequest::default());
    assert_same_response(
        cluster,
        2,
        &SaslAuthenticateRequest::default(),
        |response| response.error_code,
    );
}
