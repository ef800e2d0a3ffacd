//! Dynamic configuration and quotas.

use klamm_controller::{
    AlterConfigs, Decision, DescribeConfigs, IncrementalAlterConfigs, alter_client_quotas,
};
use klamm_metadata::Operation;
use klamm_protocol::messages::alter_client_quotas::AlterClientQuotasRequest;
use klamm_protocol::messages::alter_configs::AlterConfigsRequest;
use klamm_protocol::messages::describe_configs::DescribeConfigsRequest;
use klamm_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;

use super::queued::{Context, Decided, Handler};

impl Handler for DescribeConfigsRequest {
    const ON_STANDBY: bool = true;

    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let access = &context.access;
        let describe = DescribeConfigs {
            request: self,
            may_describe: &|kind, name| access.allows(Operation::DescribeConfigs, kind, name),
        };
        Ok(Decision::answer(describe.answer(&context.view)).into())
    }
}

impl Handler for AlterConfigsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let access = &context.access;
        let alter = AlterConfigs {
            request: self,
            forwarded: context.call.is_forwarded(),
            may_alter: &|kind, name| access.allows(Operation::AlterConfigs, kind, name),
        };
        Ok(alter.decide(&context.view).into())
    }
}

impl Handler for IncrementalAlterConfigsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let access = &context.access;
        let alter = IncrementalAlterConfigs {
            request: self,
            forwarded: context.call.is_forwarded(),
            may_alter: &|kind, name| access.allows(Operation::AlterConfigs, kind, name),
            may_act: access.allows_on_cluster_quietly(Operation::ClusterAction),
        };
        Ok(alter.decide(&context.view).into())
    }
}

impl Handler for AlterClientQuotasRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(alter_client_quotas(&context.view, self).into())
    }
}
