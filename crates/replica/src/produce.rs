//! The leader's append path.

use core::time::Duration;

use klamm_protocol::Offset;
use klamm_protocol::data::clients::AbortedTxn;
use klamm_protocol::records::{BatchHeader, Stamp};

use crate::producers::Verdict;
use crate::replica::Role;
use crate::{
    AppendError, Brokers, ProduceError, ProducerBatch, Replica, ReplicaError, TransactionMarker,
    VerificationGuard,
};

/// The `acks` setting of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: no response is sent.
    None,
    /// `acks=1`: respond after the leader appends.
    Leader,
    /// `acks=all`: respond after all in-sync replicas append.
    All,
}

impl Acks {
    /// Parses the wire value. `None` means INVALID_REQUIRED_ACKS.
    pub fn from_wire(acks: i16) -> Option<Self> {
        match acks {
            0 => Some(Self::None),
            1 => Some(Self::Leader),
            -1 => Some(Self::All),
            _ => None,
        }
    }
}

/// The source of a batch, which determines how the leader validates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AppendOrigin {
    /// The batch comes from a Produce request. The first batch of a transaction must carry the
    /// guard returned by `Replica::begin_verification`.
    Client(Option<VerificationGuard>),
    /// A coordinator writing to its internal topic. Its batches have no sequence numbers.
    Coordinator(Option<VerificationGuard>),
    /// The batch is a commit or abort marker from a transaction coordinator. It must have been
    /// built with [`TransactionMarker::to_batch`].
    Marker(TransactionMarker),
}

/// The result of validating a produced batch: it is either new or a duplicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Write the batch, then call [`Replica::appended`].
    Append(Prepared),
    /// The batch is a duplicate. Respond with the original offsets; with acks=all, wait until the
    /// original is committed.
    Duplicate(ProducerBatch),
}

/// A validated batch that is ready to append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub struct Prepared {
    header: BatchHeader,
    end: Offset,
    marker: Option<TransactionMarker>,
}

impl Prepared {
    /// The first record's offset.
    pub fn base(&self) -> Offset {
        self.header.base_offset
    }

    /// The log end offset after the append.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The header fields that the leader must set in the batch.
    pub fn stamp(&self) -> Stamp {
        Stamp {
            base_offset: Some(self.header.base_offset),
            partition_leader_epoch: Some(self.header.partition_leader_epoch),
            max_timestamp: None,
        }
    }
}

/// Identifies a request waiting for acks=all. Ids increase while the replica remains the leader,
/// and restart when it regains leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaiterId(pub u64);

impl Replica {
    /// Validates a produced batch without changing any state. The caller must have validated the
    /// records, and the header must be final except for its offset and leader epoch.
    /// `origin` selects the transaction checks.
    pub fn admit(
        &self,
        batch: &BatchHeader,
        acks: Acks,
        origin: AppendOrigin,
    ) -> Result<Admission, AppendError> {
        let (admission, guard) = match origin {
            AppendOrigin::Client(guard) => (self.admit_sequenced(batch, acks)?, guard),
            AppendOrigin::Coordinator(guard) => {
                self.check_writable(acks)?;
                (self.prepare(batch, None)?, guard)
            }
            AppendOrigin::Marker(marker) => {
                self.check_writable(acks)?;
                if let Some(producer) = self.producers.producer(marker.producer) {
                    producer.check_marker(marker)?;
                }
                return Ok(self.prepare(batch, Some(marker))?);
            }
        };
        if batch.attributes.is_transactional() && matches!(admission, Admission::Append(_)) {
            self.check_verified(batch, guard)?;
        }
        Ok(admission)
    }

    /// Validates a client's batch, apart from its transaction.
    pub(crate) fn admit_sequenced(
        &self,
        batch: &BatchHeader,
        acks: Acks,
    ) -> Result<Admission, ProduceError> {
        self.check_writable(acks)?;
        match self.producers.check(batch)? {
            Verdict::Duplicate(batch) => Ok(Admission::Duplicate(batch)),
            Verdict::Append => self.prepare(batch, None),
        }
    }

    /// Returns the transaction index entry to write if `prepared` is a marker that aborts a
    /// transaction. Must be called before [`Replica::appended`].
    pub fn aborted_by(&self, prepared: &Prepared) -> Option<AbortedTxn> {
        self.producers.aborted_by(prepared.marker?, prepared.base())
    }

    /// Whether this replica is the leader and its ISR is below `min.insync.replicas`, so that the
    /// high watermark cannot advance.
    pub fn is_below_min_isr(&self) -> bool {
        matches!(
            self.check_writable(Acks::All),
            Err(ProduceError::NotEnoughReplicas { .. })
        )
    }

    /// Fails unless this replica is the leader and, for [`Acks::All`], has its min ISR.
    pub fn check_writable(&self, acks: Acks) -> Result<(), ProduceError> {
        self.check(None, true)?;
        let Role::Leader(leader) = &self.role else {
            return Err(ReplicaError::NotLeader.into());
        };
        let (in_sync, needed) = (leader.isr.committed().len(), leader.min_isr(&self.settings));
        if acks == Acks::All && in_sync < needed {
            return Err(ProduceError::NotEnoughReplicas { in_sync, needed });
        }
        Ok(())
    }

    fn prepare(
        &self,
        batch: &BatchHeader,
        marker: Option<TransactionMarker>,
    ) -> Result<Admission, ProduceError> {
        let mut header = *batch;
        header.base_offset = self.log.end();
        header.partition_leader_epoch = self.leader_epoch;
        let records = i64::from(header.last_offset_delta).checked_add(1);
        let end = records
            .filter(|records| *records > 0)
            .and_then(|records| header.base_offset.0.checked_add(records))
            .ok_or(ProduceError::Offsets)?;
        let end = Offset(end);
        Ok(Admission::Append(Prepared {
            header,
            end,
            marker,
        }))
    }

    /// Reports that the batch was written. Must be the next input after [`Replica::admit`].
    pub fn appended(&mut self, prepared: Prepared, now: Duration, brokers: &dyn Brokers) {
        let Prepared {
            header,
            end,
            marker,
        } = prepared;
        assert_eq!(
            (header.base_offset, header.partition_leader_epoch),
            (self.log.end(), self.leader_epoch),
            "the log must not change between admit and appended"
        );
        self.log
            .append(header.partition_leader_epoch, header.base_offset, end);
        match marker {
            Some(marker) => self.producers.end_transaction(&header, marker),
            None => self.producers.append(&header),
        }
        if header.attributes.is_transactional() {
            self.verifications.finish(&header);
        }
        self.advance(now, brokers);
    }

    /// Registers a waiter that completes with [`Acked`](crate::Acked) when the high watermark
    /// reaches `end`. Returns `None` if it already has. The caller limits the number of waiters and
    /// enforces timeouts.
    pub fn await_commit(&mut self, end: Offset) -> Result<Option<WaiterId>, ProduceError> {
        self.check(None, true)?;
        let Role::Leader(leader) = &mut self.role else {
            return Err(ReplicaError::NotLeader.into());
        };
        if self.log.high_watermark() < end {
            return Ok(Some(leader.waiting.add(end)));
        }
        leader.check_after_append(&self.settings)?;
        Ok(None)
    }

    /// Stops waiting for the high watermark on behalf of an acks=all request that has timed out.
    /// Returns `true` if the request was still waiting. No `Output::Acked` is then emitted for it.
    pub fn stop_waiting(&mut self, waiter: WaiterId) -> bool {
        match &mut self.role {
            Role::Leader(leader) => leader.waiting.remove(waiter),
            _ => false,
        }
    }
}
