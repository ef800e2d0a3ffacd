//! Lists the groups, topics and partitions of a response, each with its error code.
//!
//! Selectors are matched against responses, because a request need not name its topics: see an
//! incremental Fetch, or Metadata for all topics.

use bytes::Bytes;
use klamm_metadata::Image;
use klamm_protocol::frame::{decode_response, peek_request};
use klamm_protocol::messages::*;
use klamm_protocol::{ApiKey, ErrorCode, PartitionIndex, Request, SmallString, Uuid};

use super::FaultTarget;
use crate::broker::apis::find_coordinator::GROUP;
use crate::rpc::decode;

/// The result of a request for one of its targets.
#[derive(Clone, Debug, Default)]
pub(super) struct Outcome {
    pub(super) target: FaultTarget,
    /// Whether the target, or an enclosing part of the response, has an error.
    pub(super) has_error: bool,
    /// Whether this is a partition of a Fetch response that has no records.
    pub(super) is_empty_fetch: bool,
    topic_id: Uuid,
    is_transactional_id: bool,
}

/// Returns at least one outcome, unless the request or the response cannot be decoded.
pub(super) fn list(request: &Bytes, response: &Bytes, image: &Image) -> Vec<Outcome> {
    let mut outcomes = decode_outcomes(request, response).unwrap_or_default();
    for outcome in &mut outcomes {
        if let Some(topic) = image.topics().by_id(outcome.topic_id) {
            outcome.topic(topic.name());
        }
    }
    outcomes
}

/// The setters that the table below names. A field that a version lacks is empty.
impl Outcome {
    fn error(&mut self, code: &i16) {
        self.has_error |= !ErrorCode(*code).is_ok();
    }

    fn topic(&mut self, name: &str) {
        self.target.topic = (!name.is_empty()).then(|| name.to_owned());
    }

    fn nullable_topic(&mut self, name: &Option<SmallString>) {
        self.topic(name.as_deref().unwrap_or_default());
    }

    fn topic_id(&mut self, id: &Uuid) {
        self.topic_id = *id;
    }

    fn partition(&mut self, index: &i32) {
        self.target.partition = Some(PartitionIndex(*index));
    }

    fn records(&mut self, records: &Option<Bytes>) {
        self.is_empty_fetch = records.as_ref().is_none_or(Bytes::is_empty);
    }

    fn key_type(&mut self, key_type: &i8) {
        self.is_transactional_id = *key_type != GROUP;
    }

    fn group(&mut self, id: &str) {
        self.target.group = (!id.is_empty() && !self.is_transactional_id).then(|| id.to_owned());
    }
}

/// Defines `decode_outcomes`. A row has the request's fields in parentheses, and the response's in
/// braces. `setter(field)` reads a field, and `list { .. }` descends into each item of a list.
/// Every innermost item yields one outcome.
macro_rules! outcomes {
    ($($api:ty: $(($($setter:ident($field:ident))+))? { $($response:tt)+ })*) => {
        fn decode_outcomes(request: &Bytes, response: &Bytes) -> Option<Vec<Outcome>> {
            let api = peek_request(request).ok()?;
            let (mut all, mut root) = (Vec::new(), Outcome::default());
            $(if api.key == <$api>::KEY {
                $(
                    let (_, request) = decode::<$api>(request).ok()?;
                    $(root.$setter(&request.$field);)+
                )?
                let response = decode_response::<$api>(response, api.version).ok()?.1.value;
                visit!(all root response $($response)+);
            })*
            Some(all)
        }

        /// Whether [`list`] knows an API's responses.
        pub(super) fn supports(api: ApiKey) -> bool {
            [$(<$api>::KEY),*].contains(&api)
        }
    };
}

/// Appends the outcomes of one item of a response to `$all`.
macro_rules! visit {
    ($all:ident $parent:ident $item:ident $($name:ident $argument:tt)+) => {
        let (outcome, before) = (&mut $parent.clone(), $all.len());
        $(visit!(@field $all outcome $item $name $argument);)+
        if $all.len() == before {
            $all.push(outcome.clone());
        }
    };
    (@field $all:ident $outcome:ident $item:ident $setter:ident($field:ident)) => {
        $outcome.$setter(&$item.$field)
    };
    (@field $all:ident $outcome:ident $item:ident $list:ident { $($fields:tt)+ }) => {
        for child in &$item.$list {
            visit!($all $outcome child $($fields)+);
        }
    };
}

outcomes! {
    // The APIs that a topic or a group can select.
    add_offsets_to_txn::AddOffsetsToTxnRequest: (group(group_id)) { error(error_code) }
    add_partitions_to_txn::AddPartitionsToTxnRequest: {
        error(error_code)
        results_by_topic_v3_and_below {
            topic(name)
            results_by_partition { partition(partition_index) error(partition_error_code) }
        }
    }
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest: (group(group_id)) { error(error_code) }
    create_partitions::CreatePartitionsRequest: { results { topic(name) error(error_code) } }
    create_topics::CreateTopicsRequest: { topics { topic(name) error(error_code) } }
    delete_records::DeleteRecordsRequest: {
        topics { topic(name) partitions { partition(partition_index) error(error_code) } }
    }
    delete_topics::DeleteTopicsRequest: { responses { nullable_topic(name) error(error_code) } }
    fetch::FetchRequest: {
        error(error_code)
        responses {
            topic(topic) topic_id(topic_id)
            partitions { partition(partition_index) error(error_code) records(records) }
        }
    }
    find_coordinator::FindCoordinatorRequest: (key_type(key_type) group(key)) {
        error(error_code) coordinators { group(key) error(error_code) }
    }
    heartbeat::HeartbeatRequest: (group(group_id)) { error(error_code) }
    join_group::JoinGroupRequest: (group(group_id)) { error(error_code) }
    leave_group::LeaveGroupRequest: (group(group_id)) {
        error(error_code) members { error(error_code) }
    }
    list_offsets::ListOffsetsRequest: {
        topics { topic(name) partitions { partition(partition_index) error(error_code) } }
    }
    metadata::MetadataRequest: {
        topics {
            nullable_topic(name) topic_id(topic_id) error(error_code)
            partitions { partition(partition_index) error(error_code) }
        }
    }
    offset_commit::OffsetCommitRequest: (group(group_id)) {
        topics {
            topic(name) topic_id(topic_id)
            partitions { partition(partition_index) error(error_code) }
        }
    }
    offset_fetch::OffsetFetchRequest: (group(group_id)) {
        error(error_code)
        topics { topic(name) partitions { partition(partition_index) error(error_code) } }
        groups {
            group(group_id) error(error_code)
            topics {
                topic(name) topic_id(topic_id)
                partitions { partition(partition_index) error(error_code) }
            }
        }
    }
    offset_for_leader_epoch::OffsetForLeaderEpochRequest: {
        topics { topic(topic) partitions { partition(partition) error(error_code) } }
    }
    produce::ProduceRequest: {
        responses {
            topic(name) topic_id(topic_id)
            partition_responses { partition(index) error(error_code) }
        }
    }
    sync_group::SyncGroupRequest: (group(group_id)) { error(error_code) }
    txn_offset_commit::TxnOffsetCommitRequest: (group(group_id)) {
        topics {
            topic(name) topic_id(topic_id)
            partitions { partition(partition_index) error(error_code) }
        }
    }

    // The other APIs of a broker, except those of SASL.
    add_raft_voter::AddRaftVoterRequest: { error(error_code) }
    alter_client_quotas::AlterClientQuotasRequest: { entries { error(error_code) } }
    alter_configs::AlterConfigsRequest: { responses { error(error_code) } }
    alter_partition_reassignments::AlterPartitionReassignmentsRequest: {
        error(error_code) responses { partitions { error(error_code) } }
    }
    alter_replica_log_dirs::AlterReplicaLogDirsRequest: {
        results { partitions { error(error_code) } }
    }
    alter_user_scram_credentials::AlterUserScramCredentialsRequest: {
        results { error(error_code) }
    }
    api_versions::ApiVersionsRequest: { error(error_code) }
    consumer_group_describe::ConsumerGroupDescribeRequest: { groups { error(error_code) } }
    create_acls::CreateAclsRequest: { results { error(error_code) } }
    create_delegation_token::CreateDelegationTokenRequest: { error(error_code) }
    delete_acls::DeleteAclsRequest: {
        filter_results { error(error_code) matching_acls { error(error_code) } }
    }
    delete_groups::DeleteGroupsRequest: { results { error(error_code) } }
    describe_acls::DescribeAclsRequest: { error(error_code) }
    describe_client_quotas::DescribeClientQuotasRequest: { error(error_code) }
    describe_cluster::DescribeClusterRequest: { error(error_code) }
    describe_configs::DescribeConfigsRequest: { results { error(error_code) } }
    describe_delegation_token::DescribeDelegationTokenRequest: { error(error_code) }
    describe_groups::DescribeGroupsRequest: { groups { error(error_code) } }
    describe_log_dirs::DescribeLogDirsRequest: { error(error_code) results { error(error_code) } }
    describe_producers::DescribeProducersRequest: { topics { partitions { error(error_code) } } }
    describe_quorum::DescribeQuorumRequest: {
        error(error_code) topics { partitions { error(error_code) } }
    }
    describe_topic_partitions::DescribeTopicPartitionsRequest: {
        topics { error(error_code) partitions { error(error_code) } }
    }
    describe_transactions::DescribeTransactionsRequest: { transaction_states { error(error_code) } }
    describe_user_scram_credentials::DescribeUserScramCredentialsRequest: {
        error(error_code) results { error(error_code) }
    }
    elect_leaders::ElectLeadersRequest: {
        error(error_code) replica_election_results { partition_result { error(error_code) } }
    }
    end_txn::EndTxnRequest: { error(error_code) }
    expire_delegation_token::ExpireDelegationTokenRequest: { error(error_code) }
    incremental_alter_configs::IncrementalAlterConfigsRequest: { responses { error(error_code) } }
    init_producer_id::InitProducerIdRequest: { error(error_code) }
    list_config_resources::ListConfigResourcesRequest: { error(error_code) }
    list_groups::ListGroupsRequest: { error(error_code) }
    list_partition_reassignments::ListPartitionReassignmentsRequest: { error(error_code) }
    list_transactions::ListTransactionsRequest: { error(error_code) }
    offset_delete::OffsetDeleteRequest: {
        error(error_code) topics { partitions { error(error_code) } }
    }
    remove_raft_voter::RemoveRaftVoterRequest: { error(error_code) }
    renew_delegation_token::RenewDelegationTokenRequest: { error(error_code) }
    unregister_broker::UnregisterBrokerRequest: { error(error_code) }
    unregister_controller::UnregisterControllerRequest: { error(error_code) }
    update_features::UpdateFeaturesRequest: { error(error_code) results { error(error_code) } }
    write_txn_markers::WriteTxnMarkersRequest: {
        markers { topics { partitions { error(error_code) } } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::apis::ROUTES;

    #[test]
    fn only_sasl_responses_are_unknown() {
        let apis = ROUTES.iter().map(|route| route.key);
        let unknown = Vec::from_iter(apis.filter(|api| !supports(*api)));
        assert_eq!(unknown, [ApiKey::SASL_HANDSHAKE, ApiKey::SASL_AUTHENTICATE]);
    }
}
