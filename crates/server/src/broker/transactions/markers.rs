//! Sends and handles WriteTxnMarkers.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::{Marker, Producer};
use klamm_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopic, WritableTxnMarkerTopicResult, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode, PartitionIndex};
use klamm_transaction::{MarkerRequest, TopicPartition, by_topic};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::broker::replicas::Replicas;
use crate::broker::{Groups, PeerError, Peers};
use crate::rpc::ErrorResponse;
use crate::settings::OFFSETS_TOPIC;

/// The oldest WriteTxnMarkers version that Kafka 4 supports.
const MIN_VERSION: i16 = 1;

type Commit = Pin<Box<dyn Future<Output = Result<(), ErrorCode>> + Send>>;

/// Writes transaction markers to local and remote partitions.
pub(crate) struct MarkerWriter {
    pub(super) broker: BrokerId,
    /// How long a marker may take to replicate.
    pub(super) timeout: Duration,
    pub(super) replicas: Replicas,
    pub(super) groups: Groups,
    pub(super) peers: Arc<Peers>,
}

impl MarkerWriter {
    /// Sends markers to their leader once, and returns each partition's error code.
    pub(super) async fn send(&self, markers: &MarkerRequest) -> Vec<ErrorCode> {
        let request = to_request(markers.marker, &markers.partitions);
        let responses = match markers.leader == self.broker {
            true => vec![self.write(&request).await],
            false => self.send_to_peer(markers, &request).await,
        };
        let mut errors = HashMap::new();
        let results = responses.iter().flat_map(|response| &response.markers);
        for topic in results.flat_map(|marker| &marker.topics) {
            for result in &topic.partitions {
                let (index, error) = (result.partition_index, ErrorCode(result.error_code));
                if !matches!(
                    error,
                    ErrorCode::NONE
                        | ErrorCode::NOT_LEADER_OR_FOLLOWER
                        | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                ) {
                    let (name, id) = (&topic.name, &markers.transactional_id);
                    let error = format!("{error} from {name}-{index} for transactional id {id:?}");
                    self.peers
                        .log_failure(markers.leader, ApiKey::WRITE_TXN_MARKERS, &error);
                }
                errors.insert((&*topic.name, index), error);
            }
        }
        let error = |partition: &TopicPartition| {
            let error = errors.get(&(&*partition.topic, partition.index)).copied();
            error.unwrap_or(ErrorCode::NETWORK_EXCEPTION)
        };
        markers.partitions.iter().map(error).collect()
    }

    /// Sends `request`, or one request for each partition if slow partitions hold the shared
    /// connections. Returns the responses that arrived.
    async fn send_to_peer(
        &self,
        markers: &MarkerRequest,
        request: &WriteTxnMarkersRequest,
    ) -> Vec<WriteTxnMarkersResponse> {
        let (leader, partitions) = (markers.leader, &markers.partitions);
        match self
            .peers
            .call(leader, partitions, MIN_VERSION, request)
            .await
        {
            Err(PeerError::Stalled) => {}
            response => return response.into_iter().collect(),
        }
        let mut calls = JoinSet::new();
        for partition in partitions {
            let (peers, partitions) = (Arc::clone(&self.peers), [partition.clone()]);
            let request = to_request(markers.marker, &partitions);
            calls
                .spawn(async move { peers.call(leader, &partitions, MIN_VERSION, &request).await });
        }
        let mut responses = Vec::new();
        while let Some(response) = calls.join_next().await {
            responses.extend(response.ok().and_then(Result::ok));
        }
        responses
    }

    /// Appends markers to partitions that this broker leads, and waits until they are committed.
    pub(crate) async fn write(&self, request: &WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
        let deadline = Instant::now() + self.timeout;
        let mut commits = Vec::new();
        for entry in &request.markers {
            let marker = Marker {
                producer: Producer {
                    id: entry.producer_id,
                    epoch: entry.producer_epoch,
                },
                is_commit: entry.transaction_result,
                coordinator_epoch: entry.coordinator_epoch,
                transaction_version: entry.transaction_version,
            };
            for topic in &entry.topics {
                for index in &topic.partition_indexes {
                    commits.push(self.append(&topic.name, *index, marker).await);
                }
            }
        }
        let mut errors = Vec::new();
        for commit in commits {
            errors.push(match timeout_at(deadline, async { commit?.await }).await {
                Ok(Ok(())) => ErrorCode::NONE,
                // Apache Kafka's coordinator retries only partition errors.
                Ok(Err(
                    ErrorCode::NOT_COORDINATOR
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                )) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                Ok(Err(error)) => error,
                Err(_) => ErrorCode::REQUEST_TIMED_OUT,
            });
        }
        to_response(request, errors.into_iter())
    }

    async fn append(&self, topic: &str, index: i32, marker: Marker) -> Result<Commit, ErrorCode> {
        let log = self.replicas.partition_for_marker(topic, index)?;
        if topic == OFFSETS_TOPIC {
            // The group coordinator must apply the marker in log order.
            let shard = self.groups.shard(PartitionIndex(index))?;
            return Ok(Box::pin(shard.submit_marker(marker).await));
        }
        log.wait_for_disk().await;
        Ok(Box::pin(log.append_marker(marker.into())?))
    }
}

impl ErrorResponse for WriteTxnMarkersRequest {
    fn error_response(&self, _: i16, error: ErrorCode, _: Option<&str>) -> Self::Response {
        to_response(self, std::iter::repeat(error))
    }
}

fn to_request(marker: Marker, partitions: &[TopicPartition]) -> WriteTxnMarkersRequest {
    let topics = by_topic(partitions).map(|(name, indexes)| WritableTxnMarkerTopic {
        name: name.into(),
        partition_indexes: indexes.into(),
        ..Default::default()
    });
    let marker = WritableTxnMarker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.is_commit,
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: marker.transaction_version,
        topics: topics.collect(),
        ..Default::default()
    };
    WriteTxnMarkersRequest {
        markers: vec![marker],
        ..Default::default()
    }
}

/// Builds a response from the error codes of the request's partitions, in order. Markers of the
/// same producer share one result, because Apache Kafka looks results up by producer id.
fn to_response(
    request: &WriteTxnMarkersRequest,
    mut errors: impl Iterator<Item = ErrorCode>,
) -> WriteTxnMarkersResponse {
    let mut by_producer: HashMap<i64, Vec<WritableTxnMarkerTopicResult>> = HashMap::new();
    for marker in &request.markers {
        let topics = by_producer.entry(marker.producer_id).or_default();
        for topic in &marker.topics {
            let results = topic.partition_indexes.iter().zip(&mut errors);
            let partitions = results.map(|(index, error)| WritableTxnMarkerPartitionResult {
                partition_index: *index,
                error_code: error.0,
                ..Default::default()
            });
            topics.push(WritableTxnMarkerTopicResult {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
    }
    let result = |(producer_id, topics)| WritableTxnMarkerResult {
        producer_id,
        topics,
        ..Default::default()
    };
    WriteTxnMarkersResponse {
        markers: by_producer.into_iter().map(result).collect(),
        ..Default::default()
    }
}
