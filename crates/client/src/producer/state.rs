//! The record accumulator.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use klamm_protocol::{BrokerId, PartitionIndex, SmallString};
use tokio::sync::oneshot;

use super::batch::{Batch, Origin};
use super::options::ProducerOptions;
use super::partitioner::{Partitioner, of_key};
use super::queue::{LingerOverride, PartitionQueue};
use super::record::now_millis;
use super::{ProduceError, ProducerRecord, RecordMetadata};
use crate::TopicPartition;
use crate::leaders::Leaders;

/// The producer's queues and cached metadata. It performs no I/O.
#[derive(Debug)]
pub(super) struct State {
    pub(super) leaders: Leaders,
    /// A leader that returned REQUEST_TIMED_OUT, and that the next metadata refresh avoids.
    pub(super) timed_out_leader: Option<BrokerId>,
    partitioner: Partitioner,
    pub(super) queues: HashMap<TopicPartition, PartitionQueue>,
    /// The partitions that may have batches waiting to be sent.
    pub(super) waiting: BTreeSet<TopicPartition>,
    /// The producer id, epoch and sequence number for the first batch of each partition, or `None`
    /// until the producer id is known.
    pub(super) origin: Option<Origin>,
    /// The fatal error that stopped the producer.
    pub(super) fatal: Option<ProduceError>,
    /// The last error from a metadata or producer id request.
    pub(super) trouble: Option<Box<ProduceError>>,
    /// Counts the incomplete batches by `Batch::flush_id`, so that `flush` can wait for them.
    /// Batches share an id only after a split.
    incomplete: BTreeMap<u64, usize>,
    next_flush_id: u64,
    flush_through: Option<u64>,
    /// How many records wait for room in the buffer.
    pub(super) wait_for_room: usize,
    /// The producer no longer accepts records.
    pub(super) closing: bool,
    /// Whether every clone of the `Producer` has been dropped.
    pub(super) abandoned: bool,
}

/// The result of checking whether the producer can start batching a topic's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    /// Waiting for metadata or a producer id.
    Asking,
}

impl State {
    pub(super) fn new(options: &ProducerOptions) -> Self {
        Self {
            leaders: Leaders::default(),
            timed_out_leader: None,
            partitioner: Partitioner::default(),
            queues: HashMap::new(),
            waiting: BTreeSet::new(),
            origin: (!options.idempotence).then_some(Origin::NONE),
            fatal: None,
            trouble: None,
            incomplete: BTreeMap::new(),
            next_flush_id: 0,
            flush_through: None,
            wait_for_room: 0,
            closing: false,
            abandoned: false,
        }
    }

    fn usable(&self) -> Result<(), ProduceError> {
        match &self.fatal {
            Some(error) => Err(error.clone()),
            None if self.closing => Err(ProduceError::Closed),
            None => Ok(()),
        }
    }

    /// Checks whether a topic's records can be batched, and schedules requests for missing
    /// metadata.
    pub(super) fn readiness(&mut self, topic: &SmallString) -> Result<Readiness, ProduceError> {
        self.usable()?;
        match self.leaders.partitions(topic) {
            Some(Ok(count)) if count > 0 && self.origin.is_some() => return Ok(Readiness::Ready),
            Some(Ok(count)) if count > 0 => {}
            Some(Err(error)) if !error.code.is_retriable() => {
                let topic = topic.clone();
                // The cause may be fixed later, so refresh the metadata on the next send.
                self.leaders.invalidate(&topic);
                self.leaders.forget(&topic);
                return Err(ProduceError::Topic { topic, error });
            }
            Some(Err(error)) => {
                let topic = topic.clone();
                self.leaders.invalidate(&topic);
                self.trouble = Some(Box::new(ProduceError::Topic { topic, error }));
            }
            _ => self.leaders.invalidate(topic),
        }
        Ok(Readiness::Asking)
    }

    /// Appends a record to its partition's batch. Returns the receiver for the delivery result, and
    /// whether the sender task must be woken because a batch was opened or filled.
    pub(super) fn append(
        &mut self,
        options: &ProducerOptions,
        record: &ProducerRecord,
        buffered: usize,
    ) -> Result<
        (
            oneshot::Receiver<Result<RecordMetadata, ProduceError>>,
            bool,
        ),
        ProduceError,
    > {
        self.usable()?;
        let origin = self.origin.ok_or(ProduceError::Closed)?;
        let index = self.partition_of(options, record, buffered)?;
        let partition = TopicPartition::new(record.topic.clone(), index);
        let timestamp = record.timestamp.unwrap_or_else(now_millis);
        let queue = self.queues.entry(partition.clone()).or_default();
        let flush_id = self.next_flush_id;
        let size = options.batch_size;
        let flushed = self.flush_through;
        let pushed = record.with(timestamp, |new| {
            let batch = queue.open_batch(options, origin, flush_id, |batch| {
                batch.has_room(new, size) && flushed.is_none_or(|flushed| batch.flush_id > flushed)
            });
            let receiver = batch.push(new, buffered)?;
            let is_begun = batch.records() == 1;
            let is_news = is_begun || batch.is_full(size);
            Ok((receiver, is_begun, is_news))
        });
        match pushed {
            Ok((receiver, is_begun, is_news)) => {
                queue.pushed();
                if is_begun {
                    self.next_flush_id += 1;
                    *self.incomplete.entry(flush_id).or_default() += 1;
                    self.waiting.insert(partition);
                }
                Ok((receiver, is_news))
            }
            Err(error) => {
                queue.drop_empty();
                Err(ProduceError::Build(error))
            }
        }
    }

    fn partition_of(
        &mut self,
        options: &ProducerOptions,
        record: &ProducerRecord,
        buffered: usize,
    ) -> Result<PartitionIndex, ProduceError> {
        let topic = &record.topic;
        let count = match self.leaders.partitions(topic) {
            Some(Ok(count)) => count,
            _ => 0,
        };
        match (record.partition, &record.key) {
            (Some(index), _) if (0..count).contains(&index.0) => Ok(index),
            (Some(index), _) => Err(ProduceError::NoPartition {
                partition: TopicPartition::new(topic.clone(), index),
                count,
            }),
            (None, Some(key)) => Ok(of_key(key, count)),
            (None, None) => Ok(self.partitioner.without_key(
                topic,
                count,
                || self.leaders.led(topic),
                buffered,
                options.batch_size,
            )),
        }
    }

    /// Switches the topic's sticky partition, because its leader is not responding.
    pub(super) fn avoid(&mut self, topic: &SmallString) {
        self.partitioner.leave(topic);
    }

    /// Starts a flush by making all queued batches skip `linger.ms`. Returns the `flush_id` of the
    /// newest incomplete batch, or `None` if there is nothing to wait for.
    pub(super) fn hurry(&mut self) -> Option<u64> {
        let last = *self.incomplete.last_key_value()?.0;
        self.flush_through = self.flush_through.max(Some(last));
        Some(last)
    }

    /// Whether every batch with an id up to and including `flush_id` has been acknowledged or has
    /// failed.
    pub(super) fn has_ended(&self, flush_id: u64) -> bool {
        let first = self.incomplete.first_key_value();
        first.is_none_or(|(first, _)| *first > flush_id)
    }

    /// The conditions that override `linger.ms`.
    pub(super) fn linger_override(&self) -> LingerOverride {
        LingerOverride {
            flush_through: self.flush_through,
            for_room: self.wait_for_room > 0,
        }
    }

    /// Records that the batch with this `flush_id` was split in two, so that `flush` waits for both
    /// halves.
    pub(super) fn split(&mut self, flush_id: u64) {
        *self.incomplete.entry(flush_id).or_default() += 1;
    }

    /// Records that a batch has completed.
    pub(super) fn ended(&mut self, flush_id: u64) {
        if let Some(count) = self.incomplete.get_mut(&flush_id) {
            *count -= 1;
            if *count == 0 {
                self.incomplete.remove(&flush_id);
            }
        }
    }

    /// Returns a partition's queue, creating it if necessary.
    pub(super) fn queue(&mut self, partition: &TopicPartition) -> &mut PartitionQueue {
        self.queues.entry(partition.clone()).or_default()
    }

    /// Requeues a batch for retry, preserving order.
    pub(super) fn again(&mut self, partition: &TopicPartition, batch: Batch) {
        self.queue(partition).again(batch);
        self.waiting.insert(partition.clone());
    }
}
