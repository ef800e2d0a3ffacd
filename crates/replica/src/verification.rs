//! Transaction verification (KIP-890).
//!
//! Before a leader appends the first batch of a transaction, the transaction coordinator must
//! confirm that the partition was added to that transaction. Otherwise no commit or abort marker
//! would follow, and the last stable offset would stop advancing.
//!
//! The transaction can end while that confirmation is in flight. To detect this, the leader issues
//! a `VerificationGuard` before it contacts the coordinator. Appending a marker invalidates the
//! guard, and the batch is accepted only if its guard is still valid.

use std::collections::BTreeMap;

use klamm_protocol::LeaderEpoch;
use klamm_protocol::records::{BatchHeader, NO_SEQUENCE};

use crate::{AppendError, ProduceError, ProducerId, Replica};

/// A token that allows a producer to append the first batch of a transaction to a partition
/// (KIP-890). The token becomes invalid if the transaction's marker is appended first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard {
    leader_epoch: LeaderEpoch,
    serial: u64,
}

/// The transaction verifications (KIP-890) that a partition leader has in progress, by producer id.
#[derive(Debug, Default)]
pub(crate) struct Verifications {
    pending: BTreeMap<ProducerId, Verification>,
    last_serial: u64,
}

#[derive(Clone, Copy, Debug)]
struct Verification {
    guard: VerificationGuard,
    producer_epoch: i16,
    /// The lowest sequence number that the producer has tried to write in this epoch.
    lowest_sequence: i32,
    /// Whether the producer uses transaction version 2, where every transaction has a new epoch.
    bumps_epoch: bool,
    started_ms: i64,
}

impl Verifications {
    /// Removes a producer's pending transaction verification after one of its transactional batches
    /// or markers is appended.
    pub(crate) fn finish(&mut self, header: &BatchHeader) {
        let producer = ProducerId(header.producer_id);
        // In version 2, a marker with the epoch being verified ends the previous transaction.
        let is_for_next_transaction = self.pending.get(&producer).is_some_and(|pending| {
            pending.bumps_epoch
                && header.attributes.is_control()
                && header.producer_epoch == pending.producer_epoch
        });
        if !is_for_next_transaction {
            self.pending.remove(&producer);
        }
    }

    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.pending
            .retain(|_, pending| now_ms.saturating_sub(pending.started_ms) < expiration_ms);
    }

    pub(crate) fn clear(&mut self) {
        self.pending.clear();
    }
}

impl Replica {
    /// Starts verifying a transactional write. Returns `None` if the transaction is already open in
    /// this partition. Otherwise the caller must obtain the coordinator's confirmation and then pass
    /// the guard to [`Replica::admit`]. `bumps_epoch` is true for transaction version 2.
    pub fn begin_verification(
        &mut self,
        producer: ProducerId,
        producer_epoch: i16,
        sequence: i32,
        bumps_epoch: bool,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, ProduceError> {
        self.check(None, true)?;
        if let Some(state) = self.producers.producer(producer) {
            state.check_epoch(producer, producer_epoch)?;
            if state.has_open_transaction(producer_epoch) {
                return Ok(None);
            }
        }
        self.verifications.last_serial += 1;
        let new = Verification {
            guard: VerificationGuard {
                leader_epoch: self.leader_epoch,
                serial: self.verifications.last_serial,
            },
            producer_epoch,
            lowest_sequence: sequence,
            bumps_epoch,
            started_ms: now_ms,
        };
        let pending = self.verifications.pending.entry(producer).or_insert(new);
        if producer_epoch > pending.producer_epoch {
            *pending = Verification {
                guard: pending.guard,
                ..new
            };
        } else if producer_epoch == pending.producer_epoch {
            pending.lowest_sequence = pending.lowest_sequence.min(sequence);
        }
        Ok(Some(pending.guard))
    }

    /// Checks that a transactional batch passed transaction verification. The batch must have a
    /// valid guard from `begin_verification`, unless its transaction is already open in this
    /// partition.
    pub(crate) fn check_verified(
        &self,
        header: &BatchHeader,
        guard: Option<VerificationGuard>,
    ) -> Result<(), AppendError> {
        let producer = ProducerId(header.producer_id);
        let state = self.producers.producer(producer);
        if let Some(state) = state {
            state.check_epoch(producer, header.producer_epoch)?;
            if state.has_open_transaction(header.producer_epoch) {
                return Ok(());
            }
        }
        let pending = self.verifications.pending.get(&producer);
        let pending = pending
            .filter(|pending| Some(pending.guard) == guard)
            .ok_or(AppendError::Unverified(producer))?;
        // An unknown producer may start at any sequence number, but must not skip a batch whose
        // verification failed and will be retried.
        let first_sequence = if pending.bumps_epoch {
            0
        } else {
            pending.lowest_sequence
        };
        if state.is_none() && header.base_sequence > first_sequence {
            return Err(AppendError::Produce(ProduceError::OutOfOrderSequence {
                producer,
                sequence: header.base_sequence,
                last: NO_SEQUENCE,
            }));
        }
        Ok(())
    }
}
