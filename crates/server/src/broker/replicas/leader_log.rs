//! The coordinators' access to the partitions that this broker leads.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use klamm_log::LogError;
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};
use klamm_replica::{
    Acks, AppendOrigin, ProducerId, RoleKind, TransactionMarker, VerificationGuard,
};
use tokio::sync::oneshot::error::TryRecvError;

use super::fetch::unreadable;
use super::hosted::{Commitment, HostedReplica, ReplicaContext, State, Written};
use super::{Replicas, Shared};

/// A partition that this broker leads. Every operation fails with NOT_LEADER_OR_FOLLOWER once the
/// broker is no longer its leader in the required epoch.
#[derive(Clone, Debug)]
pub(crate) struct LeaderLog {
    shared: Arc<Shared>,
    hosted: Arc<HostedReplica>,
    /// The leader epoch that the partition must have for operations to succeed; `None` accepts any
    /// epoch.
    epoch: Option<LeaderEpoch>,
}

/// A partition's log start offset, last stable offset, high watermark and log end offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogOffsets {
    pub(crate) start: Offset,
    pub(crate) last_stable: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) end: Offset,
}

/// Resolves when the high watermark reaches `end`, or fails if leadership is lost first. It has no
/// timeout; dropping it cancels the wait.
#[derive(Debug)]
pub(crate) struct PendingCommit {
    /// The offset after the appended batch.
    pub(crate) end: Offset,
    log: LeaderLog,
    commitment: Option<Commitment>,
}

impl Replicas {
    /// Returns a handle to the log of a partition that this broker leads. If `epoch` is given, it
    /// must be the partition's current leader epoch.
    pub(crate) fn partition(
        &self,
        topic: &str,
        index: i32,
        epoch: Option<LeaderEpoch>,
    ) -> Result<LeaderLog, ErrorCode> {
        let log = LeaderLog {
            hosted: self.0.find_by_name(&self.0.image(), topic, index)?,
            shared: Arc::clone(&self.0),
            epoch,
        };
        log.inspect(|_| ())?;
        Ok(log)
    }

    /// Like [`Self::partition`], with the errors of WriteTxnMarkers, which reports every partition
    /// without an online replica as unknown.
    pub(crate) fn partition_for_marker(
        &self,
        topic: &str,
        index: i32,
    ) -> Result<LeaderLog, ErrorCode> {
        match self.0.find_by_name(&self.0.image(), topic, index) {
            Ok(hosted) if !hosted.dir.is_failed() => self.partition(topic, index, None),
            _ => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }
}

impl LeaderLog {
    /// Waits while a simulated disk stall lasts. Call it before appending.
    pub(crate) async fn wait_for_disk(&self) {
        self.shared.disk_stall.wait().await;
    }

    /// Appends a coordinator's batch and returns the new log end offset. The caller enforces
    /// `max.message.bytes`. Below `min.insync.replicas` the batch is still appended, and its commit
    /// waits for the ISR to grow.
    pub(crate) fn append(
        &self,
        batch: RecordBatch,
        guard: Option<VerificationGuard>,
    ) -> Result<Offset, ErrorCode> {
        let written = self.write(batch, Acks::Leader, AppendOrigin::Coordinator(guard))?;
        Ok(written.end)
    }

    /// Appends a transaction marker, unless its producer epoch or coordinator epoch is fenced.
    pub(crate) fn append_marker(
        &self,
        marker: TransactionMarker,
    ) -> Result<PendingCommit, ErrorCode> {
        let batch = marker.to_batch(self.shared.clock.now().timestamp_ms);
        if ProducerId::of(batch.header()).is_none() {
            return Err(ErrorCode::INVALID_RECORD);
        }
        let written = self.write(batch, Acks::All, AppendOrigin::Marker(marker))?;
        Ok(PendingCommit {
            end: written.end,
            log: self.clone(),
            commitment: written.committed,
        })
    }

    fn write(
        &self,
        batch: RecordBatch,
        acks: Acks,
        origin: AppendOrigin,
    ) -> Result<Written, ErrorCode> {
        self.with(|state, context| {
            let written = state.produce(batch, acks, origin, context, &self.hosted)?;
            Ok(written.map_err(|refused| refused.report(&self.hosted)))
        })
    }

    /// Starts waiting for the high watermark to reach `end`.
    pub(crate) fn await_commit(&self, end: Offset) -> Result<PendingCommit, ErrorCode> {
        let commitment = self.with(|state, _| {
            // Records that are already committed stay so, however small the ISR is now.
            if state.replica.log().high_watermark() >= end {
                return Ok(Ok(None));
            }
            Ok(state.await_commit(end).map_err(ErrorCode::from))
        })?;
        Ok(PendingCommit {
            end,
            log: self.clone(),
            commitment,
        })
    }

    /// Starts verifying that this partition is part of the producer's transaction (KIP-890).
    /// Returns `None` if the transaction is already open in this partition. Otherwise returns the
    /// verification guard to pass to the append once the coordinator has confirmed. See
    /// [`klamm_replica::Replica::begin_verification`].
    pub(crate) fn begin_verification(
        &self,
        producer_id: i64,
        epoch: i16,
        sequence: i32,
        bumps_epoch: bool,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.with(|state, context| {
            let producer = ProducerId(producer_id);
            let guard = state.replica.begin_verification(
                producer,
                epoch,
                sequence,
                bumps_epoch,
                context.now_ms,
            );
            Ok(guard.map_err(ErrorCode::from))
        })
    }

    pub(crate) fn offsets(&self) -> Result<LogOffsets, ErrorCode> {
        self.inspect(|state| LogOffsets {
            start: state.log.start(),
            last_stable: state.replica.last_stable(),
            high_watermark: state.replica.log().high_watermark(),
            end: state.log.end(),
        })
    }

    /// Reads batches, including uncommitted ones. The first is complete even if it exceeds
    /// `max_bytes`; the last may be partial.
    pub(crate) fn read(&self, from: Offset, max_bytes: usize) -> Result<Bytes, ErrorCode> {
        self.with(|state, _| {
            let slice = state.log.read(from, state.log.end(), max_bytes);
            slice
                .and_then(|slice| slice.bytes())
                .map(Ok)
                .or_else(unreadable)
        })
    }

    /// The topic's `max.message.bytes`.
    pub(crate) fn max_batch_bytes(&self) -> Result<usize, ErrorCode> {
        self.inspect(|state| state.topic.max_batch_bytes)
    }

    /// Whether the ISR is below `min.insync.replicas`, so that no write can commit.
    pub(crate) fn is_below_min_isr(&self) -> Result<bool, ErrorCode> {
        self.inspect(|state| state.replica.is_below_min_isr())
    }

    /// Reads from the locked replica.
    fn inspect<T>(&self, read: impl FnOnce(&State) -> T) -> Result<T, ErrorCode> {
        self.with(|state, _| Ok(Ok(read(state))))
    }

    /// Runs `act` on the locked replica if this broker is still the leader. A `LogError` from `act`
    /// takes the log directory offline; an `ErrorCode` fails only this operation.
    fn with<T>(
        &self,
        act: impl FnOnce(&mut State, &ReplicaContext) -> Result<Result<T, ErrorCode>, LogError>,
    ) -> Result<T, ErrorCode> {
        let context = self.shared.context();
        self.shared.with(&self.hosted, &context, |state| {
            let is_leader = state.replica.role() == RoleKind::Leader
                && self
                    .epoch
                    .is_none_or(|epoch| epoch == state.replica.leader_epoch());
            if !is_leader {
                return Ok(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
            }
            act(state, &context)
        })?
    }
}

impl Future for PendingCommit {
    type Output = Result<(), ErrorCode>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(commitment) = &mut self.commitment else {
            return Poll::Ready(Ok(()));
        };
        let result = ready!(Pin::new(&mut commitment.result).poll(context));
        self.commitment = None;
        Poll::Ready(match result {
            Ok(result) => result.map_err(ErrorCode::from),
            Err(_) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        })
    }
}

impl Drop for PendingCommit {
    fn drop(&mut self) {
        let Some(mut commitment) = self.commitment.take() else {
            return;
        };
        let LeaderLog { shared, hosted, .. } = &self.log;
        // An offline replica has no waiters left.
        let _ = shared.with(hosted, &shared.context(), |state| {
            // The id of a completed waiter may have been reused after a leader change.
            if commitment.result.try_recv() == Err(TryRecvError::Empty) {
                state.stop_waiting(commitment.waiter);
            }
            Ok(())
        });
    }
}
