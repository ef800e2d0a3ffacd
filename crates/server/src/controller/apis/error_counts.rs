//! Counts the error codes in a controller's responses, for the request metrics.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::messages::*;

use crate::metrics::ErrorCounts;
use crate::rpc::{self, ErrorResponse, RequestResult};

/// An API whose responses count in the request metrics.
pub(super) trait CountErrors: ErrorResponse {
    fn error_counts(response: &Self::Response) -> ErrorCounts;
}

/// Encodes a response, and attaches its error counts.
pub(super) fn respond<R: CountErrors>(
    header: &RequestHeader,
    response: &R::Response,
) -> RequestResult {
    let encoded = rpc::respond::<R>(header, response)?;
    Ok(encoded.map(|it| it.with_errors(R::error_counts(response))))
}

/// Implements [`CountErrors`], given the paths of the response's error codes. Every field in a path
/// but the last is a list.
macro_rules! count_errors {
    ($($request:ty { $($($field:ident).+),+ })*) => {$(
        impl CountErrors for $request {
            fn error_counts(response: &Self::Response) -> ErrorCounts {
                let mut counts = ErrorCounts::new();
                $(count_errors!(@add counts response $($field)+);)+
                counts
            }
        }
    )*};
    (@add $counts:ident $parent:ident $code:ident) => {
        *$counts.entry(ErrorCode($parent.$code)).or_default() += 1
    };
    (@add $counts:ident $parent:ident $list:ident $($rest:ident)+) => {
        for item in &$parent.$list {
            count_errors!(@add $counts item $($rest)+);
        }
    };
}

// These are the fields that Apache Kafka counts, which omits some nested ones.
count_errors! {
    add_raft_voter::AddRaftVoterRequest { error_code }
    allocate_producer_ids::AllocateProducerIdsRequest { error_code }
    alter_client_quotas::AlterClientQuotasRequest { entries.error_code }
    alter_configs::AlterConfigsRequest { responses.error_code }
    alter_partition::AlterPartitionRequest { error_code, topics.partitions.error_code }
    alter_partition_reassignments::AlterPartitionReassignmentsRequest {
        error_code, responses.partitions.error_code
    }
    alter_user_scram_credentials::AlterUserScramCredentialsRequest { results.error_code }
    api_versions::ApiVersionsRequest { error_code }
    assign_replicas_to_dirs::AssignReplicasToDirsRequest { error_code }
    begin_quorum_epoch::BeginQuorumEpochRequest { error_code, topics.partitions.error_code }
    broker_heartbeat::BrokerHeartbeatRequest { error_code }
    broker_registration::BrokerRegistrationRequest { error_code }
    controller_registration::ControllerRegistrationRequest { error_code }
    create_acls::CreateAclsRequest { results.error_code }
    create_delegation_token::CreateDelegationTokenRequest { error_code }
    create_partitions::CreatePartitionsRequest { results.error_code }
    create_topics::CreateTopicsRequest { topics.error_code }
    delete_acls::DeleteAclsRequest { filter_results.error_code }
    delete_topics::DeleteTopicsRequest { responses.error_code }
    describe_acls::DescribeAclsRequest { error_code }
    describe_cluster::DescribeClusterRequest { error_code }
    describe_configs::DescribeConfigsRequest { results.error_code }
    describe_delegation_token::DescribeDelegationTokenRequest { error_code }
    describe_quorum::DescribeQuorumRequest { error_code, topics.partitions.error_code }
    describe_user_scram_credentials::DescribeUserScramCredentialsRequest { results.error_code }
    elect_leaders::ElectLeadersRequest {
        error_code, replica_election_results.partition_result.error_code
    }
    end_quorum_epoch::EndQuorumEpochRequest { error_code, topics.partitions.error_code }
    envelope::EnvelopeRequest { error_code }
    expire_delegation_token::ExpireDelegationTokenRequest { error_code }
    fetch::FetchRequest { error_code, responses.partitions.error_code }
    fetch_snapshot::FetchSnapshotRequest { error_code, topics.partitions.error_code }
    incremental_alter_configs::IncrementalAlterConfigsRequest { responses.error_code }
    list_partition_reassignments::ListPartitionReassignmentsRequest { error_code }
    remove_raft_voter::RemoveRaftVoterRequest { error_code }
    renew_delegation_token::RenewDelegationTokenRequest { error_code }
    unregister_broker::UnregisterBrokerRequest { error_code }
    unregister_controller::UnregisterControllerRequest { error_code }
    update_features::UpdateFeaturesRequest { error_code, results.error_code }
    update_raft_voter::UpdateRaftVoterRequest { error_code }
    vote::VoteRequest { error_code, topics.partitions.error_code }
}
