//! Extracts leader and ISR changes, and their causes, from metadata records.

use std::collections::VecDeque;

use jiff::Timestamp;
use klamm_metadata::{ApplyError, ConfigResourceKind, Image, Partition, Record, Topic};
use klamm_protocol::data::metadata::ConfigRecord;
use klamm_protocol::{BrokerId, PartitionIndex};

use super::brokers::BrokerTracker;
use super::cause::{BrokerEvent, Cause, Evidence, Transition};
use super::change::{Change, leader_id};
use super::events::{EventKind, Grouper};
use super::filter::Filter;
use super::min_isr::{MIN_INSYNC_REPLICAS, MinIsr};
use super::outages::Observation;
use super::range::{Source, TimeRange};
use super::replay::{Entry, History, LogRange};
use super::selection::Selection;
use super::summary::{ControllerChange, Summarizer};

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
    grouper: Grouper<'a>,
    brokers: BrokerTracker<'a>,
    selection: Selection,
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
            grouper: Grouper::new(filter),
            brokers: BrokerTracker::new(filter),
            selection: Selection::new(filter),
        }
    }

    /// Notes the metadata before the first record, which was written at `time`.
    pub(super) fn start(&mut self, image: &Image, time: Timestamp) {
        self.brokers.start(image.cluster(), time);
        for topic in image.topics().iter() {
            for (PartitionIndex(index), state) in topic.partitions() {
                self.selection.add(self.filter, topic.name(), index);
                if self.filter.matches_partition(topic.name(), index) {
                    self.summarizer
                        .start(image.configs(), topic, index, state, time);
                }
            }
        }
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
                    self.selection
                        .add(self.filter, topic.name(), record.partition_id);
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

    /// Compares the ISRs with a min ISR that `record` has changed. `image` includes that record.
    pub(super) fn reconfigure(&mut self, image: &Image, entry: &Entry, record: &ConfigRecord) {
        if &*record.name != MIN_INSYNC_REPLICAS {
            return;
        }
        let topics = match ConfigResourceKind(record.resource_type) {
            ConfigResourceKind::TOPIC => {
                Vec::from_iter(image.topics().by_name(&record.resource_name))
            }
            _ => Vec::from_iter(image.topics().iter()),
        };
        for topic in topics {
            for (PartitionIndex(index), state) in topic.partitions() {
                if self.filter.matches_partition(topic.name(), index) {
                    self.check_min_isr(image, entry, topic, index, state);
                }
            }
        }
    }

    /// Notes whether `entry` has fenced or unfenced a broker. `image` includes that record.
    pub(super) fn update_broker(
        &mut self,
        image: &Image,
        entry: &Entry,
        transaction: Option<&str>,
    ) {
        if let Some(event) = BrokerEvent::of(&entry.record, transaction)
            && self.brokers.update(image.cluster(), event, entry.time)
        {
            self.grouper
                .add_return(event.broker, (entry.offset, entry.time));
        }
    }

    pub(super) fn change_controller(&mut self, change: ControllerChange) {
        self.grouper.add_controller_change(&change);
        self.summarizer.add_controller_change(change);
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
        if following.is_some() {
            self.grouper.close_all();
        }
        self.preceding = following;
    }

    /// `now` is the time at which the read began.
    pub(super) fn finish(mut self, log: LogRange, source: Source, now: Timestamp) -> History {
        self.end_run(None);
        let range = TimeRange::new(self.filter, &log, source, now);
        let last = log.end_time.unwrap_or(now);
        let until = self.filter.until.unwrap_or(Timestamp::MAX);
        let end = range.end_time.unwrap_or(last.min(until));
        History {
            log,
            range,
            omitted: self.omitted,
            summary: self.summarizer.finish(end),
            changes: self.changes,
            events: self.grouper.finish(),
            broker_outages: self.brokers.finish(end),
            selection: self.selection,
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
        self.check_min_isr(image, entry, topic, index, after);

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

    /// Notes whether a selected partition is below its min ISR in its new state, `after`.
    fn check_min_isr(
        &mut self,
        image: &Image,
        entry: &Entry,
        topic: &Topic,
        index: i32,
        after: &Partition,
    ) {
        let name = topic.name();
        let status = MinIsr::of(image.configs(), name, after);
        let observation = Observation::new(topic, index, after, entry.time);
        if !self.summarizer.set_min_isr(observation, status) {
            return;
        }

        let before = topic.partition(PartitionIndex(index)).unwrap_or(after);
        let transition = Transition { before, after };
        let (kind, broker) = match status {
            MinIsr::Below => (EventKind::BelowMinIsr, transition.isr_removed().next()),
            MinIsr::Met => (EventKind::MinIsrRestored, transition.isr_added().next()),
            MinIsr::Unknown { .. } => return,
        };
        let position = (entry.offset, entry.time);
        self.grouper
            .add_min_isr(kind, broker.map(|id| id.0), position, (name, index));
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
        self.grouper.add_change(&change);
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
