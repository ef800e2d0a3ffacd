//! Extracts leader and ISR changes, and their causes, from metadata records.

use std::collections::VecDeque;

use jiff::Timestamp;
use klamm_metadata::{ApplyError, Image, Partition, Record, Topic};
use klamm_protocol::{BrokerId, PartitionIndex};

use super::cause::{BrokerEvent, Cause, Evidence, Transition};
use super::change::{Change, leader_id};
use super::filter::Filter;
use super::replay::{Entry, History, LogRange};
use super::summary::Summarizer;

/// Consecutive `PartitionChangeRecord`s are treated as one group, called a run. A broker state
/// change, such as fencing, directly before or after a run may be its cause. Batch boundaries are
/// ignored, because a controller can split one operation over several batches or put several
/// operations in one batch.
pub(super) struct Collector<'a> {
    filter: &'a Filter,
    /// The broker state change that came just before the current run.
    preceding: Option<BrokerEvent>,
    /// The latest changes of the current run, each with the broker whose record would explain it.
    /// They can be filtered and counted only when their causes are final.
    pending: VecDeque<(Change, Option<BrokerId>)>,
    changes: VecDeque<Change>,
    omitted: usize,
    summarizer: Summarizer<'a>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        Self {
            filter,
            preceding: None,
            pending: VecDeque::new(),
            changes: VecDeque::new(),
            omitted: 0,
            summarizer: Summarizer::new(filter),
        }
    }

    /// Notes the metadata before the first record, which was written at `time`.
    pub(super) fn start(&mut self, image: &Image, time: Timestamp) {
        self.summarizer.start(image, time);
    }

    /// Collects the changes that `entry` causes. `image` is the metadata before that record. A
    /// record for an unknown topic or partition is ignored here, and fails when it is applied.
    pub(super) fn observe(
        &mut self,
        image: &Image,
        entry: &Entry,
        transaction: Option<&str>,
    ) -> Result<(), ApplyError> {
        if !matches!(entry.record, Record::PartitionChange(_)) {
            self.end_run(BrokerEvent::of(&entry.record, transaction));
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
                    self.remove(entry, topic);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Ends the current run. `following` is the broker state change, if any, in the next record.
    /// If it takes a broker offline, it explains why that broker just lost its leaderships and
    /// left its ISRs.
    pub(super) fn end_run(&mut self, following: Option<BrokerEvent>) {
        let outage = following.filter(|event| event.cause != Cause::BrokerUnfenced);
        while let Some((mut change, awaited)) = self.pending.pop_front() {
            if let Some(event) = outage.filter(|event| awaited == Some(BrokerId(event.broker))) {
                change.cause = event.cause;
            }
            self.add(change);
        }
        self.preceding = following;
    }

    pub(super) fn finish(mut self, log: LogRange) -> History {
        self.end_run(None);
        History {
            summary: self.summarizer.finish(log.end_time),
            log,
            omitted: self.omitted,
            changes: self.changes,
        }
    }

    /// Records a change if the partition is new, or if its leader or ISR in `after` differs from
    /// that in `image`.
    fn compare(
        &mut self,
        image: &Image,
        entry: &Entry,
        topic: &Topic,
        index: i32,
        after: &Partition,
    ) {
        if !self.filter.matches_partition(topic.name(), index) {
            return;
        }
        let mut change = Change::created((entry.offset, entry.time), topic, index, after);
        let Some(before) = topic.partition(PartitionIndex(index)) else {
            return self.add(change);
        };
        let transition = Transition { before, after };
        let Some(Evidence { cause, awaited }) = transition.explain(image.cluster(), self.preceding)
        else {
            return;
        };
        change.previous_leader = leader_id(before);
        change.isr_added = transition.isr_added().map(|id| id.0).collect();
        change.isr_removed = transition.isr_removed().map(|id| id.0).collect();
        change.unclean = transition.is_unclean();
        change.cause = cause;
        self.pending.push_back((change, awaited));
        // One broker event changes each partition at most once, so it cannot explain older changes.
        let max_pending = image.topics().partition_count();
        while let Some((_, awaited)) = self.pending.front()
            && (awaited.is_none() || self.pending.len() > max_pending)
            && let Some((change, _)) = self.pending.pop_front()
        {
            self.add(change);
        }
    }

    fn remove(&mut self, entry: &Entry, topic: &Topic) {
        for (PartitionIndex(index), before) in topic.partitions() {
            if self.filter.matches_partition(topic.name(), index) {
                let mut change = Change::created((entry.offset, entry.time), topic, index, before);
                change.previous_leader = change.leader.take();
                change.isr.clear();
                change.cause = Cause::Deleted;
                self.add(change);
            }
        }
    }

    fn add(&mut self, change: Change) {
        self.summarizer.add(&change);
        if !self.filter.shows(&change) {
            return;
        }
        if self.changes.len() == self.filter.limit.get() {
            self.changes.pop_front();
            self.omitted += 1;
        }
        self.changes.push_back(change);
    }
}
