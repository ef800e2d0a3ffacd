//! The delegation token APIs, which require an authenticated client. All listeners are PLAINTEXT,
//! so the broker rejects these requests itself: the controller would trust a forwarded one.

use klamm_controller::{
    CreateDelegationToken, DelegationTokenConfig, DescribeDelegationToken, TokenRequester,
    expire_delegation_token, renew_delegation_token,
};
use klamm_protocol::Uuid;
use klamm_protocol::messages::create_delegation_token::CreateDelegationTokenRequest;
use klamm_protocol::messages::describe_delegation_token::DescribeDelegationTokenRequest;
use klamm_protocol::messages::expire_delegation_token::ExpireDelegationTokenRequest;
use klamm_protocol::messages::renew_delegation_token::RenewDelegationTokenRequest;

use super::call::{Call, Handler, Outcome};

/// Describes the client as an unauthenticated sender of a delegation token request. Such requests
/// are always rejected, so the time and the token configuration are irrelevant.
fn unauthenticated(call: &Call) -> TokenRequester<'_> {
    TokenRequester {
        principal: &call.origin.client.principal,
        is_allowed: false,
        now_ms: 0,
    }
}

impl Handler for CreateDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let create = CreateDelegationToken {
            request: &self,
            requester: unauthenticated(&call),
            may_create_for: &|_| false,
        };
        let config = DelegationTokenConfig::new();
        call.with_view(|view| create.decide(view, &config, Uuid::ZERO).response)
    }
}

impl Handler for RenewDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (requester, config) = (unauthenticated(&call), DelegationTokenConfig::new());
        call.with_view(|view| renew_delegation_token(view, &self, &requester, &config).response)
    }
}

impl Handler for ExpireDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (requester, config) = (unauthenticated(&call), DelegationTokenConfig::new());
        call.with_view(|view| expire_delegation_token(view, &self, &requester, &config).response)
    }
}

impl Handler for DescribeDelegationTokenRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let describe = DescribeDelegationToken {
            request: &self,
            requester: unauthenticated(&call),
            may_describe: &|_| false,
            may_describe_of: &|_| false,
        };
        call.with_view(|view| describe.answer(view, &DelegationTokenConfig::new()))
    }
}
