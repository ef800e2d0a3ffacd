//! Writes a topic's history, and inspects its replicas without klamm's client.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::SystemTime;

use bytes::Bytes;
use klamm_harness::java::json;
use klamm_harness::{Cluster, Partition, Wire};
use klamm_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::records::{BatchBuilder, NewRecord};

use crate::DAY_MS;

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// Any replica serves ListOffsets for this id.
const DEBUGGING_REPLICA: i32 = -2;

/// Each replica shortens each segment by up to five of its seven days, at random.
pub(crate) const JITTER: (&str, &str) = ("segment.jitter.ms", "432000000");
/// With jitter, about half of the partitions have a follower that starts later. That none of this
/// many has one is too rare to matter.
pub(crate) const UNEVEN_PARTITIONS: usize = 16;

pub(crate) struct Topic<'a> {
    cluster: &'a Cluster,
    pub(crate) name: &'static str,
}

impl<'a> Topic<'a> {
    pub(crate) fn create(
        cluster: &'a Cluster,
        name: &'static str,
        replicas: &[&[i32]],
        configs: &[(&str, &str)],
    ) -> Self {
        cluster.create_topic(name, replicas, configs);
        Self { cluster, name }
    }

    /// Creates a topic that broker 1 leads, and whose replicas have different segment boundaries.
    pub(crate) fn uneven(
        cluster: &'a Cluster,
        name: &'static str,
        configs: &[(&str, &str)],
    ) -> Self {
        let replicas = [&[1, 2, 3][..]; UNEVEN_PARTITIONS];
        Self::create(cluster, name, &replicas, &[&[JITTER], configs].concat())
    }

    pub(crate) fn partitions(&self) -> Vec<Partition> {
        self.cluster.partitions(self.name)
    }

    /// Writes one record of each age to every partition, each in its own batch.
    pub(crate) fn write(&self, ages_ms: &[i64]) {
        let now = now_ms();
        let batches: Vec<_> = ages_ms
            .iter()
            .map(|age| batch(&[now - age], "key", 1))
            .collect();
        self.append(&batches);
    }

    /// Appends the batches to every partition.
    pub(crate) fn append(&self, batches: &[Bytes]) {
        let mut led = BTreeMap::<_, Vec<_>>::new();
        for partition in self.partitions() {
            led.entry(partition.leader)
                .or_default()
                .push(partition.partition);
        }

        for (leader, indexes) in led {
            let mut wire = self.connect(leader);
            for batch in batches {
                let mut pending = indexes.clone();
                // A new leader rejects writes until it has applied the metadata.
                self.cluster.wait(&format!("a write to {}", self.name), || {
                    pending = self.produce(&mut wire, &pending, batch);
                    pending.is_empty()
                });
            }
        }
    }

    /// Returns the partitions that have rejected the batch.
    fn produce(&self, leader: &mut Wire, indexes: &[i32], batch: &Bytes) -> Vec<i32> {
        let partitions = indexes.iter().map(|&index| PartitionProduceData {
            index,
            records: Some(batch.clone()),
            ..Default::default()
        });
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: 100_000,
            topic_data: vec![TopicProduceData {
                name: self.name.into(),
                partition_data: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };

        let response = leader.call(9, &request);
        let results = response.responses[0].partition_responses.iter();
        results
            .filter(|result| result.error_code != 0)
            .map(|result| result.index)
            .collect()
    }

    pub(crate) fn delete_records(&self, partition: &Partition, offset: i64) {
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: self.name.into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: partition.partition,
                    offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            timeout_ms: 100_000,
            ..Default::default()
        };
        let response = self.connect(partition.leader).call(2, &request);
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }

    /// Gives each partition its `target` replicas, and waits until they are in sync.
    pub(crate) fn reassign(&self, target: impl Fn(&Partition) -> Vec<i32>) {
        let targets: Vec<_> = self.partitions().iter().map(target).collect();
        for (index, replicas) in targets.iter().enumerate() {
            let request = json!({ "topic": self.name, "partition": index, "replicas": replicas });
            self.cluster.admin("reassign", request);
        }

        self.cluster
            .wait_for_topic(self.name, "the reassignment", |partitions| {
                partitions.iter().zip(&targets).all(|(partition, target)| {
                    partition.replicas == *target && partition.isr.len() == target.len()
                })
            });
    }

    /// Orders the replicas so that an election or a failover chooses the follower that starts last.
    pub(crate) fn prefer_latest_follower(&self) {
        self.reassign(|partition| [self.followers(partition), vec![partition.leader]].concat());
    }

    /// Returns the followers, from the latest log start to the earliest.
    pub(crate) fn followers(&self, partition: &Partition) -> Vec<i32> {
        let mut followers = partition.replicas.clone();
        followers.retain(|&id| id != partition.leader);
        followers.sort_by_cached_key(|&id| Reverse(self.start(id, partition)));
        followers
    }

    /// Counts the partitions whose first follower, which a failover elects, starts after the leader.
    pub(crate) fn later_successors(&self) -> usize {
        let has_later_successor = |partition: &Partition| {
            let successor = partition
                .replicas
                .iter()
                .find(|&&id| id != partition.leader);
            self.start(*successor.unwrap(), partition) > self.start(partition.leader, partition)
        };
        self.partitions()
            .into_iter()
            .filter(has_later_successor)
            .count()
    }

    pub(crate) fn require_later_successors(&self) {
        let count = self.later_successors();
        println!("{}: {count} successors start later", self.name);
        assert!(count > 0, "no successor of {} starts later", self.name);
    }

    /// Waits until every replica has deleted all segments that this retention has expired.
    pub(crate) fn wait_for_expiry(&self, retention_ms: i64) {
        for partition in self.partitions() {
            let first = self.offset(partition.leader, &partition, now_ms() - retention_ms);
            self.wait_for_deletion_before(&partition, first);
        }
    }

    /// Waits until every replica has `offset` in its oldest segment.
    pub(crate) fn wait_for_deletion_before(&self, partition: &Partition, offset: i64) {
        for &replica in &partition.replicas {
            self.cluster
                .wait(&format!("the retention of {}", self.name), || {
                    let bases = self.segment_bases(replica, partition);
                    bases.get(1).is_none_or(|&second| second > offset)
                });
        }
    }

    /// Returns the base offset of each local segment.
    pub(crate) fn segment_bases(&self, replica: i32, partition: &Partition) -> Vec<i64> {
        let index = partition.partition as usize;
        let files = self
            .cluster
            .segments(replica as u32, self.name, index)
            .unwrap();
        files
            .iter()
            .map(|file| file.file_stem().unwrap().to_str().unwrap().parse().unwrap())
            .collect()
    }

    pub(crate) fn start(&self, replica: i32, partition: &Partition) -> i64 {
        self.offset(replica, partition, EARLIEST)
    }

    pub(crate) fn end(&self, partition: &Partition) -> i64 {
        self.offset(partition.leader, partition, LATEST)
    }

    fn offset(&self, replica: i32, partition: &Partition, timestamp: i64) -> i64 {
        let mut offset = -1;
        self.cluster
            .wait(&format!("an offset of {}", self.name), || {
                let found = self.look_up(replica, partition, timestamp);
                offset = found.map_or(-1, |(offset, _)| offset);
                offset >= 0
            });
        offset
    }

    /// Returns the offset and the timestamp in the response to a lookup, unless it has an error.
    pub(crate) fn look_up(
        &self,
        replica: i32,
        partition: &Partition,
        timestamp: i64,
    ) -> Option<(i64, i64)> {
        let request = ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA,
            topics: vec![ListOffsetsTopic {
                name: self.name.into(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: partition.partition,
                    timestamp,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };

        let response = self.connect(replica).call(7, &request);
        let found = &response.topics[0].partitions[0];
        (found.error_code == 0).then_some((found.offset, found.timestamp))
    }

    /// Counts the records that a consumer reads.
    pub(crate) fn count(&self) -> usize {
        self.count_younger_than(i64::MAX)
    }

    pub(crate) fn count_younger_than(&self, age_ms: i64) -> usize {
        let output = Command::new("timeout")
            .args([
                "300",
                "kcat",
                "-C",
                "-e",
                "-q",
                "-o",
                "beginning",
                "-f",
                "%T\\n",
            ])
            .args(["-b", &self.cluster.bootstrap(), "-t", self.name])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");

        let oldest = now_ms() - age_ms;
        let timestamps = String::from_utf8(output.stdout).unwrap();
        timestamps
            .lines()
            .filter(|line| line.parse::<i64>().unwrap() > oldest)
            .count()
    }

    fn connect(&self, broker: i32) -> Wire {
        Wire::connect(&self.cluster.broker(broker as u32))
    }
}

/// The next test's commands cover the whole cluster, and must not see this topic.
impl Drop for Topic<'_> {
    fn drop(&mut self) {
        let deletion = self
            .cluster
            .try_admin("delete_topics", json!({ "topics": [self.name] }));
        if let Err(error) = deletion {
            println!("failed to delete {}: {error}", self.name);
        }
    }
}

/// Returns a batch with one record for each timestamp.
pub(crate) fn batch(timestamps: &[i64], key: &str, value_bytes: usize) -> Bytes {
    let mut batch = BatchBuilder::new(Default::default());
    let value = vec![b'v'; value_bytes];
    for &timestamp in timestamps {
        let record = NewRecord {
            timestamp,
            key: Some(key.as_bytes()),
            value: Some(&value),
            ..Default::default()
        };
        batch.append(&record).unwrap();
    }
    batch.finish().unwrap().into_bytes()
}

/// Returns the ages of one record a day, the oldest first. Each is half a day younger than its
/// number of days, so that none expires during a test.
pub(crate) fn daily(oldest: i64, youngest: i64) -> Vec<i64> {
    (youngest..=oldest).rev().map(age_of_day).collect()
}

pub(crate) fn age_of_day(day: i64) -> i64 {
    day * DAY_MS - DAY_MS / 2
}

pub(crate) fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// Writes several histories side by side.
pub(crate) fn write_all<const N: usize>(
    cluster: &Cluster,
    histories: [fn(&Cluster) -> Topic<'_>; N],
) -> [Topic<'_>; N] {
    std::thread::scope(|scope| {
        let threads = histories.map(|history| scope.spawn(move || history(cluster)));
        threads.map(|thread| thread.join().unwrap())
    })
}
