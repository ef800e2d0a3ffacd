//! The replica manager's interface to the controller.

use klamm_protocol::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use klamm_protocol::messages::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use klamm_protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use tokio::sync::oneshot;

/// A request to the active controller, with the channel for its response. If the request fails, the
/// channel is dropped without a response.
#[derive(Debug)]
pub(crate) enum ControllerRequest {
    /// Changes ISRs.
    AlterPartition(
        AlterPartitionRequest,
        oneshot::Sender<AlterPartitionResponse>,
    ),
    /// Allocates a block of producer ids.
    AllocateProducerIds(
        AllocateProducerIdsRequest,
        oneshot::Sender<AllocateProducerIdsResponse>,
    ),
    /// Reports the log directories of replicas.
    AssignReplicasToDirs(
        AssignReplicasToDirsRequest,
        oneshot::Sender<AssignReplicasToDirsResponse>,
    ),
}
