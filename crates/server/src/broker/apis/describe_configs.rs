//! Describes configs, ACLs, quotas and SCRAM credentials from the broker's metadata.

use klamm_controller::{
    DescribeAcls, DescribeConfigs, describe_client_quotas, describe_user_scram_credentials,
};
use klamm_metadata::Operation;
use klamm_protocol::messages::describe_acls::DescribeAclsRequest;
use klamm_protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use klamm_protocol::messages::describe_configs::DescribeConfigsRequest;
use klamm_protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;

use super::call::{Call, Handler, Outcome};

impl Handler for DescribeConfigsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let access = call.access();
        let describe = DescribeConfigs {
            request: &self,
            may_describe: &|kind, name| access.allows(Operation::DescribeConfigs, kind, name),
        };
        call.with_view(|view| describe.answer(view))
    }
}

impl Handler for DescribeAclsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let describe = DescribeAcls {
            request: &self,
            is_enabled: call.access().is_enforced(),
        };
        call.with_view(|view| describe.answer(view))
    }
}

impl Handler for DescribeClientQuotasRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        call.with_view(|view| describe_client_quotas(view, &self))
    }
}

impl Handler for DescribeUserScramCredentialsRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        call.with_view(|view| describe_user_scram_credentials(view, &self))
    }
}
