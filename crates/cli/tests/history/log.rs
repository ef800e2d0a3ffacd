//! Writes a metadata log with chosen records and times.

use std::fs;

use klamm_metadata::Record;
use klamm_protocol::data::clients::LeaderChangeMessage;
use klamm_protocol::data::metadata::{
    BrokerRegistrationChangeRecord, ConfigRecord, NoOpRecord, PartitionChangeRecord,
    PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use klamm_protocol::{LeaderEpoch, Offset, Uuid};
use klamm_raft::ControlRecord;
use tempfile::TempDir;

/// 2026-03-01T12:00:00Z.
const START_MS: i64 = 1_772_366_400_000;
const MAX_BATCH_RECORDS: usize = 1_000;

/// The log of a cluster with brokers 1 to 3. Each partition has a replica on all of them.
#[derive(Default)]
pub(super) struct Log {
    bytes: Vec<u8>,
    next_offset: i64,
    epoch: i32,
    /// The time of the next record, since [`START_MS`].
    elapsed_ms: i64,
    partitions: Vec<Partition>,
}

struct Partition {
    topic_id: Uuid,
    index: i32,
    preferred: i32,
    leader: i32,
    isr: Vec<i32>,
}

impl Log {
    pub(super) fn new() -> Self {
        let mut log = Self::default();
        log.elect_controller(101);
        log.append([1, 2, 3].map(|broker_id| {
            Record::from(RegisterBrokerRecord {
                broker_id,
                fenced: false,
                ..Default::default()
            })
        }));
        log
    }

    /// Sets the time of the next records.
    pub(super) fn at(&mut self, second: i64) -> &mut Self {
        self.elapsed_ms = second * 1_000;
        self
    }

    pub(super) fn idle(&mut self) {
        self.append([NoOpRecord::default().into()]);
    }

    pub(super) fn elect_controller(&mut self, leader_id: i32) {
        self.epoch += 1;
        let election = ControlRecord::LeaderChange(LeaderChangeMessage {
            leader_id,
            ..Default::default()
        });
        let mut batch = self.batch(true);
        let appended = election.append_to(&mut batch, START_MS + self.elapsed_ms);
        appended.expect("control record should encode");
        self.push(batch);
    }

    /// Sets the min ISR of a topic, or the cluster default if `topic` is empty.
    pub(super) fn set_min_isr(&mut self, topic: &str, value: u8) {
        self.append([Record::from(ConfigRecord {
            resource_type: if topic.is_empty() { 4 } else { 2 },
            resource_name: topic.to_owned().into(),
            name: "min.insync.replicas".into(),
            value: Some(value.to_string().into()),
            ..Default::default()
        })]);
    }

    pub(super) fn create_topic(&mut self, name: &str, partitions: i32) {
        let topic_id = Uuid::from_bytes((self.next_offset as u128 + 100).to_be_bytes());
        let mut records = vec![Record::from(TopicRecord {
            name: name.to_owned().into(),
            topic_id,
            ..Default::default()
        })];
        for index in 0..partitions {
            let replicas = [0, 1, 2].map(|position| (index + position) % 3 + 1);
            records.push(Record::from(PartitionRecord {
                topic_id,
                partition_id: index,
                replicas: replicas[..].into(),
                isr: replicas[..].into(),
                leader: replicas[0],
                leader_epoch: 0,
                partition_epoch: 0,
                ..Default::default()
            }));
            self.partitions.push(Partition {
                topic_id,
                index,
                preferred: replicas[0],
                leader: replicas[0],
                isr: replicas.to_vec(),
            });
        }
        self.append(records);
    }

    /// Removes a broker from every ISR, and fences it.
    pub(super) fn fence(&mut self, broker: i32) {
        self.change(0, |partition| {
            partition.isr.retain(|&id| id != broker);
            if partition.leader == broker {
                partition.leader = partition.isr.first().copied().unwrap_or(-1);
            }
        });
        self.change_broker(broker, 1, 0);
    }

    pub(super) fn shut_down(&mut self, broker: i32) {
        self.change_broker(broker, 0, 1);
        self.fence(broker);
    }

    pub(super) fn unfence(&mut self, broker: i32) {
        self.change_broker(broker, -1, 0);
    }

    /// Adds a broker to the ISR of the partitions up to this index.
    pub(super) fn catch_up(&mut self, broker: i32, last_index: i32) {
        self.change(0, |partition| {
            if partition.index <= last_index && !partition.isr.contains(&broker) {
                partition.isr.push(broker);
            }
        });
    }

    pub(super) fn elect_unclean(&mut self, broker: i32) {
        self.change(1, |partition| {
            partition.leader = broker;
            partition.isr = vec![broker];
        });
    }

    pub(super) fn elect_preferred(&mut self) {
        self.change(0, |partition| {
            if partition.isr.contains(&partition.preferred) {
                partition.leader = partition.preferred;
            }
        });
    }

    pub(super) fn save(&self) -> TempDir {
        let dir = tempfile::tempdir().expect("directory should be created");
        let segment = dir.path().join("00000000000000000000.log");
        fs::write(segment, &self.bytes).expect("segment should be written");
        dir
    }

    /// Appends a record for each partition that `edit` changes.
    fn change(&mut self, leader_recovery_state: i8, edit: impl Fn(&mut Partition)) {
        let mut records = Vec::new();
        for partition in &mut self.partitions {
            let before = (partition.leader, partition.isr.len());
            edit(partition);
            if before != (partition.leader, partition.isr.len()) {
                records.push(Record::from(PartitionChangeRecord {
                    topic_id: partition.topic_id,
                    partition_id: partition.index,
                    leader: partition.leader,
                    isr: Some(partition.isr[..].into()),
                    leader_recovery_state,
                    ..Default::default()
                }));
            }
        }
        self.append(records);
    }

    fn change_broker(&mut self, broker_id: i32, fenced: i8, in_controlled_shutdown: i8) {
        self.append([Record::from(BrokerRegistrationChangeRecord {
            broker_id,
            fenced,
            in_controlled_shutdown,
            ..Default::default()
        })]);
    }

    fn append(&mut self, records: impl AsRef<[Record]>) {
        for chunk in records.as_ref().chunks(MAX_BATCH_RECORDS) {
            let mut batch = self.batch(false);
            for record in chunk {
                let version = i16::from(matches!(record, Record::BrokerRegistrationChange(_)));
                let value = record.encode(version).expect("record should encode");
                let record = NewRecord {
                    timestamp: START_MS + self.elapsed_ms,
                    value: Some(&value),
                    ..Default::default()
                };
                batch.append(&record).expect("record should fit");
            }
            self.push(batch);
        }
    }

    fn batch(&self, control: bool) -> BatchBuilder {
        BatchBuilder::new(BatchOptions {
            base_offset: Offset(self.next_offset),
            partition_leader_epoch: LeaderEpoch(self.epoch),
            control,
            ..Default::default()
        })
    }

    fn push(&mut self, batch: BatchBuilder) {
        self.next_offset = batch.next_offset().0;
        let batch = batch.finish().expect("batch should have a record");
        self.bytes.extend_from_slice(&batch.into_bytes());
    }
}
