//! The delegation token APIs. The broker describes tokens, and forwards the requests that change
//! them.

use klamm_controller::{
    CreateDelegationToken, DelegationTokenConfig, TokenRequester, expire_delegation_token,
    renew_delegation_token,
};
use klamm_protocol::Uuid;
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use klamm_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use klamm_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use klamm_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest;

use super::call::{Call, Handler, Outcome};
use super::forward::forward;
use crate::os::Clock;
use crate::rpc::{
    Authorization, ErrorResponse, Route, created_token_in, decode, describe_tokens, respond,
};

/// Builds the route for an API that creates, renews or expires delegation tokens. The broker
/// forwards the request only if the client may manage tokens, and otherwise rejects it locally. The
/// controller relies on the broker for this check.
pub(super) const fn forwarded<R: Handler + ErrorResponse>() -> Route<Call> {
    Route::new::<R>(Authorization::ByController, |call: Call, frame| {
        Box::pin(async move {
            if call.origin.client.may_manage_tokens() {
                return forward::<R>(call, frame).await;
            }
            let (header, request) = decode::<R>(&frame)?;
            respond::<R>(&header, &request.handle(call).await?)
        })
    })
}

fn requester(call: &Call) -> TokenRequester<'_> {
    TokenRequester {
        principal: &call.origin.client.principal,
        is_allowed: call.origin.client.may_manage_tokens(),
        now_ms: Clock::start().now().timestamp_ms,
    }
}

impl Handler for CreateDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let create = CreateDelegationToken {
            request: &self,
            requester: requester(&call),
            may_create_for: &|_| false,
        };
        let config = DelegationTokenConfig::new();
        call.with_view(|view| create.decide(view, &config, Uuid::ZERO).response)
            .map(|response| created_token_in(call.version, response))
    }
}

impl Handler for RenewDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (requester, config) = (requester(&call), DelegationTokenConfig::new());
        call.with_view(|view| renew_delegation_token(view, &self, &requester, &config).response)
    }
}

impl Handler for ExpireDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (requester, config) = (requester(&call), DelegationTokenConfig::new());
        call.with_view(|view| expire_delegation_token(view, &self, &requester, &config).response)
    }
}

impl Handler for DescribeDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (access, config) = (call.access(), &call.broker.tokens);
        call.with_view(|view| {
            describe_tokens(&self, call.version, requester(&call), &access, view, config)
        })
    }
}
