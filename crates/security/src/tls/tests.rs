//! Handshakes between a listener and a client.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::ssl::{SslContext, SslMethod, SslStream};
use openssl::stack::Stack;
use openssl::x509::extension::{BasicConstraints, ExtendedKeyUsage, SubjectAlternativeName};
use openssl::x509::{X509, X509Name};
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use tempfile::NamedTempFile;

use super::*;
use crate::client::tests::load;
use crate::environment::Environment;
use crate::options::Options;

const HOST: &str = "b0.kafka.test";

/// A certificate to issue.
#[derive(Default)]
struct Template {
    is_ca: bool,
    is_expired: bool,
    is_rsa: bool,
    dns_name: Option<&'static str>,
    usage: Option<&'static str>,
}

fn ca() -> Template {
    Template {
        is_ca: true,
        ..Template::default()
    }
}

fn leaf() -> Template {
    Template::default()
}

impl Template {
    fn expired(mut self) -> Self {
        self.is_expired = true;
        self
    }

    fn usage(mut self, usage: &'static str) -> Self {
        self.usage = Some(usage);
        self
    }

    fn issue(self, common_name: &str, issuer: Option<&Issued>) -> Issued {
        let key = match self.is_rsa {
            true => PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap(),
            false => PKey::ec_gen("P-256").unwrap(),
        };
        let mut name = X509Name::builder().unwrap();
        name.append_entry_by_text("CN", common_name).unwrap();
        let name = name.build();
        let end = match self.is_expired {
            true => Asn1Time::from_unix(1),
            false => Asn1Time::days_from_now(1),
        };
        let mut builder = X509::builder().unwrap();
        builder.set_version(2).unwrap();
        builder.set_subject_name(&name).unwrap();
        let issuer_name = issuer.map_or(&*name, |issuer| issuer.chain[0].subject_name());
        builder.set_issuer_name(issuer_name).unwrap();
        builder.set_pubkey(&key).unwrap();
        builder
            .set_not_before(&Asn1Time::from_unix(0).unwrap())
            .unwrap();
        builder.set_not_after(&end.unwrap()).unwrap();
        let kind = match self.is_ca {
            true => BasicConstraints::new().ca().build(),
            false => SubjectAlternativeName::new()
                .dns(self.dns_name.unwrap_or(HOST))
                .build(&builder.x509v3_context(None, None)),
        };
        let usage = self
            .usage
            .map(|usage| ExtendedKeyUsage::new().other(usage).build());
        for extension in [kind].into_iter().chain(usage) {
            builder.append_extension(extension.unwrap()).unwrap();
        }
        let signer = issuer.map_or(&key, |issuer| &issuer.key);
        builder.sign(signer, MessageDigest::sha256()).unwrap();
        let issuers = issuer.into_iter().flat_map(|issuer| issuer.chain.clone());
        let chain = [builder.build()].into_iter().chain(issuers).collect();
        Issued { key, chain }
    }
}

struct Issued {
    key: PKey<Private>,
    chain: Vec<X509>,
}

type Settings = BTreeMap<String, String>;

fn settings<const N: usize>(pairs: [(&str, &str); N]) -> Settings {
    pairs.map(|(key, value)| (key.into(), value.into())).into()
}

fn pem<'a>(certificates: impl IntoIterator<Item = &'a X509>) -> String {
    let blocks = certificates.into_iter().flat_map(|it| it.to_pem().unwrap());
    String::from_utf8(blocks.collect()).unwrap()
}

fn trusting(anchors: &[&Issued]) -> Settings {
    let anchors = pem(anchors.iter().map(|anchor| &anchor.chain[0]));
    settings([("ssl.truststore.certificates", &anchors)])
}

fn presenting(issued: &Issued) -> Settings {
    let key = String::from_utf8(issued.key.private_key_to_pem_pkcs8().unwrap()).unwrap();
    settings([
        ("ssl.keystore.key", &key),
        ("ssl.keystore.certificate.chain", &pem(&issued.chain)),
    ])
}

/// Writes a PKCS#12 file as `openssl pkcs12 -export` does, without trusted certificate entries.
fn openssl_pkcs12(issued: Option<&Issued>, others: &[&Issued], cipher: Nid) -> NamedTempFile {
    stores::load_legacy_ciphers();
    let mut builder = Pkcs12::builder();
    builder.cert_algorithm(cipher);
    let mut stack = Stack::new().unwrap();
    for other in others {
        stack.push(other.chain[0].clone()).unwrap();
    }
    builder.ca(stack);
    if let Some(issued) = issued {
        builder.pkey(&issued.key).cert(&issued.chain[0]);
    }
    file(&builder.build2("hunter2").unwrap().to_der().unwrap())
}

fn file(content: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(content).unwrap();
    file
}

fn store(kind: &str, file: &NamedTempFile) -> Settings {
    settings([
        (
            &format!("ssl.{kind}.location"),
            file.path().to_str().unwrap(),
        ),
        (&format!("ssl.{kind}.password"), "hunter2"),
    ])
}

fn options<const N: usize>(parts: [Settings; N]) -> Options {
    parts.into_iter().flatten().collect()
}

/// A listener that requires a client certificate.
fn listener<const N: usize>(parts: [Settings; N]) -> TlsServer {
    TlsServer::new(
        &options(parts),
        &Environment::for_test(&[]),
        "required",
        None,
    )
    .unwrap()
}

fn client<const N: usize>(parts: [Settings; N]) -> TlsClient {
    TlsClient::new(&options(parts), &Environment::for_test(&[])).unwrap()
}

#[derive(Debug)]
struct Errors {
    client: String,
    server: String,
}

fn connect(
    client: &TlsClient,
    host: &str,
    server: &TlsServer,
) -> Result<SslStream<UnixStream>, Errors> {
    let (near, far) = UnixStream::pair().unwrap();
    let mut accepted = SslStream::new(server.session().unwrap(), far).unwrap();
    std::thread::scope(|scope| {
        // The stream stays open, so that the client always reads the alert.
        let server = scope.spawn(|| match accepted.accept() {
            Ok(()) => accepted.write_all(b"x").map(|()| String::new()).unwrap(),
            Err(error) => TlsServer::handshake_error(accepted.ssl(), &error).to_string(),
        });
        let result = client.connect_blocking(host, near).and_then(|mut stream| {
            let read = stream.read_exact(&mut [0]);
            read.map_err(|error| client.first_read_error(&error).unwrap())?;
            Ok(stream)
        });
        let server = server.join().unwrap();
        result.map_err(|error| Errors {
            client: error.to_string(),
            server,
        })
    })
}

#[test]
fn tls_handshake_sends_only_the_private_keys_certificate_chain_from_a_pkcs12_key_store() {
    let root = ca().issue("root", None);
    let issuer = ca().issue("issuer", Some(&root));
    let namesake = ca().issue("issuer", Some(&root));
    let unrelated = ca().issue("unrelated", None);
    let node = leaf().issue("node", Some(&issuer));
    let others = [&unrelated, &root, &namesake, &issuer, &root];
    let file = openssl_pkcs12(Some(&node), &others, Nid::AES_256_CBC);
    let server = listener([store("keystore", &file), trusting(&[&root])]);
    let client = client([store("keystore", &file), trusting(&[&root])]);
    let stream = connect(&client, HOST, &server).unwrap();
    let sent = stream.ssl().peer_cert_chain().unwrap().iter();
    assert_eq!(Vec::from_iter(sent.map(ToOwned::to_owned)), node.chain);
}

#[test]
fn pkcs12_trust_store_does_not_trust_the_issuers_of_its_private_key_entries() {
    let (root, trusted) = (ca().issue("root", None), ca().issue("trusted", None));
    let [first, second, sibling] = ["a", "b", "c"].map(|name| leaf().issue(name, Some(&root)));
    let customer = leaf().issue("customer", Some(&trusted));
    let convert = |it: &X509| Certificate::from_der(&it.to_der().unwrap()).unwrap();
    let mut entries = KeyStore::new();
    entries.add_entry("ca", KeyStoreEntry::Certificate(convert(&trusted.chain[0])));
    for (alias, issued) in [("a", &first), ("b", &second)] {
        let key = PrivateKey::from_der(&issued.key.private_key_to_pkcs8().unwrap()).unwrap();
        let chain = PrivateKeyChain::new(alias, key, issued.chain.iter().map(convert));
        entries.add_entry(alias, KeyStoreEntry::PrivateKeyChain(chain));
    }
    let writer = entries.writer("hunter2").encryption_iterations(1);
    let der = writer.mac_iterations(1).write().unwrap();
    // The outer sequence has two length bytes, which become an indefinite length.
    let ber = [&[0x30, 0x80], &der[4..], &[0, 0]].concat();
    let mut cases = vec![
        (file(&der), [true, true, false, true]),
        // Unlike keytool, this writer names a leaf after its subject, so only the first key counts.
        (file(&ber), [true, false, false, true]),
    ];
    for cipher in [
        Nid::AES_256_CBC,
        Nid::PBE_WITHSHA1AND128BITRC2_CBC,
        Nid::PBE_WITHSHA1AND128BITRC4,
    ] {
        let with_key = openssl_pkcs12(Some(&first), &[&root, &trusted], cipher);
        cases.push((with_key, [true, false, false, false]));
        let without_key = openssl_pkcs12(None, &[&trusted], cipher);
        cases.push((without_key, [false, false, false, true]));
    }

    for (index, (file, expected)) in cases.into_iter().enumerate() {
        let server = listener([presenting(&first), store("truststore", &file)]);
        let admitted = [&first, &second, &sibling, &customer].map(|peer| {
            let client = client([presenting(peer), trusting(&[&root])]);
            connect(&client, HOST, &server).is_ok()
        });
        assert_eq!(
            admitted, expected,
            "trust store {index} accepted the wrong set of client certificates"
        );
    }
}

#[test]
fn tls_handshake_error_explains_why_the_certificate_was_rejected() {
    let root = ca().issue("root", None);
    let good = leaf().issue("good", Some(&root));
    let old = ca().expired().issue("old", None);
    let pinned = leaf().expired().issue("pinned", None);
    let twin = ca().issue("twin", None);
    let narrow = ca().usage("emailProtection").issue("narrow", Some(&root));
    let trust = || trusting(&[&root, &old, &pinned, &twin]);
    for (bad, cause, reported_to_client) in [
        (
            &leaf().issue("a", Some(&old)),
            r#"trusted certificate "CN=old" has expired"#,
            r#"its CA "CN=old" has expired"#,
        ),
        (
            &pinned,
            r#"trusted certificate "CN=pinned" has expired"#,
            "client certificate expired",
        ),
        (
            &leaf().expired().issue("a", Some(&root)),
            "'s chain has expired",
            "client certificate expired",
        ),
        (
            &leaf().issue("twin", Some(&twin)),
            r#""CN=twin" has the same subject as its CA"#,
            "same subject as its CA",
        ),
        (
            &leaf().issue("a", Some(&narrow)),
            r#"usage of the certificate "CN=narrow""#,
            r#""CN=narrow" must include clientAuth"#,
        ),
        (
            &leaf().usage("anyExtendedKeyUsage").issue("a", Some(&root)),
            "does not accept anyExtendedKeyUsage",
            "does not accept anyExtendedKeyUsage",
        ),
        (
            &leaf().issue("a", Some(&ca().issue("foreign", None))),
            "ssl.truststore.location",
            r#"its issuer is "CN=foreign""#,
        ),
        (
            &leaf().issue("alone", None),
            "ssl.truststore.location",
            r#"its issuer is "CN=alone""#,
        ),
    ] {
        let reject = |own, server| {
            let server = listener([presenting(server), trust()]);
            connect(&client([presenting(own), trust()]), HOST, &server).unwrap_err()
        };
        let errors = reject(&good, bad);
        assert!(
            errors.client.contains(cause),
            "client error must explain the rejected server certificate: {errors:?}"
        );
        let errors = reject(bad, &good);
        assert!(
            errors.server.contains(cause),
            "server error must explain the rejected client certificate: {errors:?}"
        );
        assert!(
            errors.client.contains(reported_to_client),
            "client error must explain why the server rejected its certificate: {errors:?}"
        );
    }
}

#[test]
fn hostname_verification_error_for_an_unsupported_wildcard_certificate_shows_its_san() {
    for (pattern, host) in [("*.headless", "b0.headless"), ("*.*.ns.svc", "a.b.ns.svc")] {
        let mut template = leaf();
        template.dns_name = Some(pattern);
        let node = template.issue("node", None);
        let stores = || [presenting(&node), trusting(&[&node])];
        let errors = connect(&client(stores()), host, &listener(stores())).unwrap_err();
        let error = errors.client;
        assert!(
            error.contains(pattern) && !error.contains("skip"),
            "error must show the wildcard and not suggest skipping verification: {error}"
        );
    }
}

#[test]
fn tls_version_and_cipher_suite_are_negotiated_as_in_java() {
    const WITH_UNSUPPORTED: &str = "TLS_ECDH_RSA_WITH_AES_256_GCM_SHA384,\
        TLS_EMPTY_RENEGOTIATION_INFO_SCSV,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    let mut template = leaf();
    template.is_rsa = true;
    let node = template.issue("node", None);
    let with = |setting| [presenting(&node), trusting(&[&node]), settings([setting])];
    let default = ("ssl.keystore.type", "");
    for (on_listener, on_client, expected) in [
        (("ssl.protocol", "TLSv1.2"), default, "TLSv1.3"),
        (default, ("ssl.protocol", "TLSv1.2"), "TLSv1.2"),
        (
            default,
            ("ssl.cipher.suites", WITH_UNSUPPORTED),
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        ),
    ] {
        let stream = connect(&client(with(on_client)), HOST, &listener(with(on_listener))).unwrap();
        let suite = stream.ssl().current_cipher().unwrap().standard_name();
        let negotiated = [stream.ssl().version_str(), suite.unwrap()];
        assert!(
            negotiated.contains(&expected),
            "wrong TLS version or cipher suite: {negotiated:?}"
        );
    }
}

#[test]
fn dhe_cipher_suite_is_usable_only_if_openssl_supports_it() {
    const DHE: &str = "TLS_DHE_RSA_WITH_AES_128_GCM_SHA256";
    let mut template = leaf();
    template.is_rsa = true;
    let node = template.issue("node", None);
    let suites = || settings([("ssl.cipher.suites", DHE)]);
    let with_dhe = || [presenting(&node), trusting(&[&node]), suites()];
    // Some systems remove DHE from their OpenSSL. The vendored one has it.
    let mut probe = SslContext::builder(SslMethod::tls()).unwrap();
    let has_dhe = probe.set_cipher_list("kDHE").is_ok();
    let warning = cipher_suite_warning("ssl.cipher.suites", DHE);
    if has_dhe {
        assert_eq!(warning, None);
        let stream = connect(&client(with_dhe()), HOST, &listener(with_dhe())).unwrap();
        let suite = stream.ssl().current_cipher().unwrap().standard_name();
        assert_eq!(suite, Some(DHE));
    } else {
        assert!(warning.unwrap().ends_with(DHE));
        let (options, env) = (options(with_dhe()), Environment::for_test(&[]));
        for error in [
            TlsClient::new(&options, &env).unwrap_err(),
            TlsServer::new(&options, &env, "none", None).unwrap_err(),
        ] {
            assert_eq!(error.message, "none of these cipher suites is supported");
        }
    }
}

#[test]
fn client_warns_about_unsupported_entries_in_ssl_cipher_suites() {
    let (_, warnings) = load(
        "security.protocol=SASL_SSL
        ssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_TYPO,TLS_EMPTY_RENEGOTIATION_INFO_SCSV
        ssl.truststore.type=
        ssl.engine.factory.class=org.apache.kafka.common.security.ssl.DefaultSslEngineFactory
        sasl.login.class=org.apache.kafka.common.security.authenticator.DefaultLogin
        sasl.mechanism=PLAIN
        sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
            username=a password=b;",
    )
    .unwrap();
    assert_eq!(
        Vec::from_iter(warnings.iter().map(ToString::to_string)),
        ["f:2: ssl.cipher.suites lists unsupported suites, which are ignored: TLS_TYPO"]
    );
}

#[test]
fn tls_client_applies_a_dynamic_trust_store_update_unless_it_is_empty() {
    let (old, new) = (leaf().issue("old", None), leaf().issue("new", None));
    let options = options([presenting(&old), trusting(&[&old])]);
    let client = TlsClient::reloading(&options, &Environment::for_test(&[])).unwrap();
    let stores = client.stores().unwrap();
    let accepts = |server| {
        let server = listener([presenting(server), trusting(&[&old])]);
        connect(&client, HOST, &server).is_ok()
    };
    assert!(stores.set_overrides(trusting(&[&new])));
    assert_eq!([accepts(&old), accepts(&new)], [false, true]);
    stores.set_overrides(settings([("ssl.truststore.certificates", "")]));
    assert!(stores.load().unwrap_err().contains("must not be empty"));
    assert_eq!([accepts(&old), accepts(&new)], [false, true]);
}

#[test]
fn invalid_key_store_does_not_block_a_trust_store_reload_and_vice_versa() {
    let (old, new) = (leaf().issue("old", None), leaf().issue("new", None));
    let server = listener([presenting(&old), trusting(&[&old])]);
    let set = |parts: [Settings; 2]| {
        let overrides = parts.into_iter().flatten().collect();
        server.stores().set_overrides(overrides)
    };
    let connects = |own, trusted| {
        let client = client([presenting(own), trusting(&[trusted])]);
        connect(&client, HOST, &server).is_ok()
    };
    let expired = leaf().expired().issue("expired", None);
    let corrupt = settings([("ssl.keystore.key", "corrupt")]);
    for (key_store, admitted, revoked) in
        [(presenting(&expired), &new, &old), (corrupt, &old, &new)]
    {
        set([key_store, trusting(&[admitted])]);
        assert!(connects(admitted, &old) && !connects(revoked, &old));
        assert!(server.stores().load().unwrap_err().contains("ssl.keystore"));
    }
    let corrupt = settings([("ssl.truststore.certificates", "corrupt")]);
    set([presenting(&new), corrupt]);
    assert!(connects(&old, &new) && !connects(&new, &new));
}

#[test]
fn key_and_trust_stores_keep_reloading_after_a_dynamic_config_sets_an_invalid_path() {
    let nodes = ["a", "b", "c"].map(|name| leaf().issue(name, None));
    // The file serves as both stores, so the listener admits only the node that it presents.
    let write = |file: &NamedTempFile, node| {
        let staged = self::file(
            presenting(node)
                .into_values()
                .collect::<String>()
                .as_bytes(),
        );
        std::fs::rename(staged.path(), file.path()).unwrap();
    };
    let both = |file| [store("keystore", file), store("truststore", file)];
    let (own, stored) = (file(b""), file(b""));
    write(&own, &nodes[0]);
    let server = listener(both(&own));
    let admitted = || {
        let connects = |node| {
            connect(
                &client([presenting(node), trusting(&[node])]),
                HOST,
                &server,
            )
        };
        nodes.iter().position(|node| connects(node).is_ok())
    };
    let misspelt = settings([
        ("ssl.keystore.location", "/misspelt"),
        ("ssl.truststore.location", "/misspelt"),
    ]);
    for (in_use, overrides) in [
        (&own, Settings::new()),
        (&stored, both(&stored).into_iter().flatten().collect()),
    ] {
        write(in_use, &nodes[1]);
        server.stores().set_overrides(overrides);
        assert_eq!(admitted(), Some(1));
        server.stores().set_overrides(misspelt.clone());
        assert_eq!(admitted(), Some(1));
        write(in_use, &nodes[2]);
        assert_eq!(admitted(), Some(2));
    }
}

#[test]
fn inspection_reports_every_fault_and_sends_no_certificate() {
    let (root, private) = (ca().issue("root", None), ca().issue("private", None));
    let client = client([
        presenting(&leaf().issue("admin", Some(&root))),
        trusting(&[&root]),
    ]);
    for case in 0..16 {
        let [is_trusted, is_current, matches_host, is_tls13] = [1, 2, 4, 8].map(|it| case & it > 0);
        let template = if is_current { leaf() } else { leaf().expired() };
        let mut node = template.issue("node", Some(if is_trusted { &root } else { &private }));
        node.chain.truncate(1);
        let version = if is_tls13 { "TLSv1.3" } else { "TLSv1.2" };
        let version = settings([("ssl.enabled.protocols", version)]);
        let server = listener([presenting(&node), trusting(&[&root]), version]);
        let (near, far) = UnixStream::pair().unwrap();
        let mut accepted = SslStream::new(server.session().unwrap(), far).unwrap();
        let server = std::thread::spawn(move || accepted.accept().is_ok());
        let host = if matches_host { HOST } else { "10.0.0.1" };
        let expected = crate::CertificateReport {
            issuer: format!("\"CN={}\"", if is_trusted { "root" } else { "private" }),
            is_trusted,
            is_current,
            matches_host,
            is_self_signed: false,
        };
        assert_eq!(TlsClient::inspect(Some(&client), host, &near), Ok(expected));
        assert!(!server.join().unwrap());
    }
}
