use std::time::Duration;

use klamm_protocol::Request;
use klamm_protocol::messages::add_raft_voter::AddRaftVoterRequest;
use klamm_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use klamm_protocol::messages::alter_replica_log_dirs::AlterReplicaLogDirsRequest;
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::create_partitions::CreatePartitionsRequest;
use klamm_protocol::messages::create_topics::CreateTopicsRequest;
use klamm_protocol::messages::delete_topics::DeleteTopicsRequest;
use klamm_protocol::messages::describe_cluster::DescribeClusterRequest;
use klamm_protocol::messages::describe_configs::DescribeConfigsRequest;
use klamm_protocol::messages::describe_groups::DescribeGroupsRequest;
use klamm_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use klamm_protocol::messages::describe_producers::DescribeProducersRequest;
use klamm_protocol::messages::describe_quorum::DescribeQuorumRequest;
use klamm_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::fetch::FetchRequest;
use klamm_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use klamm_protocol::messages::init_producer_id::InitProducerIdRequest;
use klamm_protocol::messages::list_groups::ListGroupsRequest;
use klamm_protocol::messages::list_offsets::ListOffsetsRequest;
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::offset_fetch::OffsetFetchRequest;
use klamm_protocol::messages::offset_for_leader_epoch::OffsetForLeaderEpochRequest;
use klamm_protocol::messages::produce::ProduceRequest;
use klamm_protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use klamm_protocol::messages::unregister_controller::UnregisterControllerRequest;

/// A request that this client sends.
pub(crate) trait ClientRequest: Request {
    /// The throttle time in `response`: how long the client must wait before it sends another
    /// request on the same connection.
    ///
    /// Returns zero for versions before KIP-219, in which the server throttles by delaying the
    /// response.
    fn pause(version: i16, response: &Self::Response) -> Duration;
}

macro_rules! pauses {
    ($($request:ty: client since $since:literal,)*) => {
        $(impl ClientRequest for $request {
            fn pause(version: i16, response: &Self::Response) -> Duration {
                if version < $since {
                    return Duration::ZERO;
                }
                Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0))
            }
        })*
    };
}

// The first version of each API in which the client applies the throttle time.
pauses! {
    MetadataRequest: client since 6,
    ApiVersionsRequest: client since 2,
    CreateTopicsRequest: client since 3,
    DeleteTopicsRequest: client since 2,
    DescribeConfigsRequest: client since 2,
    CreatePartitionsRequest: client since 1,
    ElectLeadersRequest: client since 0,
    IncrementalAlterConfigsRequest: client since 0,
    AlterPartitionReassignmentsRequest: client since 0,
    ListPartitionReassignmentsRequest: client since 0,
    DescribeClusterRequest: client since 0,
    DescribeTopicPartitionsRequest: client since 0,
    AddRaftVoterRequest: client since 0,
    RemoveRaftVoterRequest: client since 0,
    UnregisterControllerRequest: client since 0,
    ProduceRequest: client since 6,
    InitProducerIdRequest: client since 1,
    FetchRequest: client since 8,
    ListOffsetsRequest: client since 3,
    OffsetForLeaderEpochRequest: client since 2,
    AlterReplicaLogDirsRequest: client since 1,
    DescribeLogDirsRequest: client since 1,
    DescribeProducersRequest: client since 0,
    DescribeGroupsRequest: client since 2,
    ListGroupsRequest: client since 2,
    OffsetFetchRequest: client since 4,
}

impl ClientRequest for DescribeQuorumRequest {
    fn pause(_version: i16, _response: &Self::Response) -> Duration {
        // The response has no throttle time.
        Duration::ZERO
    }
}

/// Builds a request for a server's current features. Those of a connection are as old as it is.
pub(crate) fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "klamm".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}
