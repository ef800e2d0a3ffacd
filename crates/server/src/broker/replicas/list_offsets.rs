//! Offset lookups: ListOffsets and OffsetForLeaderEpoch.

use std::sync::Arc;

use klamm_log::{LogError, Timestamped};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use klamm_protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use klamm_replica::{Isolation, ReplicaError};

use super::fetch::isolation;
use super::hosted::{HostedReplica, ReplicaContext, State};
use super::{Replicas, Shared};

/// The special ListOffsets timestamp that requests the latest offset.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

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
        let is_broker = BrokerId(request.replica_id).known().is_some();
        let isolation = (!is_broker).then(|| isolation(request.isolation_level));
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let index = asked.partition_index;
                let found = self
                    .find_by_name(&context.image, &topic.name, index)
                    .and_then(|hosted| self.list_offset(&hosted, asked, isolation, &context));
                answer(index, found, version)
            });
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

    fn list_offset(
        &self,
        hosted: &Arc<HostedReplica>,
        asked: &ListOffsetsPartition,
        isolation: Option<Isolation>,
        context: &ReplicaContext,
    ) -> Result<OffsetResult, ErrorCode> {
        let epoch = known_epoch(asked.current_leader_epoch);
        self.with(hosted, context, |state| {
            find(state, asked.timestamp, isolation, epoch)
        })?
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

fn known_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch(epoch))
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

/// Finds the offset for a ListOffsets timestamp. A client sees only the offsets that its isolation
/// level allows. For a broker, `isolation` is `None` and the whole log is visible.
fn find(
    state: &mut State,
    timestamp: i64,
    isolation: Option<Isolation>,
    epoch: Option<LeaderEpoch>,
) -> Result<Result<OffsetResult, ErrorCode>, LogError> {
    let code = |error: ReplicaError| ErrorCode::from(error);
    let latest = state.replica.latest_offset(isolation, epoch);
    let at = |offset: Offset, epoch| OffsetResult {
        timestamp: -1,
        offset,
        epoch,
    };
    match timestamp {
        EARLIEST | EARLIEST_LOCAL => {
            // The log start offset is available even before a new leader has caught up.
            if let Err(error) = state.replica.latest_offset(None, epoch) {
                return Ok(Err(code(error)));
            }
            let start = state.replica.log().start();
            Ok(Ok(at(start, state.log.epochs().of(start))))
        }
        LATEST => Ok(latest
            .map(|offset| at(offset, state.replica.log().last_epoch()))
            .map_err(code)),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            // There is no tiered storage.
            let asked = state.replica.latest_offset(None, epoch);
            Ok(asked.map(|_| OffsetResult::NONE).map_err(code))
        }
        timestamp if timestamp >= 0 || timestamp == MAX_TIMESTAMP => {
            let latest = match latest {
                Ok(latest) => latest,
                Err(error) => return Ok(Err(code(error))),
            };
            let found = match timestamp {
                MAX_TIMESTAMP => state.log.find_latest_timestamp(),
                timestamp => state.log.find_timestamp(timestamp),
            };
            let found = match found {
                Err(error @ (LogError::Io { .. } | LogError::Failed { .. })) => return Err(error),
                Err(error) => {
                    tracing::error!(%error, "failed to read log");
                    return Ok(Err(ErrorCode::CORRUPT_MESSAGE));
                }
                Ok(found) => found.filter(|found| found.offset < latest),
            };
            Ok(Ok(found.map_or(OffsetResult::NONE, place)))
        }
        _ => Ok(Err(ErrorCode::UNSUPPORTED_VERSION)),
    }
}

fn place(found: Timestamped) -> OffsetResult {
    OffsetResult {
        timestamp: found.timestamp,
        offset: found.offset,
        epoch: Some(found.epoch).filter(|epoch| epoch.0 >= 0),
    }
}
