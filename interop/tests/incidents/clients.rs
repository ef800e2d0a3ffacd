//! What applications see. Each request goes to every broker on a new connection, so the result
//! depends on no client's metadata or retries.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use klamm_protocol::Request;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitRequestTopic};
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_testkit::{Client, eventually_blocking};
use tokio::runtime::Runtime;

use crate::site::ORDERS;

pub(crate) const PARTITIONS: [i32; 6] = [0, 1, 2, 3, 4, 5];
/// These ids hash to partitions 0, 1 and 2 of `__consumer_offsets`.
const GROUPS: [&str; 3] = ["c", "a", "b"];
const ACKS_ALL: i16 = -1;
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Clients {
    pub(crate) addresses: [String; 3],
    runtime: Runtime,
}

impl Clients {
    pub(crate) fn new(addresses: [String; 3]) -> Self {
        let runtime = Runtime::new().unwrap();
        Self { addresses, runtime }
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.addresses.join(",")
    }

    /// Runs `work` while every partition of [`ORDERS`] receives records.
    pub(crate) fn writing<T>(&self, work: impl FnOnce() -> T) -> T {
        let write = || drop(self.produce(ORDERS, &PARTITIONS, &plain(b"x"), 1));
        repeating(Duration::from_millis(200), write, work)
    }

    /// Returns the partitions of [`ORDERS`] that commit no record.
    pub(crate) fn unwritable(&self) -> Vec<i32> {
        self.produce(ORDERS, &PARTITIONS, &plain(b"x"), ACKS_ALL)
    }

    /// Commits about this many `megabytes` to partition 0.
    pub(crate) fn fill(&self, topic: &str, megabytes: usize) {
        let batch = plain(&vec![0; 1_000_000]);
        (0..megabytes).for_each(|_| self.append(topic, &batch));
    }

    /// Commits a batch to partition 0.
    pub(crate) fn append(&self, topic: &str, batch: &Bytes) {
        eventually_blocking("a write", || {
            self.produce(topic, &[0], batch, ACKS_ALL).is_empty()
        });
    }

    /// Returns the committed batches of partition 0, up to a megabyte.
    pub(crate) fn read(&self, topic: &str) -> Vec<u8> {
        // From version 11, followers respond too.
        self.fetch(10, topic, 0)
            .filter_map(|partition| partition.records)
            .flatten()
            .collect()
    }

    /// Whether the followers of a partition have received its leader's high watermark.
    pub(crate) fn high_watermarks_agree(&self, topic: &str, partition: i32) -> bool {
        let responses = self.fetch(11, topic, partition);
        let offsets: Vec<_> = responses.map(|it| it.high_watermark).collect();
        matches!(offsets[..], [a, b, c] if a >= 0 && a == b && b == c)
    }

    /// Returns the groups that cannot commit an offset.
    pub(crate) fn stopped_groups(&self) -> Vec<&'static str> {
        Vec::from_iter(GROUPS.into_iter().filter(|&group| {
            let request = OffsetCommitRequest {
                group_id: group.into(),
                topics: vec![OffsetCommitRequestTopic {
                    name: ORDERS.into(),
                    partitions: vec![Default::default()],
                    ..Default::default()
                }],
                ..Default::default()
            };
            (self.broadcast(8, &request)).all(|it| it.topics[0].partitions[0].error_code != 0)
        }))
    }

    /// Returns the offset up to which a `read_committed` consumer can read partition 0.
    pub(crate) fn last_stable_offset(&self) -> i64 {
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: 1,
            topics: vec![ListOffsetsTopic {
                name: ORDERS.into(),
                partitions: vec![ListOffsetsPartition {
                    timestamp: -1,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let responses = self.broadcast(5, &request);
        responses
            .map(|it| it.topics[0].partitions[0].offset)
            .max()
            .unwrap()
    }

    /// Returns the `partitions` for which no broker has acknowledged the batch.
    fn produce(&self, topic: &str, partitions: &[i32], batch: &Bytes, acks: i16) -> Vec<i32> {
        let data = partitions.iter().map(|&index| PartitionProduceData {
            index,
            records: Some(batch.clone()),
            ..Default::default()
        });
        let request = ProduceRequest {
            // Brokers require an id for transactional batches, and ignore it for others.
            transactional_id: Some("job".into()),
            acks,
            timeout_ms: 8_000,
            topic_data: vec![TopicProduceData {
                name: topic.to_owned().into(),
                partition_data: data.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut failed = partitions.to_vec();
        let topics = self.broadcast(7, &request).flat_map(|it| it.responses);
        for result in topics.flat_map(|it| it.partition_responses) {
            failed.retain(|&index| index != result.index || result.error_code != 0);
        }
        failed
    }

    /// Returns each broker's response for the first megabyte of a partition.
    fn fetch(
        &self,
        version: i16,
        topic: &str,
        partition: i32,
    ) -> impl Iterator<Item = PartitionData> {
        let request = FetchRequest {
            topics: vec![FetchTopic {
                topic: topic.to_owned().into(),
                partitions: vec![FetchPartition {
                    partition,
                    partition_max_bytes: 1_000_000,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };

        let responses: Vec<_> = self.broadcast(version, &request).collect();
        let topics = responses.into_iter().flat_map(|it| it.responses);
        topics.flat_map(|topic| topic.partitions)
    }

    fn broadcast<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> impl Iterator<Item = R::Response> {
        self.addresses.iter().filter_map(move |address| {
            let call = async {
                let client = Client::try_connect(&address.parse().unwrap()).await.ok()?;
                client.try_call_version(version, request).await.ok()
            };
            let call = async { tokio::time::timeout(TIMEOUT, call).await };
            self.runtime.block_on(call).ok()?
        })
    }
}

/// Repeats `step` on another thread until `work` returns or panics, and at least once.
pub(crate) fn repeating<T>(
    pause: Duration,
    mut step: impl FnMut() + Send,
    work: impl FnOnce() -> T,
) -> T {
    thread::scope(|scope| {
        let (_working, ended) = mpsc::channel::<!>();
        scope.spawn(move || {
            step();
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                step();
            }
        });
        work()
    })
}

pub(crate) fn plain(value: &[u8]) -> Bytes {
    batch(BatchOptions::default(), Duration::ZERO, value)
}

pub(crate) fn batch(options: BatchOptions, age: Duration, value: &[u8]) -> Bytes {
    let record = NewRecord {
        timestamp: (UNIX_EPOCH.elapsed().unwrap() - age).as_millis() as i64,
        key: None,
        value: Some(value),
        headers: &[],
    };
    let mut batch = BatchBuilder::new(options);
    batch.append(&record).unwrap();
    batch.finish().unwrap().into_bytes()
}
