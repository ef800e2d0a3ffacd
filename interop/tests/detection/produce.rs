//! Raw writes. A Java producer hides error codes, and stops at the first partition that is stuck.

use std::time::UNIX_EPOCH;

use klamm_harness::{Cluster, Wire};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};

/// Writes a record with `acks=all` to each partition, until all of them return `expected`.
/// REQUEST_TIMED_OUT means that the leader has appended the record, and waits for a follower.
pub(crate) fn produce_until(
    cluster: &Cluster,
    leader: u32,
    topic: &str,
    partitions: &[i32],
    expected: ErrorCode,
) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    let record = NewRecord {
        timestamp: UNIX_EPOCH.elapsed().unwrap().as_millis() as i64,
        key: None,
        value: None,
        headers: &[],
    };
    batch.append(&record).unwrap();
    let batch = batch.finish().unwrap().into_bytes();
    let partitions = partitions.iter().map(|&index| PartitionProduceData {
        index,
        records: Some(batch.clone()),
        ..Default::default()
    });
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 1_000,
        topic_data: vec![TopicProduceData {
            name: topic.into(),
            partition_data: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut wire = Wire::connect(&cluster.broker(leader));
    cluster.wait(&format!("writes to {topic} to end with {expected}"), || {
        let topics = wire.call(9, &request).responses;
        let mut results = topics.iter().flat_map(|topic| &topic.partition_responses);
        results.all(|result| result.error_code == expected.0)
    });
}
