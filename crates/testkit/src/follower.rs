//! A replica of the metadata log.

use std::time::Duration;

use klamm_metadata::{Image, Loader, Partition, Record};
use klamm_net::ServerAddress;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use klamm_protocol::messages::fetch_snapshot::{
    FetchSnapshotRequest, RequestPartitionSnapshot, RequestSnapshotId, RequestTopicSnapshot,
};
use klamm_protocol::records::{Batch, Batches, DecompressLimit, RecordBatch};
use klamm_protocol::{BrokerId, EpochEnd, ErrorCode, LeaderEpoch, Offset, PartitionIndex, Uuid};

use crate::broker::directory_id;
use crate::{Client, Error, Poll};

const METADATA_TOPIC_ID: Uuid = Uuid::from_bytes(1u128.to_be_bytes());
/// The size that Apache Kafka 4.0 requests, eight times the default of 4.4.
const MAX_FETCH_BYTES: i32 = 8 << 20;

/// Fetches the metadata log as a broker does, and applies the committed records.
#[derive(Debug)]
pub struct MetadataFollower {
    client: Client,
    replica: i32,
    epoch: LeaderEpoch,
    last_epoch: LeaderEpoch,
    /// The log end offset.
    pub end: Offset,
    committed: Offset,
    unapplied: Vec<RecordBatch>,
    loader: Loader,
    /// Whether it has fetched a snapshot.
    pub has_snapshot: bool,
}

impl MetadataFollower {
    /// Creates an empty replica, or a non-replica client if the ID is -1.
    pub async fn connect(controller: &ServerAddress, replica: i32) -> Self {
        Self {
            client: Client::connect(controller).await,
            replica,
            epoch: LeaderEpoch(0),
            last_epoch: LeaderEpoch(0),
            end: Offset(0),
            committed: Offset(-1),
            unapplied: Vec::new(),
            loader: Loader::default(),
            has_snapshot: false,
        }
    }

    /// Reconnects to the given controller.
    pub async fn reconnect(&mut self, controller: &ServerAddress) {
        self.client = Client::connect(controller).await;
    }

    /// The log end offset, and the epoch of the last record.
    pub fn log_end(&self) -> EpochEnd {
        EpochEnd {
            epoch: self.last_epoch,
            end: self.end,
        }
    }

    /// The committed metadata fetched so far.
    pub fn image(&self) -> &Image {
        self.loader.image()
    }

    /// A partition of the image.
    pub fn partition(&self, topic: &str, index: i32) -> &Partition {
        let topic = self
            .image()
            .topics()
            .by_name(topic)
            .expect("topic should exist");
        topic
            .partition(PartitionIndex(index))
            .expect("partition should exist")
    }

    /// The offset of the last record that is known to be committed.
    pub fn applied(&self) -> i64 {
        self.committed.0.min(self.end.0) - 1
    }

    /// Fetches once with the given maximum wait.
    pub async fn fetch(&mut self, max_wait_ms: i32) {
        let result = self.try_fetch(max_wait_ms).await;
        result.unwrap_or_else(|error| panic!("replica {}: {error}", self.replica));
    }

    fn fetch_request(&self, max_wait_ms: i32) -> FetchRequest {
        FetchRequest {
            cluster_id: None,
            replica_state: ReplicaState {
                replica_id: self.replica,
                ..ReplicaState::default()
            },
            max_wait_ms,
            max_bytes: MAX_FETCH_BYTES,
            topics: vec![FetchTopic {
                topic_id: METADATA_TOPIC_ID,
                partitions: vec![FetchPartition {
                    current_leader_epoch: self.epoch.0,
                    fetch_offset: self.end.0,
                    last_fetched_epoch: self.last_epoch.0,
                    replica_directory_id: directory_id(self.replica),
                    high_watermark: self.committed.0,
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        }
    }

    async fn try_fetch(&mut self, max_wait_ms: i32) -> Result<(), Error> {
        let request = self.fetch_request(max_wait_ms);
        let response = self.client.try_call(&request).await?;
        Error::check::<FetchRequest>(response.error_code)?;
        let partition = response.responses[0].partitions[0].clone();
        if partition.current_leader.leader_epoch > self.epoch.0 {
            self.epoch = LeaderEpoch(partition.current_leader.leader_epoch);
        }
        let snapshot = &partition.snapshot_id;
        if snapshot.end_offset >= 0 {
            return self
                .fetch_snapshot(snapshot.end_offset, snapshot.epoch)
                .await;
        }
        assert_eq!(
            partition.diverging_epoch.end_offset, -1,
            "follower's metadata log has diverged from the leader's"
        );
        if partition.error_code != 0 {
            // The next fetch uses the leader epoch from this response.
            return Ok(());
        }
        for batch in batches(partition.records.unwrap_or_default()) {
            assert_eq!(batch.header().base_offset, self.end);
            self.end = Offset(batch.header().last_offset().0 + 1);
            self.last_epoch = batch.header().partition_leader_epoch;
            self.unapplied.push(batch);
        }
        self.committed = self.committed.max(Offset(partition.high_watermark));
        let is_committed = |batch: &RecordBatch| batch.header().last_offset() < self.committed;
        let committed = self
            .unapplied
            .iter()
            .filter(|batch| is_committed(batch))
            .count();
        for batch in self.unapplied.drain(..committed) {
            apply(&mut self.loader, &batch);
        }
        Ok(())
    }

    fn snapshot_request(&self, end: i64, epoch: i32, position: i64) -> FetchSnapshotRequest {
        FetchSnapshotRequest {
            replica_id: self.replica,
            max_bytes: MAX_FETCH_BYTES,
            topics: vec![RequestTopicSnapshot {
                name: "__cluster_metadata".into(),
                partitions: vec![RequestPartitionSnapshot {
                    current_leader_epoch: self.epoch.0,
                    snapshot_id: RequestSnapshotId {
                        end_offset: end,
                        epoch,
                        ..RequestSnapshotId::default()
                    },
                    position,
                    replica_directory_id: directory_id(self.replica),
                    ..RequestPartitionSnapshot::default()
                }],
                ..RequestTopicSnapshot::default()
            }],
            ..FetchSnapshotRequest::default()
        }
    }

    async fn fetch_snapshot(&mut self, end: i64, epoch: i32) -> Result<(), Error> {
        let mut bytes = Vec::new();
        loop {
            let request = self.snapshot_request(end, epoch, bytes.len() as i64);
            let response = self.client.try_call(&request).await?;
            Error::check::<FetchSnapshotRequest>(response.error_code)?;
            let part = &response.topics[0].partitions[0];
            if ErrorCode(part.error_code) == ErrorCode::SNAPSHOT_NOT_FOUND {
                // A newer snapshot replaced this one; the next Fetch returns its ID.
                return Ok(());
            }
            Error::check::<FetchSnapshotRequest>(part.error_code)?;
            bytes.extend_from_slice(&part.unaligned_records);
            if bytes.len() as i64 == part.size {
                break;
            }
        }
        self.loader = Loader::default();
        for batch in batches(bytes.into()) {
            apply(&mut self.loader, &batch);
        }
        self.unapplied.clear();
        (self.end, self.last_epoch) = (Offset(end), LeaderEpoch(epoch));
        self.committed = self.committed.max(self.end);
        self.has_snapshot = true;
        Ok(())
    }

    /// Fetches until a condition holds.
    pub async fn fetch_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let check = async || {
            if !holds(self) {
                self.fetch(100).await;
            }
            holds(self)
        };
        let poll = Poll::default().every(Duration::ZERO);
        if let Err(error) = poll.until(what, check).await {
            panic!("{error}\n{:#?}", self.image().cluster());
        }
    }

    /// Fetches until the image satisfies a condition.
    pub async fn fetch_until_image(&mut self, what: &str, holds: impl Fn(&Image) -> bool) {
        self.fetch_until(what, |this| holds(this.image())).await;
    }

    /// Fetches until a broker is registered and has the given fencing state.
    pub async fn fetch_until_fenced(&mut self, id: i32, fenced: bool) {
        self.fetch_until(&format!("broker {id} with fenced={fenced}"), |this| {
            let broker = this.image().cluster().broker(BrokerId(id));
            broker.is_some_and(|broker| broker.fenced == fenced)
        })
        .await;
    }

    /// Fetches until a partition has the given leader.
    pub async fn fetch_until_leader(&mut self, topic: &str, index: i32, leader: i32) {
        self.fetch_until(&format!("leader {leader} of {topic}-{index}"), |this| {
            let topic = this.image().topics().by_name(topic);
            let partition = topic.and_then(|topic| topic.partition(PartitionIndex(index)));
            partition.is_some_and(|partition| partition.leader() == BrokerId(leader))
        })
        .await;
    }

    /// Fetches the given number of records. A short idle interval keeps the controller writing.
    pub async fn fetch_records(&mut self, count: i64) {
        let end = self.end.0 + count;
        self.fetch_until("more records", |this| this.end.0 >= end)
            .await;
    }

    /// Whether a registered broker is fenced in the image.
    pub fn is_fenced(&self, id: i32) -> bool {
        let broker = self.image().cluster().broker(BrokerId(id));
        broker.expect("broker should be registered").fenced
    }
}

fn batches(bytes: bytes::Bytes) -> Vec<RecordBatch> {
    let batches = Batches::new(bytes).map(|batch| match batch.expect("failed to parse a batch") {
        Batch::V2(batch) => batch,
        Batch::Legacy(batch) => panic!("unexpected legacy batch: {batch:?}"),
    });
    batches.collect()
}

fn apply(loader: &mut Loader, batch: &RecordBatch) {
    if batch.header().attributes.is_control() {
        return;
    }
    let records = batch
        .records(DecompressLimit::DEFAULT)
        .expect("failed to read the batch's records");
    for record in &records {
        let value = record
            .expect("failed to parse a record")
            .value_bytes()
            .expect("metadata record should have a value");
        let record = Record::decode(&value).expect("failed to decode a metadata record");
        loader
            .apply(record)
            .expect("failed to apply a metadata record");
    }
}
