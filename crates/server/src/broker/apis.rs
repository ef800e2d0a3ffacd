//! The broker's APIs: the route table, and the handlers grouped by subject.
//!
//! Each route declares the authorization that its API requires. The listeners accept connections
//! only after the broker has caught up with the metadata log, and thus with the ACLs.

mod alter_configs;
mod auto_creation;
mod barrier;
mod call;
mod client_faults;
mod cluster_view;
mod describe_cluster;
mod describe_configs;
mod describe_producers;
mod describe_topic_partitions;
mod describe_transactions;
mod find_coordinator;
mod forward;
mod groups;
mod list_config_resources;
mod metadata;
mod record_access;
mod records;
mod tokens;
mod transactions;
mod versions;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use klamm_controller::DelegationTokenConfig;
use klamm_metadata::Operation::{Alter, Describe, DescribeConfigs};
use klamm_protocol::{ApiKey, BrokerId, messages as api};
use tokio::sync::watch;

use super::replicas::Replicas;
use super::{ControllerChannel, Groups, Published, Transactions};
use crate::rpc::Authorization::{InHandler, Open};
use crate::rpc::{
    Account, AccountQuery, Authorization, Authorizer, Origin, RequestLabel, RequestResult, Route,
    Service, dispatch, reject_sasl,
};
use crate::settings::{BrokerSettings, StoreValidator};
use alter_configs::validated;
pub(crate) use auto_creation::AutoCreation;
pub(crate) use barrier::MetadataBarrier;
use call::{Call, local, on_cluster};
pub(crate) use client_faults::ClientFaults;
pub use client_faults::{
    ClientFault, ClientFaultError, FaultHit, FaultSelector, FaultTarget, InjectedFault,
};
use forward::{forwarded, forwarded_and_awaited};

/// Every API of a broker listener, sorted by key.
const ROUTES: &[Route<Call>] = &[
    records::produce(InHandler),
    records::fetch(InHandler),
    local::<api::list_offsets::ListOffsetsRequest>(InHandler),
    local::<api::metadata::MetadataRequest>(InHandler),
    groups::route::<api::offset_commit::OffsetCommitRequest>(),
    groups::route::<api::offset_fetch::OffsetFetchRequest>(),
    local::<api::find_coordinator::FindCoordinatorRequest>(InHandler),
    groups::route::<api::join_group::JoinGroupRequest>(),
    groups::route::<api::heartbeat::HeartbeatRequest>(),
    groups::route::<api::leave_group::LeaveGroupRequest>(),
    groups::route::<api::sync_group::SyncGroupRequest>(),
    groups::route::<api::describe_groups::DescribeGroupsRequest>(),
    groups::route::<api::list_groups::ListGroupsRequest>(),
    reject_sasl::<api::sasl_handshake::SaslHandshakeRequest, _>(),
    local::<api::api_versions::ApiVersionsRequest>(Open),
    forwarded_and_awaited::<api::create_topics::CreateTopicsRequest>(),
    forwarded_and_awaited::<api::delete_topics::DeleteTopicsRequest>(),
    local::<api::delete_records::DeleteRecordsRequest>(InHandler),
    local::<api::init_producer_id::InitProducerIdRequest>(InHandler),
    local::<api::offset_for_leader_epoch::OffsetForLeaderEpochRequest>(InHandler),
    local::<api::add_partitions_to_txn::AddPartitionsToTxnRequest>(InHandler),
    local::<api::add_offsets_to_txn::AddOffsetsToTxnRequest>(InHandler),
    local::<api::end_txn::EndTxnRequest>(InHandler),
    local::<api::write_txn_markers::WriteTxnMarkersRequest>(InHandler),
    groups::route::<api::txn_offset_commit::TxnOffsetCommitRequest>(),
    on_cluster::<api::describe_acls::DescribeAclsRequest>(Describe),
    forwarded::<api::create_acls::CreateAclsRequest>(),
    forwarded::<api::delete_acls::DeleteAclsRequest>(),
    local::<api::describe_configs::DescribeConfigsRequest>(InHandler),
    validated::<api::alter_configs::AlterConfigsRequest>(),
    on_cluster::<api::alter_replica_log_dirs::AlterReplicaLogDirsRequest>(Alter),
    on_cluster::<api::describe_log_dirs::DescribeLogDirsRequest>(Describe),
    reject_sasl::<api::sasl_authenticate::SaslAuthenticateRequest, _>(),
    forwarded_and_awaited::<api::create_partitions::CreatePartitionsRequest>(),
    tokens::forwarded::<api::create_delegation_token::CreateDelegationTokenRequest>(),
    tokens::forwarded::<api::renew_delegation_token::RenewDelegationTokenRequest>(),
    tokens::forwarded::<api::expire_delegation_token::ExpireDelegationTokenRequest>(),
    local::<api::describe_delegation_token::DescribeDelegationTokenRequest>(InHandler),
    groups::route::<api::delete_groups::DeleteGroupsRequest>(),
    forwarded::<api::elect_leaders::ElectLeadersRequest>(),
    validated::<api::incremental_alter_configs::IncrementalAlterConfigsRequest>(),
    forwarded::<api::alter_partition_reassignments::AlterPartitionReassignmentsRequest>(),
    forwarded::<api::list_partition_reassignments::ListPartitionReassignmentsRequest>(),
    groups::route::<api::offset_delete::OffsetDeleteRequest>(),
    on_cluster::<api::describe_client_quotas::DescribeClientQuotasRequest>(DescribeConfigs),
    forwarded::<api::alter_client_quotas::AlterClientQuotasRequest>(),
    on_cluster::<api::describe_user_scram_credentials::DescribeUserScramCredentialsRequest>(
        Describe,
    ),
    forwarded::<api::alter_user_scram_credentials::AlterUserScramCredentialsRequest>(),
    forwarded::<api::describe_quorum::DescribeQuorumRequest>(),
    forwarded::<api::update_features::UpdateFeaturesRequest>(),
    local::<api::describe_cluster::DescribeClusterRequest>(Open),
    local::<api::describe_producers::DescribeProducersRequest>(InHandler),
    forwarded::<api::unregister_broker::UnregisterBrokerRequest>(),
    local::<api::describe_transactions::DescribeTransactionsRequest>(InHandler),
    local::<api::list_transactions::ListTransactionsRequest>(InHandler),
    groups::route::<api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest>(),
    groups::route::<api::consumer_group_describe::ConsumerGroupDescribeRequest>(),
    on_cluster::<api::list_config_resources::ListConfigResourcesRequest>(DescribeConfigs),
    local::<api::describe_topic_partitions::DescribeTopicPartitionsRequest>(InHandler),
    forwarded::<api::add_raft_voter::AddRaftVoterRequest>(),
    forwarded::<api::remove_raft_voter::RemoveRaftVoterRequest>(),
    forwarded::<api::unregister_controller::UnregisterControllerRequest>(),
];

/// The state that a broker's handlers share.
#[derive(Debug)]
pub(crate) struct ApiContext {
    pub(crate) id: BrokerId,
    pub(crate) cluster_id: String,
    pub(crate) settings: BrokerSettings,
    pub(crate) authorizer: Option<Authorizer>,
    pub(crate) auto_creation: AutoCreation,
    pub(crate) tokens: DelegationTokenConfig,
    pub(crate) stores: StoreValidator,
    /// The latest metadata.
    pub(crate) published: watch::Receiver<Published>,
    pub(crate) replicas: Replicas,
    pub(crate) groups: Groups,
    pub(crate) transactions: Transactions,
    /// The channel for requests forwarded to the active controller.
    pub(crate) forwarding: ControllerChannel,
    /// `None` outside an embedded cluster.
    pub(crate) client_faults: Option<Arc<ClientFaults>>,
    /// `None` outside an embedded cluster.
    pub(crate) barrier: Option<Arc<dyn MetadataBarrier>>,
    /// Whether requests fail instead of waiting for an auto-created topic or a new coordinator.
    pub(crate) has_startup_errors: bool,
}

impl ApiContext {
    /// Returns the latest metadata.
    pub(crate) fn published(&self) -> Published {
        self.published.borrow().clone()
    }
}

/// Serves a broker's listeners.
#[derive(Clone, Debug)]
pub(crate) struct BrokerService(pub(crate) Arc<ApiContext>);

impl BrokerService {
    fn call(&self, origin: Origin, version: i16, authorization: Authorization) -> Call {
        Call {
            version,
            authorization,
            origin,
            client_id: None,
            broker: Arc::clone(&self.0),
        }
    }

    async fn dispatch(&self, origin: Origin, frame: Bytes) -> RequestResult {
        let call = |version, authorization| self.call(origin, version, authorization);
        dispatch(ROUTES, frame, call).await
    }
}

impl Service for BrokerService {
    async fn serve(&self, origin: Origin, frame: Bytes) -> RequestResult {
        match &self.0.client_faults {
            // Boxed, to keep the future small outside an embedded cluster.
            Some(faults) => Box::pin(faults.serve(self, origin, frame)).await,
            None => self.dispatch(origin, frame).await,
        }
    }

    /// As in Apache Kafka, a write takes effect even if its client has timed out. A long poll has
    /// no effect, and would only hold the connection.
    fn finishes_after_disconnect(&self, frame: &Bytes) -> bool {
        !frame.starts_with(&ApiKey::FETCH.0.to_be_bytes())
    }

    async fn wait_while_cut(&self, origin: &Origin, request: &RequestLabel) -> bool {
        let faults = self.0.client_faults.as_deref();
        match faults.filter(|it| it.affect(origin.peer.address)) {
            Some(faults) => Box::pin(faults.wait_while_cut(request)).await,
            None => false,
        }
    }

    fn busy_token(&self, request: &RequestLabel) -> Option<Arc<()>> {
        self.0.client_faults.as_ref()?.busy_token(request.api)
    }

    fn held_by_pause(&self) {
        if let Some(faults) = &self.0.client_faults {
            faults.held_by_pause.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn account(&self, query: AccountQuery) -> Option<Account> {
        query.find(&self.0.published().image, &self.0.tokens)
    }

    fn closed(&self, origin: &Origin) {
        if let Some(faults) = &self.0.client_faults {
            faults.on_close(origin.peer.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::versions::announced;
    use super::*;
    use klamm_protocol::{Listener, VersionRange};

    #[test]
    fn broker_api_handler_table_is_sorted_by_api_key_and_has_only_broker_apis() {
        assert!(ROUTES.is_sorted_by(|a, b| a.key < b.key));
        for route in ROUTES {
            assert!(
                route.key.listeners().contains(&Listener::Broker),
                "{} must be a broker API",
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
    fn broker_serves_every_api_that_brokers_and_controllers_share() {
        let both = [Listener::Broker, Listener::Controller];
        let is_shared = |key: &ApiKey| both.iter().all(|of| key.listeners().contains(of));
        let missing =
            ApiKey::all().filter(|key| is_shared(key) && Route::find(ROUTES, *key).is_none());
        let missing: Vec<_> = missing.filter_map(ApiKey::name).collect();
        assert_eq!(missing, [""; 0]);
    }

    #[test]
    fn forwarded_apis_advertise_only_the_versions_that_the_controller_supports() {
        for route in ROUTES.iter().filter(|route| route.key != ApiKey::PRODUCE) {
            assert_eq!(
                announced(route, None),
                route.versions,
                "wrong advertised versions for {} without a controller",
                route.key
            );
            let first = VersionRange::new(route.versions.min, route.versions.min);
            for offered in [VersionRange::NONE, first] {
                let announced = announced(route, Some(offered));
                let expected = if route.authorization == Authorization::ByController {
                    offered
                } else {
                    route.versions
                };
                assert_eq!(
                    announced.is_empty(),
                    expected.is_empty(),
                    "{} must be advertised exactly if it has supported versions",
                    route.key
                );
                assert!(
                    announced.is_empty() || announced == expected,
                    "wrong advertised versions for {}",
                    route.key
                );
            }
        }
        assert!(
            Route::find(ROUTES, ApiKey::ELECT_LEADERS)
                .is_some_and(|route| route.authorization == Authorization::ByController)
        );
    }

    #[test]
    fn produce_api_is_advertised_from_v0_but_supported_only_from_v3() {
        let produce = Route::find(ROUTES, ApiKey::PRODUCE).unwrap();
        assert_eq!(produce.versions.min, 3);
        for by_controller in [None, Some(VersionRange::NONE)] {
            assert_eq!(
                announced(produce, by_controller),
                VersionRange::new(0, produce.versions.max)
            );
        }
    }

    #[test]
    fn broker_docs_list_exactly_the_served_apis() {
        let page = include_str!("../../../../docs/nodes/klamm-broker.md");
        let (_, table) = page
            .split_once("## Supported APIs")
            .expect("the docs should have a Supported APIs section");
        let (table, _) = table
            .split_once("\n## ")
            .expect("another section should follow Supported APIs");
        let rows = table.lines().filter(|line| line.starts_with("| "));
        let words = rows.flat_map(|row| row.split(|c: char| !c.is_ascii_alphanumeric()));
        let named = words.filter_map(ApiKey::from_name);
        let named: std::collections::BTreeSet<ApiKey> = named.collect();
        let served: std::collections::BTreeSet<ApiKey> =
            ROUTES.iter().map(|route| route.key).collect();
        assert_eq!(named, served);
    }
}
