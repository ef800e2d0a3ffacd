//! The error responses of [`ClientFault::FailRequests`](super::ClientFault::FailRequests).

use bytes::Bytes;
use klamm_protocol::messages::{end_txn, fetch, metadata, offset_commit, produce};
use klamm_protocol::{ApiKey, ErrorCode, Request};

use crate::broker::apis::call::Call;
use crate::broker::apis::metadata::describe;
use crate::rpc::{ErrorResponse, RequestError, Response, decode, encode};

/// The first Fetch version with sessions and a top-level error.
const FETCH_SESSIONS: i16 = 7;

/// The errors of a Fetch response as a whole. The others concern a partition.
const SESSION_ERRORS: [ErrorCode; 3] = [
    ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    ErrorCode::INVALID_FETCH_SESSION_EPOCH,
];

/// The errors that Apache Kafka returns for each API. A client's reaction to any other says nothing
/// about production.
const ERRORS: [(ApiKey, &[ErrorCode]); 5] = [
    (
        ApiKey::PRODUCE,
        &[
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::CORRUPT_MESSAGE,
            ErrorCode::DUPLICATE_SEQUENCE_NUMBER,
            ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            ErrorCode::INVALID_RECORD,
            ErrorCode::INVALID_REQUIRED_ACKS,
            ErrorCode::INVALID_TIMESTAMP,
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            ErrorCode::INVALID_TXN_STATE,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::LEADER_NOT_AVAILABLE,
            ErrorCode::MESSAGE_TOO_LARGE,
            ErrorCode::NOT_ENOUGH_REPLICAS,
            ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            ErrorCode::RECORD_LIST_TOO_LARGE,
            ErrorCode::REQUEST_TIMED_OUT,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTION_ABORTABLE,
            ErrorCode::UNKNOWN_PRODUCER_ID,
            ErrorCode::UNKNOWN_SERVER_ERROR,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT,
        ],
    ),
    (
        ApiKey::FETCH,
        &[
            ErrorCode::CORRUPT_MESSAGE,
            ErrorCode::FENCED_LEADER_EPOCH,
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
            ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
            ErrorCode::INCONSISTENT_TOPIC_ID,
            ErrorCode::INVALID_FETCH_SESSION_EPOCH,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::OFFSET_NOT_AVAILABLE,
            ErrorCode::OFFSET_OUT_OF_RANGE,
            ErrorCode::REPLICA_NOT_AVAILABLE,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::UNKNOWN_LEADER_EPOCH,
            ErrorCode::UNKNOWN_SERVER_ERROR,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
        ],
    ),
    (
        ApiKey::METADATA,
        &[
            ErrorCode::INVALID_REPLICATION_FACTOR,
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            ErrorCode::LEADER_NOT_AVAILABLE,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::UNKNOWN_SERVER_ERROR,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ],
    ),
    (
        ApiKey::OFFSET_COMMIT,
        &[
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::FENCED_INSTANCE_ID,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::GROUP_ID_NOT_FOUND,
            ErrorCode::ILLEGAL_GENERATION,
            ErrorCode::INVALID_COMMIT_OFFSET_SIZE,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::OFFSET_METADATA_TOO_LARGE,
            ErrorCode::REBALANCE_IN_PROGRESS,
            ErrorCode::REQUEST_TIMED_OUT,
            ErrorCode::STALE_MEMBER_EPOCH,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::UNKNOWN_MEMBER_ID,
            ErrorCode::UNKNOWN_SERVER_ERROR,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ],
    ),
    (
        ApiKey::END_TXN,
        &[
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            ErrorCode::INVALID_TXN_STATE,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::PRODUCER_FENCED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTION_ABORTABLE,
            ErrorCode::UNKNOWN_PRODUCER_ID,
            ErrorCode::UNKNOWN_SERVER_ERROR,
        ],
    ),
];

/// How a request fails.
pub(super) enum Failure {
    /// The response with the error. A producer with `acks=0` gets none: its connection closes.
    Hit(Option<Response>),
    /// An incremental Fetch request omits partitions. This response makes the client list them all
    /// in its next request.
    SessionReset(Response),
    /// The response has no place for the error.
    Inapplicable,
}

pub(super) fn validate(api: ApiKey, error: ErrorCode) -> Result<(), String> {
    let Some((_, errors)) = ERRORS.iter().find(|(key, _)| *key == api) else {
        let names = Vec::from_iter(ERRORS.iter().filter_map(|(key, _)| key.name())).join(", ");
        return Err(format!(
            "requests for {api} cannot be failed; use one of {names}"
        ));
    };
    if errors.contains(&error) {
        return Ok(());
    }
    let names = Vec::from_iter(errors.iter().filter_map(|error| error.name())).join(", ");
    Err(format!(
        "a response to {api} cannot carry {error}; use one of {names}"
    ))
}

/// Builds the failure of a request, without any effect on the broker.
pub(super) fn build(
    call: &Call,
    api: ApiKey,
    frame: &Bytes,
    error: ErrorCode,
) -> Result<Failure, RequestError> {
    match api {
        ApiKey::PRODUCE => fail_produce(frame, error),
        ApiKey::FETCH => fail_fetch(frame, call.version, error),
        ApiKey::METADATA => fail_metadata(call, frame, error),
        ApiKey::OFFSET_COMMIT => fail_offset_commit(frame, error),
        ApiKey::END_TXN => fail(frame, |_: end_txn::EndTxnRequest| {
            Some(end_txn::EndTxnResponse {
                error_code: error.0,
                ..Default::default()
            })
        }),
        _ => Ok(Failure::Inapplicable),
    }
}

fn fail<R: Request>(
    frame: &Bytes,
    respond: impl FnOnce(R) -> Option<R::Response>,
) -> Result<Failure, RequestError> {
    let (header, request) = decode::<R>(frame)?;
    Ok(match respond(request) {
        Some(response) => Failure::Hit(Some(encode::<R>(&header, &response)?.into())),
        None => Failure::Inapplicable,
    })
}

fn fail_produce(frame: &Bytes, error: ErrorCode) -> Result<Failure, RequestError> {
    use produce::*;

    let (header, request) = decode::<ProduceRequest>(frame)?;
    let partition = |partition: &PartitionProduceData| PartitionProduceResponse {
        index: partition.index,
        error_code: error.0,
        base_offset: -1,
        ..Default::default()
    };
    let topic = |topic: &TopicProduceData| TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: topic.partition_data.iter().map(partition).collect(),
        ..Default::default()
    };
    let response = ProduceResponse {
        responses: request.topic_data.iter().map(topic).collect(),
        ..Default::default()
    };
    let response = encode::<ProduceRequest>(&header, &response)?.into();
    Ok(Failure::Hit((request.acks != 0).then_some(response)))
}

fn fail_fetch(frame: &Bytes, version: i16, error: ErrorCode) -> Result<Failure, RequestError> {
    use fetch::*;

    let (header, request) = decode::<FetchRequest>(frame)?;
    let encoded = |response| encode::<FetchRequest>(&header, &response).map(Response::from);
    let session_error = |error: ErrorCode| FetchResponse {
        error_code: error.0,
        ..Default::default()
    };
    if SESSION_ERRORS.contains(&error) {
        return Ok(match version >= FETCH_SESSIONS {
            true => Failure::Hit(Some(encoded(session_error(error))?)),
            false => Failure::Inapplicable,
        });
    }
    if request.session_epoch > 0 {
        let reset = session_error(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        return encoded(reset).map(Failure::SessionReset);
    }
    if request.topics.is_empty() {
        return Ok(Failure::Inapplicable);
    }
    // Old versions have the error in each partition, where it is wanted here in all versions.
    let mut response = request.error_response(0, error, None);
    response.error_code = ErrorCode::NONE.0;
    for (topic, requested) in response.responses.iter_mut().zip(&request.topics) {
        topic.topic_id = requested.topic_id;
    }
    Ok(Failure::Hit(Some(encoded(response)?)))
}

fn fail_metadata(call: &Call, frame: &Bytes, error: ErrorCode) -> Result<Failure, RequestError> {
    fail(frame, |request: metadata::MetadataRequest| {
        let mut response = describe(&request, call, false);
        for topic in &mut response.topics {
            topic.error_code = error.0;
            topic.partitions.clear();
        }
        (!response.topics.is_empty()).then_some(response)
    })
}

fn fail_offset_commit(frame: &Bytes, error: ErrorCode) -> Result<Failure, RequestError> {
    use offset_commit::*;

    let partition = |partition: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: error.0,
        ..Default::default()
    };
    let topic = |topic: &OffsetCommitRequestTopic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(partition).collect(),
        ..Default::default()
    };
    fail(frame, |request: OffsetCommitRequest| {
        Some(OffsetCommitResponse {
            topics: request.topics.iter().map(topic).collect(),
            ..Default::default()
        })
    })
}
