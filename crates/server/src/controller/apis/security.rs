//! ACLs, SCRAM credentials and delegation tokens.

use klamm_controller::{
    CreateAcls, CreateDelegationToken, Decision, DeleteAcls, DescribeAcls, TokenRequester,
    alter_user_scram_credentials, describe_user_scram_credentials, expire_delegation_token,
    renew_delegation_token,
};
use klamm_metadata::{Operation, ResourceType};
use klamm_protocol::messages::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use klamm_protocol::messages::create_acls::CreateAclsRequest;
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use klamm_protocol::messages::delete_acls::DeleteAclsRequest;
use klamm_protocol::messages::describe_acls::DescribeAclsRequest;
use klamm_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use klamm_protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use klamm_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use klamm_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest;

use super::queued::{Context, Decided, Handler};
use crate::controller::CommitError;
use crate::os::{random_id, random_uuid};
use crate::rpc::{created_token_in, describe_tokens};

impl Handler for DescribeAclsRequest {
    const ON_STANDBY: bool = true;

    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let describe = DescribeAcls {
            request: self,
            is_enabled: context.node.settings.authorizer.is_some(),
        };
        Ok(Decision::answer(describe.answer(&context.view)).into())
    }
}

impl Handler for CreateAclsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let create = CreateAcls {
            request: self,
            is_enabled: context.node.settings.authorizer.is_some(),
        };
        Ok(create.decide(&context.view, random_id).into())
    }
}

impl Handler for DeleteAclsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let delete = DeleteAcls {
            request: self,
            is_enabled: context.node.settings.authorizer.is_some(),
        };
        Ok(delete.decide(&context.view).into())
    }
}

impl Handler for DescribeUserScramCredentialsRequest {
    const ON_STANDBY: bool = true;

    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(Decision::answer(describe_user_scram_credentials(&context.view, self)).into())
    }
}

impl Handler for AlterUserScramCredentialsRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        Ok(alter_user_scram_credentials(&context.view, self).into())
    }
}

impl Handler for CreateDelegationTokenRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let access = &context.access;
        let id = random_uuid().map_err(CommitError::RandomSource)?;
        let config = &context.node.settings.tokens.config;
        let may_create_for =
            |user: &str| access.allows(Operation::CreateTokens, ResourceType::User, user);
        let create = CreateDelegationToken {
            request: self,
            requester: requester(context),
            may_create_for: &may_create_for,
        };
        let mut decision = create.decide(&context.view, config, id);
        decision.response = created_token_in(context.call.version, decision.response);
        Ok(decision.into())
    }
}

/// Returns the principal that sent a delegation token request, and whether it may manage tokens.
/// For a forwarded request, the broker has already checked that the client is authenticated.
fn requester<'a>(context: &Context<'a>) -> TokenRequester<'a> {
    let call = context.call;
    TokenRequester {
        principal: &call.origin.client.principal,
        is_allowed: call.origin.client.may_manage_tokens()
            || (call.is_forwarded() && !call.origin.client.by_token),
        now_ms: context.now.timestamp_ms,
    }
}

impl Handler for RenewDelegationTokenRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let config = &context.node.settings.tokens.config;
        let requester = requester(context);
        Ok(renew_delegation_token(&context.view, self, &requester, config).into())
    }
}

impl Handler for ExpireDelegationTokenRequest {
    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let config = &context.node.settings.tokens.config;
        let requester = requester(context);
        Ok(expire_delegation_token(&context.view, self, &requester, config).into())
    }
}

impl Handler for DescribeDelegationTokenRequest {
    const ON_STANDBY: bool = true;

    fn decide(&self, context: &Context<'_>) -> Decided<Self> {
        let response = describe_tokens(
            self,
            context.call.version,
            requester(context),
            &context.access,
            &context.view,
            &context.node.settings.tokens.config,
        );
        Ok(Decision::answer(response).into())
    }
}
