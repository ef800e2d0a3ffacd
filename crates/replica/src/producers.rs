//! Idempotent and transactional producer state.

use core::fmt;
use std::collections::BTreeMap;

use klamm_protocol::Offset;
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::records::{BatchHeader, NO_PRODUCER_ID, RecordBatch, RecordsError};

use crate::{ProduceError, TransactionMarker};

mod producer;
mod snapshot;

pub use producer::{Producer, ProducerBatch};
pub use snapshot::SnapshotError;

/// The id of an idempotent or transactional producer, 0 or more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerId(pub i64);

impl ProducerId {
    /// The producer of a batch, if it has one.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        (header.producer_id > NO_PRODUCER_ID).then_some(Self(header.producer_id))
    }
}

impl fmt::Display for ProducerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A partition's producer state (KIP-98). A duplicate batch gets the original offset, and a
/// sequence gap is rejected.
///
/// The state is derived from the log, and is recovered from a snapshot and the records after it. An
/// unknown producer may start at any sequence number, because its records may have been deleted;
/// Apache Kafka 4 does not return UNKNOWN_PRODUCER_ID either.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Producers {
    known: BTreeMap<ProducerId, Producer>,
    /// Open transactions, by first offset.
    ongoing: BTreeMap<Offset, ProducerId>,
    /// Completed transactions whose commit or abort marker is not yet below the high watermark.
    /// Maps each transaction's first offset to the offset of its marker.
    undecided: BTreeMap<Offset, Offset>,
    end: Offset,
}

/// The result of checking a batch against its producer's state: it is either new or a duplicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Append,
    /// The batch is already in the log.
    Duplicate(ProducerBatch),
}

impl Producers {
    /// Creates an empty state that ignores the records before `end`.
    pub fn new(end: Offset) -> Self {
        Self {
            end,
            ..Self::default()
        }
    }

    /// The offset after the last applied record.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The producers, by id.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &Producer)> {
        self.known.iter().map(|(id, producer)| (*id, producer))
    }

    /// The state of one producer.
    pub fn producer(&self, id: ProducerId) -> Option<&Producer> {
        self.known.get(&id)
    }

    /// The first unstable offset, at which `read_committed` consumers stop. It is the start of the
    /// earliest undecided transaction. A transaction is undecided until its commit or abort marker
    /// is below the high watermark.
    pub fn first_unstable(&self) -> Option<Offset> {
        let first = [self.ongoing.keys().next(), self.undecided.keys().next()];
        first.into_iter().flatten().min().copied()
    }

    /// Applies a batch during recovery or replication. The leader has already validated it.
    /// Returns the transaction that the batch aborts, if any.
    pub fn apply(&mut self, batch: &RecordBatch) -> Result<Option<AbortedTxn>, RecordsError> {
        let header = batch.header();
        if !header.attributes.is_control() {
            self.append(header);
            return Ok(None);
        }
        self.end = header.last_offset().next();
        let Some(marker) = TransactionMarker::from_batch(batch)? else {
            return Ok(None);
        };
        let aborted = self.aborted_by(marker, header.base_offset);
        self.end_transaction(header, marker);
        Ok(aborted)
    }

    /// The transaction index entry for a marker about to be applied at `offset`. Commits and empty
    /// transactions have none.
    pub(crate) fn aborted_by(
        &self,
        marker: TransactionMarker,
        offset: Offset,
    ) -> Option<AbortedTxn> {
        let first = self.known.get(&marker.producer)?.transaction_start?;
        let still_open = self.ongoing.keys().find(|start| **start != first);
        (!marker.is_commit).then(|| AbortedTxn {
            producer_id: marker.producer.0,
            first_offset: first.0,
            last_offset: offset.0,
            last_stable_offset: still_open.map_or(offset.next().0, |start| start.0),
        })
    }

    /// Validates a produced batch against its producer's state.
    pub(crate) fn check(&self, header: &BatchHeader) -> Result<Verdict, ProduceError> {
        let Some(id) = ProducerId::of(header) else {
            return Ok(Verdict::Append);
        };
        match self.known.get(&id) {
            Some(producer) => producer.check(id, header),
            None => Ok(Verdict::Append),
        }
    }

    /// Applies a data batch whose offset has been assigned.
    pub(crate) fn append(&mut self, header: &BatchHeader) {
        self.end = header.last_offset().next();
        let Some(id) = ProducerId::of(header) else {
            return;
        };
        let producer = self.known.entry(id).or_default();
        producer.append(header);
        if header.attributes.is_transactional() && producer.transaction_start.is_none() {
            producer.transaction_start = Some(header.base_offset);
            self.ongoing.insert(header.base_offset, id);
        }
    }

    /// Applies a marker whose offset has been assigned.
    pub(crate) fn end_transaction(&mut self, header: &BatchHeader, marker: TransactionMarker) {
        self.end = header.last_offset().next();
        let producer = self.known.entry(marker.producer).or_default();
        if let Some(start) = producer.transaction_start.take() {
            self.ongoing.remove(&start);
            self.undecided.insert(start, header.base_offset);
        }
        producer.end_transaction(header, marker.coordinator_epoch);
    }

    /// Drops the completed transactions whose markers are below the high watermark.
    pub fn high_watermark(&mut self, offset: Offset) {
        self.undecided.retain(|_, marker| *marker >= offset);
    }

    /// Records that the log start offset has advanced to `offset`. Forgets each completed
    /// transaction whose marker is before that offset.
    pub(crate) fn log_start(&mut self, offset: Offset) {
        self.undecided.retain(|_, marker| *marker >= offset);
        self.end = self.end.max(offset);
    }

    /// Removes producers that have been idle for `expiration_ms` (`producer.id.expiration.ms`),
    /// unless they have an open transaction. `now_ms` is the Unix time in milliseconds.
    pub fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.known.retain(|_, producer| {
            let idle_ms = now_ms.saturating_sub(producer.last_timestamp);
            producer.transaction_start.is_some() || idle_ms < expiration_ms
        });
    }
}

/// An extension trait whose `next` method returns an offset plus one.
trait Next {
    fn next(self) -> Self;
}

impl Next for Offset {
    fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

#[cfg(test)]
mod tests;
