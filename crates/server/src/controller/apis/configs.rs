//! Dynamic configuration and quotas.

use klamm_controller::{
    AlterConfigs, DescribeConfigs, IncrementalAlterConfigs, alter_client_quotas,
};
use klamm_metadata::Operation;
use klamm_protocol::messages::alter_client_quotas::AlterClientQuotasRequest;
use klamm_protocol::messages::alter_configs::AlterConfigsRequest;
use klamm_protocol::messages::describe_configs::DescribeConfigsRequest;
use klamm_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;

use super::call::{ActiveHandler, Call, Outcome, ReadHandler};
use crate::controller::{Active, Controller};

impl ReadHandler for DescribeConfigsRequest {
    const FAILS_ON_STEP_DOWN: bool = true;

    fn handle(&self, call: &Call, controller: &Controller) -> Self::Response {
        let access = controller.access(&call.origin.client);
        let describe = DescribeConfigs {
            request: self,
            may_describe: &|kind, name| access.allows(Operation::DescribeConfigs, kind, name),
        };
        call.with_view(self, controller, |view| describe.answer(view))
    }
}

impl ActiveHandler for AlterConfigsRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let access = active.access(&call.origin.client);
        let alter = AlterConfigs {
            request: self,
            forwarded: call.is_forwarded(),
            may_alter: &|kind, name| access.allows(Operation::AlterConfigs, kind, name),
        };
        let decision = alter.decide(&active.view()?);
        active.commit(decision)
    }
}

impl ActiveHandler for IncrementalAlterConfigsRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let access = active.access(&call.origin.client);
        let alter = IncrementalAlterConfigs {
            request: self,
            forwarded: call.is_forwarded(),
            may_alter: &|kind, name| access.allows(Operation::AlterConfigs, kind, name),
            may_act: access.allows_on_cluster_quietly(Operation::ClusterAction),
        };
        let decision = alter.decide(&active.view()?);
        active.commit(decision)
    }
}

impl ActiveHandler for AlterClientQuotasRequest {
    fn handle(&self, _: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let decision = alter_client_quotas(&active.view()?, self);
        active.commit(decision)
    }
}
