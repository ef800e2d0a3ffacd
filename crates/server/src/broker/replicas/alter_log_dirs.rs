//! Handles AlterReplicaLogDirs. Replicas cannot move between log directories, but tools also send
//! this request for a replica's current directory, and to announce that of a new replica.

use std::path::Path;
use std::sync::Arc;

use klamm_metadata::Place;
use klamm_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use klamm_protocol::{ErrorCode, PartitionIndex};

use super::describe_log_dirs::absolute;
use super::log_dir::LogDir;
use super::{Replicas, Shared};
use crate::rpc::ErrorResponse;

/// The error for a move to another directory. Apache Kafka returns it for a directory that accepts
/// no new replicas, and its tools do not retry it.
const CANNOT_MOVE: ErrorCode = ErrorCode::INVALID_REPLICA_ASSIGNMENT;

impl Replicas {
    /// Handles AlterReplicaLogDirs.
    pub(crate) async fn alter_replica_log_dirs(
        &self,
        request: AlterReplicaLogDirsRequest,
    ) -> AlterReplicaLogDirsResponse {
        let response = self.blocking(move |shared| {
            // This keeps at most one announcement for each existing partition.
            let image = shared.context().image;
            let exists = |place: &Place| image.topics().partition(*place).is_some();
            shared.announced().retain(|place, _| exists(place));

            to_response(&request, |path, topic, index| {
                let checked = shared.check_log_dir(Path::new(path), topic, index);
                checked.err().unwrap_or(ErrorCode::NONE)
            })
        });
        let response = response.await;
        let results = response.results.iter().flat_map(|topic| &topic.partitions);
        let replicas = results.filter(|it| it.error_code == CANNOT_MOVE.0).count();
        if replicas > 0 {
            tracing::warn!(
                replicas,
                "moving replicas between log directories is not supported; use \"any\" as the log \
                 directory in the reassignment"
            );
        }
        response
    }
}

impl Shared {
    /// Checks that a local replica is in the log directory at `path`. If the broker lacks the
    /// replica, it will create it there.
    fn check_log_dir(&self, path: &Path, topic: &str, index: i32) -> Result<(), ErrorCode> {
        let dir = self.online_dir(path)?;
        let context = self.context();
        let is_there = self
            .find_by_name(&context.image, topic, index)
            .and_then(|hosted| self.with(&hosted, &context, |_| Ok(Arc::ptr_eq(&hosted.dir, dir))));
        match is_there {
            Ok(true) => Ok(()),
            Ok(false) => Err(CANNOT_MOVE),
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) => {
                if let Some(topic) = context.image.topics().by_name(topic) {
                    let place = Place {
                        topic: topic.id(),
                        index: PartitionIndex(index),
                    };
                    self.announced().insert(place, Arc::clone(dir));
                }
                // Kafka's tool retries this error until the reassignment has created the replica.
                Err(ErrorCode::REPLICA_NOT_AVAILABLE)
            }
            Err(error) => Err(error),
        }
    }

    fn online_dir(&self, path: &Path) -> Result<&Arc<LogDir>, ErrorCode> {
        match self.dirs.iter().find(|dir| absolute(dir.path()) == path) {
            Some(dir) if !dir.is_failed() => Ok(dir),
            None if !self.unusable.iter().any(|dir| absolute(dir) == path) => {
                Err(ErrorCode::LOG_DIR_NOT_FOUND)
            }
            _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }
}

impl ErrorResponse for AlterReplicaLogDirsRequest {
    fn error_response(&self, _: i16, error: ErrorCode, _: Option<&str>) -> Self::Response {
        to_response(self, |_, _, _| error)
    }
}

/// Builds a response from the error for each log directory, topic and partition of a request.
fn to_response(
    request: &AlterReplicaLogDirsRequest,
    error: impl Fn(&str, &str, i32) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let mut response = AlterReplicaLogDirsResponse::default();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let result = |index: &i32| AlterReplicaLogDirPartitionResult {
                partition_index: *index,
                error_code: error(&dir.path, &topic.name, *index).0,
                ..Default::default()
            };
            response.results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name.clone(),
                partitions: topic.partitions.iter().map(result).collect(),
                ..Default::default()
            });
        }
    }
    response
}
