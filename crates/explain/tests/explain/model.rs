use klamm_explain::{
    Direction, Options, Part, Severity, apis, decode, message_schema, smallest_frame,
};
use klamm_protocol::{ApiVersion, Bytes};

use crate::support::{assert_struct, assert_tiles, instances, seed, subjects};

/// Secrets are shown, so that their values can be compared.
fn options() -> Options {
    Options {
        show_secrets: true,
        ..Options::default()
    }
}

#[test]
fn decoded_field_tree_covers_every_byte_of_the_encoded_message() {
    let seed = seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    for subject in subjects() {
        for version in subject.codec.versions.iter() {
            for _ in 0..instances() {
                let (value, bytes) = subject.random(version, &mut rng);
                let place = format!("{} v{version}, KLAMM_SEED={seed}", subject.codec.name);
                // The generated codec must encode the same bytes.
                let again = subject.codec.transcode(&bytes, version).unwrap();
                assert_eq!(again.bytes, bytes, "{place}: re-encoded bytes differ");
                let tree = decode::message(bytes, subject.schema, version, &options());
                assert_tiles(&tree, &place);
                assert_struct(
                    subject.schema,
                    version,
                    &subject.schema.root,
                    &tree.root.children,
                    &value,
                    &place,
                );
                // Only fields with nested encodings may have problems, because they hold random
                // bytes.
                for problem in &tree.problems {
                    let is_opened = [
                        "Records",
                        "RequestData",
                        "RequestPrincipal",
                        "ClassicMemberMetadata",
                    ]
                    .iter()
                    .any(|field| problem.path.contains(field));
                    assert!(is_opened, "{place}: unexpected decode error: {problem}");
                }
            }
        }
    }
}

#[test]
fn minimal_frame_of_every_api_version_round_trips_through_the_generated_codec() {
    let mut count = 0;
    let subjects = subjects();
    for key in apis() {
        for version in key.coded_versions().iter() {
            let api = ApiVersion { key, version };
            for direction in Direction::BOTH {
                let frame = smallest_frame(api, direction).unwrap();
                let place = format!("{api} {}", direction.name());
                let tree = match direction {
                    Direction::Request => decode::request(frame.clone(), &options()),
                    Direction::Response => decode::response(frame.clone(), api, &options()),
                };
                assert_tiles(&tree, &place);
                assert!(
                    tree.problems.is_empty(),
                    "{place}: unexpected decode errors: {:?}",
                    tree.problems
                );
                assert_eq!(
                    tree.subject.api,
                    Some(api),
                    "{place}: wrong API key or version"
                );
                assert_eq!(
                    tree.subject.correlation_id,
                    Some(0),
                    "{place}: wrong correlation id"
                );
                assert_eq!(
                    tree.subject.direction,
                    Some(direction),
                    "{place}: request and response were confused"
                );
                let body = tree
                    .root
                    .children
                    .iter()
                    .find(|node| node.name == "body")
                    .unwrap();
                let body = frame.slice(body.offset..body.end());
                let name = &message_schema(key, direction).unwrap().name;
                let codec = subjects
                    .iter()
                    .find(|s| s.codec.name == name)
                    .unwrap()
                    .codec;
                let again = codec.transcode(&body, version).unwrap();
                assert_eq!(
                    (again.bytes, again.left),
                    (body, 0),
                    "{place}: re-encoded body differs"
                );
                count += 1;
            }
        }
    }
    assert_eq!(count, 618);
}

#[test]
fn response_body_is_decoded_without_a_size_prefix_or_header() {
    let key = klamm_protocol::ApiKey::ELECT_LEADERS;
    let api = ApiVersion { key, version: 2 };
    let frame = smallest_frame(api, Direction::Response).unwrap();
    let tree = decode::body(frame.slice(9..), api, Direction::Response, &options());
    assert_tiles(&tree, "body");
    assert!(
        tree.problems.is_empty(),
        "unexpected decode errors: {:?}",
        tree.problems
    );
    assert_eq!(tree.subject.header_version, None);
    assert_eq!(tree.root.part, Part::Body);
}

#[test]
fn byte_stream_is_split_into_size_prefixed_frames() {
    let key = klamm_protocol::ApiKey::ELECT_LEADERS;
    let frame = smallest_frame(ApiVersion { key, version: 2 }, Direction::Request).unwrap();
    let stream: Bytes = [&frame[..], &frame[..], &frame[..10]].concat().into();
    let frames: Vec<_> = decode::Frames::new(stream).collect();
    let places: Vec<_> = frames.iter().map(|f| (f.offset, f.bytes.len())).collect();
    assert_eq!(places, [(0, 29), (29, 29), (58, 10)]);
    let tree = decode::request(frames[2].bytes.clone(), &options());
    assert_tiles(&tree, "cut");
    assert_eq!(tree.problems[0].severity, Severity::Broken);
    assert_eq!(
        tree.problems[0].what,
        "size prefix declares that 25 bytes follow, but only 6 are present"
    );
    let negative = Bytes::from_static(&[0xff; 7]);
    let frames: Vec<_> = decode::Frames::new(negative.clone()).collect();
    assert_eq!(frames.len(), 1);
    assert_tiles(&decode::request(negative, &options()), "negative size");
}

#[test]
fn json_output_of_random_messages_contains_the_encoded_field_values() {
    let mut rng = fastrand::Rng::with_seed(7);
    for subject in subjects() {
        for version in subject.codec.versions.iter() {
            let (value, bytes) = subject.random(version, &mut rng);
            let tree = decode::message(bytes, subject.schema, version, &options());
            let json: serde_json::Value =
                serde_json::from_str(&klamm_explain::json::decoded(&tree, None).to_string())
                    .unwrap();
            let expected = klamm_schema::value::to_json(subject.schema, version, &value);
            assert_eq!(
                json["values"], expected,
                "{} v{version}: JSON field values differ from the encoded values",
                subject.codec.name
            );
            assert_eq!(json["size"], tree.bytes.len());
        }
    }
}
