//! Clears the token requester fields of delegation token responses for API versions that lack those
//! fields.

use klamm_protocol::SmallString;
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenResponse;
use klamm_protocol::messages::describe_delegation_token::DescribeDelegationTokenResponse;

/// The first version of CreateDelegationToken and DescribeDelegationToken whose responses include
/// the token requester (KIP-373).
const WITH_REQUESTER: i16 = 3;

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

pub(crate) fn described_tokens_in(
    version: i16,
    mut response: DescribeDelegationTokenResponse,
) -> DescribeDelegationTokenResponse {
    if version < WITH_REQUESTER {
        for token in &mut response.tokens {
            token.token_requester_principal_type = SmallString::new();
            token.token_requester_principal_name = SmallString::new();
        }
    }
    response
}
