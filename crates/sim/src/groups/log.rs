//! A replicated, compacted `__consumer_offsets` partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use klamm_coordinator::{Context, Coordinator, Marker, PartitionWriter, Record, Runtime};
use klamm_group::{GroupCoordinator, GroupSettings};
use klamm_protocol::records::{Batch, DecompressLimit, RecordBatch};
use klamm_protocol::{Bytes, ErrorCode, Offset};

use super::{COMMIT_TIMEOUT, SESSION_TIMEOUT};

#[derive(Default)]
pub(super) struct Log {
    /// The log's entries, indexed by offset.
    entries: Vec<Entry>,
    pub(super) high_watermark: Offset,
    /// The end offsets of the batches above the high watermark.
    uncommitted: Vec<Offset>,
}

enum Entry {
    /// A record, with its producer id if it is transactional.
    Record(Record, Option<i64>),
    Marker(Marker),
    Compacted,
}

impl Log {
    pub(super) fn end(&self) -> Offset {
        Offset(self.entries.len() as i64)
    }

    pub(super) fn replicate(&mut self) {
        self.high_watermark = self.end();
        self.uncommitted.clear();
    }

    /// Drops the batches that the next leader had not fetched. Returns the number of lost records.
    pub(super) fn truncate(&mut self, rng: &mut Rng) -> usize {
        self.uncommitted
            .truncate(rng.usize(..=self.uncommitted.len()));
        let end = self.uncommitted.last().unwrap_or(&self.high_watermark);
        self.entries.split_off(end.0 as usize).len()
    }

    /// Compacts the log below the high watermark, and returns the number of removed records.
    /// Superseded records are always removed. A random choice decides whether tombstones are
    /// removed too.
    pub(super) fn compact(&mut self, rng: &mut Rng) -> usize {
        let have_tombstones_expired = rng.bool();
        let mut later_keys = BTreeSet::new();
        let mut removed = 0;
        for entry in self.entries[..self.high_watermark.0 as usize]
            .iter_mut()
            .rev()
        {
            let Entry::Record(record, transaction) = entry else {
                continue;
            };
            let is_superseded = later_keys.contains(&record.key);
            if transaction.is_none() {
                later_keys.insert(record.key.clone());
            }
            if is_superseded || have_tombstones_expired && record.value.is_none() {
                *entry = Entry::Compacted;
                removed += 1;
            }
        }
        removed
    }

    /// Replays the log into a new coordinator, as a newly elected leader does.
    pub(super) fn load(
        &mut self,
        context: &Context<'_>,
        rng: &mut Rng,
    ) -> Runtime<GroupCoordinator> {
        let mut settings = GroupSettings::default();
        settings.consumer_session_timeout = SESSION_TIMEOUT;
        settings.initial_rebalance_delay = Duration::from_secs(rng.u64(..2));
        settings.retention_check_interval = Duration::from_secs(5);
        let mut coordinator = GroupCoordinator::new(Arc::new(settings), rng.u128(..));
        for (offset, entry) in (0..).map(Offset).zip(&self.entries) {
            match entry {
                Entry::Record(record, transaction) => coordinator
                    .replay(offset, record, *transaction)
                    .expect("the coordinator reads its own records"),
                Entry::Marker(it) => coordinator.replay_marker(it.producer.id, it.is_commit),
                Entry::Compacted => {}
            }
        }
        Runtime::activate(coordinator, self.end(), COMMIT_TIMEOUT, context, self)
    }

    fn end_batch(&mut self) -> Offset {
        self.uncommitted.push(self.end());
        self.end()
    }
}

impl PartitionWriter for Log {
    fn append(&mut self, batch: RecordBatch) -> Result<Offset, ErrorCode> {
        let header = batch.header();
        let transaction = header
            .attributes
            .is_transactional()
            .then_some(header.producer_id);
        let corrupt = |_| ErrorCode::CORRUPT_MESSAGE;
        let records = Batch::V2(batch).records(DecompressLimit::DEFAULT);
        for record in &records.map_err(corrupt)? {
            let record = record.map_err(corrupt)?;
            let key = Bytes::copy_from_slice(record.key().unwrap_or_default());
            let value = record.value().map(Bytes::copy_from_slice);
            self.entries
                .push(Entry::Record(Record { key, value }, transaction));
        }
        Ok(self.end_batch())
    }

    fn append_marker(&mut self, marker: Marker) -> Result<Offset, ErrorCode> {
        self.entries.push(Entry::Marker(marker));
        Ok(self.end_batch())
    }
}
