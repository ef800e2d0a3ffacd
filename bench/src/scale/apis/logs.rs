//! Serves the requests about a broker's logs: offsets, sizes, producers and fetch sessions.

use std::sync::atomic::Ordering;

use klamm_protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use klamm_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use klamm_protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, PartitionData,
};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use klamm_protocol::{ErrorCode, SmallString};

use super::{Handler, error_code};
use crate::scale::cluster::{
    Cluster, FIRST_RETAINED, RACKS, RETENTION_HOURS, SharedCluster, Topic,
};

const DEBUGGING_REPLICA: i32 = -2;
const LATEST_TIMESTAMP: i64 = -1;
const NO_TIMESTAMP: i64 = -1;
const NO_LEADER_EPOCH: i32 = -1;
const HOUR_MS: i64 = 3_600_000;
/// The fetch session epochs that open and close a session (KIP-227).
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

const REPLICA_BYTES: i64 = 100 << 20;
const LATE_REPLICA_BYTES: i64 = 90 << 20;
/// Keeps the chance differences of a small cluster from filling a disk.
const SPARE_REPLICAS: i64 = 4;

impl Handler for ListOffsetsRequest {
    fn handle(self, cluster: &SharedCluster, broker: i32) -> crate::Result<ListOffsetsResponse> {
        // The other requests must not wait for the disk.
        let slow_disks = cluster.read().slow_disks.clone();
        if let Some(disks) = slow_disks {
            disks.search(broker, &searched_logs(&self))?;
        }

        let cluster = cluster.read();
        count_lookups(&self, &cluster)?;

        let lookup = OffsetLookup {
            broker,
            needs_leader: self.replica_id != DEBUGGING_REPLICA,
            log_end: cluster.log_end(broker),
            newest_record_ms: cluster.unix_ms() - HOUR_MS,
        };
        let topics = self.topics.into_iter().map(|requested| {
            let topic = cluster.topic(&requested.name);
            let partitions = requested.partitions.iter().map(|requested| {
                let found = lookup.find(topic, requested);
                let (offset, leader_epoch) = found.unwrap_or((-1, NO_LEADER_EPOCH));
                ListOffsetsPartitionResponse {
                    partition_index: requested.partition_index,
                    error_code: error_code(&found),
                    timestamp: requested.timestamp.max(NO_TIMESTAMP),
                    offset,
                    leader_epoch,
                    ..Default::default()
                }
            });
            ListOffsetsTopicResponse {
                partitions: partitions.collect(),
                name: requested.name,
                ..Default::default()
            }
        });
        Ok(ListOffsetsResponse {
            topics: topics.collect(),
            ..Default::default()
        })
    }
}

fn searched_logs(request: &ListOffsetsRequest) -> Vec<(SmallString, i32)> {
    let mut logs = Vec::new();
    for topic in &request.topics {
        let lookups = topic.partitions.iter().filter(|it| it.timestamp >= 0);
        logs.extend(lookups.map(|it| (topic.name.clone(), it.partition_index)));
    }
    logs
}

/// Counts the lookups by timestamp. klamm looks up an expired record only to measure a gap, or if it
/// has misread the retention, so such a lookup fails the measurement.
fn count_lookups(request: &ListOffsetsRequest, cluster: &Cluster) -> crate::Result<()> {
    let oldest_retained_ms = cluster.unix_ms() - RETENTION_HOURS * HOUR_MS;
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);

    for lookup in partitions.filter(|partition| partition.timestamp >= 0) {
        if lookup.timestamp < oldest_retained_ms {
            return Err("a lookup of an expired record is not modelled".into());
        }
        cluster.lookups.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

struct OffsetLookup {
    broker: i32,
    needs_leader: bool,
    /// Also the high watermark, because in-sync followers have no lag.
    log_end: i64,
    newest_record_ms: i64,
}

impl OffsetLookup {
    /// Returns an offset and its leader epoch. A lookup by timestamp finds a record that every
    /// replica has, so no replica has a gap.
    fn find(
        &self,
        topic: Option<&Topic>,
        requested: &ListOffsetsPartition,
    ) -> Result<(i64, i32), ErrorCode> {
        let partition = topic
            .and_then(|it| it.partitions.get(requested.partition_index as usize))
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let epoch = requested.current_leader_epoch;
        if !partition.replicas.contains(&self.broker) {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        } else if epoch != NO_LEADER_EPOCH && epoch < partition.leader_epoch {
            Err(ErrorCode::FENCED_LEADER_EPOCH)
        } else if epoch > partition.leader_epoch {
            Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
        } else if self.needs_leader && partition.leader != self.broker {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        } else if requested.timestamp == LATEST_TIMESTAMP {
            partition.mark_read(self.broker);
            Ok((self.log_end, partition.leader_epoch))
        } else if requested.timestamp > self.newest_record_ms {
            Ok((-1, NO_LEADER_EPOCH))
        } else if requested.timestamp >= 0 {
            Ok((FIRST_RETAINED, 0))
        } else {
            Ok((partition.log_start(self.broker), 0))
        }
    }
}

impl Handler for DescribeLogDirsRequest {
    fn handle(self, cluster: &SharedCluster, broker: i32) -> crate::Result<Self::Response> {
        let cluster = cluster.read();
        let hosted = &cluster.broker(broker).hosted;
        let named: Option<Vec<_>> = self.topics.map(|topics| {
            topics
                .into_iter()
                .filter_map(|it| Some((cluster.position(&it.topic)?, it.partitions)))
                .flat_map(|(topic, indexes)| indexes.into_iter().map(move |index| (topic, index)))
                .filter(|replica| hosted.binary_search(replica).is_ok())
                .collect()
        });

        let directory = |disk| {
            let is_on_disk = |&&(topic, index): &&(usize, i32)| cluster.disk(topic, index) == disk;
            let listed = named.as_ref().unwrap_or(hosted).iter().filter(is_on_disk);
            let listed: Vec<_> = listed.copied().collect();
            let stored = hosted.iter().filter(is_on_disk);
            let stored: i64 = stored.map(|&(topic, _)| cluster.size_factor(topic)).sum();

            let total_bytes = disk_bytes(&cluster);
            DescribeLogDirsResult {
                log_dir: format!("/data/{disk}").as_str().into(),
                topics: log_sizes(&cluster, broker, &listed).collect(),
                total_bytes,
                usable_bytes: total_bytes - stored * REPLICA_BYTES,
                ..Default::default()
            }
        };
        Ok(DescribeLogDirsResponse {
            results: (0..cluster.spec.disks).map(directory).collect(),
            ..Default::default()
        })
    }
}

/// Returns a size that leaves the disks of the old brokers about a third full.
fn disk_bytes(cluster: &Cluster) -> i64 {
    let spec = cluster.spec;
    let disks = i64::from(spec.brokers - spec.empty_brokers) * spec.disks as i64;
    let replicas = i64::from(spec.partitions) * RACKS as i64;
    let mean_factor = (0..3).map(|topic| cluster.size_factor(topic)).sum::<i64>() / 3;
    3 * mean_factor * REPLICA_BYTES * (replicas / disks + SPARE_REPLICAS)
}

fn log_sizes(
    cluster: &Cluster,
    broker: i32,
    replicas: &[(usize, i32)],
) -> impl Iterator<Item = DescribeLogDirsTopic> {
    replicas.chunk_by(|a, b| a.0 == b.0).map(move |replicas| {
        let topic = &cluster.topics[replicas[0].0];
        let factor = cluster.size_factor(replicas[0].0);
        let size = |index: i32| match topic.partitions[index as usize].late_replica {
            Some(late) if late == broker => factor * LATE_REPLICA_BYTES,
            _ => factor * REPLICA_BYTES,
        };
        let partitions = replicas.iter().map(|&(_, index)| DescribeLogDirsPartition {
            partition_index: index,
            partition_size: size(index) + cluster.growth(&topic.partitions[index as usize]),
            ..Default::default()
        });
        DescribeLogDirsTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    })
}

/// Each partition has one idempotent producer.
impl Handler for DescribeProducersRequest {
    fn handle(self, _: &SharedCluster, _: i32) -> crate::Result<Self::Response> {
        let partition = |&partition_index: &i32| PartitionResponse {
            partition_index,
            active_producers: vec![ProducerState {
                coordinator_epoch: -1,
                current_txn_start_offset: -1,
                ..Default::default()
            }],
            ..Default::default()
        };
        let topics = self.topics.into_iter().map(|it| TopicResponse {
            partitions: it.partition_indexes.iter().map(partition).collect(),
            name: it.name,
            ..Default::default()
        });
        Ok(DescribeProducersResponse {
            topics: topics.collect(),
            ..Default::default()
        })
    }
}

/// Keeps sessions for topics that do not exist, by which `roll` recognizes a broker's process.
impl Handler for FetchRequest {
    fn handle(self, cluster: &SharedCluster, broker: i32) -> crate::Result<FetchResponse> {
        let mut cluster = cluster.write();
        let may_exist =
            |it: &FetchTopic| !it.topic_id.is_zero() || cluster.topic(&it.topic).is_some();
        if self.topics.iter().any(may_exist) {
            return Err("fetching records is not modelled".into());
        }
        let sessions = &mut cluster.broker_mut(broker).sessions;
        let mut response = FetchResponse::default();
        if let INITIAL_EPOCH | FINAL_EPOCH = self.session_epoch {
            sessions.remove(&self.session_id);
            if self.session_epoch == INITIAL_EPOCH && !self.topics.is_empty() {
                response.session_id = fastrand::i32(1..);
                sessions.insert(response.session_id, 1);
            }
            response.responses = self.topics.into_iter().map(unknown_topic).collect();
            return Ok(response);
        }
        match sessions.get_mut(&self.session_id) {
            Some(next) if *next == self.session_epoch => {
                *next += 1;
                response.session_id = self.session_id;
            }
            Some(_) => response.error_code = ErrorCode::INVALID_FETCH_SESSION_EPOCH.0,
            None => response.error_code = ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0,
        }
        Ok(response)
    }
}

fn unknown_topic(requested: FetchTopic) -> FetchableTopicResponse {
    let partitions = requested.partitions.iter().map(|it| PartitionData {
        partition_index: it.partition,
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
        high_watermark: -1,
        ..Default::default()
    });
    FetchableTopicResponse {
        topic: requested.topic,
        partitions: partitions.collect(),
        ..Default::default()
    }
}
