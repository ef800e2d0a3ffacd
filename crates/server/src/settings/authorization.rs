//! Authorizer and delegation token settings.

use std::time::Duration;

use klamm_config::{Reading, Values};
use klamm_controller::DelegationTokenConfig;
use klamm_metadata::AuthorizerConfig;

use super::{flag, long, long_millis};

/// The authorizer class that klamm implements.
pub(super) const STANDARD_AUTHORIZER: &str =
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Delegation token settings (KIP-48).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSettings {
    /// The signing key (`delegation.token.secret.key`), maximum lifetime
    /// (`delegation.token.max.lifetime.ms`) and renewal period (`delegation.token.expiry.time.ms`)
    /// of tokens. Tokens are disabled if no key is set.
    pub config: DelegationTokenConfig,
    /// `delegation.token.expiry.check.interval.ms`: how often expired tokens are removed.
    pub expiry_check_interval: Duration,
}

impl TokenSettings {
    pub(super) fn new(values: &Values) -> Self {
        let secret = values.string("delegation.token.secret.key");
        Self {
            config: DelegationTokenConfig {
                secret_key: secret.filter(|secret| !secret.is_empty()).map(Into::into),
                max_lifetime_ms: long(values, "delegation.token.max.lifetime.ms"),
                expiry_time_ms: long(values, "delegation.token.expiry.time.ms"),
            },
            expiry_check_interval: long_millis(values, "delegation.token.expiry.check.interval.ms"),
        }
    }
}

/// Parses the authorizer's settings; `None` if no authorizer is configured.
pub(super) fn authorizer(reading: &mut Reading<'_>) -> Option<AuthorizerConfig> {
    let mut config = AuthorizerConfig {
        allow_everyone_if_no_acl_found: flag(reading.values(), "allow.everyone.if.no.acl.found"),
        ..AuthorizerConfig::default()
    };
    let users = reading.values().string("super.users").unwrap_or_default();
    let users: Vec<String> = users
        .split(';')
        .map(|user| user.trim().to_owned())
        .collect();
    for user in users {
        match user.split_once(':') {
            _ if user.is_empty() => {}
            Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
                config.super_users.insert(user);
            }
            _ => reading.wrong(
                "super.users",
                format!("{user:?} must be a principal such as User:admin; ';' separates several"),
            ),
        }
    }
    let class = reading.values().string("authorizer.class.name");
    match class.unwrap_or_default() {
        "" => None,
        STANDARD_AUTHORIZER => Some(config),
        _ => {
            let what = format!(
                "klamm cannot load a Java authorizer; use the built-in {STANDARD_AUTHORIZER}, \
                 or remove the key"
            );
            reading.wrong("authorizer.class.name", what);
            None
        }
    }
}
