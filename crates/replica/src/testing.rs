//! An in-memory log that executes a replica's storage outputs, for tests and simulations.

use core::time::Duration;

use bytes::{Bytes, BytesMut};
use klamm_protocol::records::{Batch, Batches, RecordBatch};
use klamm_protocol::{BrokerId, ErrorCode, LeaderEpochs, Offset};

use crate::{
    Acks, Admission, Brokers, Fetch, FetchAnswer, FetchPosition, FetchedError, LogState, Output,
    ProduceError, Producers, Readable, Reader, Replica, Replication, Settings,
};

/// An in-memory log that starts at offset 0. A simulated power loss drops a suffix of the unflushed
/// batches.
#[derive(Clone, Debug, Default)]
pub struct MemoryLog {
    batches: Vec<RecordBatch>,
    epochs: LeaderEpochs,
    /// How many batches are flushed.
    flushed: usize,
    /// The last checkpointed high watermark.
    checkpoint: Offset,
}

impl MemoryLog {
    /// Creates the replica as on broker startup. As with a real log, a trailing epoch without
    /// records is dropped.
    pub fn open(&mut self, broker: BrokerId, settings: Settings) -> Replica {
        let end = self.end();
        self.epochs.truncate(end);
        let log = LogState::new(Offset(0), end, self.checkpoint, self.epochs.clone());
        Replica::new(broker, log, self.producers(), settings)
    }

    /// All batches.
    pub fn batches(&self) -> &[RecordBatch] {
        &self.batches
    }

    /// The leader epochs.
    pub fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// The log end offset: the offset of the next record to append.
    pub fn end(&self) -> Offset {
        self.batches.last().map_or(Offset(0), end_of)
    }

    /// The batch whose last offset is `end - 1`.
    pub fn batch_before(&self, end: Offset) -> Option<&RecordBatch> {
        let last = self.count_before(end).checked_sub(1)?;
        Some(&self.batches[last]).filter(|batch| end_of(batch) == end)
    }

    /// The number of batches whose records are all before offset `end`.
    pub fn count_before(&self, end: Offset) -> usize {
        self.batches.partition_point(|batch| end_of(batch) <= end)
    }

    /// Rebuilds the producer state from all batches.
    fn producers(&self) -> Producers {
        let mut producers = Producers::new(Offset(0));
        for batch in &self.batches {
            let replayed = producers.apply(batch);
            replayed.expect("the log has no transaction markers");
        }
        producers
    }

    /// Polls the replica's next output, applies its effect on the log, and returns it for the
    /// caller to handle further.
    pub fn carry_out(&mut self, replica: &mut Replica) -> Option<Output> {
        let output = replica.poll_output()?;
        match &output {
            Output::BeginEpoch { epoch, start } => {
                assert_eq!(*start, self.end(), "an epoch begins where the log ends");
                self.epochs.assign(*epoch, *start);
            }
            Output::Truncate(end) => {
                self.cut(self.count_before(*end));
                replica.truncated(self.end());
            }
            Output::RebuildProducers => replica.set_producers(self.producers()),
            Output::Restart(_) | Output::DeleteBefore(_) => {
                panic!("MemoryLog does not support deletion: {output:?}")
            }
            Output::AlterPartition(_) | Output::Acked(_) | Output::HighWatermark(_) => {}
        }
        Some(output)
    }

    /// Appends a produced batch and returns its end offset, or that of the original for a
    /// duplicate. Drain the outputs before calling [`Replica::await_commit`].
    pub fn produce(
        &mut self,
        replica: &mut Replica,
        batch: RecordBatch,
        acks: Acks,
        now: Duration,
        brokers: &dyn Brokers,
    ) -> Result<Offset, ProduceError> {
        match replica.admit_sequenced(batch.header(), acks)? {
            Admission::Duplicate(known) => Ok(Offset(known.last_offset.0 + 1)),
            Admission::Append(prepared) => {
                let end = prepared.end();
                self.push(batch.restamped(&prepared.stamp()));
                replica.appended(prepared, now, brokers);
                Ok(end)
            }
        }
    }

    /// Builds the leader's Fetch response, with at most `max_batches` batches.
    pub fn answer(
        &self,
        replica: &mut Replica,
        (asked, reader): (&Fetch, Reader),
        max_batches: usize,
        now: Duration,
        brokers: &dyn Brokers,
    ) -> FetchAnswer {
        let position = FetchPosition {
            current_leader_epoch: Some(asked.leader_epoch),
            offset: asked.offset,
            last_fetched_epoch: asked.last_fetched_epoch,
            log_start: asked.log_start,
        };
        let mut answer = FetchAnswer {
            error: ErrorCode::NONE,
            diverging: None,
            high_watermark: Offset(-1),
            log_start: Offset(-1),
            records: Bytes::new(),
        };
        match replica.fetch(&position, reader, now, brokers) {
            Err(error) => answer.error = error.into(),
            Ok(reply) => {
                answer.high_watermark = reply.high_watermark;
                answer.log_start = reply.log_start;
                match reply.found {
                    Readable::Diverging(end) => answer.diverging = Some(end),
                    Readable::Records { from, to } => {
                        answer.records = self.read(from, to, max_batches);
                    }
                }
            }
        }
        answer
    }

    fn read(&self, from: Offset, to: Offset, max_batches: usize) -> Bytes {
        let (first, end) = (self.count_before(from), self.count_before(to));
        let end = end.min(first + max_batches);
        let mut bytes = BytesMut::new();
        for batch in self.batches.get(first..end).unwrap_or_default() {
            bytes.extend_from_slice(batch.bytes());
        }
        bytes.freeze()
    }

    /// Appends the batches from [`Fetched::Append`](crate::Fetched::Append).
    pub fn replicate(
        &mut self,
        replica: &mut Replica,
        replication: Replication,
    ) -> Result<(), FetchedError> {
        for batch in Batches::new(replication.bytes.clone()) {
            match batch? {
                Batch::V2(batch) => self.push(batch),
                other => return Err(FetchedError::Format(other.magic())),
            }
        }
        replica.replicated(&replication, &mut Vec::new())
    }

    fn push(&mut self, batch: RecordBatch) {
        let header = batch.header();
        let (base, epoch) = (header.base_offset, header.partition_leader_epoch);
        assert_eq!(base, self.end(), "a batch continues the log");
        self.epochs.assign(epoch, base);
        self.batches.push(batch);
    }

    fn cut(&mut self, count: usize) {
        self.batches.truncate(count);
        self.flushed = self.flushed.min(count);
        self.epochs.truncate(self.end());
    }

    /// Makes all batches durable.
    pub fn flush(&mut self) {
        self.flushed = self.batches.len();
    }

    /// Checkpoints the high watermark, as brokers do periodically and on shutdown.
    pub fn checkpoint(&mut self, high_watermark: Offset) {
        self.checkpoint = high_watermark;
    }

    /// The number of unflushed batches.
    pub fn unflushed(&self) -> usize {
        self.batches.len() - self.flushed
    }

    /// Simulates a power loss that drops up to `count` unflushed batches.
    pub fn lose(&mut self, count: usize) {
        self.cut(self.batches.len() - count.min(self.unflushed()));
        self.flush();
    }
}

fn end_of(batch: &RecordBatch) -> Offset {
    Offset(batch.header().last_offset().0 + 1)
}
