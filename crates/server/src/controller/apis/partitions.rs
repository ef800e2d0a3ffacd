//! Leader elections, ISR changes and replica assignments.

use klamm_controller::{
    AlterPartition, ElectLeaders, alter_partition_reassignments, assign_replicas_to_dirs,
    list_partition_reassignments,
};
use klamm_metadata::Operation;
use klamm_protocol::messages::alter_partition::AlterPartitionRequest;
use klamm_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use klamm_protocol::messages::assign_replicas_to_dirs::AssignReplicasToDirsRequest;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;

use super::call::{ActiveHandler, Call, Outcome};
use crate::controller::Active;

impl ActiveHandler for ElectLeadersRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let access = active.access(&call.origin.client);
        let elect = ElectLeaders {
            request: self,
            version: call.version,
            authorized: access.allows_on_cluster(Operation::Alter),
            arrived: call.arrived,
        };
        let decision = elect.decide(&active.view()?, active.runtime.now());
        active.commit(decision)
    }
}

impl ActiveHandler for AlterPartitionRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let alter = AlterPartition {
            request: self,
            version: call.version,
        };
        let decision = alter.decide(&active.view()?);
        active.commit(decision)
    }
}

impl ActiveHandler for AlterPartitionReassignmentsRequest {
    fn handle(&self, _: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let decision = alter_partition_reassignments(&active.view()?, self);
        active.commit(decision)
    }
}

impl ActiveHandler for ListPartitionReassignmentsRequest {
    fn handle(&self, _: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let response = list_partition_reassignments(&active.view()?, self);
        Ok(active.read(response))
    }
}

impl ActiveHandler for AssignReplicasToDirsRequest {
    fn handle(&self, _: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let decision = assign_replicas_to_dirs(&active.view()?, self);
        active.commit(decision)
    }
}
