//! Creating and deleting topics and partitions.

use std::collections::BTreeMap;

use fastrand::Rng;
use klamm_controller::{CreatePartitions, CreateTopics, Decision, DeleteTopics};
use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_partitions::CreatePartitionsRequest;
use klamm_protocol::messages::create_topics::CreateTopicsRequest;
use klamm_protocol::messages::delete_topics::DeleteTopicsRequest;

use super::queued::{Context, Decided, Handler};
use crate::os::random_id;
use crate::rpc::ErrorResponse;

/// The first version of DeleteTopics that can return TOPIC_DELETION_DISABLED.
const HAS_DELETION_DISABLED: i16 = 3;

impl Handler for CreateTopicsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let access = &context.access;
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
        Ok(context.with_quota(|quota| {
            create.decide(&context.view, quota, random_id, random_indexes(context))
        }))
    }
}

impl Handler for DeleteTopicsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        if !context.node.settings.delete_topics {
            let error = match context.call.version < HAS_DELETION_DISABLED {
                true => ErrorCode::INVALID_REQUEST,
                false => ErrorCode::TOPIC_DELETION_DISABLED,
            };
            let response = self.error_response(context.call.version, error, None);
            return Ok(Decision::answer(response).into());
        }
        let access = &context.access;
        let deletes_all = access.allows_on_cluster_quietly(Operation::Delete);
        let allows = |operation, name: &str| {
            deletes_all || access.allows(operation, ResourceType::Topic, name)
        };
        let delete = DeleteTopics {
            request: self,
            may_describe: &|name| allows(Operation::Describe, name),
            may_delete: &|name| allows(Operation::Delete, name),
        };
        Ok(context.with_quota(|quota| delete.decide(&context.view, quota)))
    }
}

impl Handler for CreatePartitionsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let access = &context.access;
        let create = CreatePartitions {
            request: self,
            may_alter: &|name| access.allows(Operation::Alter, ResourceType::Topic, name),
        };
        let view = &context.view;
        Ok(context.with_quota(|quota| create.decide(view, quota, random_indexes(context))))
    }
}

/// Returns the source of random indexes for replica placement. With a placement seed, they depend
/// only on that seed, the topic's name and its current number of partitions.
fn random_indexes(context: &Context<'_>) -> impl FnMut(&str, usize) -> usize {
    let mut generators = BTreeMap::new();
    move |name, len| {
        let Some(seed) = context.node.placement_seed else {
            return fastrand::usize(..len);
        };
        let generator = generators.entry(name.to_owned()).or_insert_with(|| {
            let topic = context.view.image().topics().by_name(name);
            let partitions = topic.map_or(0, |it| it.partition_count() as u64);
            let inputs = name.bytes().map(u64::from).chain([partitions]);
            let mix = |mut rng: Rng, input| Rng::with_seed(rng.u64(..) ^ input);
            inputs.fold(Rng::with_seed(seed), mix)
        });
        generator.usize(..len)
    }
}
