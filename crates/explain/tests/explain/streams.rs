use klamm_explain::decode::{self, Stream};
use klamm_explain::text::decoded;
use klamm_explain::{Direction, Options, html, json, smallest_frame};
use klamm_protocol::{ApiKey, ApiVersion, Bytes};

const HANDSHAKE: ApiVersion = ApiVersion {
    key: ApiKey::SASL_HANDSHAKE,
    version: 0,
};
const METADATA: ApiVersion = ApiVersion {
    key: ApiKey::METADATA,
    version: 12,
};

fn token(content: &[u8]) -> Bytes {
    let size = content.len() as u32;
    [&size.to_be_bytes(), content].concat().into()
}

fn titles(stream: Stream) -> Vec<String> {
    stream
        .map(|(_, tree)| {
            assert!(
                tree.is_sound(),
                "unexpected decode errors: {:?}",
                tree.problems
            );
            let text = decoded(&tree, Default::default());
            text.lines().next().unwrap_or_default().to_owned()
        })
        .collect()
}

/// As in captures, the frames between SaslHandshake v0 and the next request are raw SASL tokens
/// (KIP-43), and are redacted.
#[test]
fn frames_after_a_v0_sasl_handshake_request_are_redacted_as_sasl_tokens() {
    let secret = b"\0me\0hunter2";
    let request = |api| smallest_frame(api, Direction::Request).unwrap();
    let frames = [
        request(METADATA),
        request(HANDSHAKE),
        token(secret),
        token(b""),
        token(b"\x60"),
        request(METADATA),
    ];
    let bytes = Bytes::from(frames.concat());
    let titles = titles(Stream::new(bytes.clone(), None, &Options::default()));
    assert!(
        titles[1].starts_with("SaslHandshakeRequest v0"),
        "expected a SaslHandshake request: {titles:?}"
    );
    assert!(
        titles[2].starts_with("request: 15 bytes"),
        "expected a raw SASL token: {titles:?}"
    );
    assert!(
        titles[5].starts_with("MetadataRequest v12"),
        "expected a Metadata request after the SASL tokens: {titles:?}"
    );
    let mut shown = html::decoded(bytes.clone(), &html::Ask::default()).html;
    for (place, tree) in Stream::new(bytes, None, &Options::default()) {
        shown += &decoded(&tree, Default::default());
        shown += &json::decoded(&tree, Some(place)).to_string();
    }
    assert!(
        !shown.contains("hunter2"),
        "password leaked as text: {shown}"
    );
    assert!(
        !shown.contains("68756e74"),
        "password leaked as hex: {shown}"
    );
    // Without a handshake, the same frame is an invalid request.
    let tree = decode::request(token(secret), &Options::default());
    assert!(!tree.is_sound());
}

#[test]
fn sasl_token_without_its_handshake_is_redacted() {
    let tokens: [&[u8]; 7] = [
        b"\0admin\0correct-horse",
        b"\0a\0correct-horse",
        b"admin\0admin\0correct-horse",
        b"n,,\x01auth=Bearer correct-horse\x01\x01",
        b"n,,n=admin,r=nonce",
        b"c=biws,r=nonce,p=correct-horse",
        b"\x60\x82\x02\x10\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02correct-horse",
    ];
    for content in tokens {
        for input in [token(content), Bytes::from_static(content)] {
            let decode = |show_secrets| {
                let options = Options {
                    show_secrets,
                    ..Options::default()
                };
                Stream::new(input.clone(), None, &options).next().unwrap().1
            };

            let tree = decode(false);
            assert_eq!(tree.hidden(), vec![4..4 + content.len(); 1], "{input:?}");
            assert_eq!(tree.subject.api, None);
            assert_eq!(tree.subject.correlation_id, None);
            assert!(tree.problems[0].what.contains("SASL token"), "{input:?}");
            assert!(decode(true).hidden().is_empty());
        }
    }
}

#[test]
fn frames_after_a_v0_sasl_handshake_response_are_decoded_as_sasl_tokens() {
    let frames = [
        smallest_frame(HANDSHAKE, Direction::Response).unwrap(),
        token(b"r=nonce,s=salt,i=4096"),
        token(b""),
    ];
    let stream = Stream::new(frames.concat().into(), Some(HANDSHAKE), &Options::default());
    let titles = titles(stream);
    assert!(
        titles[0].starts_with("SaslHandshakeResponse v0"),
        "expected a SaslHandshake response: {titles:?}"
    );
    assert!(
        titles[1].starts_with("response: 25 bytes"),
        "expected a raw SASL token: {titles:?}"
    );
}

/// A server responds to an unsupported ApiVersions version in version 0 (KIP-511), whether or not
/// klamm supports the requested version.
#[test]
fn api_versions_response_with_unsupported_version_error_is_decoded_as_v0() {
    let v0 = ApiVersion {
        key: ApiKey::API_VERSIONS,
        version: 0,
    };
    let mut answer = smallest_frame(v0, Direction::Response).unwrap().to_vec();
    answer[8..10].copy_from_slice(&35i16.to_be_bytes());
    let answer = Bytes::from(answer);
    for version in 1..20 {
        let api = ApiVersion { version, ..v0 };
        let options = Options::default();
        for tree in [
            decode::response(answer.clone(), api, &options),
            decode::body(answer.slice(8..), api, Direction::Response, &options),
        ] {
            assert!(
                tree.is_sound(),
                "ApiVersions v{version}: unexpected decode errors: {:?}",
                tree.problems
            );
            assert_eq!(
                tree.problems.len(),
                1,
                "ApiVersions v{version}: expected exactly one notice"
            );
            assert_eq!(
                tree.subject.api,
                Some(v0),
                "ApiVersions v{version}: response must be decoded as v0"
            );
        }
    }
}

#[test]
fn files_in_other_formats_are_not_taken_for_frames() {
    for magic in [
        &b"GMBU\0\x02\x01\0"[..],
        b"\x28\xb5\x2f\xfd",
        b"\x04\x22\x4d\x18\x64\x40\xa7",
        b"\xfd7zXZ\0",
        b"PK\x03\x04",
        b"snoop\0\0\0",
        b"\0\0\0\x18ftypmp42",
        b"",
    ] {
        let file = Bytes::from([magic, &[0; 100]].concat());
        assert!(!decode::may_be_frames(&file), "{magic:?}");
    }

    let request = smallest_frame(METADATA, Direction::Request).unwrap();
    let mut response = smallest_frame(METADATA, Direction::Response)
        .unwrap()
        .to_vec();
    response[4] = 0x7f;
    let truncated = (1..=request.len()).map(|len| request.slice(..len));
    for frames in truncated.chain([request.slice(4..), response.into(), token(b"\0me\0secret")]) {
        assert!(decode::may_be_frames(&frames), "{frames:?}");
    }
}
