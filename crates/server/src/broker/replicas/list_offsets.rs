//! Offset lookups: ListOffsets and OffsetForLeaderEpoch.
//!
//! ListOffsets with replica id -2 reads any replica, even if the partition has no leader.

use std::collections::HashMap;

use klamm_log::{LogError, Timestamped};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use klamm_protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};
use klamm_replica::{Isolation, ReplicaError};

use super::fetch::isolation;
use super::hosted::{State, split_disk_error};
use super::{Replicas, Shared};

/// The special ListOffsets timestamp that requests the latest offset.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The replica id of a consumer, which sees only the offsets that its isolation level allows.
const CONSUMER: i32 = -1;
/// The replica id with which a tool reads the offsets of any replica, even a leaderless one.
const DEBUGGING: i32 = -2;

/// The first ListOffsets version that can return OFFSET_NOT_AVAILABLE.
const WITH_NOT_AVAILABLE: i16 = 5;
/// The first ListOffsets version with leader epoch fields.
const WITH_EPOCHS: i16 = 4;

impl Replicas {
    /// Handles ListOffsets.
    pub(crate) async fn list_offsets(
        &self,
        request: ListOffsetsRequest,
        version: i16,
    ) -> ListOffsetsResponse {
        self.blocking(move |shared| shared.list_offsets(&request, version))
            .await
    }

    /// Handles OffsetForLeaderEpoch.
    pub(crate) async fn offset_for_leader_epoch(
        &self,
        request: OffsetForLeaderEpochRequest,
    ) -> OffsetForLeaderEpochResponse {
        self.blocking(move |shared| shared.ends_of_epochs(&request))
            .await
    }
}

/// A lookup result: timestamp, offset and leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OffsetResult {
    timestamp: i64,
    offset: Offset,
    epoch: Option<LeaderEpoch>,
}

impl OffsetResult {
    const NONE: Self = Self {
        timestamp: -1,
        offset: Offset(-1),
        epoch: None,
    };
}

impl Shared {
    fn list_offsets(&self, request: &ListOffsetsRequest, version: i16) -> ListOffsetsResponse {
        let context = self.context();
        let isolation =
            (request.replica_id == CONSUMER).then(|| isolation(request.isolation_level));
        let mut entries: HashMap<(&str, i32), usize> = HashMap::new();
        for topic in &request.topics {
            for asked in &topic.partitions {
                *entries
                    .entry((&topic.name, asked.partition_index))
                    .or_default() += 1;
            }
        }
        let look_up = |topic: &str, asked: &ListOffsetsPartition| {
            if entries.get(&(topic, asked.partition_index)) != Some(&1) {
                return Err(ErrorCode::INVALID_REQUEST);
            }
            if !is_supported(asked.timestamp, version) {
                return Err(ErrorCode::UNSUPPORTED_VERSION);
            }
            let hosted = self.find_by_name(&context.image, topic, asked.partition_index)?;
            self.with(&hosted, &context, |state| {
                find(state, asked, isolation, request.replica_id == DEBUGGING)
            })?
        };
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|asked| answer(asked.partition_index, look_up(&topic.name, asked), version));
            ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..ListOffsetsTopicResponse::default()
            }
        });
        ListOffsetsResponse {
            topics: topics.collect(),
            ..ListOffsetsResponse::default()
        }
    }

    fn ends_of_epochs(
        &self,
        request: &OffsetForLeaderEpochRequest,
    ) -> OffsetForLeaderEpochResponse {
        let context = self.context();
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let current = known_epoch(asked.current_leader_epoch);
                let found = self
                    .find_by_name(&context.image, &topic.topic, asked.partition)
                    .and_then(|hosted| {
                        self.with(&hosted, &context, |state| {
                            let epoch = LeaderEpoch(asked.leader_epoch);
                            Ok(state.replica.end_of_epoch(epoch, current))
                        })
                    });
                let mut answer = EpochEndOffset {
                    partition: asked.partition,
                    leader_epoch: -1,
                    end_offset: -1,
                    ..EpochEndOffset::default()
                };
                match found {
                    Ok(Ok(Some(end))) => {
                        answer.leader_epoch = end.epoch.0;
                        answer.end_offset = end.end.0;
                    }
                    Ok(Ok(None)) => {}
                    Ok(Err(error)) => answer.error_code = ErrorCode::from(error).0,
                    Err(error) => answer.error_code = error.0,
                }
                answer
            });
            OffsetForLeaderTopicResult {
                topic: topic.topic.clone(),
                partitions: partitions.collect(),
                ..OffsetForLeaderTopicResult::default()
            }
        });
        OffsetForLeaderEpochResponse {
            topics: topics.collect(),
            ..OffsetForLeaderEpochResponse::default()
        }
    }
}

/// As in Apache Kafka, only -1 means that the request has no epoch, so a lower one is fenced. Fetch
/// treats every negative epoch as absent.
fn known_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch != -1).then_some(LeaderEpoch(epoch))
}

fn answer(
    index: i32,
    found: Result<OffsetResult, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (place, error) = match found {
        Ok(place) => (place, ErrorCode::NONE),
        Err(ErrorCode::OFFSET_NOT_AVAILABLE) if version < WITH_NOT_AVAILABLE => {
            (OffsetResult::NONE, ErrorCode::LEADER_NOT_AVAILABLE)
        }
        Err(error) => (OffsetResult::NONE, error),
    };
    let epoch = place.epoch.filter(|_| version >= WITH_EPOCHS);
    ListOffsetsPartitionResponse {
        partition_index: index,
        error_code: error.0,
        timestamp: place.timestamp,
        offset: place.offset.0,
        leader_epoch: epoch.map_or(-1, |epoch| epoch.0),
        ..ListOffsetsPartitionResponse::default()
    }
}

/// Whether a ListOffsets version defines this timestamp.
fn is_supported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        0.. | LATEST | EARLIEST => true,
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => false,
    }
}

/// Finds the offset for a ListOffsets timestamp. A consumer sees only the offsets that its
/// isolation level allows. For other callers, `isolation` is `None` and the whole log is visible.
fn find(
    state: &mut State,
    asked: &ListOffsetsPartition,
    isolation: Option<Isolation>,
    any_replica: bool,
) -> Result<Result<OffsetResult, ErrorCode>, LogError> {
    let (replica, epoch) = (&state.replica, known_epoch(asked.current_leader_epoch));
    let checked = match any_replica {
        true => replica.check_leader_epoch(epoch),
        false => replica.latest_offset(isolation, epoch).map(drop),
    };
    let at_end = match checked {
        // Until a new leader has caught up, it can answer only with offsets below its end.
        Ok(()) | Err(ReplicaError::OffsetNotAvailable(_)) => checked.map_err(ErrorCode::from),
        Err(error) => return Ok(Err(error.into())),
    };
    let end = isolation.map_or(replica.log().end(), |level| replica.readable_end(level));
    let at = |offset: Offset, epoch| OffsetResult {
        timestamp: -1,
        offset,
        epoch,
    };
    let found = match asked.timestamp {
        EARLIEST | EARLIEST_LOCAL => {
            let start = replica.log().start();
            return Ok(Ok(at(start, state.log.epochs().of(start))));
        }
        // As in Kafka, this is the partition's epoch, even if the log has no record in it.
        LATEST => return Ok(at_end.map(|()| at(end, Some(replica.leader_epoch())))),
        // There is no tiered storage.
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => return Ok(Ok(OffsetResult::NONE)),
        MAX_TIMESTAMP => state.log.find_latest_timestamp(),
        timestamp => state.log.find_timestamp(timestamp),
    };
    Ok(match split_disk_error(found)? {
        Ok(Some(found)) if found.offset < end => Ok(place(found)),
        Ok(_) => at_end.map(|()| OffsetResult::NONE),
        Err(error) => {
            tracing::error!(%error, "failed to read log");
            Err(ErrorCode::CORRUPT_MESSAGE)
        }
    })
}

fn place(found: Timestamped) -> OffsetResult {
    OffsetResult {
        timestamp: found.timestamp,
        offset: found.offset,
        epoch: Some(found.epoch).filter(|epoch| epoch.0 >= 0),
    }
}
