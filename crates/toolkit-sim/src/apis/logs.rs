//! Serves the requests about a broker's logs: offsets and fetch sessions.

use klamm_metadata::Place;
use klamm_protocol::messages::fetch::{
    EpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse,
    PartitionData,
};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use klamm_protocol::{ErrorCode, LeaderEpoch, PartitionIndex};

use super::{Context, Handler};
use crate::cluster::{Cluster, Partition, Replica};
use crate::fault::{Boundary, Fault, Read};

const DEBUGGING_REPLICA: i32 = -2;
const EARLIEST_TIMESTAMP: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const NO_RESULT: (i64, i64, i32) = (-1, -1, -1);
/// The fetch session epochs that open and close a session (KIP-227).
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

impl Handler for ListOffsetsRequest {
    fn handle(self, context: Context<'_>) -> ListOffsetsResponse {
        let requested = self.topics.iter().flat_map(|topic| &topic.partitions);
        let probes = requested.filter(|partition| partition.timestamp == MAX_TIMESTAMP);
        context.cluster.report.probes += probes.count() as u64;

        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let found = find_offset(&context, &topic.name, requested, self.replica_id);
                let (offset, timestamp, leader_epoch) = found.unwrap_or(NO_RESULT);
                ListOffsetsPartitionResponse {
                    timestamp,
                    partition_index: requested.partition_index,
                    error_code: found.err().map_or(0, |code| code.0),
                    offset,
                    leader_epoch,
                    ..Default::default()
                }
            });
            ListOffsetsTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
                ..Default::default()
            }
        });
        ListOffsetsResponse {
            topics: topics.collect(),
            ..Default::default()
        }
    }
}

/// Returns an offset, the timestamp of its record if one was looked up, and the leader epoch.
fn find_offset(
    context: &Context<'_>,
    topic: &str,
    requested: &ListOffsetsPartition,
    replica_id: i32,
) -> Result<(i64, i64, i32), ErrorCode> {
    let replica = find_replica(context, topic, requested.partition_index)?;
    if context.fails(Read::Offsets, topic, Some(requested.partition_index)) {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    if !replica.is_leader() && replica_id != DEBUGGING_REPLICA {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let epoch = replica.state.leader_epoch().0;
    let offset = match (requested.timestamp, replica_id) {
        (EARLIEST_TIMESTAMP, _) => replica.log_start,
        // A reassignment polls this, so it must not build the whole log.
        (MAX_TIMESTAMP, _) if context.cluster.spec.has_append_times => {
            let partition = find_partition(context, topic, requested.partition_index)?;
            let newest = replica.log.end().checked_sub(1).map(|offset| {
                let time = partition.append_times[offset];
                (offset as i64, Cluster::unix_ms(time), epoch)
            });
            return Ok(newest.unwrap_or(NO_RESULT));
        }
        (timestamp @ (MAX_TIMESTAMP | 0..), _) => {
            let partition = find_partition(context, topic, requested.partition_index)?;
            let log = context.cluster.segments(partition, replica);
            let found = match timestamp {
                MAX_TIMESTAMP => log.newest(),
                _ => log.look_up(timestamp),
            };
            return Ok(found.map_or(NO_RESULT, |it| (it.offset, it.timestamp_ms, epoch)));
        }
        (_, DEBUGGING_REPLICA) => replica.log.end(),
        // A new leader's high watermark may be lower than its predecessor's (KIP-207).
        _ if replica.high_watermark < replica.epoch_start => {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        _ => replica.high_watermark,
    };
    Ok((offset as i64, -1, epoch))
}

fn find_replica<'a>(
    context: &'a Context<'_>,
    topic: &str,
    index: i32,
) -> Result<&'a Replica, ErrorCode> {
    find_partition(context, topic, index)?
        .replica(context.node)
        .ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

fn find_partition<'a>(
    context: &'a Context<'_>,
    topic: &str,
    index: i32,
) -> Result<&'a Partition, ErrorCode> {
    let topic = context.node().memory.metadata.image.topics().by_name(topic);
    let place = topic.map(|it| Place {
        topic: it.id(),
        index: PartitionIndex(index),
    });
    place
        .and_then(|it| context.cluster.partitions.get(&it))
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Keeps the sessions, and reports diverging epochs, but returns no records.
impl Handler for FetchRequest {
    fn handle(self, context: Context<'_>) -> FetchResponse {
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|requested| {
                let found = find_epoch_end(&context, &topic.topic, requested);
                PartitionData {
                    partition_index: requested.partition,
                    error_code: found.as_ref().err().map_or(0, |code| code.0),
                    diverging_epoch: found.unwrap_or_default(),
                    ..Default::default()
                }
            });
            FetchableTopicResponse {
                topic: topic.topic.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        let mut response = FetchResponse {
            responses: topics.collect(),
            ..Default::default()
        };
        let Context { cluster, node, .. } = context;
        let node = &mut cluster.nodes[node];
        let can_open = !node.has(Fault::FullSessionCache) && !self.topics.is_empty();
        let sessions = &mut node.memory.fetch_sessions;

        match (self.session_epoch, sessions.get_mut(&self.session_id)) {
            (INITIAL_EPOCH | FINAL_EPOCH, _) => {
                sessions.remove(&self.session_id);
                if self.session_epoch == INITIAL_EPOCH && can_open {
                    response.session_id = cluster.rng.i32(1..);
                    sessions.insert(response.session_id, 1);
                    cluster.cross(Boundary::Watch, context.node);
                }
            }
            (_, None) => response.error_code = ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0,
            (epoch, Some(next)) if epoch == *next => {
                *next += 1;
                response.session_id = self.session_id;
            }
            _ => response.error_code = ErrorCode::INVALID_FETCH_SESSION_EPOCH.0,
        }
        response
    }
}

fn find_epoch_end(
    context: &Context<'_>,
    topic: &str,
    requested: &FetchPartition,
) -> Result<EpochEndOffset, ErrorCode> {
    if context.fails(Read::Records, topic, Some(requested.partition)) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    let replica = find_replica(context, topic, requested.partition)?;
    if (0..replica.state.leader_epoch().0).contains(&requested.current_leader_epoch) {
        return Err(ErrorCode::FENCED_LEADER_EPOCH);
    }
    let found = replica
        .log
        .epoch_end(LeaderEpoch(requested.last_fetched_epoch));
    let (epoch, end) = found.ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
    Ok(EpochEndOffset {
        epoch: epoch.0,
        end_offset: end as i64,
        ..Default::default()
    })
}
