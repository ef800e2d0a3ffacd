//! The DescribeDelegationToken handler.

use std::collections::BTreeSet;

use klamm_metadata::DelegationToken;
use klamm_protocol::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
};

use super::{DelegationTokenConfig, TokenRequester, check_requests, parts};
use crate::View;

/// A request to describe delegation tokens.
#[derive(Clone, Copy)]
pub struct DescribeDelegationToken<'a> {
    /// The request.
    pub request: &'a DescribeDelegationTokenRequest,
    /// The principal that sent the request, and the time at which it is handled.
    pub requester: TokenRequester<'a>,
    /// Whether the client may describe another user's token, given the token id.
    pub may_describe: &'a dyn Fn(&str) -> bool,
    /// Whether the client may describe all tokens that the given principal owns.
    pub may_describe_of: &'a dyn Fn(&str) -> bool,
}

impl DescribeDelegationToken<'_> {
    /// Returns the requested tokens that the client may describe. A token's owner, requester and
    /// renewers may always describe it.
    pub fn answer(
        &self,
        view: &View<'_>,
        config: &DelegationTokenConfig,
    ) -> DescribeDelegationTokenResponse {
        if let Err(code) = check_requests(view, &self.requester, config) {
            return DescribeDelegationTokenResponse {
                error_code: code.0,
                ..Default::default()
            };
        }
        let owners = self.request.owners.as_ref().map(|owners| {
            let owners = owners.iter();
            let owners = owners.map(|o| format!("{}:{}", o.principal_type, o.principal_name));
            owners.collect::<BTreeSet<_>>()
        });
        let is_asked = |token: &DelegationToken| {
            let owners = owners.as_ref();
            owners.is_none_or(|owners| principals(token).any(|it| owners.contains(it)))
        };
        let tokens = view.image().delegation_tokens().iter();
        let seen = tokens.filter(|(id, token)| {
            let is_own = || principals(token).any(|it| it == self.requester.principal);
            is_asked(token)
                && (is_own() || (self.may_describe)(id) || (self.may_describe_of)(&token.owner))
        });
        DescribeDelegationTokenResponse {
            tokens: seen
                .map(|(id, token)| described(id, token, config))
                .collect(),
            ..Default::default()
        }
    }
}

/// The token's owner, requester and renewers.
fn principals(token: &DelegationToken) -> impl Iterator<Item = &str> {
    let own = [&token.owner, &token.requester];
    own.into_iter().chain(&token.renewers).map(|user| &**user)
}

fn described(
    id: &str,
    token: &DelegationToken,
    config: &DelegationTokenConfig,
) -> DescribedDelegationToken {
    let (principal_type, principal_name) = parts(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) = parts(&token.requester);
    let renewers = token.renewers.iter().map(|renewer| {
        let (principal_type, principal_name) = parts(renewer);
        DescribedDelegationTokenRenewer {
            principal_type,
            principal_name,
            ..Default::default()
        }
    });
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issue_timestamp_ms,
        expiry_timestamp: token.expiration_timestamp_ms,
        max_timestamp: token.max_timestamp_ms,
        token_id: id.into(),
        hmac: config.hmac(id).unwrap_or_default(),
        renewers: renewers.collect(),
        ..Default::default()
    }
}
