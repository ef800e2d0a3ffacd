//! Epoch and sequence validation for one producer.

use klamm_protocol::records::{BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE, NO_TIMESTAMP};
use klamm_protocol::{Offset, SmallVec};

use super::{ProducerId, Verdict};
use crate::{AppendError, ProduceError, TransactionMarker};

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer epoch. Batches with an older epoch are rejected.
    pub epoch: i16,
    /// The epoch of the coordinator that ended the producer's last transaction; -1 for none.
    pub coordinator_epoch: i32,
    /// The timestamp of the last write, in milliseconds since the Unix epoch.
    pub last_timestamp: i64,
    /// The first offset of the open transaction, if any.
    pub transaction_start: Option<Offset>,
    /// The most recent batches, oldest first. Kafka clients have at most five in flight.
    pub(super) batches: SmallVec<ProducerBatch, 1>,
}

/// A batch that a producer has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBatch {
    /// The last record's sequence number.
    pub last_sequence: i32,
    /// The last record's offset.
    pub last_offset: Offset,
    /// The last offset minus the first offset.
    pub offset_delta: i32,
    /// The largest timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

impl ProducerBatch {
    fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence().unwrap_or(NO_SEQUENCE),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        }
    }

    /// The first record's offset.
    pub fn first_offset(&self) -> Offset {
        Offset(self.last_offset.0 - i64::from(self.offset_delta))
    }

    /// The first record's sequence number. Sequence numbers wrap from [`i32::MAX`] to 0.
    pub(crate) fn first_sequence(&self) -> i32 {
        self.last_sequence.wrapping_sub(self.offset_delta) & i32::MAX
    }
}

impl Default for Producer {
    fn default() -> Self {
        Self {
            epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: NO_TIMESTAMP,
            transaction_start: None,
            batches: SmallVec::new(),
        }
    }
}

impl Producer {
    /// The number of batches retained for duplicate detection.
    pub const BATCHES: usize = 5;

    /// The most recent batches, oldest first.
    pub fn batches(&self) -> &[ProducerBatch] {
        &self.batches
    }

    pub(super) fn check(
        &self,
        id: ProducerId,
        header: &BatchHeader,
    ) -> Result<Verdict, ProduceError> {
        if let Some(duplicate) = self.duplicate(header) {
            return Ok(Verdict::Duplicate(duplicate));
        }
        self.check_epoch(id, header.producer_epoch)?;
        let last = match self.batches.last() {
            Some(batch) if header.producer_epoch == self.epoch => batch.last_sequence,
            _ => NO_SEQUENCE,
        };
        // Sequence 0 follows both -1 (a new epoch) and `i32::MAX`.
        let follows = last.wrapping_add(1) & i32::MAX;
        if header.base_sequence != follows && self.epoch != NO_PRODUCER_EPOCH {
            return Err(ProduceError::OutOfOrderSequence {
                producer: id,
                sequence: header.base_sequence,
                last,
            });
        }
        if self.transaction_start.is_some() && !header.attributes.is_transactional() {
            return Err(ProduceError::InvalidTransactionState(id));
        }
        Ok(Verdict::Append)
    }

    pub(crate) fn check_epoch(&self, id: ProducerId, epoch: i16) -> Result<(), ProduceError> {
        if epoch < self.epoch {
            return Err(self.fenced(id, epoch));
        }
        Ok(())
    }

    pub(crate) fn check_marker(&self, marker: TransactionMarker) -> Result<(), AppendError> {
        let epoch = marker.producer_epoch;
        self.check_epoch(marker.producer, epoch)?;
        // A version 2 marker with the open transaction's epoch is a late retry for the previous
        // transaction, unless the epoch cannot be bumped any further.
        if marker.bumps_epoch && self.has_open_transaction(epoch) && epoch != i16::MAX {
            return Err(self.fenced(marker.producer, epoch).into());
        }
        if marker.coordinator_epoch < self.coordinator_epoch {
            return Err(AppendError::CoordinatorFenced {
                epoch: marker.coordinator_epoch,
                current: self.coordinator_epoch,
            });
        }
        Ok(())
    }

    fn fenced(&self, producer: ProducerId, epoch: i16) -> ProduceError {
        ProduceError::InvalidProducerEpoch {
            producer,
            epoch,
            current: self.epoch,
        }
    }

    pub(crate) fn has_open_transaction(&self, epoch: i16) -> bool {
        self.transaction_start.is_some() && self.epoch == epoch
    }

    fn duplicate(&self, header: &BatchHeader) -> Option<ProducerBatch> {
        if header.producer_epoch != self.epoch {
            return None;
        }
        let (first, last) = (header.base_sequence, header.last_sequence()?);
        let mut batches = self.batches.iter();
        batches
            .find(|batch| batch.last_sequence == last && batch.first_sequence() == first)
            .copied()
    }

    pub(super) fn append(&mut self, header: &BatchHeader) {
        self.begin_epoch(header.producer_epoch);
        if self.batches.len() == Self::BATCHES {
            self.batches.remove(0);
        }
        self.batches.push(ProducerBatch::of(header));
        self.last_timestamp = header.max_timestamp;
    }

    pub(super) fn end_transaction(&mut self, header: &BatchHeader, coordinator_epoch: i32) {
        self.begin_epoch(header.producer_epoch);
        self.coordinator_epoch = coordinator_epoch;
        self.last_timestamp = header.max_timestamp;
    }

    fn begin_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches.clear();
        }
    }
}
