//! Leader elections, ISR changes and replica assignments.

use klamm_controller::{
    AlterPartition, Decision, ElectLeaders, alter_partition_reassignments, assign_replicas_to_dirs,
    list_partition_reassignments,
};
use klamm_metadata::Operation;
use klamm_protocol::messages::alter_partition::AlterPartitionRequest;
use klamm_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;
use klamm_protocol::messages::assign_replicas_to_dirs::AssignReplicasToDirsRequest;
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;
use klamm_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;

use super::queued::{Context, Decided, Handler};

impl Handler for ElectLeadersRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let access = &context.access;
        let elect = ElectLeaders {
            request: self,
            version: context.call.version,
            authorized: access.allows_on_cluster(Operation::Alter),
            arrived: context.call.arrived,
        };
        Ok(elect.decide(&context.view, context.now.into()).into())
    }
}

impl Handler for AlterPartitionRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let alter = AlterPartition {
            request: self,
            version: context.call.version,
        };
        Ok(alter.decide(&context.view).into())
    }
}

impl Handler for AlterPartitionReassignmentsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(alter_partition_reassignments(&context.view, self).into())
    }
}

impl Handler for ListPartitionReassignmentsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let response = list_partition_reassignments(&context.view, self);
        Ok(Decision::answer(response).into())
    }
}

impl Handler for AssignReplicasToDirsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(assign_replicas_to_dirs(&context.view, self).into())
    }
}
