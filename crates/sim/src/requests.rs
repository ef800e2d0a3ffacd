//! The controller requests and responses that are simulated.

use klamm_protocol::BrokerId;
use klamm_protocol::messages::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use klamm_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use klamm_protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use klamm_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use klamm_protocol::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use klamm_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse,
};
use klamm_protocol::messages::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use klamm_protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use klamm_protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use klamm_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use klamm_protocol::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Party {
    Client,
    Broker {
        id: BrokerId,
        /// The number of times the broker has started.
        generation: u64,
        connection: u64,
    },
}

macro_rules! requests {
    ($($name:ident($request:ident, $response:ty),)+) => {
        /// A request from a broker or the admin client to a controller.
        #[derive(Clone, Debug)]
        pub(crate) enum Request {
            $($name($request),)+
        }

        /// A controller's response.
        #[derive(Clone, Debug)]
        #[allow(dead_code, reason = "the client ignores most response bodies")]
        pub(crate) enum Response {
            /// The node is a standby controller, or lost leadership before the request's records
            /// were committed.
            NotController,
            $($name($response),)+
        }

        $(impl From<$request> for Request {
            fn from(request: $request) -> Self {
                Self::$name(request)
            }
        })+

        $(impl From<$response> for Response {
            fn from(response: $response) -> Self {
                Self::$name(response)
            }
        })+
    };
}

requests! {
    Register(BrokerRegistrationRequest, BrokerRegistrationResponse),
    Heartbeat(BrokerHeartbeatRequest, BrokerHeartbeatResponse),
    AlterPartition(AlterPartitionRequest, AlterPartitionResponse),
    AssignDirs(AssignReplicasToDirsRequest, AssignReplicasToDirsResponse),
    CreateTopics(CreateTopicsRequest, CreateTopicsResponse),
    CreatePartitions(CreatePartitionsRequest, CreatePartitionsResponse),
    DeleteTopics(DeleteTopicsRequest, DeleteTopicsResponse),
    Configs(IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse),
    Elect(ElectLeadersRequest, ElectLeadersResponse),
    Reassign(AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse),
    List(ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse),
    Unregister(UnregisterBrokerRequest, UnregisterBrokerResponse),
}
