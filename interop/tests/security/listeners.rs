//! klamm's secured listeners.

use klamm_harness::java::unhex;
use klamm_harness::{Wire, prepared};
use klamm_protocol::messages::api_versions::ApiVersionsRequest;
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::{ApiKey, encode};
use serde_json::json;

use crate::fixture::{Fixture, SUITE_DIR, run};
use crate::sasl::{self, ALICE, WITHOUT_TLS, login};
use crate::tls::{self, SSL, TRUST, pem};

pub(crate) fn tls_files_have_the_same_outcome_on_klamm(f: &mut Fixture) {
    f.on_klamm(|f| {
        tls::server_certificates_are_verified(f);
        tls::client_certificate_failures_are_reported(f);
        tls::versions_and_cipher_suites_are_negotiated(f);
        tls::controller_is_reached_over_mutual_tls(f);
        tls::protocol_mismatches_are_reported(f);
    });
}

pub(crate) fn sasl_files_have_the_same_outcome_on_klamm(f: &mut Fixture) {
    f.on_klamm(|f| {
        sasl::passwords(f);
        sasl::delegation_tokens(f);
        sasl::expiring_session_is_renewed_on_its_connection(f);
    });
    let log = f.read("klamm/server.log");
    assert!(
        log.contains("authentication failed") && !log.contains("s3cret"),
        "{log}"
    );
}

pub(crate) fn other_clients_produce_and_consume(f: &mut Fixture) {
    let franz = prepared(&format!("{SUITE_DIR}/../../clients/prepare")).join("franz-secured");
    f.on_klamm(|f| {
        for mechanism in ["", "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let (address, java, librdkafka) = match mechanism {
                "" => (f.address("MTLS"), pem("keystore", "client.pem"), "security.protocol=SSL ssl.certificate.location=chain.crt ssl.key.location=client.key".to_owned()),
                _ => (f.address("SASL"), login(mechanism, ALICE), format!("security.protocol=SASL_SSL sasl.mechanism={mechanism} sasl.username=alice sasl.password=s3cret")),
            };
            java_round_trip(f, "t", &address, &[SSL, TRUST, &java], 0);

            let value = format!("franz-go {mechanism}");
            assert_eq!(run(f.command(&franz).args([&address, mechanism, &value])), value);

            let settings = format!("metadata.broker.list={address} ssl.ca.location=ca.crt {librdkafka}");
            let file = f.write("kcat.conf", &settings.replace(' ', "\n"));
            run(f.klamm("leaders").args(["--command-config", &file]));
            let kcat = |args: &[&str]| {
                run(f.command("timeout")
                    .args(["120", "kcat", "-m120", "-F", &file, "-tt", "-p0"])
                    .args(args))
            };
            let value = format!("librdkafka {mechanism}");
            kcat(&["-P", &f.write("value", &value)]);
            assert_eq!(kcat(&["-C", "-o-1", "-c1", "-f%s"]), value);
        }
        java_round_trip(f, "t", &f.address("SASLTCP"), &[&login("SCRAM-SHA-256", ALICE), WITHOUT_TLS], 1);
    });
}

/// Produces with Apache's client, and consumes the same value.
pub(crate) fn java_round_trip(
    f: &mut Fixture,
    topic: &str,
    address: &str,
    lines: &[&str],
    reauthentications: u32,
) {
    let file = f.write(
        "java.properties",
        &format!("bootstrap.servers={address}\n{}", lines.join("\n")),
    );
    let value = address.repeat(10_000);
    let arguments = json!({ "file": file, "topic": topic, "value": value, "reauthentications": reauthentications });
    assert!(f.java("round_trip", arguments) == value, "{lines:?}");
}

pub(crate) fn unauthenticated_requests_have_the_same_outcome(f: &mut Fixture) {
    let (apache, klamm) = (f.address("SASLTCP"), f.on_klamm(|f| f.address("SASLTCP")));
    compare_unauthenticated(f, &apache, &klamm);
    let (apache, klamm) = (
        f.address("CONTROLLERTCP"),
        f.on_klamm(|f| f.address("CONTROLLERTCP")),
    );
    compare_unauthenticated(f, &apache, &klamm);
}

/// Sends a well-formed request for each API that klamm announces, each on a new connection.
fn compare_unauthenticated(f: &mut Fixture, apache: &str, klamm: &str) {
    let announced = Wire::connect(klamm).call(0, &ApiVersionsRequest::default());
    let mut responding = Vec::new();
    for api in announced.api_keys {
        let key = ApiKey(api.api_key);
        // Later versions of ApiVersions require a software name.
        let version = if key == ApiKey::API_VERSIONS {
            0
        } else {
            api.max_version
        };
        let header = RequestHeader {
            request_api_key: key.0,
            request_api_version: version,
            ..Default::default()
        };
        let header = encode(&header, key.request_header_version(version))
            .expect("the request header should encode");
        let message = format!(
            "{}Request",
            key.name().expect("the API key should be known")
        );
        let body = unhex(&f.java(
            "smallest",
            json!({ "message": message, "version": version }),
        ));
        let len = (header.len() + body.len()) as u32;
        let [expected, error_code] = [apache, klamm].map(|address| {
            let mut wire = Wire::connect(address);
            wire.send(&[&len.to_be_bytes()[..], &header, &body].concat());
            wire.read().map(|response| response.slice(4..6))
        });
        assert_eq!(error_code, expected, "{key}");
        responding.extend(error_code.map(|_| key));
    }
    assert_eq!(responding, [ApiKey::SASL_HANDSHAKE, ApiKey::API_VERSIONS]);
}
