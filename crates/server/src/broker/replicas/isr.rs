//! Sends the leaders' ISR changes to the controller (AlterPartition).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_metadata::Place;
use klamm_protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, RequestPartitionData, RequestTopicData,
    ResponsePartitionData,
};
use klamm_protocol::{ErrorCode, PartitionIndex, Uuid};
use klamm_replica::{CommittedIsr, ProposedIsr};
use tokio::sync::{mpsc, oneshot};

use super::{ControllerRequest, Shared};

/// The initial backoff before AlterPartition is retried. It doubles up to `MAX_DOUBLINGS` times.
const BACKOFF: Duration = Duration::from_millis(50);
const MAX_DOUBLINGS: u32 = 5;

/// An ISR change proposed by a partition's leader.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    pub(super) place: Place,
    pub(super) proposal: ProposedIsr,
}

/// Sends queued ISR changes to the controller until shutdown, and passes the results to the
/// replicas. Changes are batched, with one AlterPartition request in flight at a time.
pub(super) async fn send(shared: Weak<Shared>, mut proposals: mpsc::UnboundedReceiver<Proposal>) {
    let mut closing = match shared.upgrade() {
        Some(shared) => shared.closing.subscribe(),
        None => return,
    };
    loop {
        let first = tokio::select! {
            _ = closing.wait_for(|closing| *closing) => return,
            first = proposals.recv() => first,
        };
        let Some(Proposal { place, proposal }) = first else {
            return;
        };
        // A later proposal for a partition replaces the earlier one.
        let mut batch = BTreeMap::from([(place, proposal)]);
        let mut take_rest = |batch: &mut BTreeMap<Place, ProposedIsr>| {
            while let Ok(Proposal { place, proposal }) = proposals.try_recv() {
                batch.insert(place, proposal);
            }
        };
        take_rest(&mut batch);
        if let Some(wait) = backoff(&batch) {
            tokio::select! {
                _ = closing.wait_for(|closing| *closing) => return,
                () = tokio::time::sleep(wait) => {}
            }
            take_rest(&mut batch);
        }
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let answer = send_batch(&shared, &batch).await;
        let task = tokio::task::spawn_blocking(move || apply_results(&shared, batch, answer));
        let _ = task.await;
    }
}

/// Returns the retry backoff to wait before sending these ISR changes, or `None` if any of them is
/// a first attempt.
fn backoff(batch: &BTreeMap<Place, ProposedIsr>) -> Option<Duration> {
    let fewest = batch.values().map(|proposal| proposal.attempt).min()?;
    (fewest > 0).then(|| BACKOFF * 2_u32.pow((fewest - 1).min(MAX_DOUBLINGS)))
}

/// Sends ISR changes in one AlterPartition request. Returns the response, or `None` if the request
/// failed.
async fn send_batch(
    shared: &Arc<Shared>,
    batch: &BTreeMap<Place, ProposedIsr>,
) -> Option<AlterPartitionResponse> {
    let (answer, answered) = oneshot::channel();
    let controller_request = ControllerRequest::AlterPartition(request(shared, batch), answer);
    shared
        .controller_requests
        .send(controller_request)
        .await
        .ok()?;
    answered.await.ok()
}

fn request(shared: &Shared, batch: &BTreeMap<Place, ProposedIsr>) -> AlterPartitionRequest {
    let broker_epoch = shared.broker_epoch();
    let mut topics: BTreeMap<Uuid, Vec<RequestPartitionData>> = BTreeMap::new();
    for (place, proposal) in batch {
        let partition = proposal.to_wire(place.index, shared.broker, broker_epoch);
        topics.entry(place.topic).or_default().push(partition);
    }
    let topics = topics
        .into_iter()
        .map(|(topic_id, partitions)| RequestTopicData {
            topic_id,
            partitions,
            ..RequestTopicData::default()
        });
    AlterPartitionRequest {
        broker_id: shared.broker.0,
        broker_epoch: broker_epoch.0,
        topics: topics.collect(),
        ..AlterPartitionRequest::default()
    }
}

/// Extracts the result of each proposed ISR change from an AlterPartition response.
fn partition_results(
    response: Option<AlterPartitionResponse>,
) -> Result<BTreeMap<Place, ResponsePartitionData>, ErrorCode> {
    let response = response.ok_or(ErrorCode::NETWORK_EXCEPTION)?;
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => {}
        error => return Err(error),
    }
    let topics = response.topics.into_iter();
    Ok(topics
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |partition| {
                let place = Place {
                    topic: topic.topic_id,
                    index: PartitionIndex(partition.partition_index),
                };
                (place, partition)
            })
        })
        .collect())
}

fn apply_results(
    shared: &Shared,
    batch: BTreeMap<Place, ProposedIsr>,
    response: Option<AlterPartitionResponse>,
) {
    let partition_results = partition_results(response);
    let context = shared.context();
    for (place, proposal) in batch {
        let answer = match &partition_results {
            Err(error) => Err(*error),
            Ok(partition_results) => match partition_results.get(&place) {
                Some(answer) => CommittedIsr::from_wire(answer),
                None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
            },
        };
        if let Err(error) = &answer {
            let isr: Vec<i32> = proposal.isr.iter().map(|member| member.broker.0).collect();
            tracing::info!(%place, ?isr, %error, "failed to change the ISR");
        }
        let Some(hosted) = shared.hosted(place) else {
            continue;
        };
        // Offline replicas need no result.
        let _ = shared.with(&hosted, &context, |state| {
            let (now, brokers) = (context.now, context.image.cluster());
            state
                .replica
                .isr_answered(proposal.id, answer, now, brokers);
            Ok(())
        });
    }
}
