//! Builds each API's error response for a request that fails as a whole.

use std::collections::BTreeSet;

use klamm_controller::ElectLeaders;
use klamm_protocol::messages::*;
use klamm_protocol::{ErrorCode, Request, SmallString};

/// A request that can fail as a whole.
pub(crate) trait ErrorResponse: Request {
    /// Builds a response that fails the whole request with `error`. `text` is the error message,
    /// which some APIs omit.
    fn error_response(&self, version: i16, error: ErrorCode, text: Option<&str>) -> Self::Response;
}

/// Implements [`ErrorResponse`] for APIs whose response has a top-level error.
macro_rules! top_level_error {
    (code: $($request:ty,)*) => { $(top_level_error!(impl $request);)* };
    (code_and_message: $($request:ty,)*) => { $(top_level_error!(impl $request, error_message);)* };
    (impl $request:ty $(, $message:ident)?) => {
        impl ErrorResponse for $request {
            fn error_response(
                &self,
                _: i16,
                error: ErrorCode,
                _text: Option<&str>,
            ) -> Self::Response {
                Self::Response {
                    error_code: error.0,
                    $($message: _text.map(Into::into),)?
                    ..Default::default()
                }
            }
        }
    };
}

top_level_error! { code:
    allocate_producer_ids::AllocateProducerIdsRequest,
    alter_partition::AlterPartitionRequest,
    api_versions::ApiVersionsRequest,
    assign_replicas_to_dirs::AssignReplicasToDirsRequest,
    begin_quorum_epoch::BeginQuorumEpochRequest,
    broker_heartbeat::BrokerHeartbeatRequest,
    broker_registration::BrokerRegistrationRequest,
    create_delegation_token::CreateDelegationTokenRequest,
    describe_delegation_token::DescribeDelegationTokenRequest,
    describe_log_dirs::DescribeLogDirsRequest,
    describe_quorum::DescribeQuorumRequest,
    end_quorum_epoch::EndQuorumEpochRequest,
    envelope::EnvelopeRequest,
    expire_delegation_token::ExpireDelegationTokenRequest,
    fetch_snapshot::FetchSnapshotRequest,
    list_config_resources::ListConfigResourcesRequest,
    renew_delegation_token::RenewDelegationTokenRequest,
    sasl_handshake::SaslHandshakeRequest,
    update_raft_voter::UpdateRaftVoterRequest,
    vote::VoteRequest,
}

top_level_error! { code_and_message:
    add_raft_voter::AddRaftVoterRequest,
    controller_registration::ControllerRegistrationRequest,
    describe_acls::DescribeAclsRequest,
    describe_cluster::DescribeClusterRequest,
    remove_raft_voter::RemoveRaftVoterRequest,
    sasl_authenticate::SaslAuthenticateRequest,
    unregister_broker::UnregisterBrokerRequest,
    unregister_controller::UnregisterControllerRequest,
    update_features::UpdateFeaturesRequest,
}

impl ErrorResponse for alter_client_quotas::AlterClientQuotasRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use alter_client_quotas::*;

        let part = |part: &RequestEntityData| ResponseEntityData {
            entity_type: part.entity_type.clone(),
            entity_name: part.entity_name.clone(),
            ..Default::default()
        };
        let entry = |entry: &RequestEntryData| ResponseEntryData {
            error_code: error.0,
            error_message: text.map(Into::into),
            entity: entry.entity.iter().map(part).collect(),
            ..Default::default()
        };
        Self::Response {
            entries: self.entries.iter().map(entry).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for alter_configs::AlterConfigsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use alter_configs::*;

        let result = |resource: &AlterConfigsResource| AlterConfigsResourceResponse {
            error_code: error.0,
            error_message: text.map(Into::into),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        Self::Response {
            responses: self.resources.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for alter_partition_reassignments::AlterPartitionReassignmentsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use alter_partition_reassignments::*;

        let partition = |partition: &ReassignablePartition| ReassignablePartitionResponse {
            partition_index: partition.partition_index,
            error_code: error.0,
            error_message: text.map(Into::into),
            ..Default::default()
        };
        let topic = |topic: &ReassignableTopic| ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        };
        Self::Response {
            error_code: error.0,
            error_message: text.map(Into::into),
            responses: self.topics.iter().map(topic).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for alter_user_scram_credentials::AlterUserScramCredentialsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use alter_user_scram_credentials::*;

        let deleted = self.deletions.iter().map(|deletion| &deletion.name);
        let set = self.upsertions.iter().map(|upsertion| &upsertion.name);
        let mut seen = BTreeSet::new();
        let users = deleted.chain(set).filter(|user| seen.insert(&***user));
        let results = users.map(|user| AlterUserScramCredentialsResult {
            user: user.clone(),
            error_code: error.0,
            error_message: text.map(Into::into),
            ..Default::default()
        });
        Self::Response {
            results: results.collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for create_acls::CreateAclsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use create_acls::*;

        let result = |_: &AclCreation| AclCreationResult {
            error_code: error.0,
            error_message: text.map(Into::into),
            ..Default::default()
        };
        Self::Response {
            results: self.creations.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for create_partitions::CreatePartitionsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use create_partitions::*;

        let result = |topic: &CreatePartitionsTopic| CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code: error.0,
            error_message: text.map(Into::into),
            ..Default::default()
        };
        Self::Response {
            results: self.topics.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for create_topics::CreateTopicsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use create_topics::*;

        let result = |topic: &CreatableTopic| CreatableTopicResult {
            name: topic.name.clone(),
            error_code: error.0,
            error_message: text.map(Into::into),
            ..Default::default()
        };
        Self::Response {
            topics: self.topics.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for delete_acls::DeleteAclsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use delete_acls::*;

        let result = |_: &DeleteAclsFilter| DeleteAclsFilterResult {
            error_code: error.0,
            error_message: text.map(Into::into),
            ..Default::default()
        };
        Self::Response {
            filter_results: self.filters.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for delete_topics::DeleteTopicsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use delete_topics::*;

        let result = |name: Option<&SmallString>, topic_id| DeletableTopicResult {
            name: name.cloned(),
            topic_id,
            error_code: error.0,
            error_message: text.map(Into::into),
            ..Default::default()
        };
        let by_name = self.topic_names.iter();
        let by_name = by_name.map(|name| result(Some(name), klamm_protocol::Uuid::ZERO));
        let by_any = self.topics.iter();
        let by_any =
            by_any.map(|DeleteTopicState { name, topic_id, .. }| result(name.as_ref(), *topic_id));
        Self::Response {
            responses: by_name.chain(by_any).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for describe_client_quotas::DescribeClientQuotasRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        Self::Response {
            error_code: error.0,
            error_message: text.map(Into::into),
            entries: None,
            ..Default::default()
        }
    }
}

impl ErrorResponse for describe_configs::DescribeConfigsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use describe_configs::*;

        let result = |resource: &DescribeConfigsResource| DescribeConfigsResult {
            error_code: error.0,
            error_message: text.map(Into::into),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        Self::Response {
            results: self.resources.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for describe_user_scram_credentials::DescribeUserScramCredentialsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        // As in Apache Kafka, each requested user gets a result without a name.
        let result = describe_user_scram_credentials::DescribeUserScramCredentialsResult {
            error_code: error.0,
            ..Default::default()
        };
        Self::Response {
            error_code: error.0,
            error_message: text.map(Into::into),
            results: vec![result; self.users.as_ref().map_or(0, Vec::len)],
            ..Default::default()
        }
    }
}

impl ErrorResponse for elect_leaders::ElectLeadersRequest {
    fn error_response(&self, version: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        ElectLeaders::refused(self, version, error, text)
    }
}

impl ErrorResponse for fetch::FetchRequest {
    fn error_response(&self, version: i16, error: ErrorCode, _: Option<&str>) -> Self::Response {
        use fetch::*;

        // The oldest versions have no top-level error, so it is repeated for each partition.
        const TOP_LEVEL_ONLY: i16 = 13;
        let partition = |partition: &FetchPartition| PartitionData {
            partition_index: partition.partition,
            error_code: error.0,
            high_watermark: -1,
            records: Some(Default::default()),
            ..Default::default()
        };
        let topic = |topic: &FetchTopic| FetchableTopicResponse {
            topic: topic.topic.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        };
        let topics = self.topics.iter().filter(|_| version < TOP_LEVEL_ONLY);
        Self::Response {
            error_code: error.0,
            responses: topics.map(topic).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for incremental_alter_configs::IncrementalAlterConfigsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use incremental_alter_configs::*;

        let result = |resource: &AlterConfigsResource| AlterConfigsResourceResponse {
            error_code: error.0,
            error_message: text.map(Into::into),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        Self::Response {
            responses: self.resources.iter().map(result).collect(),
            ..Default::default()
        }
    }
}

impl ErrorResponse for list_partition_reassignments::ListPartitionReassignmentsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, text: Option<&str>) -> Self::Response {
        use list_partition_reassignments::*;

        // The requested partitions are listed without reassignments.
        let topic = |topic: &ListPartitionReassignmentsTopics| OngoingTopicReassignment {
            name: topic.name.clone(),
            partitions: topic
                .partition_indexes
                .iter()
                .map(|&partition_index| OngoingPartitionReassignment {
                    partition_index,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        Self::Response {
            error_code: error.0,
            error_message: text.map(Into::into),
            topics: self.topics.iter().flatten().map(topic).collect(),
            ..Default::default()
        }
    }
}
