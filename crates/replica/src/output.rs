//! Actions that the state machine requests from its caller.

use klamm_protocol::{LeaderEpoch, Offset};

use crate::{ProduceError, ProposedIsr, WaiterId};

/// An action for the caller to perform. Outputs must be executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// This replica has become the leader in a new leader epoch. Record that the epoch starts at
    /// the current log end offset.
    BeginEpoch {
        /// The new leader epoch.
        epoch: LeaderEpoch,
        /// The first offset of the new leader epoch.
        start: Offset,
    },
    /// The caller must truncate the log to this offset. If the offset is inside a batch, the log
    /// may end up shorter than requested. The caller must then report the actual end with
    /// [`Replica::truncated`](crate::Replica::truncated).
    Truncate(Offset),
    /// Delete all records and restart the log at this offset, which may be below the log start
    /// offset.
    Restart(Offset),
    /// The caller must rebuild the producer state, because it includes records that are no longer
    /// in the log. Load the latest snapshot at or before the log end offset, and replay the
    /// remaining records. Then call [`Replica::set_producers`](crate::Replica::set_producers)
    /// before any other input.
    RebuildProducers,
    /// Delete the records before this offset. The deletion may be deferred.
    DeleteBefore(Offset),
    /// Send AlterPartition to the controller and pass the response to
    /// [`Replica::isr_answered`](crate::Replica::isr_answered).
    AlterPartition(ProposedIsr),
    /// Complete a delayed Produce request with acks=all.
    Acked(Acked),
    /// The high watermark advanced, so delayed fetches may be able to complete.
    HighWatermark(Offset),
}

/// The result of a batch produced with acks=all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acked {
    /// The waiting request.
    pub waiter: WaiterId,
    /// `Ok` if the batch is committed with enough in-sync replicas, or else the error to return to
    /// the producer.
    pub result: Result<(), ProduceError>,
}
