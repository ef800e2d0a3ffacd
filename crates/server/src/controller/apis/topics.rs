//! Creating and deleting topics and partitions.

use klamm_controller::{CreatePartitions, CreateTopics, DeleteTopics};
use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_partitions::CreatePartitionsRequest;
use klamm_protocol::messages::create_topics::CreateTopicsRequest;
use klamm_protocol::messages::delete_topics::DeleteTopicsRequest;

use super::call::{ActiveHandler, Call, Outcome};
use crate::controller::Active;
use crate::os::random_id;
use crate::rpc::ErrorResponse;

/// The first version of DeleteTopics that can return TOPIC_DELETION_DISABLED.
const HAS_DELETION_DISABLED: i16 = 3;

impl ActiveHandler for CreateTopicsRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let access = active.access(&call.origin.client);
        let creates_all = access.allows_on_cluster_quietly(Operation::Create);
        let create = CreateTopics {
            request: self,
            may_create: &|name| {
                creates_all || access.allows(Operation::Create, ResourceType::Topic, name)
            },
            may_describe_configs: &|name| {
                access.allows_quietly(Operation::DescribeConfigs, ResourceType::Topic, name)
            },
        };
        let decision = create.decide(&active.view()?, random_id, |bound| fastrand::usize(..bound));
        active.commit(decision)
    }
}

impl ActiveHandler for DeleteTopicsRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        if !active.node.settings.delete_topics {
            let error = match call.version < HAS_DELETION_DISABLED {
                true => ErrorCode::INVALID_REQUEST,
                false => ErrorCode::TOPIC_DELETION_DISABLED,
            };
            return Ok(active.read(self.error_response(call.version, error, None)));
        }
        let access = active.access(&call.origin.client);
        let deletes_all = access.allows_on_cluster_quietly(Operation::Delete);
        let allows = |operation, name: &str| {
            deletes_all || access.allows(operation, ResourceType::Topic, name)
        };
        let delete = DeleteTopics {
            request: self,
            may_describe: &|name| allows(Operation::Describe, name),
            may_delete: &|name| allows(Operation::Delete, name),
        };
        let decision = delete.decide(&active.view()?);
        active.commit(decision)
    }
}

impl ActiveHandler for CreatePartitionsRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let access = active.access(&call.origin.client);
        let create = CreatePartitions {
            request: self,
            may_alter: &|name| access.allows(Operation::Alter, ResourceType::Topic, name),
        };
        let decision = create.decide(&active.view()?, |bound| fastrand::usize(..bound));
        active.commit(decision)
    }
}
