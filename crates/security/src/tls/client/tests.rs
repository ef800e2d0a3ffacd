use std::os::unix::net::UnixStream;

use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{NameType, SslMethod};
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509, X509Name};

use super::*;
use crate::client::tests::load;

type TestResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

fn self_signed(common_name: &str, alternative: &str) -> TestResult<(X509, PKey<Private>)> {
    let key = PKey::ec_gen("P-256")?;
    let mut name = X509Name::builder()?;
    name.append_entry_by_text("CN", common_name)?;
    let name = name.build();
    let mut builder = X509::builder()?;
    builder.set_subject_name(&name)?;
    builder.set_issuer_name(&name)?;
    builder.set_pubkey(&key)?;
    builder.set_not_before(&*Asn1Time::from_unix(0)?)?;
    builder.set_not_after(&*Asn1Time::days_from_now(1)?)?;
    if !alternative.is_empty() {
        let mut names = SubjectAlternativeName::new();
        match alternative.parse::<IpAddr>() {
            Ok(_) => names.ip(alternative),
            Err(_) => names.dns(alternative),
        };
        builder.set_version(2)?;
        builder.append_extension(names.build(&builder.x509v3_context(None, None))?)?;
    }
    builder.sign(&key, MessageDigest::sha256())?;
    Ok((builder.build(), key))
}

#[test]
fn validity_covers_only_the_certificates_in_use() -> TestResult {
    let (certificate, key) = self_signed("kafka.test", "")?;
    let mut context = SslContext::builder(SslMethod::tls_server())?;
    context.set_certificate(&certificate)?;
    context.set_private_key(&key)?;
    context.add_extra_chain_cert(self_signed("unused", "")?.0)?;
    let ssl = Ssl::new(&context.build())?;
    let (near, far) = UnixStream::pair()?;
    std::thread::spawn(move || ssl.accept(far).ok());

    let trusted = String::from_utf8(certificate.to_pem()?)?;
    let options = Options::from_iter([("ssl.truststore.certificates", trusted)]);
    let client = TlsClient::new(&options, &Environment::for_test(&[])).unwrap();
    let stream = client.connect_blocking("kafka.test", near)?;

    let chain = crate::CertificateValidity::of_server(stream.ssl());
    assert_eq!(chain.len(), 1, "{chain:?}");
    assert_eq!(chain[0].subject, r#""CN=kafka.test""#);
    assert_eq!(chain[0].remaining.as_secs().div_ceil(3_600), 24);
    assert!(chain[0].lifetime.as_secs() > crate::sasl::unix_time());
    Ok(())
}

#[test]
fn tls_client_verifies_the_host_name_and_sends_it_as_sni() -> TestResult {
    for (common_name, alternative, host, is_valid) in [
        ("a.kafka.test", "", "a.kafka.test", true),
        ("a.kafka.test", "", "b.kafka.test", false),
        ("*.kafka.test", "", "a.kafka.test", true),
        ("a.kafka.test", "127.0.0.1", "a.kafka.test", true),
        ("a.kafka.test", "b.kafka.test", "a.kafka.test", false),
        ("a.b.kafka.test", "*.kafka.test", "a.b.kafka.test", false),
        ("x", "*.Kafka.test", "A.kafka.test", true),
        ("x", "*.kafka.test", "kafka.test", false),
        ("x", "127.0.0.1", "127.0.0.1", true),
        ("x", "127.0.0.1", "127.0.0.2", false),
        ("127.0.0.1", "", "127.0.0.1", false),
    ] {
        let (certificate, key) = self_signed(common_name, alternative)?;
        let mut context = SslContext::builder(SslMethod::tls_server())?;
        context.set_certificate(&certificate)?;
        context.set_private_key(&key)?;
        let (near, far) = UnixStream::pair()?;
        let ssl = Ssl::new(&context.build())?;
        let server = std::thread::spawn(move || ssl.accept(far).ok());

        let options = Options::from_iter([(
            "ssl.truststore.certificates",
            String::from_utf8(certificate.to_pem()?)?,
        )]);
        let client = TlsClient::new(&options, &Environment::for_test(&[]))
            .expect("TLS client config should be valid");
        let result = client.connect_blocking(host, near);
        assert_eq!(
            result.is_ok(),
            is_valid,
            "wrong TLS result for CN {common_name}, SAN {alternative}, host {host}: {result:?}"
        );
        let accepted = server.join().expect("server thread should not panic");
        match result {
            Ok(_) => {
                let expected = host.parse::<IpAddr>().is_err().then_some(host);
                assert_eq!(
                    accepted
                        .expect("server should complete the TLS handshake")
                        .ssl()
                        .servername(NameType::HOST_NAME),
                    expected
                );
            }
            Err(error) => assert!(
                error.to_string().contains("is not valid for"),
                "expected a hostname verification error, got {error}"
            ),
        }
    }
    Ok(())
}

#[test]
fn tls_config_error_hides_a_password_that_was_joined_to_the_previous_property_by_mistake() {
    for key in [
        "security.protocol",
        "ssl.truststore.location",
        "ssl.cipher.suites",
    ] {
        for joint in [" ", "\\\n", "\\n"] {
            let text = format!("security.protocol=SSL\n{key}=x{joint}ssl.key.password=hunter2");
            let error = load(&text).expect_err(key);
            assert!(
                error.contains(key) && !error.contains("hunter2"),
                "error must name the key and omit secrets: {error}"
            );
        }
    }
}

#[test]
fn invalid_client_tls_setting_error_includes_the_key() {
    for (key, value) in [
        ("ssl.endpoint.identification.algorithm", "none"),
        ("ssl.enabled.protocols", "TLSv1.1"),
        ("ssl.enabled.protocols", "TLSv1.2,TLS1.3"),
        ("ssl.cipher.suites", "TLS_NO_SUCH_SUITE"),
        ("ssl.cipher.suites", "a\\u0000b"),
        ("ssl.truststore.type", "PKCS11"),
        ("ssl.truststore.password", "hunter2"),
        ("ssl.truststore.location", ""),
        ("ssl.truststore.certificates", ""),
        ("ssl.truststore.location", "/dev/zero"),
        ("ssl.truststore.location", "/dev/null"),
        (
            "ssl.truststore.certificates",
            "-----BEGIN PRIVATE KEY----- hunter22",
        ),
        ("ssl.keystore.key", "-----BEGIN PRIVATE KEY----- hunter22"),
        ("ssl.engine.factory.class", "com.example.Factory"),
    ] {
        let error = load(&format!("security.protocol=SSL\n{key}={value}")).expect_err(key);
        assert!(
            error.starts_with(&format!("f:2: {key}")) && !error.contains("hunter2"),
            "error must name the key and omit secrets: {error}"
        );
    }
}
