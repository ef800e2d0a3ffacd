//! Decoding and filtering of fetched records.

use std::collections::HashSet;

use klamm_protocol::messages::fetch::AbortedTransaction;
use klamm_protocol::records::{
    Batch, Batches, ControlKey, ControlType, DecompressLimit, Record, Records, RecordsError,
};
use klamm_protocol::{Bytes, LeaderEpoch, Offset};

use super::options::{ConsumerOptions, IsolationLevel};
use crate::TopicPartition;

/// Ordered records of one partition, which share the Fetch response's buffer.
#[derive(Clone, Debug)]
pub struct PartitionRecords {
    pub(super) partition: TopicPartition,
    pub(super) from: Offset,
    pub(super) next: Offset,
    pub(super) high_watermark: Offset,
    pub(super) batches: Vec<Records>,
}

impl PartitionRecords {
    /// The partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The offset at which consumption continues after these records.
    pub fn next_offset(&self) -> Offset {
        self.next
    }

    /// The partition's high watermark when these records were fetched.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Iterates over the records. A malformed record yields an error and skips the rest of its
    /// batch.
    pub fn records(&self) -> impl Iterator<Item = Result<Record<'_>, RecordsError>> {
        let from = self.from;
        let records = self.batches.iter().flatten();
        // A batch may begin before the position that was asked for.
        records.filter(move |record| record.as_ref().map_or(true, |r| r.offset() >= from))
    }
}

/// The decoded batches of one partition in a Fetch response.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) batches: Vec<Records>,
    pub(super) next: Offset,
    /// The leader epoch of the last batch.
    pub(super) epoch: Option<LeaderEpoch>,
}

/// Decodes the batches from an offset, skipping control batches and, for `read_committed`, aborted
/// transactions.
pub(super) fn read(
    records: Bytes,
    from: Offset,
    aborted: Vec<AbortedTransaction>,
    options: &ConsumerOptions,
) -> Result<Read, RecordsError> {
    let mut read = Read {
        batches: Vec::new(),
        next: from,
        epoch: None,
    };
    let mut filter = AbortedFilter::new(aborted);
    for batch in Batches::new(records) {
        let batch = batch?;
        let last = batch.last_offset();
        let is_hidden = match options.isolation {
            IsolationLevel::ReadCommitted => filter.hides(&batch)?,
            IsolationLevel::ReadUncommitted => batch.is_control(),
        };
        if last < from {
            continue;
        }
        if options.check_crcs {
            batch.verify_crc()?;
        }
        if !is_hidden {
            read.batches.push(batch.records(DecompressLimit::DEFAULT)?);
        }
        read.next = Offset(last.0.saturating_add(1)).max(read.next);
        if let Batch::V2(batch) = &batch {
            let epoch = batch.header().partition_leader_epoch;
            read.epoch = (epoch.0 >= 0).then_some(epoch).or(read.epoch);
        }
    }
    Ok(read)
}

/// Filters out the batches of aborted transactions.
struct AbortedFilter {
    /// The aborted transactions not reached yet, in descending offset order.
    upcoming: Vec<AbortedTransaction>,
    aborting: HashSet<i64>,
}

impl AbortedFilter {
    fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self {
            upcoming: aborted,
            aborting: HashSet::new(),
        }
    }

    fn hides(&mut self, batch: &Batch) -> Result<bool, RecordsError> {
        let Batch::V2(batch) = batch else {
            return Ok(false);
        };
        let header = batch.header();
        while let Some(next) = self.upcoming.last()
            && next.first_offset <= header.last_offset().0
        {
            self.aborting.insert(next.producer_id);
            self.upcoming.pop();
        }
        if header.attributes.is_control() {
            for record in &batch.records(DecompressLimit::DEFAULT)? {
                if ControlKey::parse(record?.key())?.kind == ControlType::Abort {
                    self.aborting.remove(&header.producer_id);
                }
            }
            return Ok(true);
        }
        Ok(header.attributes.is_transactional() && self.aborting.contains(&header.producer_id))
    }
}
