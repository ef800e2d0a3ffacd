//! Replays record batches and collects the leader changes. Performs no I/O.

use std::collections::VecDeque;
use std::mem;

use jiff::Timestamp;
use klamm_metadata::{ApplyError, Image, Loader, Partition, Record, RecordError, Topic};
use klamm_protocol::records::{DecompressLimit, RecordBatch, RecordsError};
use klamm_protocol::{BrokerId, PartitionIndex};
use serde::Serialize;

use super::cause::{BrokerEvent, Cause, Transition};
use super::filter::Filter;
use crate::ui::patterns::any_matches;

/// The leader changes that match the command's filter, in log order.
#[derive(Debug, Default, Serialize)]
pub(crate) struct History {
    pub(crate) log: LogRange,
    /// The number of older matching changes that were dropped because of `--limit`.
    pub(crate) omitted: usize,
    pub(crate) changes: VecDeque<Change>,
}

/// The part of the log that was replayed.
#[derive(Debug, Default, Serialize)]
pub(crate) struct LogRange {
    pub(crate) start_offset: i64,
    pub(crate) start_time: Option<Timestamp>,
    /// The offset after the last record.
    pub(crate) end_offset: i64,
    pub(crate) end_time: Option<Timestamp>,
}

/// A change of one partition's leader, including the partition's creation and deletion.
#[derive(Debug, Serialize)]
pub(crate) struct Change {
    pub(crate) time: Timestamp,
    pub(crate) offset: i64,
    pub(crate) topic: String,
    pub(crate) topic_id: String,
    pub(crate) partition: i32,
    pub(crate) previous_leader: Option<i32>,
    pub(crate) leader: Option<i32>,
    pub(crate) leader_epoch: i32,
    pub(crate) isr: Vec<i32>,
    pub(crate) cause: Cause,
    pub(crate) unclean: bool,
    /// Whether the cause of this leader change may still appear later in the metadata log. A
    /// controller can write the leader changes first, and then the broker fencing or unregistration
    /// that caused them.
    #[serde(skip)]
    awaits_cause: bool,
}

impl Change {
    fn matches(&self, filter: &Filter) -> bool {
        any_matches(&filter.topics, &self.topic)
            && filter.matches_partition(self.partition)
            && (filter.matches_leader(self.previous_leader) || filter.matches_leader(self.leader))
            && filter.since.is_none_or(|since| self.time >= since)
            && filter.until.is_none_or(|until| self.time < until)
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(transparent)]
    Batch(#[from] RecordsError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error("invalid record timestamp {0}")]
    Timestamp(i64),
    #[error("expected a batch at offset {expected}, found offset {found}")]
    Gap { expected: i64, found: i64 },
    #[error("the snapshot is incomplete: it does not end with a footer")]
    IncompleteSnapshot,
}

/// A metadata record and its position in the log.
struct Entry {
    offset: i64,
    time: Timestamp,
    record: Record,
}

/// Rebuilds the cluster's metadata record by record, and collects the leader changes.
pub(crate) struct Replay<'a> {
    image: Image,
    /// Validates the markers that begin, end and abort metadata transactions.
    ///
    /// This loader receives no other records, because it would apply a whole transaction at once.
    /// The replay must apply records one by one, so that it can infer each leader change's cause
    /// from the state just before it.
    markers: Loader,
    transaction: Vec<Entry>,
    collector: Collector<'a>,
}

impl<'a> Replay<'a> {
    /// Starts a replay at `start_offset`. `image` is the cluster metadata before that offset.
    pub(crate) fn new(image: Image, start_offset: i64, filter: &'a Filter) -> Self {
        let log = LogRange {
            start_offset,
            end_offset: start_offset,
            ..LogRange::default()
        };
        Self {
            image,
            markers: Loader::default(),
            transaction: Vec::new(),
            collector: Collector {
                filter,
                history: History {
                    log,
                    ..History::default()
                },
                preceding: None,
                run_len: 0,
            },
        }
    }

    pub(crate) fn next_offset(&self) -> i64 {
        self.collector.history.log.end_offset
    }

    /// Replays the next record batch of the metadata log. Skips records that are already included
    /// in the snapshot from which the replay started.
    pub(crate) fn batch(&mut self, batch: &RecordBatch) -> Result<(), ReplayError> {
        let header = batch.header();
        let (expected, found) = (self.next_offset(), header.base_offset.0);
        let is_first = self.collector.history.log.start_time.is_none();
        if is_first && header.last_offset().0 < expected {
            return Ok(());
        }
        batch.verify_crc()?;
        // The first batch may straddle the snapshot, and a live read skips offset 0.
        if found != expected && !(is_first && found <= expected.max(1)) {
            return Err(ReplayError::Gap { expected, found });
        }
        for record in batch.records(DecompressLimit::DEFAULT)?.iter() {
            let record = record?;
            let (offset, millis) = (record.offset().0, record.timestamp());
            if offset < expected {
                continue;
            }
            let time =
                Timestamp::from_millisecond(millis).map_err(|_| ReplayError::Timestamp(millis))?;
            if header.attributes.is_control() {
                self.collector.end_run(None);
            } else {
                let record = Record::decode(&record.value_bytes().unwrap_or_default())?;
                self.push(Entry {
                    offset,
                    time,
                    record,
                })?;
            }
            let log = &mut self.collector.history.log;
            log.start_time.get_or_insert(time);
            log.end_time = Some(time);
            log.end_offset = offset.saturating_add(1);
        }
        Ok(())
    }

    /// Returns the collected leader changes. Changes in an unfinished metadata transaction are
    /// excluded.
    pub(crate) fn finish(self) -> History {
        self.collector.history
    }

    fn push(&mut self, entry: Entry) -> Result<(), ApplyError> {
        match entry.record {
            Record::BeginTransaction(_) | Record::EndTransaction(_) => {
                self.markers.apply(entry.record)?
            }
            Record::AbortTransaction(_) => {
                self.markers.apply(entry.record)?;
                self.transaction.clear();
            }
            _ => self.transaction.push(entry),
        }
        if !self.markers.in_transaction() {
            for entry in self.transaction.drain(..) {
                self.collector.observe(&self.image, &entry)?;
                self.image.apply(&entry.record)?;
            }
        }
        Ok(())
    }
}

/// Extracts leader changes and their causes from metadata records.
///
/// Consecutive `PartitionChangeRecord`s are treated as one group, called a run. A broker state
/// change, such as fencing, directly before or after a run may be its cause. Batch boundaries are
/// ignored, because a controller can split one operation over several batches or put several
/// operations in one batch.
struct Collector<'a> {
    filter: &'a Filter,
    history: History,
    /// The broker state change, such as fencing, that came just before the current series of
    /// `PartitionChangeRecord`s. It may be their cause.
    preceding: Option<BrokerEvent>,
    /// The number of leader changes found in the current series of consecutive
    /// `PartitionChangeRecord`s. They are the last entries of `history`.
    run_len: usize,
}

impl Collector<'_> {
    /// Collects the leader changes that the metadata record `entry` causes. `image` is the metadata
    /// before that record. A record for an unknown topic or partition is ignored here, and fails
    /// later when the caller applies it.
    fn observe(&mut self, image: &Image, entry: &Entry) -> Result<(), ApplyError> {
        if !matches!(entry.record, Record::PartitionChange(_)) {
            self.end_run(BrokerEvent::of(&entry.record));
        }
        let topics = image.topics();
        match &entry.record {
            Record::Partition(record) => {
                if let Some(topic) = topics.by_id(record.topic_id) {
                    let after = Partition::from_record(record)?;
                    self.compare(image, entry, topic, record.partition_id, &after);
                }
            }
            Record::PartitionChange(record) => {
                if let Some(topic) = topics.by_id(record.topic_id)
                    && let Some(before) = topic.partition(PartitionIndex(record.partition_id))
                {
                    let after = before.changed_by(record)?;
                    self.compare(image, entry, topic, record.partition_id, &after);
                }
            }
            Record::RemoveTopic(record) => {
                if let Some(topic) = topics.by_id(record.topic_id) {
                    for (index, before) in topic.partitions() {
                        let mut change = Change::new(entry, topic, index.0, before, Cause::Deleted);
                        change.previous_leader = change.leader.take();
                        change.isr.clear();
                        self.add(change);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Compares a partition's new state, `after`, with its state in `image`. Records a leader
    /// change if the partition is new or its leader differs.
    fn compare(
        &mut self,
        image: &Image,
        entry: &Entry,
        topic: &Topic,
        index: i32,
        after: &Partition,
    ) {
        match topic.partition(PartitionIndex(index)) {
            None => self.add(Change::new(entry, topic, index, after, Cause::Created)),
            Some(before) if before.leader() != after.leader() => {
                let transition = Transition { before, after };
                let cause = transition.cause(image.cluster(), self.preceding);
                self.add(Change {
                    previous_leader: leader_id(before),
                    unclean: transition.is_unclean(),
                    awaits_cause: cause.is_none(),
                    ..Change::new(entry, topic, index, after, cause.unwrap_or(Cause::Unknown))
                });
            }
            Some(_) => {}
        }
    }

    fn add(&mut self, change: Change) {
        if !change.matches(self.filter) {
            return;
        }
        if self.history.changes.len() == self.filter.limit.get() {
            self.history.changes.pop_front();
            self.history.omitted += 1;
        }
        self.history.changes.push_back(change);
        self.run_len += 1;
    }

    /// Handles the end of a series of consecutive `PartitionChangeRecord`s. `following` is the
    /// broker state change, if any, in the next record.
    ///
    /// If `following` takes a broker offline, it explains why that broker just lost its
    /// leaderships. It is recorded as the cause of those changes, unless they already have one.
    fn end_run(&mut self, following: Option<BrokerEvent>) {
        let run_len = mem::take(&mut self.run_len);
        if let Some(event) = following.filter(|event| event.cause != Cause::BrokerUnfenced) {
            for change in self.history.changes.iter_mut().rev().take(run_len) {
                if change.awaits_cause && change.previous_leader == Some(event.broker) {
                    change.cause = event.cause;
                }
            }
        }
        self.preceding = following;
    }
}

impl Change {
    fn new(entry: &Entry, topic: &Topic, partition: i32, state: &Partition, cause: Cause) -> Self {
        Self {
            time: entry.time,
            offset: entry.offset,
            topic: topic.name().to_owned(),
            topic_id: topic.id().to_string(),
            partition,
            previous_leader: None,
            leader: leader_id(state),
            leader_epoch: state.leader_epoch().0,
            isr: state.isr().to_wire().into_vec(),
            cause,
            unclean: false,
            awaits_cause: false,
        }
    }
}

fn leader_id(partition: &Partition) -> Option<i32> {
    partition.leader().known().map(|BrokerId(id)| id)
}

#[cfg(test)]
mod tests;
