//! Errors that Apache Kafka returns without any effect, and the requests that can get them.
//!
//! A client's reaction to any other error says nothing about production. The lists therefore omit:
//!
//! - the errors that follow an append, such as `NOT_ENOUGH_REPLICAS_AFTER_APPEND`;
//! - those that clients know but Kafka 4 does not return, such as `DUPLICATE_SEQUENCE_NUMBER`,
//!   which a client would report as success;
//! - those that only an invalid request gets, such as `INVALID_REQUIRED_ACKS`.
//!
//! Each `for_*` function returns the error in the form that Kafka gives it for a request, or `None`
//! if Kafka never fails such a request that way. The state that an error implies is not created: a
//! transaction stays open after `PRODUCER_FENCED`.

use klamm_group::Request as GroupRequest;
use klamm_protocol::messages::fetch::FetchRequest;
use klamm_protocol::messages::init_producer_id::InitProducerIdRequest;
use klamm_protocol::messages::list_offsets::ListOffsetsRequest;
use klamm_protocol::messages::metadata::MetadataRequest;
use klamm_protocol::messages::offset_commit::OffsetCommitRequest;
use klamm_protocol::messages::produce::ProduceRequest;
use klamm_protocol::records::{BatchHeader, NO_PRODUCER_ID};
use klamm_protocol::{ApiKey, ErrorCode};

use crate::broker::apis::find_coordinator::{GROUP, TRANSACTION};
use crate::broker::apis::groups::Membership;

/// The errors of a Fetch response as a whole. The others concern a partition.
pub(super) const SESSION_ERRORS: [ErrorCode; 2] = [
    ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode::INVALID_FETCH_SESSION_EPOCH,
];

/// The errors of a Produce request whose records are in the leader's log.
const AFTER_APPEND: [ErrorCode; 2] = [
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode::REQUEST_TIMED_OUT,
];

/// The errors of SyncGroup and Heartbeat, which never get `COORDINATOR_LOAD_IN_PROGRESS`.
const CLASSIC_MEMBER_ERRORS: &[ErrorCode] = &[
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::FENCED_INSTANCE_ID,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::UNKNOWN_MEMBER_ID,
];

const ERRORS: [(ApiKey, &[ErrorCode]); 14] = [
    (
        ApiKey::PRODUCE,
        &[
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::CORRUPT_MESSAGE,
            ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            ErrorCode::INVALID_RECORD,
            ErrorCode::INVALID_TIMESTAMP,
            ErrorCode::INVALID_TXN_STATE,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::MESSAGE_TOO_LARGE,
            ErrorCode::NOT_ENOUGH_REPLICAS,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            ErrorCode::RECORD_LIST_TOO_LARGE,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTION_ABORTABLE,
            ErrorCode::UNKNOWN_SERVER_ERROR,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ],
    ),
    (
        ApiKey::FETCH,
        &[
            ErrorCode::CORRUPT_MESSAGE,
            ErrorCode::FENCED_LEADER_EPOCH,
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
            ErrorCode::INCONSISTENT_TOPIC_ID,
            ErrorCode::INVALID_FETCH_SESSION_EPOCH,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::OFFSET_OUT_OF_RANGE,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::UNKNOWN_LEADER_EPOCH,
            ErrorCode::UNKNOWN_SERVER_ERROR,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ],
    ),
    (
        ApiKey::METADATA,
        &[
            ErrorCode::LEADER_NOT_AVAILABLE,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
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
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::OFFSET_METADATA_TOO_LARGE,
            ErrorCode::REBALANCE_IN_PROGRESS,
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
            ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            ErrorCode::INVALID_TXN_STATE,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::PRODUCER_FENCED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ErrorCode::UNKNOWN_SERVER_ERROR,
        ],
    ),
    (
        ApiKey::LIST_OFFSETS,
        &[
            ErrorCode::FENCED_LEADER_EPOCH,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::OFFSET_NOT_AVAILABLE,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::UNKNOWN_LEADER_EPOCH,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ],
    ),
    (
        ApiKey::FIND_COORDINATOR,
        &[
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ],
    ),
    (
        ApiKey::JOIN_GROUP,
        &[
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::FENCED_INSTANCE_ID,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::UNKNOWN_MEMBER_ID,
        ],
    ),
    (ApiKey::SYNC_GROUP, CLASSIC_MEMBER_ERRORS),
    (ApiKey::HEARTBEAT, CLASSIC_MEMBER_ERRORS),
    (
        ApiKey::CONSUMER_GROUP_HEARTBEAT,
        &[
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::FENCED_MEMBER_EPOCH,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::UNKNOWN_MEMBER_ID,
        ],
    ),
    (
        ApiKey::OFFSET_FETCH,
        &[
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::NOT_COORDINATOR,
        ],
    ),
    (
        ApiKey::INIT_PRODUCER_ID,
        &[
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ErrorCode::CONCURRENT_TRANSACTIONS,
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::PRODUCER_FENCED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ],
    ),
    (
        ApiKey::TXN_OFFSET_COMMIT,
        &[
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::ILLEGAL_GENERATION,
            ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ErrorCode::UNKNOWN_MEMBER_ID,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ],
    ),
];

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
    if api == ApiKey::PRODUCE && AFTER_APPEND.contains(&error) {
        return Err(format!(
            "Apache Kafka returns {error} only after it has appended the records, but a failed \
             request has no effect; drop the response instead, or stall a follower's disk"
        ));
    }
    let names = Vec::from_iter(errors.iter().filter_map(|error| error.name())).join(", ");
    Err(format!(
        "klamm does not fail requests for {api} with {error}; use one of {names}"
    ))
}

/// Whether Apache Kafka returns the error for all partitions of a request, or for none.
pub(super) fn fails_whole_request(api: ApiKey, error: ErrorCode) -> bool {
    match api {
        ApiKey::PRODUCE => error == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ApiKey::OFFSET_COMMIT | ApiKey::TXN_OFFSET_COMMIT => !matches!(
            error,
            ErrorCode::OFFSET_METADATA_TOO_LARGE
                | ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        ),
        _ => false,
    }
}

pub(super) fn for_produce(
    request: &ProduceRequest,
    version: i16,
    error: ErrorCode,
) -> Option<ErrorCode> {
    let all_batches = |holds: fn(BatchHeader) -> bool| {
        let topics = request.topic_data.iter();
        topics.flat_map(|it| &it.partition_data).all(|partition| {
            let header = partition.records.as_ref().and_then(|it| it.first_chunk());
            header.map(BatchHeader::from_bytes).is_some_and(holds)
        })
    };
    let is_idempotent = all_batches(|batch| batch.producer_id != NO_PRODUCER_ID);
    let is_transactional = all_batches(|batch| batch.attributes.is_transactional());
    let is_possible = match error {
        ErrorCode::NOT_ENOUGH_REPLICAS => request.acks == -1,
        ErrorCode::INVALID_PRODUCER_EPOCH | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
            is_idempotent
        }
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::INVALID_PRODUCER_ID_MAPPING
        | ErrorCode::INVALID_TXN_STATE
        | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => is_transactional,
        // From version 12, the broker adds a missing partition to the transaction (KIP-890).
        ErrorCode::TRANSACTION_ABORTABLE => is_transactional && version < 12,
        ErrorCode::UNKNOWN_TOPIC_ID => version >= 13,
        _ => true,
    };
    is_possible.then_some(match error {
        ErrorCode::CONCURRENT_TRANSACTIONS if version < 12 => ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::TRANSACTION_ABORTABLE if version < 11 => ErrorCode::INVALID_TXN_STATE,
        error => error,
    })
}

pub(super) fn for_fetch(
    request: &FetchRequest,
    version: i16,
    error: ErrorCode,
) -> Option<ErrorCode> {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let is_possible = match error {
        _ if SESSION_ERRORS.contains(&error) => request.session_epoch > 0,
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::UNKNOWN_LEADER_EPOCH => {
            version >= 9 && partitions.all(|partition| partition.current_leader_epoch >= 0)
        }
        ErrorCode::INCONSISTENT_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_ID => version >= 13,
        _ => true,
    };
    is_possible.then_some(match error {
        ErrorCode::KAFKA_STORAGE_ERROR if version < 6 => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        error => error,
    })
}

pub(super) fn for_metadata(request: &MetadataRequest, error: ErrorCode) -> Option<ErrorCode> {
    let topics = request.topics.as_deref().unwrap_or_default();
    let with_ids = topics.iter().filter(|it| !it.topic_id.is_zero()).count();
    let is_possible = match error {
        ErrorCode::LEADER_NOT_AVAILABLE => true,
        // A response about all topics omits those that are unknown or not authorized.
        _ if topics.is_empty() => false,
        ErrorCode::UNKNOWN_TOPIC_ID => with_ids == topics.len(),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => with_ids == 0,
        _ => true,
    };
    is_possible.then_some(error)
}

pub(super) fn for_offset_commit(
    request: &OffsetCommitRequest,
    version: i16,
    membership: Option<Membership>,
    error: ErrorCode,
) -> Option<ErrorCode> {
    // A consumer that assigns its own partitions has no generation.
    let has_generation = request.generation_id_or_member_epoch >= 0;
    let is = |wanted| has_generation && membership == Some(wanted);
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let is_possible = match error {
        ErrorCode::FENCED_INSTANCE_ID => {
            request.group_instance_id.is_some() && is(Membership::ClassicGroup)
        }
        ErrorCode::GROUP_ID_NOT_FOUND => has_generation,
        ErrorCode::ILLEGAL_GENERATION => {
            is(Membership::ClassicGroup) || is(Membership::ClassicMember)
        }
        ErrorCode::OFFSET_METADATA_TOO_LARGE => {
            partitions.all(|it| !it.committed_metadata.as_deref().unwrap_or("").is_empty())
        }
        ErrorCode::REBALANCE_IN_PROGRESS => is(Membership::ClassicGroup),
        ErrorCode::STALE_MEMBER_EPOCH => version >= 9 && is(Membership::ConsumerMember),
        ErrorCode::UNKNOWN_TOPIC_ID => version >= 10,
        _ => true,
    };
    is_possible.then_some(match error {
        ErrorCode::GROUP_ID_NOT_FOUND if version < 9 => ErrorCode::ILLEGAL_GENERATION,
        error => error,
    })
}

pub(super) fn for_end_txn(version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if version < 2 => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    }
}

pub(super) fn for_list_offsets(
    request: &ListOffsetsRequest,
    version: i16,
    error: ErrorCode,
) -> Option<ErrorCode> {
    const EARLIEST_TIMESTAMP: i64 = -2;

    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let is_possible = match error {
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::UNKNOWN_LEADER_EPOCH => {
            partitions.all(|it| it.current_leader_epoch >= 0)
        }
        // The log start offset does not depend on a new leader's high watermark (KIP-207).
        ErrorCode::OFFSET_NOT_AVAILABLE => partitions.all(|it| it.timestamp != EARLIEST_TIMESTAMP),
        _ => true,
    };
    is_possible.then_some(match error {
        ErrorCode::OFFSET_NOT_AVAILABLE if version < 5 => ErrorCode::LEADER_NOT_AVAILABLE,
        error => error,
    })
}

pub(super) fn for_find_coordinator(key_type: i8, error: ErrorCode) -> Option<ErrorCode> {
    let is_possible = match error {
        ErrorCode::GROUP_AUTHORIZATION_FAILED => key_type == GROUP,
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => key_type == TRANSACTION,
        _ => true,
    };
    is_possible.then_some(error)
}

pub(super) fn for_group_request(
    request: &GroupRequest,
    version: i16,
    error: ErrorCode,
) -> Option<ErrorCode> {
    let (is_member, instance_id) = match request {
        GroupRequest::JoinGroup(it) => (!it.member_id.is_empty(), &it.group_instance_id),
        GroupRequest::SyncGroup(it) => (true, &it.group_instance_id),
        GroupRequest::Heartbeat(it) => (true, &it.group_instance_id),
        GroupRequest::ConsumerGroupHeartbeat(it) => (it.member_epoch > 0, &it.instance_id),
        GroupRequest::TxnOffsetCommit(it) => (!it.member_id.is_empty(), &it.group_instance_id),
        _ => return None,
    };
    let is_possible = match error {
        ErrorCode::FENCED_INSTANCE_ID => is_member && instance_id.is_some(),
        ErrorCode::FENCED_MEMBER_EPOCH
        | ErrorCode::ILLEGAL_GENERATION
        | ErrorCode::UNKNOWN_MEMBER_ID => is_member,
        _ => true,
    };
    is_possible.then_some(match (error, request) {
        (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, GroupRequest::TxnOffsetCommit(_))
            if version < 2 =>
        {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        _ => error,
    })
}

pub(super) fn for_init_producer_id(
    request: &InitProducerIdRequest,
    version: i16,
    error: ErrorCode,
) -> Option<ErrorCode> {
    let is_transactional = request.transactional_id.is_some();
    let is_possible = match error {
        // An idempotent producer gets this while the broker waits for a block of producer ids.
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => true,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => !is_transactional,
        ErrorCode::PRODUCER_FENCED => is_transactional && request.producer_id != NO_PRODUCER_ID,
        _ => is_transactional,
    };
    is_possible.then_some(match error {
        ErrorCode::PRODUCER_FENCED if version < 4 => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    })
}
