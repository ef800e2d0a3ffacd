//! The error responses of [`ClientFault::FailRequests`](super::ClientFault::FailRequests).

use bytes::Bytes;
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::messages::{end_txn, fetch, metadata, offset_commit, produce};
use klamm_protocol::{ApiKey, ErrorCode, Request};

use super::errors::{self, SESSION_ERRORS};
use crate::broker::apis::call::Call;
use crate::broker::apis::groups::membership;
use crate::broker::apis::metadata::describe;
use crate::rpc::{ErrorResponse, RequestError, Response, decode, encode};

/// How a request fails.
pub(super) enum Failure {
    /// The response with the error. A producer with `acks=0` gets none: its connection closes.
    Hit(Option<Response>),
    /// An incremental Fetch request omits partitions. This response makes the client list them all
    /// in its next request.
    SessionReset(Response),
    /// Apache Kafka would not fail this request with the error.
    Inapplicable,
}

/// Whether a request gets a response. A Produce request with `acks=0` does not.
pub(super) fn has_response(api: ApiKey, frame: &Bytes) -> bool {
    api != ApiKey::PRODUCE
        || decode::<produce::ProduceRequest>(frame).is_ok_and(|(_, request)| request.acks != 0)
}

/// Builds the failure of a request, without any effect on the broker.
pub(super) async fn build(
    call: &Call,
    api: ApiKey,
    frame: &Bytes,
    error: ErrorCode,
) -> Result<Failure, RequestError> {
    match api {
        ApiKey::PRODUCE => fail_produce(frame, call.version, error),
        ApiKey::FETCH => fail_fetch(frame, call.version, error),
        ApiKey::METADATA => fail_metadata(call, frame, error),
        ApiKey::OFFSET_COMMIT => fail_offset_commit(call, frame, error).await,
        ApiKey::END_TXN => fail_end_txn(frame, call.version, error),
        _ => Ok(Failure::Inapplicable),
    }
}

fn hit<R: Request>(
    header: &RequestHeader,
    response: &R::Response,
) -> Result<Failure, RequestError> {
    Ok(Failure::Hit(Some(encode::<R>(header, response)?.into())))
}

fn fail_produce(frame: &Bytes, version: i16, error: ErrorCode) -> Result<Failure, RequestError> {
    use produce::*;

    let (header, request) = decode::<ProduceRequest>(frame)?;
    let Some(error) = errors::for_produce(&request, version, error) else {
        return Ok(Failure::Inapplicable);
    };
    if request.acks == 0 {
        return Ok(Failure::Hit(None));
    }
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
    hit::<ProduceRequest>(&header, &response)
}

fn fail_fetch(frame: &Bytes, version: i16, error: ErrorCode) -> Result<Failure, RequestError> {
    use fetch::*;

    let (header, request) = decode::<FetchRequest>(frame)?;
    let Some(error) = errors::for_fetch(&request, version, error) else {
        return Ok(Failure::Inapplicable);
    };
    let session_error = |error: ErrorCode| FetchResponse {
        error_code: error.0,
        ..Default::default()
    };
    if SESSION_ERRORS.contains(&error) {
        return hit::<FetchRequest>(&header, &session_error(error));
    }
    if request.session_epoch > 0 {
        let reset = session_error(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        let reset = encode::<FetchRequest>(&header, &reset)?;
        return Ok(Failure::SessionReset(reset.into()));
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
    hit::<FetchRequest>(&header, &response)
}

fn fail_metadata(call: &Call, frame: &Bytes, error: ErrorCode) -> Result<Failure, RequestError> {
    use metadata::*;

    let (header, request) = decode::<MetadataRequest>(frame)?;
    let Some(error) = errors::for_metadata(&request, error) else {
        return Ok(Failure::Inapplicable);
    };
    let mut response = describe(&request, call, false);
    if error == ErrorCode::LEADER_NOT_AVAILABLE {
        // This error concerns a partition, and the others a topic.
        if response.topics.iter().all(|it| it.partitions.is_empty()) {
            return Ok(Failure::Inapplicable);
        }
        for partition in response.topics.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.error_code = error.0;
            partition.leader_id = -1;
        }
    } else {
        // A failed topic reveals only the name or the id by which it was requested.
        let topic = |topic: &MetadataRequestTopic| MetadataResponseTopic {
            error_code: error.0,
            name: topic.name.clone().filter(|_| topic.topic_id.is_zero()),
            topic_id: topic.topic_id,
            ..Default::default()
        };
        response.topics = request.topics.iter().flatten().map(topic).collect();
    }
    hit::<MetadataRequest>(&header, &response)
}

async fn fail_offset_commit(
    call: &Call,
    frame: &Bytes,
    error: ErrorCode,
) -> Result<Failure, RequestError> {
    use offset_commit::*;

    let (header, request) = decode::<OffsetCommitRequest>(frame)?;
    let membership = membership(call, &request.group_id, &request.member_id).await;
    let Some(error) = errors::for_offset_commit(&request, call.version, membership, error) else {
        return Ok(Failure::Inapplicable);
    };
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
    let response = OffsetCommitResponse {
        topics: request.topics.iter().map(topic).collect(),
        ..Default::default()
    };
    hit::<OffsetCommitRequest>(&header, &response)
}

fn fail_end_txn(frame: &Bytes, version: i16, error: ErrorCode) -> Result<Failure, RequestError> {
    use end_txn::*;

    let (header, _) = decode::<EndTxnRequest>(frame)?;
    let response = EndTxnResponse {
        error_code: errors::for_end_txn(version, error).0,
        ..Default::default()
    };
    hit::<EndTxnRequest>(&header, &response)
}
