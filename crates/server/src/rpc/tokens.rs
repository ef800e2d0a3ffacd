//! The parts of the delegation token APIs that brokers and controllers share.

use std::ops::Deref;

use klamm_controller::{DelegationTokenConfig, DescribeDelegationToken, TokenRequester, View};
use klamm_metadata::{Image, Operation, ResourceType};
use klamm_protocol::SmallString;
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenResponse;
use klamm_protocol::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};

use super::Access;

/// The first version of CreateDelegationToken and DescribeDelegationToken whose responses include
/// the token requester (KIP-373).
const WITH_REQUESTER: i16 = 3;

/// Clears the fields that `version` lacks.
pub(crate) fn created_token_in(
    version: i16,
    mut response: CreateDelegationTokenResponse,
) -> CreateDelegationTokenResponse {
    if version < WITH_REQUESTER {
        response.token_requester_principal_type = SmallString::new();
        response.token_requester_principal_name = SmallString::new();
    }
    response
}

/// Handles DescribeDelegationToken.
pub(crate) fn describe_tokens(
    request: &DescribeDelegationTokenRequest,
    version: i16,
    requester: TokenRequester<'_>,
    access: &Access<'_, impl Deref<Target = Image>>,
    view: &View<'_>,
    config: &DelegationTokenConfig,
) -> DescribeDelegationTokenResponse {
    let describe = DescribeDelegationToken {
        request,
        requester,
        may_describe: &|id| {
            access.allows_quietly(Operation::Describe, ResourceType::DelegationToken, id)
        },
        may_describe_of: &|owner| {
            access.allows_quietly(Operation::DescribeTokens, ResourceType::User, owner)
        },
    };
    let mut response = describe.answer(view, config);
    if version < WITH_REQUESTER {
        for token in &mut response.tokens {
            token.token_requester_principal_type = SmallString::new();
            token.token_requester_principal_name = SmallString::new();
        }
    }
    response
}
