//! librdkafka's client files in `--command-config`.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::fs;
use std::path::Path;

use klamm_client::ClientBuilder;
use klamm_security::server::LoopbackCertificates;
use klamm_server::EmbeddedCluster;

use crate::support::{finish, start_with_env};

const FILE: &str = "metadata.broker.list=localhost:9092\nsecurity.protocol=sasl_ssl\n\
    ssl.ca.location=@ca.pem\nsasl.mechanisms=PLAIN\nsasl.username=ops\nsasl.password=hunter2\n";
const JAAS: &str = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
    required \\\n username=ops password=";

/// Loads [`FILE`] with further `lines`. `@` stands for a directory with certificates.
fn load(lines: &str) -> Result<ClientBuilder, String> {
    let temp = tempfile::tempdir().unwrap();
    let dir = format!("{}/", temp.path().display());
    let write = |name: &str, bytes: &[u8]| fs::write(Path::new(&dir).join(name), bytes).unwrap();
    let certificates = LoopbackCertificates::generate("test", None, 1).unwrap();
    fs::create_dir(temp.path().join("hashed")).unwrap();
    write("hashed/5ad8a5d6.0", &certificates.trust_store);
    write("ca.pem", &certificates.trust_store);
    write("key.pem", &certificates.key_store);
    write("f", format!("{FILE}{lines}").replace('@', &dir).as_bytes());
    ClientBuilder::from_file(temp.path().join("f")).map_err(|it| it.to_string().replace(&dir, ""))
}

#[test]
fn password_is_read_as_kcat_reads_it() {
    let literal = [
        r"a\tb\\c",
        r"a\user",
        r"end\",
        r#"a"b';c"#,
        "=a#b !c",
        "${env:X}",
        "ü\u{a0}",
    ];
    let changed = [(" a b \t\r", "a b"), (r"a\:b\\=c", "a:b=c")];
    for (written, sent) in literal.map(|it| (it, it)).into_iter().chain(changed) {
        let client = load(&format!("sasl.password={written}\nsasl.username=CORP\\tom")).unwrap();
        let mut exchange = client.security.sasl().unwrap().start("host").unwrap();
        let message = String::from_utf8(exchange.step(&[]).unwrap().unwrap()).unwrap();
        assert_eq!(message, format!("\0CORP\\tom\0{sent}"));
    }
}

#[test]
fn shared_key_follows_the_syntax_of_the_file() {
    for (others, expected) in [
        ("", "a\tb"),
        ("ssl.key.location=k", r"a\tb"),
        ("ssl.ca.location=c\nssl.truststore.location=c", "a\tb"),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("ssl.key.password=a\\tb\n{others}")).unwrap();
        let properties = klamm_client::properties::load_client(&file).unwrap();
        assert_eq!(properties.get("ssl.key.password").unwrap().value, expected);
    }
}

#[test]
fn backslash_never_swallows_the_next_line() {
    for marker in ["metadata.broker.list=a", "sasl.username=ops"] {
        for key in ["client.id", "bootstrap.servers", "unknown", "# a comment"] {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(
                &file,
                format!("{key}=a\\t\\\nsecurity.protocol=ssl\n{marker}"),
            )
            .unwrap();
            let properties = klamm_client::properties::load_client(&file).unwrap();
            let value = |key| properties.get(key).map(|it| it.value.as_str());
            assert_eq!(value("security.protocol"), Some("ssl"), "{key}");
            assert_eq!(value(key), (!key.starts_with('#')).then_some(r"a\t\"));
        }
    }
}

#[test]
fn line_that_kcat_rejects_is_named_without_its_text() {
    for line in [
        "hunter2",
        "=hunter2",
        "a: hunter2",
        "sasl.password hunter2=",
    ] {
        assert_eq!(
            load(&format!("\n # comment\n{line}")).unwrap_err(),
            "f:9: expected KEY=VALUE, because metadata.broker.list makes this a file for librdkafka"
        );
    }
}

#[test]
fn supported_settings_cause_no_warning() {
    for lines in [
        "ssl.ca.location=@hashed",
        "ssl.ca.location=probe",
        "ssl.key.location=@key.pem\nssl.certificate.location=@key.pem",
        "enable.ssl.certificate.verification=true",
        "sasl.mechanisms=SCRAM-SHA-512",
        "metadata.broker.list=localhost, 127.0.0.1",
    ] {
        assert_eq!(load(lines).unwrap().warnings, [], "{lines}");
    }
}

#[test]
fn java_settings_win_with_a_warning() {
    let java = format!(
        "bootstrap.servers=localhost:1, localhost:9092\nssl.truststore.location=@ca.pem\n\
         ssl.keystore.location=@key.pem\nsasl.mechanism=PLAIN\n{JAAS}hunter2;"
    );
    for (line, expected) in [
        ("metadata.broker.list=localhost", "uses bootstrap.servers"),
        ("ssl.ca.location=@missing", "uses ssl.truststore.location"),
        ("ssl.key.location=@missing", "uses ssl.keystore.location"),
        ("sasl.kerberos.keytab=k", "uses sasl.jaas.config"),
        ("ssl.crl.location=c", "does not support"),
        ("ssl.endpoint.identification.algorithm=none", "not verified"),
        (
            "bootstrap.servers=SSL://localhost:9092\nsecurity.protocol=PLAINTEXT",
            "does not enable TLS",
        ),
    ] {
        let warnings = load(&format!("{java}\n{line}")).unwrap().warnings;
        let mut own = warnings.iter().filter(|it| line.starts_with(&it.key));
        assert!(
            own.any(|it| it.what.contains(expected)),
            "{line}: {warnings:?}"
        );
    }
}

#[test]
fn conflicting_or_unsupported_setting_is_named() {
    for (lines, expected) in [
        (
            "bootstrap.servers=localhost:1",
            "f:1: metadata.broker.list: conflicts with bootstrap.servers",
        ),
        (
            "sasl.mechanism=GSSAPI",
            "f:4: sasl.mechanisms=PLAIN: conflicts with sasl.mechanism;",
        ),
        (
            &format!("{JAAS}other;"),
            "f:6: sasl.password: conflicts with sasl.jaas.config",
        ),
        (
            "ssl.key.location=@key.pem",
            "f: ssl.certificate.location: a value is required",
        ),
    ] {
        let error = load(lines).unwrap_err();
        assert!(
            error.starts_with(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
    for lines in [
        "enable.ssl.certificate.verification=false",
        "sasl.kerberos.keytab=k",
        "sasl.mechanisms=GSSAPI",
        "sasl.oauthbearer.client.secret=hunter2",
        "sasl.password=",
        "ssl.ca.location=",
        "ssl.ca.location=@",
        "ssl.ca.location=@missing",
        "ssl.cipher.suites=HIGH:!aNULL",
        "ssl.crl.location=c",
        "ssl.key.location=@ca.pem\nssl.certificate.location=@ca.pem",
        "ssl.key.pem=hunter2",
    ] {
        let expected = format!("f:7: {}", lines.split_once('=').unwrap().0);
        let error = load(lines).unwrap_err();
        assert!(
            error.starts_with(&expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_selects_the_cluster_and_authenticates() {
    let cluster = EmbeddedCluster::builder()
        .brokers(1)
        .secure()
        .start()
        .await
        .unwrap();
    let text = fs::read_to_string(cluster.dir().join("security/librdkafka.properties")).unwrap();
    let text = text.replace("bootstrap.servers", "metadata.broker.list");
    for (text, status) in [(text.replace("password=", "password=x"), 1), (text, 0)] {
        fs::write(cluster.dir().join("kcat.conf"), text).unwrap();
        let leftover = ["KLAMM_BOOTSTRAP_SERVER=not an address".to_owned()];
        let command = "leaders --command-config kcat.conf";
        let run = finish(start_with_env(command, cluster.dir(), &leftover)).await;
        assert_eq!(run.code, Some(status), "{run}");
        assert_eq!(run.stderr.contains("sasl.password"), status == 1, "{run}");
    }
}
