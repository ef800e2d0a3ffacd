//! A local replica: connects the replication state machine to its log and waiting requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use klamm_log::{Log, LogError, PartitionDir};
use klamm_metadata::{Image, Partition, Place};
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};
use klamm_replica::{
    Acked, Acks, Admission, AppendError, AppendOrigin, Output, ProduceError, Replica, Replication,
    RoleKind, WaiterId,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::flush::FlushQueue;
use super::isr::Proposal;
use super::log_dir::LogDir;
use super::topic::TopicSettings;
use super::watchers::{Watch, Watchers};
use super::{periodic, producers, removal};

/// A local replica, with its log and state behind one mutex.
///
/// A thread may block on disk I/O while it holds the mutex. This is deliberate: the broker does
/// file I/O directly on the threads that serve connections.
#[derive(Debug)]
pub(super) struct HostedReplica {
    pub(super) place: Place,
    /// The topic name and partition index.
    pub(super) name: PartitionDir,
    pub(super) dir: Arc<LogDir>,
    flushes: Arc<FlushQueue>,
    state: Mutex<State>,
}

/// The time and metadata that a replica operation runs with.
#[derive(Clone, Debug)]
pub(super) struct ReplicaContext {
    /// Time since the node started.
    pub(super) now: Duration,
    /// Milliseconds since the Unix epoch.
    pub(super) now_ms: i64,
    /// The broker's metadata image when this context was created.
    pub(super) image: Arc<Image>,
    /// The queue of ISR changes for AlterPartition.
    pub(super) proposals: mpsc::UnboundedSender<Proposal>,
}

/// A replica's log, state machine and waiting requests.
#[derive(Debug)]
pub(super) struct State {
    pub(super) replica: Replica,
    pub(super) log: Log,
    pub(super) topic: Arc<TopicSettings>,
    /// The replica's deadline in the flush queue.
    pub(super) scheduled_flush: Option<Instant>,
    /// Whether compaction has stopped because it found invalid data.
    pub(super) is_uncleanable: bool,
    /// Produce requests waiting for their batches to be committed.
    acks: BTreeMap<WaiterId, oneshot::Sender<Result<(), ProduceError>>>,
    watchers: Watchers,
    /// The DeleteRecords requests that are waiting for the low watermark to reach their offset.
    deletions: Vec<(Offset, oneshot::Sender<Offset>)>,
    /// Whether the log is closed or about to be deleted.
    is_gone: bool,
}

/// A batch that was appended or recognized as a duplicate.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) base: Offset,
    /// The offset after the batch.
    pub(super) end: Offset,
    pub(super) log_start: Offset,
    /// The commit to wait for before acknowledging; `None` unless the request has `acks=all` and
    /// the batch is still uncommitted.
    pub(super) committed: Option<Commitment>,
}

/// A handle for waiting until an `acks=all` batch is committed.
#[derive(Debug)]
pub(super) struct Commitment {
    pub(super) waiter: WaiterId,
    pub(super) result: oneshot::Receiver<Result<(), ProduceError>>,
}

/// Why a batch was not appended.
#[derive(Debug)]
pub(super) enum Refused {
    /// The replica rejected the batch, for example because it is not the leader or the producer's
    /// sequence number is wrong.
    Replica(AppendError),
    /// The log rejected the batch.
    Log(LogError),
}

impl Refused {
    /// Returns the response's error code for this failed append. Also logs the error if it is an
    /// unexpected storage error.
    pub(super) fn report(&self, hosted: &HostedReplica) -> ErrorCode {
        match self {
            Self::Replica(error) => (*error).into(),
            Self::Log(LogError::BatchTooLarge { .. }) => ErrorCode::RECORD_LIST_TOO_LARGE,
            Self::Log(error) => {
                tracing::error!(partition = %hosted.name.name(), %error, "failed to append batch");
                ErrorCode::UNKNOWN_SERVER_ERROR
            }
        }
    }
}

/// Why a replica cannot be used.
#[derive(Debug)]
pub(super) enum Unusable {
    /// The replica was closed or removed.
    Gone,
    /// The replica's log directory is offline. Contains the disk error if the current operation hit
    /// it, or `None` if the failure happened earlier.
    Failed(Option<LogError>),
}

impl HostedReplica {
    pub(super) fn new(
        place: Place,
        name: PartitionDir,
        dir: Arc<LogDir>,
        log: Log,
        replica: Replica,
        topic: Arc<TopicSettings>,
        flushes: Arc<FlushQueue>,
    ) -> Self {
        let state = State {
            replica,
            log,
            topic,
            scheduled_flush: None,
            is_uncleanable: false,
            acks: BTreeMap::new(),
            watchers: Watchers::default(),
            deletions: Vec::new(),
            is_gone: false,
        };
        Self {
            place,
            name,
            dir,
            flushes,
            state: Mutex::new(state),
        }
    }

    /// Runs `act` with the replica locked, then executes the outputs of the replica's state
    /// machine. A disk error takes the replica offline; the caller must then take its log directory
    /// offline.
    pub(super) fn with<T>(
        &self,
        context: &ReplicaContext,
        act: impl FnOnce(&mut State) -> Result<T, LogError>,
    ) -> Result<T, Unusable> {
        let mut state = self.state();
        if state.is_gone {
            return Err(Unusable::Gone);
        }
        if state.replica.role() == RoleKind::Offline || self.dir.is_failed() {
            state.fail(context, self);
            return Err(Unusable::Failed(None));
        }
        let before = periodic::in_checkpoints(&state);
        let acted = act(&mut state);
        let acted = acted.and_then(|acted| state.drain_outputs(context, self).map(|()| acted));
        if periodic::in_checkpoints(&state) != before {
            self.dir.changed();
        }
        match acted {
            Ok(acted) => {
                state.complete_deletions(context);
                state.schedule_flush(self);
                Ok(acted)
            }
            Err(error) => {
                state.fail(context, self);
                Err(Unusable::Failed(Some(error)))
            }
        }
    }

    /// Runs `close` with the replica locked, then stops the replica permanently and fails its
    /// waiting requests.
    pub(super) fn end<T>(
        &self,
        context: &ReplicaContext,
        close: impl FnOnce(&mut State) -> T,
    ) -> T {
        let mut state = self.state();
        let closed = close(&mut state);
        // The waiting writes must get NOT_LEADER_OR_FOLLOWER, not an offline replica's error.
        state.acks.clear();
        state.fail(context, self);
        state.is_gone = true;
        self.dir.changed();
        closed
    }

    /// Takes the replica offline after a directory failure.
    pub(super) fn fail(&self, context: &ReplicaContext) {
        self.state().fail(context, self);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Applies the partition's metadata.
    pub(super) fn update(&mut self, partition: &Partition, context: &ReplicaContext) {
        let (now, brokers) = (context.now, context.image.cluster());
        self.replica.update(partition, now, brokers);
        // Waiting fetches may have to go to a new leader.
        self.watchers.wake();
    }

    /// Applies a new topic configuration.
    pub(super) fn set_topic(&mut self, topic: &Arc<TopicSettings>) {
        if self.topic != *topic {
            self.replica.set_settings(topic.replication);
            self.log.set_options(topic.log);
            self.topic = Arc::clone(topic);
        }
    }

    /// Flushes the log if it has at least `flush.messages` unflushed records. This runs after an
    /// append and before the append is acknowledged.
    fn flush_by_count(&mut self) -> Result<(), LogError> {
        if self.log.end().0 - self.log.flushed().0 >= self.topic.flush_messages {
            self.log.flush()?;
        }
        Ok(())
    }

    /// Schedules a background flush after a segment roll, or if the topic sets `flush.ms`.
    fn schedule_flush(&mut self, hosted: &HostedReplica) {
        if self.log.has_deferred_rolls() {
            self.flush_within(Duration::ZERO, hosted);
        } else if let Some(interval) = self.topic.flush_interval
            && self.log.flushed() < self.log.end()
        {
            self.flush_within(interval, hosted);
        }
    }

    /// Schedules a background flush after `delay`, unless one is due sooner.
    pub(super) fn flush_within(&mut self, delay: Duration, hosted: &HostedReplica) {
        if let Some(deadline) = Instant::now().checked_add(delay)
            && self
                .scheduled_flush
                .is_none_or(|scheduled| deadline < scheduled)
        {
            let previous = self.scheduled_flush.replace(deadline);
            hosted.flushes.schedule(hosted.place, deadline, previous);
        }
    }

    /// Subscribes a fetch session to this partition's next change. `name` is the session's key for
    /// the partition.
    pub(super) fn watch(&mut self, watch: &Arc<Watch>, name: u64) {
        self.watchers.add(watch, name);
    }

    /// Wakes the waiting fetches.
    pub(super) fn wake(&mut self) {
        self.watchers.wake();
    }

    /// Wakes the other fetch sessions of the follower of `session`.
    pub(super) fn wake_other_sessions(&mut self, session: &Arc<Watch>) {
        self.watchers.wake_other_sessions(session);
    }

    /// Appends a batch as the leader. The outer error is a disk error; the inner error
    /// fails only this batch.
    pub(super) fn produce(
        &mut self,
        batch: RecordBatch,
        acks: Acks,
        origin: AppendOrigin,
        context: &ReplicaContext,
        hosted: &HostedReplica,
    ) -> Result<Result<Written, Refused>, LogError> {
        let (base, end) = match self.replica.admit(batch.header(), acks, origin) {
            Err(refused) => return Ok(Err(Refused::Replica(refused))),
            Ok(Admission::Duplicate(known)) => {
                (known.first_offset(), Offset(known.last_offset.0 + 1))
            }
            Ok(Admission::Append(prepared)) => {
                let epoch = self.replica.leader_epoch();
                let segment = self.log.segments().next_back();
                let bytes = batch.into_bytes();
                let appended = self
                    .log
                    .append_assigning(bytes, epoch, None, context.now_ms);
                let appended = match split_disk_error(appended)? {
                    Ok(appended) => appended,
                    Err(error) => return Ok(Err(Refused::Log(error))),
                };
                assert_eq!(
                    appended.first,
                    prepared.base(),
                    "the log and the replica state machine must have the same end offset"
                );
                if self.log.segments().next_back() != segment {
                    producers::save(&mut self.log, self.replica.producers())?;
                }
                if let Some(aborted) = self.replica.aborted_by(&prepared) {
                    self.log.index_aborted_transaction(&aborted)?;
                }
                self.flush_by_count()?;
                let written = (prepared.base(), prepared.end());
                for (follower, at) in self.watchers.followers() {
                    self.replica.asked_again(follower, at);
                }
                self.replica
                    .appended(prepared, context.now, context.image.cluster());
                self.drain_outputs(context, hosted)?;
                self.watchers.wake();
                written
            }
        };
        let committed = match acks {
            Acks::All => match self.await_commit(end) {
                Ok(committed) => committed,
                Err(refused) => return Ok(Err(Refused::Replica(refused.into()))),
            },
            Acks::None | Acks::Leader => None,
        };
        Ok(Ok(Written {
            base,
            end,
            log_start: self.replica.log().start(),
            committed,
        }))
    }

    /// Starts waiting for the high watermark to reach `end`. Returns `None` if it already has.
    pub(super) fn await_commit(&mut self, end: Offset) -> Result<Option<Commitment>, ProduceError> {
        Ok(self.replica.await_commit(end)?.map(|waiter| {
            let (sender, result) = oneshot::channel();
            self.acks.insert(waiter, sender);
            Commitment { waiter, result }
        }))
    }

    /// Cancels a wait for a commit. Returns whether it was still pending.
    pub(super) fn stop_waiting(&mut self, waiter: WaiterId) -> bool {
        self.acks.remove(&waiter);
        self.replica.stop_waiting(waiter)
    }

    /// Appends records fetched from the leader. The outer error is a disk error; the inner error
    /// means that the log rejected the records and is unchanged.
    pub(super) fn replicate(
        &mut self,
        replication: Replication,
        context: &ReplicaContext,
    ) -> Result<Result<(), LogError>, LogError> {
        let segment = self.log.segments().next_back();
        let appended = self.log.append(replication.bytes.clone(), context.now_ms);
        if let Err(error) = split_disk_error(appended)? {
            return Ok(Err(error));
        }
        let rolled_at = self
            .log
            .segments()
            .next_back()
            .filter(|base| Some(*base) != segment);
        let snapshot = rolled_at.map(|base| {
            let mut producers = self.replica.producers().clone();
            let batches = replication.batches().iter();
            for batch in batches.take_while(|batch| batch.header().base_offset < base) {
                // An unreadable marker is logged below.
                let _ = producers.apply(batch);
            }
            producers
        });
        let mut aborted = Vec::new();
        if let Err(error) = self.replica.replicated(&replication, &mut aborted) {
            // The records were appended, but the producer state does not reflect them.
            tracing::warn!(%error, "failed to update producer state from fetched records");
        }
        for transaction in &aborted {
            self.log.index_aborted_transaction(transaction)?;
        }
        if let Some(snapshot) = snapshot {
            producers::save(&mut self.log, &snapshot)?;
        }
        self.flush_by_count()?;
        Ok(Ok(()))
    }

    /// Starts waiting for the followers to delete the records below offset `before`. Returns the
    /// low watermark if it has already reached that offset. Otherwise `Err` holds a receiver that
    /// yields the low watermark once it does.
    pub(super) fn await_deletion(
        &mut self,
        before: Offset,
        context: &ReplicaContext,
    ) -> Result<Offset, oneshot::Receiver<Offset>> {
        if let Ok(low) = self.replica.low_watermark(context.image.cluster())
            && low >= before
        {
            return Ok(low);
        }
        let (sender, result) = oneshot::channel();
        self.deletions.push((before, sender));
        Err(result)
    }

    fn complete_deletions(&mut self, context: &ReplicaContext) {
        if self.deletions.is_empty() {
            return;
        }
        match self.replica.low_watermark(context.image.cluster()) {
            Ok(low) => {
                let done = |(before, sender): &mut (Offset, oneshot::Sender<Offset>)| {
                    *before <= low || sender.is_closed()
                };
                for (_, sender) in self.deletions.extract_if(.., done) {
                    let _ = sender.send(low);
                }
            }
            // The clients retry and find the new leader.
            Err(_) => self.deletions.clear(),
        }
    }

    /// Executes the state machine's outputs in order.
    pub(super) fn drain_outputs(
        &mut self,
        context: &ReplicaContext,
        hosted: &HostedReplica,
    ) -> Result<(), LogError> {
        while let Some(output) = self.replica.poll_output() {
            match output {
                Output::BeginEpoch { epoch, start } => self.begin_epoch(epoch, start),
                Output::Truncate(end) => {
                    let point = match self.topic.compacts {
                        true => self.log.recovery_point_for_truncation(end),
                        false => end,
                    };
                    hosted.dir.lower_recovery_point(&hosted.name, point)?;
                    hosted.dir.lower_checkpoints(&[(&hosted.name, end)])?;
                    let reason = match self.log.last_epoch() {
                        Some(_) => "diverged from the leader",
                        None => "uncommitted records have no leader epoch",
                    };
                    let end = removal::truncate(&mut self.log, &hosted.name, end, reason)?;
                    // In a compaction gap, the log ends below the requested offset.
                    hosted.dir.lower_checkpoints(&[(&hosted.name, end)])?;
                    self.replica.truncated(end);
                }
                Output::Restart(at) => {
                    hosted.dir.lower_recovery_point(&hosted.name, Offset(0))?;
                    hosted.dir.lower_checkpoints(&[(&hosted.name, at)])?;
                    removal::truncate_fully(&mut self.log, &hosted.name, at)?;
                }
                Output::RebuildProducers => {
                    let state = self.replica.log();
                    let producers =
                        producers::load(&mut self.log, state.end(), state.high_watermark())?;
                    self.replica.set_producers(producers);
                }
                Output::DeleteBefore(offset) => {
                    let reason = match self.replica.role() {
                        RoleKind::Leader => "DeleteRecords request",
                        _ => "the leader's log start offset advanced",
                    };
                    removal::delete_before(self, &hosted.name, offset, reason)?;
                    self.watchers.wake();
                }
                Output::AlterPartition(proposal) => {
                    // The receiver is closed during shutdown.
                    let _ = context.proposals.send(Proposal {
                        place: hosted.place,
                        proposal,
                    });
                }
                Output::Acked(acked) => self.acknowledge(acked),
                Output::HighWatermark(_) => self.watchers.wake(),
            }
        }
        Ok(())
    }

    fn begin_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        assert_eq!(
            start,
            self.log.end(),
            "the log and the replica state machine must have the same end offset"
        );
        self.log.begin_epoch_lazily(epoch);
    }

    fn acknowledge(&mut self, acked: Acked) {
        if let Some(waiting) = self.acks.remove(&acked.waiter) {
            // The request may have timed out.
            let _ = waiting.send(acked.result);
        }
    }

    /// Takes the replica offline, since its log can no longer be trusted.
    fn fail(&mut self, context: &ReplicaContext, hosted: &HostedReplica) {
        self.replica.fail();
        while let Some(output) = self.replica.poll_output() {
            if let Output::Acked(acked) = output {
                self.acknowledge(acked);
            }
        }
        self.deletions.clear();
        self.watchers.wake();
        tracing::trace!(place = %hosted.place, now = ?context.now, "offline");
    }
}

/// Separates disk errors from other log errors. A disk error becomes the outer `Err`, and takes the
/// log directory offline. Any other error becomes the inner `Err`, and fails only the request.
pub(super) fn split_disk_error<T>(
    outcome: Result<T, LogError>,
) -> Result<Result<T, LogError>, LogError> {
    match outcome {
        Err(error @ (LogError::Io { .. } | LogError::Failed { .. })) => Err(error),
        other => Ok(other),
    }
}
