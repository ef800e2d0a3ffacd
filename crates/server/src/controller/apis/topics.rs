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
        let creates_all = active.allows_on_cluster(&call.origin.client, Operation::Create);
        let allows = |operation, name: &str| {
            active.allows(&call.origin.client, operation, ResourceType::Topic, name)
        };
        let create = CreateTopics {
            request: self,
            may_create: &|name| creates_all || allows(Operation::Create, name),
            may_describe_configs: &|name| allows(Operation::DescribeConfigs, name),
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
        let deletes_all = active.allows_on_cluster(&call.origin.client, Operation::Delete);
        let allows = |operation, name: &str| {
            deletes_all || active.allows(&call.origin.client, operation, ResourceType::Topic, name)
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
        let create = CreatePartitions {
            request: self,
            may_alter: &|name| {
                active.allows(
                    &call.origin.client,
                    Operation::Alter,
                    ResourceType::Topic,
                    name,
                )
            },
        };
        let decision = create.decide(&active.view()?, |bound| fastrand::usize(..bound));
        active.commit(decision)
    }
}
