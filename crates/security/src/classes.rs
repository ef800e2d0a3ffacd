//! Settings that name Java classes.

use crate::error::Invalid;
use crate::options::Options;

const PACKAGE: &str = "org.apache.kafka.common.security.";

/// Fails if one of `keys` names a class other than one that Kafka uses by default. klamm behaves
/// like those.
pub(crate) fn reject_custom(
    options: &Options,
    keys: &[&'static str],
    reason: &str,
) -> Result<(), Invalid> {
    for &key in keys {
        let class = options
            .get(key)
            .and_then(|class| class.strip_prefix(PACKAGE));
        if !class.is_some_and(|class| defaults(key).contains(&class)) {
            options.reject(&[key], reason)?;
        }
    }
    Ok(())
}

fn defaults(key: &str) -> &'static [&'static str] {
    match key {
        "principal.builder.class" => &["authenticator.DefaultKafkaPrincipalBuilder"],
        "sasl.client.callback.handler.class" => &[
            "authenticator.SaslClientCallbackHandler",
            "kerberos.KerberosClientCallbackHandler",
            "oauthbearer.internals.OAuthBearerSaslClientCallbackHandler",
        ],
        "sasl.login.callback.handler.class" => {
            &["authenticator.AbstractLogin$DefaultLoginCallbackHandler"]
        }
        "sasl.login.class" => &[
            "authenticator.DefaultLogin",
            "kerberos.KerberosLogin",
            "oauthbearer.internals.OAuthBearerRefreshingLogin",
        ],
        "sasl.server.callback.handler.class" => &[
            "plain.internals.PlainServerCallbackHandler",
            "scram.internals.ScramServerCallbackHandler",
        ],
        "ssl.engine.factory.class" => &["ssl.DefaultSslEngineFactory"],
        _ => &[],
    }
}
