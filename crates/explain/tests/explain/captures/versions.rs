use klamm_explain::text::decoded;
use klamm_explain::{Direction, Severity};
use klamm_protocol::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use klamm_protocol::{ApiKey, ApiVersion, frame};

use super::build::{Connection, frame as smallest, latest, pcap};
use super::{Read, read};

fn one(connection: Connection) -> Read {
    read(&pcap(&connection.close()))
}

/// The response to an ApiVersions request with an unsupported version uses version 0 (KIP-511).
#[test]
fn captured_api_versions_response_with_unsupported_version_error_is_decoded_as_v0() {
    let known = ApiKey::API_VERSIONS.coded_versions().max;
    for version in [known, known + 1, known + 4] {
        let mut request = smallest(latest(ApiKey::API_VERSIONS), Direction::Request, 7).to_vec();
        request[6..8].copy_from_slice(&version.to_be_bytes());
        let v0 = ApiVersion {
            key: ApiKey::API_VERSIONS,
            version: 0,
        };
        let mut response = smallest(v0, Direction::Response, 7).to_vec();
        response[8..10].copy_from_slice(&35i16.to_be_bytes());
        let mut connection = Connection::open(40_000, [1, 2]);
        connection.send(true, &request, 1448);
        connection.send(false, &response, 3);
        connection.exchange(latest(ApiKey::METADATA), 8, 1448);
        let shown = one(connection);
        assert_eq!(
            shown.findings,
            [],
            "ApiVersions v{version}: capture must decode without errors"
        );
        assert_eq!(shown.messages.len(), 4);
        let answer = &shown.messages[1];
        assert_eq!(
            answer.errors,
            [(35, 1)],
            "ApiVersions v{version}: expected one UNSUPPORTED_VERSION error"
        );
        assert_eq!(answer.answers, Some(1));
        let tree = answer.explain(&Default::default()).unwrap();
        assert!(
            tree.is_sound(),
            "unexpected decode errors: {:?}",
            tree.problems
        );
        assert_eq!(tree.problems.len(), 1);
        assert_eq!(tree.problems[0].severity, Severity::Notice);
        assert_eq!(tree.subject.api, Some(v0));
        let text = decoded(&tree, Default::default());
        assert!(
            text.contains("35 (UNSUPPORTED_VERSION)"),
            "output must name the error code: {text}"
        );
    }
}

/// The server supports a newer version than klamm. The rest of its response cannot be decoded, but
/// is not corrupt.
#[test]
fn captured_response_with_an_unknown_api_version_is_not_reported_as_corrupt() {
    let version = ApiKey::API_VERSIONS.coded_versions().max + 1;
    let mut connection = Connection::open(40_000, [1, 2]);
    let mut request = smallest(latest(ApiKey::API_VERSIONS), Direction::Request, 7).to_vec();
    request[6..8].copy_from_slice(&version.to_be_bytes());
    connection.send(true, &request, 1448);
    connection.send(false, b"\0\0\0\x0c\0\0\0\x07\0\0later!", 1448);
    let shown = one(connection);
    assert_eq!(shown.findings, []);
    let tree = shown.messages[1].explain(&Default::default()).unwrap();
    assert_eq!(tree.problems.len(), 1);
    assert_eq!(tree.problems[0].severity, Severity::Stopped);
}

#[test]
fn envelope_request_and_response_payloads_are_decoded() {
    let inner = latest(ApiKey::CREATE_DELEGATION_TOKEN);
    let inside = |direction| smallest(inner, direction, 3).slice(4..);
    let request = EnvelopeRequest {
        request_data: inside(Direction::Request),
        ..Default::default()
    };
    let response = EnvelopeResponse {
        response_data: Some(inside(Direction::Response)),
        ..Default::default()
    };
    let request = frame::encode_request(5, Some(&"me".into()), 0, &request).unwrap();
    let response = frame::encode_response::<EnvelopeRequest>(5, 0, &response).unwrap();
    for step in [1, 7, 1448] {
        let mut connection = Connection::open(40_000, [1, 2]);
        connection.send(true, &request.clone().into_bytes(), step);
        connection.send(false, &response.clone().into_bytes(), step);
        let shown = one(connection);
        assert_eq!(shown.findings, []);
        for message in &shown.messages {
            assert_eq!(
                message.inner,
                Some(inner),
                "TCP segment size {step}: wrong API detected inside the Envelope"
            );
            let tree = message.explain(&Default::default()).unwrap();
            assert!(
                tree.is_sound(),
                "unexpected decode errors: {:?}",
                tree.problems
            );
            let direction = message.direction();
            let text = decoded(&tree, Default::default());
            let kind = match direction {
                Direction::Request => "CreateDelegationTokenRequest",
                Direction::Response => "CreateDelegationTokenResponse",
            };
            assert!(
                text.contains(kind),
                "output must name the message inside the Envelope: {text}"
            );
        }
    }
}

#[test]
fn connection_that_starts_with_a_removed_api_version_is_detected_as_kafka() {
    for (key, version, header_version) in [
        (ApiKey::PRODUCE, 0, 1),
        (ApiKey::PRODUCE, 2, 1),
        (ApiKey::FETCH, 3, 1),
        (ApiKey::LEADER_AND_ISR, 7, 2),
        (ApiKey::UPDATE_METADATA, 5, 1),
    ] {
        for start in [Connection::open, Connection::under_way] {
            let api = ApiVersion { key, version };
            let mut request = *b"\0\0\0\x12kkvv\0\0\0\x07\0\x03old\0body";
            request[4..8].copy_from_slice([key.0, version].map(i16::to_be_bytes).as_flattened());
            let mut connection = start(40_000, [1, 2]);
            connection.send(true, &request, 1448);
            connection.send(false, b"\0\0\0\x09\0\0\0\x07\0body", 1448);
            connection.exchange(latest(ApiKey::METADATA), 8, 1448);
            let capture = one(connection);
            assert_eq!(
                (capture.messages.len(), &capture.findings[..]),
                (4, &[][..]),
                "{api}: capture must decode to 4 messages without errors"
            );
            assert_eq!(capture.messages[1].api, Some(api));
            assert_eq!(capture.messages[1].client_id.as_deref(), Some("old"));
            let tree = capture.messages[0].explain(&Default::default()).unwrap();
            assert_eq!(tree.subject.header_version, Some(header_version));
            assert!(
                tree.problems[0].what.contains("was removed"),
                "{api}: the error must say that the version was removed"
            );
        }
    }
}
