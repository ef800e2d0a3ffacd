//! The leaders of the data partitions.

use std::time::Duration;

use klamm_coordinator::Producer;
use klamm_metadata::{Cluster, Feature, Image, Partition, Record};
use klamm_protocol::data::metadata::{FeatureLevelRecord, PartitionRecord, TopicRecord};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord, RecordBatch};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpochs, Offset, Uuid};
use klamm_replica::{
    Acks, Admission, AppendOrigin, LogState, ProducerId, Producers, Replica, Settings,
    TransactionMarker, VerificationGuard,
};
use klamm_transaction::{MarkerRequest, Operation, Reply, Request, TopicPartition};

use super::{Caller, Fault, Message, PARTITIONS, TOPIC, Ticket, World};

const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);

/// A Produce request with one record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) ticket: Ticket,
    pub(super) transactional_id: &'static str,
    pub(super) producer: Producer,
    pub(super) partition: usize,
    pub(super) sequence: i32,
    pub(super) transaction: usize,
}

/// A partition whose appends commit immediately.
pub(super) struct DataPartition {
    pub(super) batches: Vec<RecordBatch>,
    replica: Replica,
}

impl DataPartition {
    /// Starts a leader that rebuilds its producer state from the log.
    pub(super) fn load(batches: Vec<RecordBatch>, leader_epoch: i32) -> Self {
        let mut producers = Producers::new(Offset(0));
        for batch in &batches {
            producers.apply(batch).expect("a leader appended the batch");
        }
        let end = producers.end();
        let log = LogState::new(Offset(0), end, end, LeaderEpochs::default());
        let settings = Settings {
            min_insync_replicas: 1,
            lag_time_max: Duration::from_secs(30),
        };
        let mut replica = Replica::new(BrokerId(0), log, producers, settings);
        let record = PartitionRecord {
            leader_epoch,
            ..partition_record(0)
        };
        let partition = Partition::from_record(&record).expect("the record is valid");
        replica.update(&partition, Duration::ZERO, &Cluster::default());
        while replica.poll_output().is_some() {}
        Self { batches, replica }
    }

    pub(super) fn fail_over(&mut self) {
        *self = Self::load(
            std::mem::take(&mut self.batches),
            self.replica.leader_epoch().0 + 1,
        );
    }

    fn append(&mut self, batch: RecordBatch, origin: AppendOrigin) -> Result<Reply, ErrorCode> {
        if let Admission::Append(prepared) =
            self.replica.admit(batch.header(), Acks::All, origin)?
        {
            self.batches.push(batch.restamped(&prepared.stamp()));
            self.replica
                .appended(prepared, Duration::ZERO, &Cluster::default());
            while self.replica.poll_output().is_some() {}
        }
        Ok(Reply::Done)
    }
}

impl World {
    pub(super) fn produce(&mut self, write: Write) {
        let (producer, is_v2) = (write.producer, self.is_v2);
        let replica = &mut self.partitions[write.partition].replica;
        match replica.begin_verification(
            ProducerId(producer.id),
            producer.epoch,
            write.sequence,
            is_v2,
            0,
        ) {
            Ok(None) => self.append(write, Ok(None)),
            Err(error) => self.append(write, Err(error.into())),
            Ok(Some(guard)) => {
                let partitions = [TopicPartition::new(TOPIC, write.partition as i32)].into();
                let operation = match is_v2 {
                    true => Operation::AddPartitions {
                        producer,
                        partitions,
                        is_v2,
                    },
                    false => Operation::VerifyPartitions {
                        producer,
                        partitions,
                    },
                };
                self.send_to_coordinator(
                    Caller::Leader(write, guard),
                    write.transactional_id,
                    operation,
                );
            }
        }
    }

    pub(super) fn finish_verification(
        &mut self,
        write: Write,
        guard: VerificationGuard,
        result: Result<Reply, ErrorCode>,
    ) {
        let verified = match result {
            _ if self.fault == Some(Fault::IgnoreVerification) => Ok(Some(guard)),
            Ok(Reply::Unverified(missing)) if !missing.is_empty() => {
                Err(ErrorCode::TRANSACTION_ABORTABLE)
            }
            result => result.map(|_| Some(guard)),
        };
        self.append(write, verified);
    }

    /// Appends a write unless its verification failed, and responds to the producer.
    fn append(&mut self, write: Write, verified: Result<Option<VerificationGuard>, ErrorCode>) {
        let mut builder = BatchBuilder::new(BatchOptions {
            transactional: true,
            producer_id: write.producer.id,
            producer_epoch: write.producer.epoch,
            base_sequence: write.sequence,
            ..BatchOptions::default()
        });
        let record = NewRecord {
            timestamp: write.transaction as i64,
            ..NewRecord::default()
        };
        let batch = builder
            .append(&record)
            .and_then(|()| builder.finish())
            .expect("the batch is valid");
        let partition = &mut self.partitions[write.partition];
        let result =
            verified.and_then(|guard| partition.append(batch, AppendOrigin::Client(guard)));
        self.send(Message::Response(Caller::Client(write.ticket), result));
    }

    pub(super) fn write_markers(&mut self, instance: Option<u64>, request: MarkerRequest) {
        let marker = TransactionMarker::from(request.marker);
        let mut errors = Vec::new();
        for partition in &request.partitions {
            let result = match self.strikes(15) {
                true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                false => self.partitions[partition.index as usize]
                    .append(marker.to_batch(0), AppendOrigin::Marker(marker)),
            };
            errors.push(match self.strikes(15) {
                true => ErrorCode::NETWORK_EXCEPTION,
                false => result.err().unwrap_or(ErrorCode::NONE),
            });
        }
        self.report(instance, Request::MarkersWritten(request, errors));
    }
}

/// Builds a metadata image with the test topic's partitions on two brokers, and with
/// `transaction.version` set to `feature_level`.
pub(super) fn image(feature_level: i16) -> Image {
    let feature = FeatureLevelRecord {
        name: Feature::TRANSACTION_VERSION.name.into(),
        feature_level,
        ..Default::default()
    };
    let topic = TopicRecord {
        name: TOPIC.into(),
        topic_id: TOPIC_ID,
        ..Default::default()
    };
    let partitions = (0..)
        .take(PARTITIONS)
        .map(partition_record)
        .map(Record::from);
    let mut image = Image::new();
    for record in [feature.into(), topic.into()].into_iter().chain(partitions) {
        image.apply(&record).expect("the record is valid");
    }
    image
}

fn partition_record(partition_id: i32) -> PartitionRecord {
    let leader = partition_id % 2;
    PartitionRecord {
        topic_id: TOPIC_ID,
        partition_id,
        leader,
        leader_epoch: 0,
        partition_epoch: 0,
        replicas: vec![leader].into(),
        isr: vec![leader].into(),
        ..Default::default()
    }
}
