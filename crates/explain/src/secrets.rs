//! Identifies fields that contain passwords, tokens or keys.

use klamm_metadata::ConfigResourceKind;
use klamm_metadata::config_keys::broker_key;
use klamm_protocol::SmallString;
use klamm_schema::{Field, Struct};

/// The fields that hold secrets, as `(message name, struct name, field name)`.
const SECRETS: &[(&str, &str, &str)] = &[
    (
        "AlterUserScramCredentialsRequest",
        "ScramCredentialUpsertion",
        "Salt",
    ),
    (
        "AlterUserScramCredentialsRequest",
        "ScramCredentialUpsertion",
        "SaltedPassword",
    ),
    (
        "CreateDelegationTokenResponse",
        "CreateDelegationTokenResponse",
        "Hmac",
    ),
    (
        "DescribeDelegationTokenResponse",
        "DescribedDelegationToken",
        "Hmac",
    ),
    // The embedded response could be any type, including one with secrets.
    ("EnvelopeResponse", "EnvelopeResponse", "ResponseData"),
    (
        "ExpireDelegationTokenRequest",
        "ExpireDelegationTokenRequest",
        "Hmac",
    ),
    (
        "RenewDelegationTokenRequest",
        "RenewDelegationTokenRequest",
        "Hmac",
    ),
    (
        "SaslAuthenticateRequest",
        "SaslAuthenticateRequest",
        "AuthBytes",
    ),
    (
        "SaslAuthenticateResponse",
        "SaslAuthenticateResponse",
        "AuthBytes",
    ),
    (
        "UserScramCredentialRecord",
        "UserScramCredentialRecord",
        "Salt",
    ),
    (
        "UserScramCredentialRecord",
        "UserScramCredentialRecord",
        "ServerKey",
    ),
    (
        "UserScramCredentialRecord",
        "UserScramCredentialRecord",
        "StoredKey",
    ),
];

/// Messages that contain configuration values, which may be passwords.
const CONFIGS: &[&str] = &[
    "AlterConfigsRequest",
    "ConfigRecord",
    "CreateTopicsRequest",
    "CreateTopicsResponse",
    "DescribeConfigsResponse",
    "IncrementalAlterConfigsRequest",
];

/// Whether a message can contain secrets. If so, its undecodable bytes are masked too.
pub(crate) fn has_any(message: &str) -> bool {
    SECRETS.iter().any(|(known, ..)| *known == message)
        || CONFIGS.contains(&message)
        || message == "EnvelopeRequest"
}

/// Whether the content of a frame has the form of a raw SASL token, which follows SaslHandshake v0.
pub(crate) fn resembles_sasl_token(content: &[u8]) -> bool {
    // The first attributes of SCRAM's four messages. OAUTHBEARER begins like the first of them.
    const ATTRIBUTES: [&[u8]; 6] = [b"n,", b"y,", b"p=", b"r=", b"c=", b"v="];
    const KERBEROS_OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";

    let has_attribute = ATTRIBUTES.iter().any(|start| content.starts_with(start));

    // The OID follows an ASN.1 tag and a length of at most five bytes.
    let mut windows = content.windows(KERBEROS_OID.len()).take(7);
    let is_gssapi = content.starts_with(&[0x60]) && windows.any(|window| window == KERBEROS_OID);

    let is_name = |name: &[u8]| !name.iter().any(u8::is_ascii_control);
    let parts: Vec<_> = content.splitn(4, |&byte| byte == 0).collect();
    let is_plain = matches!(
        parts[..],
        [identity, user @ [_, ..], [_, ..]] if is_name(identity) && is_name(user)
    );

    has_attribute || is_gssapi || is_plain
}

/// The most recently decoded configuration key, which determines whether its value is masked.
#[derive(Default)]
pub(crate) struct ConfigContext {
    name: Option<SmallString>,
    /// Whether the key belongs to a broker or a controller.
    is_broker: bool,
}

impl ConfigContext {
    pub(crate) fn notice_text(&mut self, field: &Field, text: &SmallString) {
        if field.name == "Name" {
            self.name = Some(text.clone());
        }
    }

    pub(crate) fn notice_integer(&mut self, field: &Field, value: i64) {
        if field.name == "ResourceType" {
            self.is_broker = value == i64::from(ConfigResourceKind::BROKER.0);
        }
    }

    /// Like DescribeConfigs, treats an unknown broker key as sensitive, because it may belong to a
    /// plugin. In a response to that API, the server has already removed such values.
    fn is_secret(&self, message: &str) -> bool {
        let may_be_plugin = self.is_broker && message != "DescribeConfigsResponse";
        self.name.as_deref().is_some_and(|name| {
            is_secret_config(name) || (may_be_plugin && broker_key(name).is_none())
        })
    }
}

/// Whether a field is a secret.
pub(crate) fn is_secret(
    message: &str,
    owner: &Struct,
    field: &Field,
    config: &ConfigContext,
) -> bool {
    let is_config = field.name == "Value" && CONFIGS.contains(&message);
    (is_config && config.is_secret(message))
        || SECRETS.contains(&(message, owner.name.as_str(), field.name.as_str()))
}

/// Whether a configuration key has Kafka's `password` type or looks like a plugin's secret.
fn is_secret_config(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    [
        "password",
        "passphrase",
        "secret",
        "jaas.config",
        "keystore.key",
        "keystore.certificate.chain",
        "truststore.certificates",
        "credential",
    ]
    .iter()
    .any(|part| name.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_on_the_redaction_list_exists_in_its_message_schema() {
        for (message, owner, field) in SECRETS {
            let schema = crate::schema(message).unwrap();
            let found = [&schema.root]
                .into_iter()
                .chain(&schema.structs)
                .find(|candidate| candidate.name == *owner)
                .unwrap_or_else(|| {
                    panic!("redaction list names an unknown struct {message}.{owner}")
                });
            assert!(
                found.fields.iter().any(|f| f.name == *field),
                "redaction list names an unknown field {message}.{owner}.{field}"
            );
        }
        for message in CONFIGS {
            assert!(
                crate::schema(message).is_some(),
                "redaction list names an unknown message {message}"
            );
        }
    }

    #[test]
    fn password_configs_are_recognized_as_secret() {
        // All keys of type `password` in Apache Kafka 4.4.0.
        for name in [
            "delegation.token.secret.key",
            "listener.name.x.plain.sasl.jaas.config",
            "sasl.jaas.config",
            "sasl.oauthbearer.assertion.private.key.passphrase",
            "sasl.oauthbearer.client.credentials.client.secret",
            "ssl.key.password",
            "ssl.keystore.certificate.chain",
            "ssl.keystore.key",
            "ssl.keystore.password",
            "ssl.truststore.certificates",
            "ssl.truststore.password",
        ] {
            assert!(is_secret_config(name), "config {name} must be secret");
        }
        for name in [
            "cleanup.policy",
            "sasl.oauthbearer.token.endpoint.url",
            "ssl.truststore.location",
        ] {
            assert!(!is_secret_config(name), "config {name} must not be secret");
        }
    }
}
