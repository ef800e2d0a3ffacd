//! Trust stores, server certificates, key stores and protocol versions.

use crate::fixture::{APACHE_TIMES_OUT, ELECTION, Fixture, run};

pub(crate) const SSL: &str = "security.protocol=SSL";
pub(crate) const TRUST: &str = "ssl.truststore.location=DIR/trust.jks";
const NO_HOST_CHECK: &str = "ssl.endpoint.identification.algorithm=";

pub(crate) fn pem(store: &str, file: &str) -> String {
    format!("ssl.{store}.type=PEM\nssl.{store}.location=DIR/{file}")
}

fn store(store: &str, file: &str, password: &str) -> String {
    format!("ssl.{store}.location=DIR/{file}\nssl.{store}.password={password}")
}

fn inline(f: &Fixture, key: &str, file: &str) -> String {
    format!("{key}={}", f.read(file).trim().replace('\n', " \\\n"))
}

pub(crate) fn trust_stores_load_as_in_java(f: &mut Fixture) {
    f.accepts("TLS", &[SSL, TRUST]);
    f.accepts("TLS", &[SSL, &store("truststore", "trust.jks", "s3cret")]);
    f.accepts("TLS", &[SSL, &store("truststore", "trust.p12", "s3cret")]);
    f.accepts("TLS", &[SSL, &pem("truststore", "ca.crt")]);
    f.accepts("TLS", &[SSL, &pem("truststore", "server.crt")]);
    f.accepts(
        "TLS",
        &[
            SSL,
            "ssl.truststore.type=PEM",
            &inline(f, "ssl.truststore.certificates", "ca.crt"),
        ],
    );
    f.rejects(
        "TLS",
        &[SSL, "ssl.truststore.location="],
        &["ssl.truststore.location", "must not be empty"],
    );
    for file in ["trust.jks", "trust.p12"] {
        f.rejects(
            "TLS",
            &[SSL, &store("truststore", file, "s3cret?")],
            &["ssl.truststore.password", "incorrect"],
        );
    }
    f.rejects(
        "TLS",
        &[
            SSL,
            "ssl.truststore.location=DIR/trust.p12",
            APACHE_TIMES_OUT,
        ],
        &["ssl.truststore.password", "required"],
    );
    f.rejects(
        "TLS",
        &[SSL, "ssl.truststore.location=DIR/missing"],
        &["ssl.truststore.location", "No such file"],
    );
}

pub(crate) fn default_roots_apply_only_without_a_trust_store(f: &mut Fixture) {
    f.rejects("TLS", &[SSL], &["not trusted", "ssl.truststore.location"]);
    for (variable, value) in [
        ("SSL_CERT_FILE", "ca.crt"),
        ("KAFKA_OPTS", "-Djavax.net.ssl.trustStore=trust.jks"),
    ] {
        for (trust, is_trusted) in [("", true), (&pem("truststore", "selfsigned.crt"), false)] {
            let output = f
                .klamm("leaders")
                .args(f.flags("TLS", &[SSL, trust]))
                .env(variable, value)
                .output()
                .expect("klamm should start");
            assert_eq!(
                output.status.success(),
                is_trusted,
                "{variable}: {output:?}"
            );
        }
    }
}

pub(crate) fn server_certificates_are_verified(f: &mut Fixture) {
    f.accepts("V1", &[SSL, TRUST]);
    f.accepts("SELFSIGNED", &[SSL, &pem("truststore", "selfsigned.crt")]);
    f.accepts("MISNAMED", &[SSL, TRUST, NO_HOST_CHECK]);
    f.rejects(
        "MISNAMED",
        &[SSL, TRUST],
        &[
            "not valid for localhost",
            "ssl.endpoint.identification.algorithm",
        ],
    );
    f.rejects(
        "SELFSIGNED",
        &[SSL, TRUST, NO_HOST_CHECK],
        &["not trusted", "ssl.truststore.location"],
    );
    f.rejects("EXPIRED", &[SSL, TRUST], &["has expired"]);
}

pub(crate) fn key_stores_load_as_in_java(f: &mut Fixture) {
    let jks = store("keystore", "client.jks", "s3cret");
    let key_password = "ssl.key.password=s3cret";
    f.accepts(
        "MTLS",
        &[SSL, TRUST, &jks, r"ssl.key.password=s3cret-key-\u20ac"],
    );
    for file in ["client.p12", "client-rc2.p12", "pkcs12.jks"] {
        f.accepts(
            "MTLS",
            &[
                SSL,
                TRUST,
                &store("keystore", file, "s3cret"),
                key_password,
                "ssl.protocol=TLS",
            ],
        );
    }
    f.accepts("MTLS", &[SSL, TRUST, &pem("keystore", "client.pem")]);
    f.accepts(
        "MTLS",
        &[SSL, TRUST, &pem("keystore", "3des.pem"), key_password],
    );
    let key = inline(f, "ssl.keystore.key", "3des.key");
    // Apache's tool can misread a chain of several certificates that has no line breaks.
    let chain = inline(f, "ssl.keystore.certificate.chain", "chain.crt").replace(" \\\n", "\\n");
    f.accepts(
        "MTLS",
        &[
            SSL,
            TRUST,
            "ssl.keystore.type=PEM",
            &key,
            &chain,
            key_password,
        ],
    );
    // Only klamm is tested with these, because Kafka's support depends on its JDK.
    for (file, password) in [
        ("pkcs1.pem", ""),
        ("pkcs1-aes.pem", key_password),
        ("pbes2.pem", key_password),
    ] {
        f.klamm_accepts("MTLS", &[SSL, TRUST, &pem("keystore", file), password]);
    }

    for keystore in [
        jks,
        store("keystore", "client.p12", "s3cret"),
        pem("keystore", "3des.pem"),
    ] {
        f.rejects(
            "MTLS",
            &[SSL, TRUST, &keystore, "ssl.key.password=s3cret?"],
            &["ssl.key.password", "incorrect"],
        );
    }
    f.rejects(
        "MTLS",
        &[SSL, TRUST, &store("keystore", "client.p12", "s3cret?")],
        &["ssl.keystore.password", "incorrect"],
    );
}

pub(crate) fn client_certificate_failures_are_reported(f: &mut Fixture) {
    for version in [
        "ssl.enabled.protocols=TLSv1.3",
        "ssl.enabled.protocols=TLSv1.2",
    ] {
        for (keystore, expected) in [
            ("", "requires a client certificate"),
            (
                &pem("keystore", "selfsigned.pem"),
                "rejected the client certificate",
            ),
            (
                &pem("keystore", "expired.pem"),
                "client certificate expired",
            ),
        ] {
            f.rejects(
                "MTLS",
                &[SSL, TRUST, version, keystore],
                &[expected, "ssl.keystore.location"],
            );
        }
    }
}

pub(crate) fn versions_and_cipher_suites_are_negotiated(f: &mut Fixture) {
    for (setting, negotiated) in [
        ("ssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1", "TLSv1.2"),
        ("ssl.cipher.suites=TLS_CHACHA20_POLY1305_SHA256", "CHACHA20"),
        (
            "ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "ECDHE-ECDSA-AES128",
        ),
    ] {
        let trace = f.accepts("TLS", &[SSL, TRUST, setting]);
        assert!(trace.contains(negotiated), "{trace}");
    }
    f.rejects(
        "V1",
        &[SSL, TRUST, "ssl.enabled.protocols=TLSv1.3"],
        &["no TLS version in common"],
    );
}

pub(crate) fn controller_is_reached_over_mutual_tls(f: &mut Fixture) {
    let mut flags = f.flags("CONTROLLER", &[SSL, TRUST, &pem("keystore", "client.pem")]);
    flags[0] = "--bootstrap-controller".into();
    run(f.klamm("elect").args(flags).args(ELECTION));
}

pub(crate) fn protocol_mismatches_are_reported(f: &mut Fixture) {
    f.accepts("PLAINTEXT", &[]);
    f.rejects(
        "PLAINTEXT",
        &[SSL, TRUST, APACHE_TIMES_OUT],
        &["may not use TLS", "security.protocol"],
    );
    f.rejects(
        "SASL",
        &[SSL, TRUST, APACHE_TIMES_OUT],
        &["requires SASL", "security.protocol", "SCRAM-SHA-512"],
    );
    f.rejects(
        "TLS",
        &[APACHE_TIMES_OUT],
        &["requires TLS", "security.protocol"],
    );
}
