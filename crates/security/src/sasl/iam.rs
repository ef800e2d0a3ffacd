//! Amazon MSK IAM: a presigned request, sent as the AWS_MSK_IAM mechanism or as a bearer token.

use std::time::Duration;

use super::{
    CLIENT_HANDLER, Cache, Mechanism, SaslExchange, SingleMessage, check_class, oauth, unix_time,
};
use crate::SecurityError;
use crate::aws::{Credentials, Provider, Signer};
use crate::environment::Environment;
use crate::error::Invalid;
use crate::jaas::LoginModule;
use crate::options::Options;

pub(super) const OAUTH_HANDLER: &str =
    "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";
const IAM_HANDLER: &str = "software.amazon.msk.auth.iam.IAMClientCallbackHandler";

/// How long AWS credentials are cached. Caching lets a burst of connections share one lookup.
/// Cached credentials stay valid, because AWS rotates temporary credentials minutes before they
/// expire.
const CREDENTIAL_REUSE: Duration = Duration::from_secs(30);

pub(super) struct Iam {
    as_bearer_token: bool,
    provider: Provider,
    credentials: Cache<Credentials>,
}

impl Iam {
    pub(super) fn new(
        mechanism: &str,
        options: &Options,
        module: &LoginModule,
        env: &Environment,
    ) -> Result<Self, Invalid> {
        check_class(options, CLIENT_HANDLER, &[IAM_HANDLER, OAUTH_HANDLER])?;
        Ok(Self {
            as_bearer_token: mechanism == "OAUTHBEARER",
            provider: module.read(|jaas| Provider::new(jaas, env))?,
            credentials: Cache::new(),
        })
    }
}

impl Mechanism for Iam {
    fn start(&self, host: &str) -> Result<Box<dyn SaslExchange>, SecurityError> {
        let region = &self.provider.region(host, self.as_bearer_token)?;
        let credentials = &self
            .credentials
            .fresh(|| Ok((self.provider.credentials(region)?, CREDENTIAL_REUSE)))?;
        let signer = Signer {
            credentials,
            region,
            unix_time: unix_time(),
        };
        if self.as_bearer_token {
            oauth::exchange(&signer.msk_token(), "")
        } else {
            Ok(Box::new(SingleMessage(Some(
                signer.msk_payload(host).into(),
            ))))
        }
    }

    fn advice(&self) -> &'static str {
        "check the AWS credentials, and that their policy allows kafka-cluster:Connect"
    }
}
