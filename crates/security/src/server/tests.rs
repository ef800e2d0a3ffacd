use base64::prelude::{BASE64_STANDARD, Engine};
use klamm_config::Properties;

use super::*;
use crate::environment::Environment;
use crate::sasl::{PLAIN_MODULE, SCRAM_MODULE};
use crate::{SaslClient, jaas};

#[test]
fn sasl_plain_accepts_only_a_configured_user_with_the_correct_password() {
    let users = PlainUsers::new([("alice", "a"), ("bob", "b"), ("blank", "")]);
    for (message, expected) in [
        ("\0alice\0a", Ok("alice")),
        ("alice\0alice\0a", Ok("alice")),
        ("bob\0alice\0a", Err(Rejection::Impersonation)),
        ("\0alice\0b", Err(Rejection::InvalidCredentials)),
        ("\0carol\0a", Err(Rejection::InvalidCredentials)),
        ("\0blank\0", Err(Rejection::InvalidCredentials)),
        ("\0alice\0a\0", Err(Rejection::Malformed)),
        ("", Err(Rejection::Malformed)),
    ] {
        assert_eq!(
            users.verify(message.as_bytes()),
            expected,
            "wrong SASL/PLAIN authentication result for {message:?}"
        );
    }
}

#[test]
fn sasl_plain_accepts_non_ascii_credentials_that_the_client_decoded_as_utf8_or_latin1() {
    let users = PlainUsers::new([("ops", "a§"), ("é", "b"), ("ö", "c"), ("Ã¶", "d")]);
    for (message, is_accepted) in [
        ("\0ops\0a§", true),
        ("\0ops\0aÂ§", true),
        ("\0ops\0a", false),
        ("\0Ã©\0b", true),
        ("\0Ã¶\0c", false),
    ] {
        assert_eq!(
            users.verify(message.as_bytes()).is_ok(),
            is_accepted,
            "wrong SASL/PLAIN authentication result for {message:?}"
        );
    }
}

#[test]
fn scram_client_tries_a_non_ascii_password_as_utf8_and_as_latin1() {
    let module = jaas::parse_inline("M required username=ops password='a§';").unwrap();
    let client = SaslClient::with_password("SCRAM-SHA-256", &module).unwrap();
    for (password, expected) in [("a§", [true, false]), ("aÂ§", [false, true])] {
        let is_accepted = |client: SaslClient| {
            let mut exchange = client.start("").unwrap();
            let first = ClientFirst::parse(&exchange.step(b"").unwrap().unwrap()).unwrap();
            let stored = Credential::derive(ScramHash::Sha256, password, b"salt");
            let challenge = first.challenge(ScramHash::Sha256, stored, b"1");
            let proof = exchange.step(challenge.message().as_bytes()).unwrap();
            challenge.verify(&proof.unwrap()).is_ok()
        };
        assert_eq!(
            Vec::from_iter(client.attempts().into_iter().map(is_accepted)),
            expected
        );
    }
}

#[test]
fn scram_server_rejects_replayed_modified_and_truncated_proofs() {
    let module = jaas::parse_inline("M required username='a,=2C' password=p;").unwrap();
    let hash = ScramHash::Sha256;
    let client = SaslClient::with_password("SCRAM-SHA-256", &module).unwrap();
    // The second salt must invalidate the client's cached keys.
    for salt in [b"one", b"two"] {
        let mut exchange = client.start("").unwrap();
        let first = exchange.step(b"").unwrap().unwrap();
        let stored = Credential::derive(hash, "p", salt);
        let challenge = |random: &[u8]| {
            let first = ClientFirst::parse(&first).unwrap();
            assert_eq!((&*first.username, first.is_token), ("a,=2C", false));
            first.challenge(hash, stored.clone(), random)
        };
        let proof = exchange
            .step(challenge(b"1").message().as_bytes())
            .unwrap()
            .unwrap();
        assert!(challenge(b"2").verify(&proof).is_err());
        for index in 0..proof.len() {
            let mut changed = proof.clone();
            changed[index] ^= 1;
            assert!(
                challenge(b"1").verify(&changed).is_err(),
                "proof modified at byte {index} must be rejected"
            );
            assert!(
                challenge(b"1").verify(&proof[..index]).is_err(),
                "proof truncated to {index} bytes must be rejected"
            );
        }
        let signature = challenge(b"1").verify(&proof).unwrap();
        assert_eq!(exchange.step(signature.as_bytes()), Ok(None));
    }
}

#[test]
fn invalid_scram_client_first_messages_are_rejected() {
    for message in [
        "",
        "p=tls-unique,,n=a,r=b",
        "n,,m=x,n=a,r=b",
        "n,,n=a=,r=b",
        "n,,n=a,r=",
        "n,a=c,n=a,r=b",
    ] {
        assert!(
            ClientFirst::parse(message.as_bytes()).is_err(),
            "invalid client-first message must be rejected: {message}"
        );
    }
}

/// The expected names come from Kafka's `SslPrincipalMapper`.
#[test]
fn ssl_principal_mapping_rules_match_apache_kafka() {
    const SUBJECT: &str = "CN=Al/ice,OU=Ops,O=Example";
    for (rules, expected) in [
        ("DEFAULT", Some(SUBJECT)),
        ("RULE:^CN=(.*?),OU=(.*?),.*$/$1_$2/L", Some("al/ice_ops")),
        ("RULE:CN=Al/x/ , DEFAULT", Some(SUBJECT)),
        ("RULE:CN=Al/x/", None),
        (r"RULE:CN=Al\/(?<n>\w+).*/${n}\/\$1/U,", Some("ICE/$1")),
        ("RULE:CN=(..).*/$10$2/", Some("Al0$2")),
        ("RULE:.*/x/", Some("xx")),
        ("RULE:CN=(.*?),.*?/$1/", Some("Al/iceOU=Ops,O=Example")),
    ] {
        assert_eq!(
            PrincipalRules::parse(rules)
                .unwrap()
                .apply(SUBJECT)
                .as_deref(),
            expected,
            "wrong principal for mapping rules {rules}"
        );
    }
    for rules in [
        "",
        "default",
        "RULE:a/b",
        "RULE:(/b/",
        "RULE:a/$/",
        "RULE:a/${n}/",
        "RULE:a/b/l",
        "RULE:(?=a)/b/",
    ] {
        assert!(
            PrincipalRules::parse(rules).is_err(),
            "invalid mapping rules must be rejected: {rules}"
        );
    }
}

/// The encoding and the expected name come from Java's `X500Principal`.
#[test]
fn certificate_subject_is_formatted_like_javas_x500_principal() {
    let der = BASE64_STANDARD.decode("MEsxETAPBgoJkiaJk/IsZAEZFgF4MSIwDwYDVQQDDAggw6ksTz0jIDAPBgoJkiaJk/IsZAEBEwF1MRIwEAYJKoZIhvcNAQkBFgNhQGI=").unwrap();
    assert_eq!(
        distinguished_name(&der).unwrap(),
        r"1.2.840.113549.1.9.1=#1603614062,CN=\ é\,O\=\#\ +UID=u,DC=x"
    );
    assert!((0..der.len()).all(|len| distinguished_name(&der[..len]).is_none()));
}

fn read(
    protocol: &str,
    text: &str,
    env: &[(&str, &str)],
) -> Result<(ListenerSecurity, Vec<String>), String> {
    let properties = Properties::parse("f", text).unwrap();
    let mut reader = SecurityReader::with_environment(&properties, Environment::for_test(env));
    let listener = reader
        .listener("A", protocol)
        .map_err(|error| error.to_string())?;
    Ok((
        listener,
        reader
            .finish()
            .into_iter()
            .map(|warning| warning.key)
            .collect(),
    ))
}

#[test]
fn listener_prefixed_sasl_configs_override_broker_wide_configs() {
    let text = "sasl.enabled.mechanisms=GSSAPI
        listener.name.a.sasl.enabled.mechanisms=SCRAM-SHA-256, SCRAM-SHA-512
        connections.max.reauth.ms=1
        listener.name.a.scram-sha-512.connections.max.reauth.ms=2
        listener.name.b.connections.max.reauth.ms=3";
    let (listener, unused) = read("SASL_PLAINTEXT", text, &[]).unwrap();
    let mechanisms = listener.sasl.unwrap().mechanisms;
    assert!(
        mechanisms
            .iter()
            .map(|it| it.max_session.unwrap().as_millis())
            .eq([1, 2])
    );
    assert_eq!(
        unused,
        [
            "listener.name.b.connections.max.reauth.ms",
            "sasl.enabled.mechanisms"
        ]
    );
}

#[test]
fn listener_prefixed_jaas_section_takes_precedence_over_the_kafka_server_section() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let opts = format!(
        "-Djava.security.auth.login.config={}",
        file.path().display()
    );
    for (listener, expected) in [("a", r#"Plain({"own"})"#), ("b", r#"Plain({"shared"})"#)] {
        let text = format!(
            "KafkaServer {{ {SCRAM_MODULE} required; {PLAIN_MODULE} required user_shared=p; }};
             {listener}.KafkaServer {{ {PLAIN_MODULE} required user_own=p; }};"
        );
        std::fs::write(&file, text).unwrap();
        let (listener, _) = read(
            "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN",
            &[("KAFKA_OPTS", &opts)],
        )
        .unwrap();
        assert_eq!(
            format!("{:?}", listener.sasl.unwrap().mechanisms[0].verifier),
            expected
        );
    }
}

#[test]
fn invalid_listener_sasl_setting_error_includes_the_key() {
    for (key, value) in [
        ("sasl.enabled.mechanisms", ""),
        (
            "listener.name.a.sasl.enabled.mechanisms",
            "PLAIN,OAUTHBEARER",
        ),
        (
            "listener.name.a.plain.sasl.jaas.config",
            "com.example.Ldap required user_a=hunter2;",
        ),
        (
            "listener.name.a.plain.sasl.jaas.config",
            &format!("{PLAIN_MODULE} required password=hunter2;"),
        ),
        (
            "listener.name.a.plain.sasl.server.callback.handler.class",
            "com.example.Ldap",
        ),
        ("principal.builder.class", "com.example.Builder"),
        ("connections.max.reauth.ms", "1h"),
    ] {
        let error = read(
            "SASL_PLAINTEXT",
            &format!("sasl.enabled.mechanisms=PLAIN\n{key}={value}"),
            &[],
        )
        .unwrap_err();
        assert!(
            error.starts_with(&format!("f:2: {key}")) && !error.contains("hunter2"),
            "error must name the key and omit secrets: {error}"
        );
    }
}

#[cfg(feature = "tls")]
#[test]
fn invalid_listener_tls_setting_error_includes_the_key() {
    for (text, key) in [
        ("", "ssl.keystore.location"),
        ("ssl.client.auth=required", "ssl.truststore.location"),
        ("ssl.client.auth=true", "ssl.client.auth"),
        (
            "ssl.principal.mapping.rules=",
            "ssl.principal.mapping.rules",
        ),
        (
            "listener.name.a.ssl.keystore.key=hunter2",
            "listener.name.a.ssl.keystore.key",
        ),
    ] {
        let error = read("SSL", text, &[]).unwrap_err();
        assert!(
            error.contains(&format!(": {key}")) && !error.contains("hunter2"),
            "error must name the key and omit secrets: {error}"
        );
    }
}
