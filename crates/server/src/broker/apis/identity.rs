//! What is for clients that show who they are, which nobody does on a PLAINTEXT listener. Whoever wants
//! a delegation token is refused here, for the controller would take this broker's word for it.

use klamm_controller::{
    CreateDelegationToken, DelegationTokenConfig, DescribeDelegationToken, TokenRequester,
    expire_delegation_token, renew_delegation_token,
};
use klamm_protocol::Uuid;
use klamm_protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use klamm_protocol::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use klamm_protocol::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use klamm_protocol::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use klamm_protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use klamm_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::broker::call::{Call, Reply, Serve};
use crate::rpc::without_sasl;

impl Serve for SaslHandshakeRequest {
    async fn serve(self, call: Call) -> Reply<SaslHandshakeResponse> {
        Reply::Answer(without_sasl(&self, call.version))
    }
}

impl Serve for SaslAuthenticateRequest {
    async fn serve(self, call: Call) -> Reply<SaslAuthenticateResponse> {
        Reply::Answer(without_sasl(&self, call.version))
    }
}

/// Whoever asks for a token. The time, and how tokens are made, matter to nobody who is refused.
fn anybody(call: &Call) -> TokenRequester<'_> {
    TokenRequester {
        principal: &call.origin.client.principal,
        is_allowed: false,
        now_ms: 0,
    }
}

impl Serve for CreateDelegationTokenRequest {
    async fn serve(self, call: Call) -> Reply<CreateDelegationTokenResponse> {
        let create = CreateDelegationToken {
            request: &self,
            requester: anybody(&call),
            may_create_for: &|_| false,
        };
        let config = DelegationTokenConfig::new();
        call.told(|view| create.decide(view, &config, Uuid::ZERO).response)
    }
}

impl Serve for RenewDelegationTokenRequest {
    async fn serve(self, call: Call) -> Reply<RenewDelegationTokenResponse> {
        let (requester, config) = (anybody(&call), DelegationTokenConfig::new());
        call.told(|view| renew_delegation_token(view, &self, &requester, &config).response)
    }
}

impl Serve for ExpireDelegationTokenRequest {
    async fn serve(self, call: Call) -> Reply<ExpireDelegationTokenResponse> {
        let (requester, config) = (anybody(&call), DelegationTokenConfig::new());
        call.told(|view| expire_delegation_token(view, &self, &requester, &config).response)
    }
}

impl Serve for DescribeDelegationTokenRequest {
    async fn serve(self, call: Call) -> Reply<DescribeDelegationTokenResponse> {
        let describe = DescribeDelegationToken {
            request: &self,
            requester: anybody(&call),
            may_describe: &|_| false,
            may_describe_of: &|_| false,
        };
        call.told(|view| describe.answer(view, &DelegationTokenConfig::new()))
    }
}
