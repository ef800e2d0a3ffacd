//! ACLs, SCRAM credentials and delegation tokens.

use klamm_controller::{
    CreateAcls, CreateDelegationToken, DeleteAcls, DescribeAcls, TokenRequester,
    alter_user_scram_credentials, expire_delegation_token, renew_delegation_token,
};
use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::messages::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use klamm_protocol::messages::create_acls::CreateAclsRequest;
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use klamm_protocol::messages::delete_acls::DeleteAclsRequest;
use klamm_protocol::messages::describe_acls::DescribeAclsRequest;
use klamm_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use klamm_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest;

use super::call::{ActiveHandler, Call, Outcome, ReadHandler};
use crate::controller::{Active, CommitError, Controller};
use crate::os::{random_id, random_uuid};
use crate::rpc::created_token_in;

impl ReadHandler for DescribeAclsRequest {
    const FAILS_ON_STEP_DOWN: bool = true;

    fn handle(&self, call: &Call, controller: &Controller) -> Self::Response {
        let describe = DescribeAcls {
            request: self,
            is_enabled: controller.node.settings.authorizer.is_some(),
        };
        call.with_view(self, controller, |view| describe.answer(view))
    }
}

impl ActiveHandler for CreateAclsRequest {
    fn handle(&self, _: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let create = CreateAcls {
            request: self,
            is_enabled: active.node.settings.authorizer.is_some(),
        };
        let decision = create.decide(&active.view()?, random_id);
        active.commit(decision)
    }
}

impl ActiveHandler for DeleteAclsRequest {
    fn handle(&self, _: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let delete = DeleteAcls {
            request: self,
            is_enabled: active.node.settings.authorizer.is_some(),
        };
        let decision = delete.decide(&active.view()?);
        active.commit(decision)
    }
}

impl ActiveHandler for AlterUserScramCredentialsRequest {
    fn handle(&self, _: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let decision = alter_user_scram_credentials(&active.view()?, self);
        active.commit(decision)
    }
}

impl ActiveHandler for CreateDelegationTokenRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let access = active.access(&call.origin.client);
        let id = random_uuid().map_err(CommitError::RandomSource)?;
        let config = &active.node.settings.tokens.config;
        let may_create_for =
            |user: &str| access.allows(Operation::CreateTokens, ResourceType::User, user);
        let create = CreateDelegationToken {
            request: self,
            requester: requester(call, active),
            may_create_for: &may_create_for,
        };
        let mut decision = create.decide(&active.view()?, config, id);
        decision.response = created_token_in(call.version, decision.response);
        active.commit(decision)
    }
}

/// Returns the principal that sent a delegation token request, and whether it may manage tokens.
/// For a forwarded request, the broker has already checked that the client is authenticated.
fn requester<'a>(call: &'a Call, active: &Active<'_>) -> TokenRequester<'a> {
    TokenRequester {
        principal: &call.origin.client.principal,
        is_allowed: call.origin.client.may_manage_tokens()
            || (call.is_forwarded() && !call.origin.client.by_token),
        now_ms: active.now.timestamp_ms,
    }
}

impl ActiveHandler for RenewDelegationTokenRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let config = &active.node.settings.tokens.config;
        let requester = requester(call, active);
        let decision = renew_delegation_token(&active.view()?, self, &requester, config);
        active.commit(decision)
    }
}

impl ActiveHandler for ExpireDelegationTokenRequest {
    fn handle(&self, call: &Call, active: &mut Active<'_>) -> Outcome<Self> {
        let config = &active.node.settings.tokens.config;
        let requester = requester(call, active);
        let decision = expire_delegation_token(&active.view()?, self, &requester, config);
        active.commit(decision)
    }
}
