//! The controller's APIs: the route table, and the handlers grouped by subject.
//!
//! To add an API, implement [`queued::Handler`] for its request type, give it an
//! [`ErrorResponse`](crate::rpc::ErrorResponse) and a row in [`error_counts`], and add it to
//! [`ROUTES`] with its authorization.
//!
//! Unlike Apache Kafka's, this controller serves DescribeDelegationToken and
//! DescribeUserScramCredentials, as a broker does.

mod brokers;
mod call;
mod cluster;
mod configs;
mod deadline;
mod error_counts;
mod forwarded;
mod partitions;
mod queued;
mod raft;
mod security;
mod topics;

use bytes::Bytes;
use klamm_metadata::Operation::{Alter, AlterConfigs, ClusterAction, Describe};
use klamm_protocol::frame::peek_request;
use klamm_protocol::messages::*;

use super::Handle;
use crate::metrics::ErrorCounts;
use crate::rpc::Authorization::{Cluster, InHandler, Open};
use crate::rpc::{
    Account, AccountQuery, Authorization, Origin, RequestError, RequestResult, Route, Service,
    dispatch, reject_sasl,
};
use call::{Call, active, read};
use deadline::timed;
use queued::queued;
use raft::raft;

/// Every API of a controller listener, sorted by key.
const ROUTES: &[Route<Call>] = &[
    raft::<fetch::FetchRequest>(Cluster(ClusterAction)),
    reject_sasl::<sasl_handshake::SaslHandshakeRequest, _>(),
    read::<api_versions::ApiVersionsRequest>(Open),
    timed::<create_topics::CreateTopicsRequest>(InHandler),
    timed::<delete_topics::DeleteTopicsRequest>(InHandler),
    queued::<describe_acls::DescribeAclsRequest>(Cluster(Describe)),
    queued::<create_acls::CreateAclsRequest>(Cluster(Alter)),
    queued::<delete_acls::DeleteAclsRequest>(Cluster(Alter)),
    queued::<describe_configs::DescribeConfigsRequest>(InHandler),
    queued::<alter_configs::AlterConfigsRequest>(InHandler),
    reject_sasl::<sasl_authenticate::SaslAuthenticateRequest, _>(),
    timed::<create_partitions::CreatePartitionsRequest>(InHandler),
    queued::<create_delegation_token::CreateDelegationTokenRequest>(InHandler),
    queued::<renew_delegation_token::RenewDelegationTokenRequest>(InHandler),
    queued::<expire_delegation_token::ExpireDelegationTokenRequest>(InHandler),
    queued::<describe_delegation_token::DescribeDelegationTokenRequest>(InHandler),
    timed::<elect_leaders::ElectLeadersRequest>(InHandler),
    queued::<incremental_alter_configs::IncrementalAlterConfigsRequest>(InHandler),
    timed::<alter_partition_reassignments::AlterPartitionReassignmentsRequest>(Cluster(Alter)),
    timed::<list_partition_reassignments::ListPartitionReassignmentsRequest>(Cluster(Describe)),
    queued::<alter_client_quotas::AlterClientQuotasRequest>(Cluster(AlterConfigs)),
    queued::<describe_user_scram_credentials::DescribeUserScramCredentialsRequest>(Cluster(
        Describe,
    )),
    queued::<alter_user_scram_credentials::AlterUserScramCredentialsRequest>(Cluster(Alter)),
    raft::<vote::VoteRequest>(Cluster(ClusterAction)),
    raft::<begin_quorum_epoch::BeginQuorumEpochRequest>(Cluster(ClusterAction)),
    raft::<end_quorum_epoch::EndQuorumEpochRequest>(Cluster(ClusterAction)),
    raft::<describe_quorum::DescribeQuorumRequest>(Cluster(Describe)),
    queued::<alter_partition::AlterPartitionRequest>(Cluster(ClusterAction)),
    timed::<update_features::UpdateFeaturesRequest>(Cluster(Alter)),
    Route::new::<envelope::EnvelopeRequest>(Cluster(ClusterAction), forwarded::serve),
    raft::<fetch_snapshot::FetchSnapshotRequest>(Cluster(ClusterAction)),
    read::<describe_cluster::DescribeClusterRequest>(Cluster(Alter)),
    active::<broker_registration::BrokerRegistrationRequest>(Cluster(ClusterAction)),
    active::<broker_heartbeat::BrokerHeartbeatRequest>(Cluster(ClusterAction)),
    active::<unregister_broker::UnregisterBrokerRequest>(Cluster(Alter)),
    queued::<allocate_producer_ids::AllocateProducerIdsRequest>(Cluster(ClusterAction)),
    queued::<controller_registration::ControllerRegistrationRequest>(Cluster(ClusterAction)),
    queued::<assign_replicas_to_dirs::AssignReplicasToDirsRequest>(Cluster(ClusterAction)),
    raft::<add_raft_voter::AddRaftVoterRequest>(Cluster(Alter)),
    raft::<remove_raft_voter::RemoveRaftVoterRequest>(Cluster(Alter)),
    raft::<update_raft_voter::UpdateRaftVoterRequest>(Cluster(ClusterAction)),
    queued::<unregister_controller::UnregisterControllerRequest>(Cluster(Alter)),
];

/// Serves a controller's listeners.
#[derive(Clone, Debug)]
pub(crate) struct ControllerService(pub(crate) Handle);

impl Service for ControllerService {
    async fn serve(&self, origin: Origin, frame: Bytes) -> RequestResult {
        let call = |version, authorization| Call {
            version,
            authorization,
            origin,
            envelope: None,
            arrived: self.0.now().into(),
            controller: self.0.clone(),
        };
        route(&self.0, frame, call).await
    }

    async fn account(&self, query: AccountQuery) -> Option<Account> {
        let account = self.0.query(move |controller| controller.account(&query));
        match account.await {
            Ok(account) => account,
            // The controller has stopped. Clients retry after the disconnect that follows, but not
            // after a rejected login.
            _ => std::future::pending().await,
        }
    }

    fn closed(&self, origin: &Origin) {
        self.0.closed(&origin.peer);
    }
}

/// Dispatches a request, and records its metrics. They count only the APIs and versions in
/// [`ROUTES`], so that a client cannot add label values.
async fn route(
    controller: &Handle,
    frame: Bytes,
    call: impl FnOnce(i16, Authorization) -> Call,
) -> RequestResult {
    let api = peek_request(&frame).ok().filter(|api| {
        Route::find(ROUTES, api.key).is_some_and(|route| route.versions.contains(api.version))
    });
    let started = controller.now().elapsed;
    let result = dispatch(ROUTES, frame, call).await;
    if let Some(api) = api {
        let errors = match &result {
            Ok(Some(response)) => response.errors(),
            // The error of a forwarded request, such as NOT_CONTROLLER, that its Envelope reports.
            Err(RequestError::Envelope(code)) => &ErrorCounts::from([(*code, 1)]),
            Ok(None) | Err(_) => &ErrorCounts::new(),
        };
        (controller.requests).record(api, errors, started, controller.now().elapsed);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_protocol::{ApiKey, Listener};

    #[test]
    fn controller_api_handler_table_is_sorted_by_api_key_and_has_only_controller_apis() {
        assert!(ROUTES.is_sorted_by(|a, b| a.key < b.key));
        for route in ROUTES {
            assert!(
                route.key.listeners().contains(&Listener::Controller),
                "{} must be a controller API",
                route.key
            );
            assert!(
                !route.versions.is_empty(),
                "{} must support at least one version",
                route.key
            );
        }
    }

    #[test]
    fn every_controller_listener_api_has_a_request_handler() {
        let expected = ApiKey::all().filter(|key| key.listeners().contains(&Listener::Controller));
        let missing = expected.filter(|key| Route::find(ROUTES, *key).is_none());
        let missing: Vec<_> = missing.filter_map(ApiKey::name).collect();
        assert!(
            missing.is_empty(),
            "controller APIs without a handler: {missing:?}"
        );
    }

    #[test]
    fn controller_docs_list_exactly_the_served_apis() {
        let page = include_str!("../../../../docs/nodes/klamm-controller.md");
        let (_, table) = page
            .split_once("## APIs")
            .expect("the docs should have an APIs section");
        let rows = table.lines().filter(|line| line.starts_with("| "));
        let words = rows.flat_map(|row| row.split(|c: char| !c.is_ascii_alphanumeric()));
        let named = words.filter_map(ApiKey::from_name);
        let named: std::collections::BTreeSet<ApiKey> = named.collect();
        let served: std::collections::BTreeSet<ApiKey> =
            ROUTES.iter().map(|route| route.key).collect();
        assert_eq!(named, served);
    }
}
