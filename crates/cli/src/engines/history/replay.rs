//! Replays record batches and collects the changes of partitions. Performs no I/O.

use std::collections::VecDeque;

use jiff::Timestamp;
use klamm_metadata::{ApplyError, Image, Loader, Record};
use klamm_protocol::records::{DecompressLimit, RecordBatch};
use klamm_raft::ControlRecord;
use serde::Serialize;

use super::brokers::BrokerOutage;
use super::change::Change;
use super::collector::Collector;
use super::events::Events;
use super::filter::Filter;
use super::outages::millis_between;
use super::range::{Source, TimeRange};
use super::selection::Selection;
use super::summary::{ControllerChange, Summary};
use crate::connect::metadata_log::ReplayError;

/// The changes that match the command's filter, in log order.
#[derive(Debug, Serialize)]
pub(crate) struct History {
    pub(crate) log: LogRange,
    pub(crate) range: TimeRange,
    /// The number of older matching changes that were dropped because of `--limit`.
    pub(crate) omitted: usize,
    pub(crate) summary: Summary,
    pub(crate) changes: VecDeque<Change>,
    /// Covers all matching changes, including the omitted ones.
    #[serde(skip)]
    pub(crate) events: Events,
    #[serde(skip)]
    pub(crate) broker_outages: Vec<BrokerOutage>,
    #[serde(skip)]
    pub(crate) selection: Selection,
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

/// A metadata record and its position in the log.
pub(super) struct Entry {
    pub(super) offset: i64,
    pub(super) time: Timestamp,
    pub(super) record: Record,
}

/// Rebuilds the cluster's metadata record by record, and collects the changes.
pub(crate) struct Replay<'a> {
    image: Image,
    /// Validates the markers that begin, end and abort metadata transactions.
    ///
    /// This loader receives no other records, because it would apply a whole transaction at once.
    /// The replay must apply records one by one, so that it can infer each leader change's cause
    /// from the state just before it.
    markers: Loader,
    transaction: Vec<Entry>,
    transaction_name: Option<String>,
    log: LogRange,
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
            transaction_name: None,
            log,
            collector: Collector::new(filter),
        }
    }

    pub(crate) fn next_offset(&self) -> i64 {
        self.log.end_offset
    }

    /// Replays the next record batch of the metadata log. Skips records that are already included
    /// in the snapshot from which the replay started.
    pub(crate) fn batch(&mut self, batch: &RecordBatch) -> Result<(), ReplayError> {
        let header = batch.header();
        let (expected, found) = (self.next_offset(), header.base_offset.0);
        let is_first = self.log.start_time.is_none();
        if is_first && header.last_offset().0 < expected {
            return Ok(());
        }
        batch.verify_crc()?;
        // The first batch may straddle the snapshot, and a live read skips offset 0.
        if found != expected && !(is_first && found <= expected.max(1)) {
            return Err(ReplayError::Gap { expected, found });
        }
        let control_records = match header.attributes.is_control() {
            true => ControlRecord::read(batch)?,
            false => Vec::new(),
        };
        for record in batch.records(DecompressLimit::DEFAULT)?.iter() {
            let record = record?;
            let (offset, millis) = (record.offset().0, record.timestamp());
            if offset < expected {
                continue;
            }
            let time =
                Timestamp::from_millisecond(millis).map_err(|_| ReplayError::Timestamp(millis))?;
            let record = match header.attributes.is_control() {
                true => None,
                false => Some(Record::decode(&record.value_bytes().unwrap_or_default())?),
            };
            let gap_ms = self.log.end_time.map(|last| millis_between(last, time));
            self.advance(offset, time, record)?;

            // Offset 0 has the quorum's first election, which replaces no controller.
            let control = control_records.iter().find(|(at, _)| at.0 == offset);
            if let Some((_, ControlRecord::LeaderChange(election))) = control
                && offset > 0
            {
                self.collector.change_controller(ControllerChange {
                    time,
                    offset,
                    controller: election.leader_id,
                    epoch: header.partition_leader_epoch.0,
                    gap_ms,
                });
            }
        }
        Ok(())
    }

    /// Returns the collected changes. Changes in an unfinished metadata transaction are
    /// excluded. `now` is the time at which the read began.
    pub(super) fn finish(mut self, source: Source, now: Timestamp) -> History {
        // The snapshot may show an outage although no record follows it.
        if self.log.start_time.is_none() {
            self.collector.start(&self.image, now);
        }
        self.collector.finish(self.log, source, now)
    }

    /// Replays one record. `record` is `None` for a control record.
    fn advance(
        &mut self,
        offset: i64,
        time: Timestamp,
        record: Option<Record>,
    ) -> Result<(), ApplyError> {
        if self.log.start_time.is_none() {
            self.log.start_time = Some(time);
            self.collector.start(&self.image, time);
        }
        match record {
            Some(record) => self.push(Entry {
                offset,
                time,
                record,
            })?,
            None => self.collector.end_run(None),
        }
        self.log.end_time = Some(time);
        self.log.end_offset = offset.saturating_add(1);
        Ok(())
    }

    fn push(&mut self, entry: Entry) -> Result<(), ApplyError> {
        if let Record::BeginTransaction(begin) = &entry.record {
            self.transaction_name = begin.name.as_deref().map(str::to_owned);
        }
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
            let name = self.transaction_name.take();
            for entry in self.transaction.drain(..) {
                self.collector
                    .observe(&self.image, &entry, name.as_deref())?;
                self.image.apply(&entry.record)?;
                self.collector
                    .update_broker(&self.image, &entry, name.as_deref());
                if let Record::Config(record) = &entry.record {
                    self.collector.reconfigure(&self.image, &entry, record);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
