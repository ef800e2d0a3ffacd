//! Raw requests, in versions that Apache Kafka 3.6 supports too.

use std::time::{Duration, UNIX_EPOCH};

use klamm_client::{Bytes, TopicPartition};
use klamm_protocol::Request;
use klamm_protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::Client;
use tokio::time::timeout;

use crate::testbed::Attempt;

pub(super) const PRODUCE_VERSION: i16 = 9;
/// A hung broker does not respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acks {
    Leader = 1,
    All = -1,
}

/// Sends a request on a new connection.
pub(super) async fn call<R: Request>(
    address: &str,
    version: i16,
    request: &R,
) -> Attempt<R::Response> {
    let client = Client::try_connect(&address.parse()?).await?;
    Ok(timeout(REQUEST_TIMEOUT, client.try_call_version(version, request)).await??)
}

/// Encodes a batch of keys and values.
pub(super) fn batch(options: BatchOptions, records: impl IntoIterator<Item = (u32, u32)>) -> Bytes {
    let mut batch = BatchBuilder::new(options);
    for (key, value) in records {
        let record = NewRecord {
            timestamp: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64,
            key: Some(&key.to_be_bytes()),
            value: Some(&value.to_be_bytes()),
            headers: &[],
        };
        batch.append(&record).expect("the batch is small");
    }
    batch.finish().expect("the batch has records").into_bytes()
}

/// Builds a request that appends the same batch to each partition. The partitions must be sorted.
pub(super) fn produce_request(
    partitions: &[TopicPartition],
    batch: &Bytes,
    acks: Acks,
) -> ProduceRequest {
    let partition = |partition: &TopicPartition| PartitionProduceData {
        index: partition.partition.0,
        records: Some(batch.clone()),
        ..Default::default()
    };
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
    let topics = topics.map(|partitions| TopicProduceData {
        name: partitions[0].topic.clone(),
        partition_data: partitions.iter().map(partition).collect(),
        ..Default::default()
    });
    ProduceRequest {
        // Brokers require an id for transactional batches, and ignore it for others.
        transactional_id: Some("campaign".into()),
        acks: acks as i16,
        timeout_ms: 1_000,
        topic_data: topics.collect(),
        ..Default::default()
    }
}

/// Returns the partitions whose batch was acknowledged.
pub(super) fn acknowledged(response: &ProduceResponse) -> impl Iterator<Item = TopicPartition> {
    response.responses.iter().flat_map(|topic| {
        let partitions = topic.partition_responses.iter();
        let partitions = partitions.filter(|it| it.error_code == 0);
        partitions.map(|it| TopicPartition::new(topic.name.clone(), it.index))
    })
}
