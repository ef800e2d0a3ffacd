//! Sends AlterReplicaLogDirs, which has three meanings. It starts a move, it announces the
//! directory of a replica that the broker does not have yet, and it cancels a move if it names the
//! replica's current directory.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_plan::{DirMove, LogDir, PartitionId, ReplicaDirs, ReplicaId, View};
use klamm_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use klamm_protocol::messages::describe_log_dirs::DescribableLogDirTopic;

use super::CancelResult;
use crate::leadership::Poller;
use crate::leadership::read::view::{Brokers, describe_log_dirs, evidence_timeout};
use crate::raw::{Call, Effect, Route, Verdict};
use crate::{Admin, BrokerId, ClientError, ErrorCode, PartitionError};

/// A broker's error code for each replica.
pub(super) type Codes = BTreeMap<ReplicaId, ErrorCode>;

/// Requests `dirs` from their brokers. A broker that does not respond has no entry in the result.
pub(super) async fn alter(
    admin: &Admin,
    view: &View,
    dirs: &ReplicaDirs,
) -> BTreeMap<BrokerId, Result<Codes, ClientError>> {
    let mut brokers = Brokers::responding(admin, view);
    brokers
        .addresses
        .retain(|id, _| dirs.keys().any(|(_, broker)| broker == id));

    let requests = brokers.spawn(|id, broker| {
        let mut dirs = dirs.clone();
        dirs.retain(|(_, owner), _| *owner == id);
        async move { alter_on(&broker, id, &dirs).await }
    });
    requests.join_all().await.into_iter().collect()
}

/// Cancels `moves`, and verifies that their future logs are gone. A move that has finished
/// meanwhile fails with NO_REASSIGNMENT_IN_PROGRESS.
pub(super) async fn cancel(
    admin: &Admin,
    view: &View,
    moves: &[DirMove],
) -> BTreeMap<ReplicaId, CancelResult> {
    let mut brokers = Brokers::responding(admin, view);
    brokers
        .addresses
        .retain(|&id, _| moves.iter().any(|dir_move| dir_move.broker == id));

    let timeout = evidence_timeout(admin);
    let requests = brokers.spawn(|id, broker| {
        let mut moves = moves.to_vec();
        moves.retain(|dir_move| dir_move.broker == id);
        async move { cancel_on(&broker, id, &moves, timeout).await }
    });

    let mut results: BTreeMap<_, _> = moves
        .iter()
        .map(|dir_move| (dir_move.replica(), CancelResult::Unknown))
        .collect();
    for (_, verified) in requests.join_all().await {
        results.extend(verified.unwrap_or_default());
    }
    results
}

/// If a move finishes between the read and the request, that request starts a move back. The next
/// pass cancels that one.
async fn cancel_on(
    broker: &Admin,
    id: BrokerId,
    moves: &[DirMove],
    timeout: Duration,
) -> Result<BTreeMap<ReplicaId, CancelResult>, ClientError> {
    let topics = moves.iter().map(|dir_move| &dir_move.partition);
    let topics: Vec<_> = by_topic(topics)
        .map(|(name, indexes)| DescribableLogDirTopic {
            topic: name.into(),
            partitions: indexes.into_iter().collect(),
            ..Default::default()
        })
        .collect();

    let mut poller = Poller::new(timeout);
    let mut codes = Codes::new();
    loop {
        let dirs = describe_log_dirs(broker, Some(topics.clone())).await?;
        let running: BTreeMap<_, _> = DirMove::running(id, &dirs)
            .map(|dir_move| (dir_move.replica(), dir_move))
            .collect();
        let sources: ReplicaDirs = moves
            .iter()
            .filter_map(|dir_move| running.get(&dir_move.replica()))
            .filter_map(|dir_move| Some((dir_move.replica(), dir_move.source.clone()?)))
            .collect();

        let is_denied = codes
            .values()
            .any(|&code| code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        if sources.is_empty() || is_denied || !poller.tick().await {
            let results = moves.iter().map(|dir_move| {
                let replica = dir_move.replica();
                let result = match running.get(&replica) {
                    Some(running) => still_running(running, codes.get(&replica).copied()),
                    None => ended(dir_move, &dirs),
                };
                (replica, result)
            });
            return Ok(results.collect());
        }
        codes = alter_on(broker, id, &sources).await?;
    }
}

fn still_running(dir_move: &DirMove, code: Option<ErrorCode>) -> CancelResult {
    match (dir_move.obstacle(), code) {
        (Some(cause), _) => CancelResult::Skipped(cause.to_owned()),
        (None, None | Some(ErrorCode::NONE)) => CancelResult::Unknown,
        (None, Some(code)) => failed(code),
    }
}

fn ended(dir_move: &DirMove, dirs: &[LogDir]) -> CancelResult {
    let has_finished = dirs.iter().any(|dir| {
        dir.path == dir_move.destination && dir.replicas.contains_key(&dir_move.partition)
    });
    if has_finished {
        return failed(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
    }
    CancelResult::Cancelled
}

fn failed(code: ErrorCode) -> CancelResult {
    CancelResult::Failed(PartitionError {
        code,
        message: None,
    })
}

async fn alter_on(broker: &Admin, id: BrokerId, dirs: &ReplicaDirs) -> Result<Codes, ClientError> {
    let mut partitions: BTreeMap<&str, Vec<&PartitionId>> = BTreeMap::new();
    for ((partition, _), path) in dirs {
        partitions.entry(path).or_default().push(partition);
    }

    let topic = |(name, indexes): (&str, Vec<i32>)| AlterReplicaLogDirTopic {
        name: name.into(),
        partitions: indexes.into_iter().collect(),
        ..Default::default()
    };
    let requested: Vec<_> = partitions
        .into_iter()
        .map(|(path, partitions)| AlterReplicaLogDir {
            path: path.into(),
            topics: by_topic(partitions.into_iter()).map(topic).collect(),
            ..Default::default()
        })
        .collect();

    let request = |_version, _timeout_ms| AlterReplicaLogDirsRequest {
        dirs: requested.clone(),
        ..Default::default()
    };
    let call = Call::new(Route::Any, Effect::Repeatable, broker.deadline(None));
    let reply = call.make(&broker.client, request, |_, _| Verdict::of(0));
    let response = reply.await?.response;

    let mut codes: Codes = dirs
        .keys()
        .map(|replica| (replica.clone(), ErrorCode::UNKNOWN_SERVER_ERROR))
        .collect();
    for topic in response.results {
        for result in topic.partitions {
            let partition = (topic.topic_name.clone(), result.partition_index);
            codes.insert((partition, id), ErrorCode(result.error_code));
        }
    }
    Ok(codes)
}

fn by_topic<'a>(
    partitions: impl Iterator<Item = &'a PartitionId>,
) -> impl Iterator<Item = (&'a str, Vec<i32>)> {
    let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, index) in partitions {
        topics.entry(name.as_str()).or_default().push(*index);
    }
    topics.into_iter()
}
