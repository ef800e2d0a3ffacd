//! DescribeLogDirs and DeleteRecords.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::is_internal_topic;
use klamm_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use klamm_protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use klamm_protocol::{ErrorCode, Offset, SmallString};
use klamm_replica::RoleKind;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::hosted::{HostedReplica, ReplicaContext};
use super::log_dir::LogDir;
use super::{Replicas, Shared};

/// The DeleteRecords offset that means the high watermark.
const ALL_COMMITTED: i64 = -1;

impl Replicas {
    /// Handles DescribeLogDirs.
    pub(crate) async fn describe_log_dirs(
        &self,
        request: DescribeLogDirsRequest,
    ) -> DescribeLogDirsResponse {
        self.blocking(move |shared| shared.describe_log_dirs(&request))
            .await
    }

    /// Handles DeleteRecords. Responds when each partition's low watermark has reached the
    /// requested offset, or on timeout.
    pub(crate) async fn delete_records(
        &self,
        request: DeleteRecordsRequest,
    ) -> DeleteRecordsResponse {
        let timeout = u64::try_from(request.timeout_ms).unwrap_or(0);
        let deadline = Instant::now() + Duration::from_millis(timeout);
        let begun = self.blocking(move |shared| {
            let context = shared.context();
            let topics = request.topics.into_iter().map(|topic| {
                let begin = |asked: &DeleteRecordsPartition| {
                    let begun = shared.begin_deletion(&topic.name, asked, &context);
                    (asked.partition_index, begun)
                };
                let begun: Vec<_> = topic.partitions.iter().map(begin).collect();
                (topic.name, begun)
            });
            topics.collect::<Vec<_>>()
        });
        let mut topics = Vec::new();
        for (name, partitions) in begun.await {
            let mut answers = Vec::new();
            for (index, begun) in partitions {
                answers.push(deletion_result(index, begun, deadline).await);
            }
            topics.push(DeleteRecordsTopicResult {
                name,
                partitions: answers,
                ..DeleteRecordsTopicResult::default()
            });
        }
        DeleteRecordsResponse {
            topics,
            ..DeleteRecordsResponse::default()
        }
    }
}

/// The state of DeleteRecords for one partition: complete, or waiting for followers.
enum Deletion {
    Done(Offset),
    Awaited(oneshot::Receiver<Offset>),
}

async fn deletion_result(
    index: i32,
    begun: Result<Deletion, ErrorCode>,
    deadline: Instant,
) -> DeleteRecordsPartitionResult {
    let ended = match begun {
        Ok(Deletion::Done(low)) => Ok(low),
        Ok(Deletion::Awaited(result)) => match timeout_at(deadline, result).await {
            Ok(Ok(low)) => Ok(low),
            // Leadership moved, or the replica was removed.
            Ok(Err(_)) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Err(_) => Err(ErrorCode::REQUEST_TIMED_OUT),
        },
        Err(error) => Err(error),
    };
    DeleteRecordsPartitionResult {
        partition_index: index,
        low_watermark: ended.map_or(-1, |low| low.0),
        error_code: ended.err().unwrap_or(ErrorCode::NONE).0,
        ..DeleteRecordsPartitionResult::default()
    }
}

impl Shared {
    fn begin_deletion(
        &self,
        topic: &str,
        asked: &DeleteRecordsPartition,
        context: &ReplicaContext,
    ) -> Result<Deletion, ErrorCode> {
        let hosted = match self.find_by_name(&context.image, topic, asked.partition_index) {
            Err(error @ ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => return Err(error),
            _ if is_internal_topic(topic) => return Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
            hosted => hosted?,
        };
        let before = match asked.offset {
            ALL_COMMITTED => None,
            offset => Some(Offset(offset)),
        };
        self.with(&hosted, context, |state| {
            let is_only_compacted = state.topic.compacts && !state.topic.deletes;
            if is_only_compacted && state.replica.role() == RoleKind::Leader {
                return Ok(Err(ErrorCode::POLICY_VIOLATION));
            }
            let before = match state.replica.delete_records(before) {
                Ok(before) => before,
                Err(error) => return Ok(Err(error.into())),
            };
            state.drain_outputs(context, &hosted)?;
            Ok(Ok(match state.await_deletion(before, context) {
                Ok(low) => Deletion::Done(low),
                Err(result) => Deletion::Awaited(result),
            }))
        })?
    }

    fn describe_log_dirs(&self, request: &DescribeLogDirsRequest) -> DescribeLogDirsResponse {
        let wanted: Option<BTreeSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
            let partitions = topics.iter().flat_map(|topic| {
                let indexes = topic.partitions.iter();
                indexes.map(|index| (&*topic.topic, *index))
            });
            partitions.collect()
        });
        let is_wanted = |hosted: &HostedReplica| match &wanted {
            Some(wanted) => wanted.contains(&(&*hosted.name.topic, hosted.name.partition.0)),
            None => true,
        };
        let hosted = self.all_hosted();
        let context = self.context();
        let results = self.dirs.iter().map(|dir| {
            let inside = hosted
                .iter()
                .filter(|hosted| Arc::ptr_eq(&hosted.dir, dir) && is_wanted(hosted));
            self.describe_dir(dir, inside, &context)
        });
        let unusable = self.unusable.iter().map(|path| DescribeLogDirsResult {
            error_code: ErrorCode::KAFKA_STORAGE_ERROR.0,
            ..empty_result(path)
        });
        DescribeLogDirsResponse {
            results: results.chain(unusable).collect(),
            ..DescribeLogDirsResponse::default()
        }
    }

    fn describe_dir<'h>(
        &self,
        dir: &LogDir,
        inside: impl Iterator<Item = &'h Arc<HostedReplica>>,
        context: &ReplicaContext,
    ) -> DescribeLogDirsResult {
        let mut result = empty_result(dir.path());
        if dir.is_failed() {
            result.error_code = ErrorCode::KAFKA_STORAGE_ERROR.0;
            return result;
        }
        let mut topics: BTreeMap<SmallString, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
        for hosted in inside {
            let size = self.with(hosted, context, |state| {
                let log = state.replica.log();
                // The lag behind the high watermark.
                let lag = log.high_watermark().0 - log.end().0;
                Ok((state.log.len(), lag.max(0)))
            });
            let Ok((size, lag)) = size else {
                continue;
            };
            let partition = DescribeLogDirsPartition {
                partition_index: hosted.name.partition.0,
                partition_size: i64::try_from(size).unwrap_or(i64::MAX),
                offset_lag: lag,
                ..DescribeLogDirsPartition::default()
            };
            let topic = hosted.name.topic.as_str().into();
            topics.entry(topic).or_default().push(partition);
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| DescribeLogDirsTopic {
                name,
                partitions,
                ..DescribeLogDirsTopic::default()
            });
        result.topics = topics.collect();
        match dir.partitions().space() {
            Ok(space) => {
                let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
                result.total_bytes = bytes(space.total);
                result.usable_bytes = bytes(space.usable);
            }
            Err(error) => tracing::warn!(%error, "failed to read disk usage"),
        }
        result
    }
}

/// Builds a DescribeLogDirs result that contains only the log directory's path.
fn empty_result(path: &Path) -> DescribeLogDirsResult {
    DescribeLogDirsResult {
        log_dir: absolute(path).display().to_string().into(),
        total_bytes: -1,
        usable_bytes: -1,
        ..DescribeLogDirsResult::default()
    }
}

/// The path by which requests and responses identify a log directory.
pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
