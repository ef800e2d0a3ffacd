use klamm_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use klamm_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
    TopicPartitions,
};
use klamm_protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::{ApiKey, Bytes, EncodeError, Message, Request, SmallString, SmallVec, frame};

/// A request with zero numbers, empty strings and one element in each array.
fn smallest_request() -> ElectLeadersRequest {
    ElectLeadersRequest {
        topic_partitions: Some(vec![TopicPartitions {
            partitions: SmallVec::from([0]),
            ..Default::default()
        }]),
        timeout_ms: 0,
        ..Default::default()
    }
}

fn smallest_response() -> ElectLeadersResponse {
    let partition = PartitionResult {
        error_message: Some("".into()),
        ..Default::default()
    };
    ElectLeadersResponse {
        replica_election_results: vec![ReplicaElectionResult {
            partition_result: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn smallest_elect_leaders_frames_have_the_expected_sizes() {
    let client = Some(SmallString::new());
    let sizes: Vec<(usize, usize)> = (0..=2)
        .map(|version| {
            let request = frame::encode_request(0, client.as_ref(), version, &smallest_request());
            let response =
                frame::encode_response::<ElectLeadersRequest>(0, version, &smallest_response());
            (request.unwrap().len(), response.unwrap().len())
        })
        .collect();
    // Version 1 adds an int8 and an int16 to version 0, and version 2 uses compact lengths.
    assert_eq!(sizes, [(32, 30), (33, 32), (29, 28)]);
}

#[test]
fn smallest_elect_leaders_request_has_the_expected_bytes() {
    let client = Some(SmallString::new());
    let frame = frame::encode_request(0, client.as_ref(), 2, &smallest_request()).unwrap();
    let bytes = frame.into_bytes();
    assert_eq!(
        bytes[..],
        [
            0, 0, 0, 25, // length
            0, 43, 0, 2, 0, 0, 0, 0, 0, 0,
            0, // header: key, version, correlation id, client id, tags
            0, 2, 1, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, // body
        ]
    );
}

#[test]
fn request_and_response_frames_round_trip() {
    for version in 0..=2 {
        let client = Some(SmallString::from_static("klamm"));
        let frame = frame::encode_request(7, client.as_ref(), version, &smallest_request());
        let bytes = frame.unwrap().into_bytes().slice(4..);
        assert_eq!(
            frame::peek_request(&bytes),
            Ok(ElectLeadersRequest::api_version(version)),
        );
        let (header, request) = frame::decode_request::<ElectLeadersRequest>(&bytes).unwrap();
        assert_eq!((header.correlation_id, header.client_id), (7, client));
        assert_eq!((request.value, request.left), (smallest_request(), 0));

        let response =
            frame::encode_response::<ElectLeadersRequest>(-7, version, &smallest_response());
        let bytes = response.unwrap().into_bytes().slice(4..);
        assert_eq!(frame::peek_correlation_id(&bytes), Ok(-7));
        let (header, response) =
            frame::decode_response::<ElectLeadersRequest>(&bytes, version).unwrap();
        assert_eq!(header.correlation_id, -7);
        assert_eq!((response.value, response.left), (smallest_response(), 0));
    }
}

#[test]
fn api_versions_response_always_uses_header_v0() {
    for version in ApiKey::API_VERSIONS.coded_versions().iter() {
        let response = ApiVersionsResponse::default();
        let frame = frame::encode_response::<ApiVersionsRequest>(1, version, &response).unwrap();
        let body = klamm_protocol::encode(&response, version).unwrap();
        assert_eq!(frame.into_bytes()[8..], body[..]);
    }
}

#[test]
fn large_record_buffers_are_encoded_without_copying() {
    let records = Bytes::from(vec![7; 10_000]);
    let partition = PartitionProduceData {
        records: Some(records.clone()),
        ..Default::default()
    };
    let request = ProduceRequest {
        topic_data: vec![TopicProduceData {
            name: "t".into(),
            partition_data: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    let version = 9;
    let segments = frame::encode_request(1, None, version, &request).unwrap();
    assert!(
        segments
            .iter()
            .any(|segment| segment.as_ptr() == records.as_ptr())
    );
    assert_eq!(segments.iter().count(), 3);
    let (_, decoded) =
        frame::decode_request::<ProduceRequest>(&segments.into_bytes().slice(4..)).unwrap();
    assert_eq!(decoded.value, request);
}

#[test]
fn unsupported_message_version_is_an_error() {
    let error = frame::encode_request(1, None, 3, &FetchRequest::default()).unwrap_err();
    assert_eq!(error.to_string(), "FetchRequest has no version 3");
    let frame = Bytes::from_static(&[0, 43, 0, 3, 0, 0, 0, 0, 0xff, 0xff]);
    let error = frame::decode_request::<ElectLeadersRequest>(&frame).unwrap_err();
    assert_eq!(error.to_string(), "ElectLeadersRequest has no version 3");
}

/// Builds a Fetch response with records of these lengths, and two partitions per topic.
fn fetched(lens: &[Option<usize>]) -> FetchResponse {
    let partition = |len: &Option<usize>| PartitionData {
        records: len.map(|len| (0..len).map(|at| at as u8).collect()),
        ..PartitionData::default()
    };
    let topic = |lens: &[Option<usize>]| FetchableTopicResponse {
        partitions: lens.iter().map(partition).collect(),
        ..FetchableTopicResponse::default()
    };
    FetchResponse {
        responses: lens.chunks(2).map(topic).collect(),
        ..FetchResponse::default()
    }
}

#[test]
fn zero_copy_fetch_response_encoding_matches_the_in_memory_encoding() {
    let lens = [Some(0), Some(3), None, Some(1_500), Some(70_000), Some(127)];
    let response = fetched(&lens);
    for version in FetchRequest::VERSIONS.iter() {
        let whole = frame::encode_response::<FetchRequest>(7, version, &response);
        let whole = whole.unwrap().into_bytes();
        let written: Vec<usize> = lens.iter().copied().flatten().collect();
        for chosen in 0..1_u32 << written.len() {
            let is_elsewhere = |place: usize| chosen & 1 << place != 0;
            let elsewhere: Vec<Option<usize>> = (0..)
                .zip(&written)
                .map(|(place, len)| is_elsewhere(place).then_some(*len))
                .collect();
            // Remove the records that are supplied externally.
            let mut rest = response.clone();
            let partitions = rest.responses.iter_mut().flat_map(|it| &mut it.partitions);
            let records = partitions.filter_map(|it| it.records.as_mut());
            for (records, _) in records.zip(&elsewhere).filter(|(_, len)| len.is_some()) {
                records.clear();
            }
            let gapped =
                frame::encode_response_around::<FetchRequest>(7, version, &rest, &elsewhere);
            let gapped = gapped.unwrap();
            assert_eq!(gapped.len(), whole.len());
            let mut filled = Vec::new();
            for (before, len) in gapped.gaps {
                filled.extend_from_slice(&before.into_bytes());
                filled.extend((0..len).map(|at| at as u8));
            }
            filled.extend_from_slice(&gapped.last.into_bytes());
            assert_eq!(
                filled, whole,
                "v{version}: zero-copy encoding differs from in-memory encoding for {elsewhere:?}"
            );
        }
    }
}

#[test]
fn zero_copy_fetch_response_encoding_requires_one_length_per_records_field() {
    let response = fetched(&[Some(0), Some(0), None]);
    for said in [0, 1, 3] {
        let elsewhere = vec![Some(5); said];
        let refused = frame::encode_response_around::<FetchRequest>(7, 12, &response, &elsewhere);
        let fields = 2;
        assert_eq!(refused.err(), Some(EncodeError::Elsewhere { said, fields }));
    }
    // An oversized frame is rejected before any records are read.
    let elsewhere = [Some(1 << 30), Some(1 << 30)];
    let refused = frame::encode_response_around::<FetchRequest>(7, 12, &response, &elsewhere);
    assert!(matches!(refused, Err(EncodeError::TooLong { .. })));
}
