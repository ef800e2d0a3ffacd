//! Reports the log directories of replicas to the controller (AssignReplicasToDirs).

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use klamm_metadata::{MetadataVersion, Place};
use klamm_protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, RequestDirectoryData, RequestPartitionData, RequestTopicData,
};
use klamm_protocol::{ErrorCode, Uuid};
use tokio::sync::{mpsc, oneshot};

use super::{ControllerRequest, Replicas, Shared};

/// Backoff before a failed AssignReplicasToDirs request is resent.
const BACKOFF: Duration = Duration::from_millis(500);

/// An entry in the queue of directory assignments.
#[derive(Debug)]
pub(super) enum Queued {
    /// A replica whose actual directory differs from the one in the metadata.
    Assignment(Place, Uuid),
    /// A flush barrier, which is notified once the controller has all earlier assignments.
    Barrier(oneshot::Sender<()>),
}

impl Replicas {
    /// Waits until the controller has the directories of the present replicas. Returns false if the
    /// broker shuts down first.
    pub(crate) async fn flush_dir_assignments(&self) -> bool {
        let (barrier, flushed) = oneshot::channel();
        self.0.assignments.send(Queued::Barrier(barrier)).is_ok() && flushed.await.is_ok()
    }
}

/// Reports the log directories of replicas to the controller in batches. Retries after a failed
/// request or a top-level error; per-partition errors are ignored.
pub(super) async fn send(shared: Weak<Shared>, mut assignments: mpsc::UnboundedReceiver<Queued>) {
    let mut closing = match shared.upgrade() {
        Some(shared) => shared.closing.subscribe(),
        None => return,
    };
    let mut batch: BTreeMap<Place, Uuid> = BTreeMap::new();
    let mut barriers = Vec::new();
    loop {
        let first = tokio::select! {
            _ = closing.wait_for(|closing| *closing) => return,
            next = assignments.recv(), if batch.is_empty() => match next {
                Some(queued) => Some(queued),
                None => return,
            },
            () = tokio::time::sleep(BACKOFF), if !batch.is_empty() => None,
        };
        let others = std::iter::from_fn(|| assignments.try_recv().ok());
        for queued in first.into_iter().chain(others) {
            match queued {
                Queued::Assignment(place, dir) => batch.extend([(place, dir)]),
                Queued::Barrier(barrier) => barriers.push(barrier),
            }
        }

        let Some(shared) = shared.upgrade() else {
            return;
        };
        // Skip replicas that have since been removed.
        batch.retain(|place, _| shared.hosted(*place).is_some());
        let version = shared.image().features().metadata_version();
        if !version.is_some_and(MetadataVersion::allows_directory_assignment) {
            batch.clear();
        }

        if batch.is_empty() || try_assign(&shared, &batch).await {
            batch.clear();
            for barrier in barriers.drain(..) {
                // The caller may have stopped waiting.
                let _ = barrier.send(());
            }
        }
    }
}

async fn try_assign(shared: &Shared, batch: &BTreeMap<Place, Uuid>) -> bool {
    let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<RequestPartitionData>>> =
        BTreeMap::new();
    for (place, dir) in batch {
        let topics = directories.entry(*dir).or_default();
        topics
            .entry(place.topic)
            .or_default()
            .push(RequestPartitionData {
                partition_index: place.index.0,
                ..RequestPartitionData::default()
            });
    }
    let topics = |topics: BTreeMap<Uuid, Vec<RequestPartitionData>>| {
        let topics = topics
            .into_iter()
            .map(|(topic_id, partitions)| RequestTopicData {
                topic_id,
                partitions,
                ..RequestTopicData::default()
            });
        topics.collect()
    };
    let directories = directories
        .into_iter()
        .map(|(id, inside)| RequestDirectoryData {
            id,
            topics: topics(inside),
            ..RequestDirectoryData::default()
        });
    let request = AssignReplicasToDirsRequest {
        broker_id: shared.broker.0,
        broker_epoch: shared.broker_epoch().0,
        directories: directories.collect(),
        ..AssignReplicasToDirsRequest::default()
    };
    let (answer, answered) = oneshot::channel();
    let controller_request = ControllerRequest::AssignReplicasToDirs(request, answer);
    if shared
        .controller_requests
        .send(controller_request)
        .await
        .is_err()
    {
        return false;
    }
    match answered.await {
        Ok(response) if ErrorCode(response.error_code) == ErrorCode::NONE => true,
        Ok(response) => {
            let error = ErrorCode(response.error_code);
            tracing::warn!(%error, "the controller rejected AssignReplicasToDirs");
            false
        }
        Err(_) => false,
    }
}
