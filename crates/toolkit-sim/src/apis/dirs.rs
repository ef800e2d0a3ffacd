//! Serves the requests about a broker's log directories.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use klamm_protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};

use super::{Context, Handler};
use crate::cluster::Partition;
use crate::fault::Read;
use crate::steps::StepKind;

impl Handler for DescribeLogDirsRequest {
    fn handle(self, context: Context<'_>) -> DescribeLogDirsResponse {
        if context.fails_all(Read::LogDirs) {
            return DescribeLogDirsResponse {
                error_code: ErrorCode::UNKNOWN_SERVER_ERROR.0,
                ..Default::default()
            };
        }

        let is_requested = |name: &str| {
            let topics = self.topics.as_ref();
            topics.is_none_or(|all| all.iter().any(|it| it.topic.as_str() == name))
        };
        let disks = context.cluster.disks(context.node).into_iter();
        let results = disks.map(|mut disk| {
            disk.logs
                .retain(|(log, _)| !context.fails(Read::LogDirs, &log.topic, Some(log.index)));
            let topics = describe(&disk.logs, false).chain(describe(&disk.future_logs, true));
            DescribeLogDirsResult {
                log_dir: disk.path.into(),
                topics: topics.filter(|topic| is_requested(&topic.name)).collect(),
                is_cordoned: disk.is_cordoned,
                total_bytes: disk.capacity as i64,
                usable_bytes: disk.free_bytes() as i64,
                ..Default::default()
            }
        });
        DescribeLogDirsResponse {
            results: results.collect(),
            ..Default::default()
        }
    }
}

fn describe(
    logs: &[(&Partition, u64)],
    is_future_key: bool,
) -> impl Iterator<Item = DescribeLogDirsTopic> {
    let topics = logs.chunk_by(|a, b| a.0.topic == b.0.topic);
    topics.map(move |logs| {
        let partitions = logs
            .iter()
            .map(|&(partition, bytes)| DescribeLogDirsPartition {
                partition_index: partition.index,
                partition_size: bytes as i64,
                is_future_key,
                ..Default::default()
            });
        DescribeLogDirsTopic {
            name: logs[0].0.topic.as_str().into(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    })
}

impl Handler for AlterReplicaLogDirsRequest {
    fn handle(self, context: Context<'_>) -> AlterReplicaLogDirsResponse {
        let Context {
            cluster,
            steps,
            node,
            ..
        } = context;

        let mut response = AlterReplicaLogDirsResponse::default();
        for dir in &self.dirs {
            for topic in &dir.topics {
                let partitions = topic.partitions.iter().map(|&index| {
                    let name = (topic.name.to_string(), index);
                    AlterReplicaLogDirPartitionResult {
                        partition_index: index,
                        error_code: cluster.alter_log_dir(node, name, &dir.path).0,
                        ..Default::default()
                    }
                });
                response.results.push(AlterReplicaLogDirTopicResult {
                    topic_name: topic.name.clone(),
                    partitions: partitions.collect(),
                    ..Default::default()
                });
            }
        }
        steps.take(cluster, StepKind::LogDirs, Some(node));
        response
    }
}
