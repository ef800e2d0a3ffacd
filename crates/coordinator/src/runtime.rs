//! Runs a loaded coordinator: appends its records, and releases its outputs once they commit.

use std::collections::VecDeque;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_protocol::records::RecordBatch;
use klamm_protocol::{ErrorCode, Offset};

use crate::record::build_batch;
use crate::{Context, Coordinator, Marker, Outbox, Producer, Record, RequestId};

/// Appends to the leader's log, without waiting for replication. Appends must fail once the leader
/// epoch differs from the one in which the coordinator was loaded.
pub trait PartitionWriter {
    /// Appends a batch and returns the new log end offset.
    fn append(&mut self, batch: RecordBatch) -> Result<Offset, ErrorCode>;

    /// Appends a transaction marker and returns the new log end offset.
    fn append_marker(&mut self, marker: Marker) -> Result<Offset, ErrorCode>;
}

/// An action that the caller of the coordinator runtime must perform.
pub enum Output<C: Coordinator> {
    /// Send the response to a request.
    Response(RequestId, C::Response),
    /// The marker passed to [`Runtime::write_marker`] is committed.
    MarkerCommitted(RequestId),
    /// Fail a request with this error: the error of a failed log append, REQUEST_TIMED_OUT, or the
    /// error passed to [`Runtime::fail_uncommitted`]. In the last two cases, the request's records
    /// may still commit.
    Failed(RequestId, ErrorCode),
    /// Perform a side effect that the coordinator requested, such as sending transaction markers.
    Effect(C::Effect),
    /// Reload the coordinator: an append failed, so its state has changes that are not in the log.
    /// The caller must drop the runtime without passing it another event, fail the pending requests
    /// with NOT_COORDINATOR, wait for the side effects in progress, and replay the log.
    Reload(ErrorCode),
}

/// A response that waits for the high watermark.
struct HeldResponse<R> {
    id: RequestId,
    /// The response to send. `None` if the request wrote a transaction marker, which is
    /// acknowledged with `Output::MarkerCommitted` instead.
    response: Option<R>,
    log_end: Offset,
    deadline: Duration,
}

/// Runs a coordinator during one leader epoch of its partition.
///
/// The methods queue their outputs. After each call, the caller must call [`Runtime::poll_output`]
/// until it returns `None`.
pub struct Runtime<C: Coordinator> {
    coordinator: C,
    log_end: Offset,
    high_watermark: Offset,
    commit_timeout: Duration,
    /// Responses that are waiting for their records to commit, oldest first. Both their offsets and
    /// their deadlines are therefore in ascending order.
    responses: VecDeque<HeldResponse<C::Response>>,
    /// Pending side effects, each with the offset that the high watermark must reach before the
    /// effect is performed. Unlike responses, effects never time out.
    effects: VecDeque<(Offset, C::Effect)>,
    failures: VecDeque<Output<C>>,
}

impl<C: Coordinator> Runtime<C> {
    /// Activates a coordinator that has replayed its log up to `log_end`. `commit_timeout` limits
    /// how long a response waits for its records to commit; after that, the request fails.
    pub fn activate(
        coordinator: C,
        log_end: Offset,
        commit_timeout: Duration,
        context: &Context<'_>,
        log: &mut dyn PartitionWriter,
    ) -> Self {
        let mut runtime = Self {
            coordinator,
            log_end,
            high_watermark: Offset(0),
            commit_timeout,
            responses: VecDeque::new(),
            effects: VecDeque::new(),
            failures: VecDeque::new(),
        };
        let mut out = Outbox::default();
        runtime.coordinator.activate(context, &mut out);
        runtime.flush(out, None, context, log);
        runtime
    }

    /// Returns the log end offset if the log has uncommitted records, and `None` otherwise.
    pub fn uncommitted_end(&self) -> Option<Offset> {
        (self.high_watermark < self.log_end).then_some(self.log_end)
    }

    /// The coordinator, whose state includes uncommitted records.
    pub fn coordinator(&self) -> &C {
        &self.coordinator
    }

    /// Passes a request to the coordinator.
    pub fn handle(
        &mut self,
        id: RequestId,
        request: C::Request,
        context: &Context<'_>,
        log: &mut dyn PartitionWriter,
    ) {
        let mut out = Outbox::default();
        self.coordinator.handle(id, request, context, &mut out);
        self.flush(out, Some(id), context, log);
    }

    /// Appends a transaction marker to the coordinator's own partition and applies it.
    pub fn write_marker(
        &mut self,
        id: RequestId,
        marker: Marker,
        context: &Context<'_>,
        log: &mut dyn PartitionWriter,
    ) {
        match log.append_marker(marker) {
            Ok(log_end) => {
                self.advance_log_end(log_end);
                self.coordinator
                    .replay_marker(marker.producer.id, marker.is_commit);
                self.hold(id, None, context);
            }
            Err(error) => self.failures.push_back(Output::Failed(id, error)),
        }
    }

    /// Notifies the coordinator that [`Context::image`] has replaced `previous`.
    pub fn metadata_changed(
        &mut self,
        previous: &Image,
        context: &Context<'_>,
        log: &mut dyn PartitionWriter,
    ) {
        let mut out = Outbox::default();
        self.coordinator
            .metadata_changed(previous, context, &mut out);
        self.flush(out, None, context, log);
    }

    /// The value of [`Context::now`] at which [`Runtime::tick`] is next due.
    pub fn deadline(&self) -> Option<Duration> {
        let timeout = self.responses.front().map(|held| held.deadline);
        timeout.into_iter().chain(self.coordinator.deadline()).min()
    }

    /// Fails the requests that timed out waiting for a commit, and runs any coordinator timers that
    /// are due.
    pub fn tick(&mut self, context: &Context<'_>, log: &mut dyn PartitionWriter) {
        let is_due = |deadline| deadline <= context.now;
        let expired = self.responses.partition_point(|held| is_due(held.deadline));
        for held in self.responses.drain(..expired) {
            let timeout = Output::Failed(held.id, ErrorCode::REQUEST_TIMED_OUT);
            self.failures.push_back(timeout);
        }
        if self.coordinator.deadline().is_some_and(is_due) {
            let mut out = Outbox::default();
            self.coordinator.tick(context, &mut out);
            self.flush(out, None, context, log);
        }
    }

    /// Updates the partition's high watermark. The caller must have read `offset` during the leader
    /// epoch in which this coordinator was loaded.
    pub fn set_high_watermark(&mut self, offset: Offset) {
        debug_assert!(
            offset >= self.high_watermark,
            "the high watermark never decreases in a leader epoch: {:?}, then {offset:?}",
            self.high_watermark
        );
        self.high_watermark = offset;
    }

    /// Fails the requests that are waiting for the high watermark, as if they had timed out. This
    /// is for a caller that knows that the high watermark cannot advance.
    pub fn fail_uncommitted(&mut self, error: ErrorCode) {
        let is_committed = |held: &HeldResponse<_>| held.log_end <= self.high_watermark;
        let committed = self.responses.partition_point(is_committed);
        for held in self.responses.drain(committed..) {
            self.failures.push_back(Output::Failed(held.id, error));
        }
    }

    /// Returns the next action that the caller must perform, if any.
    pub fn poll_output(&mut self) -> Option<Output<C>> {
        if let Some(failure) = self.failures.pop_front() {
            return Some(failure);
        }
        if let Some((log_end, _)) = self.effects.front()
            && *log_end <= self.high_watermark
        {
            return Some(Output::Effect(self.effects.pop_front()?.1));
        }
        if self.responses.front()?.log_end > self.high_watermark {
            return None;
        }
        let held = self.responses.pop_front()?;
        Some(match held.response {
            Some(response) => Output::Response(held.id, response),
            None => Output::MarkerCommitted(held.id),
        })
    }

    /// Appends the batches in `out` to the log, and holds back the responses and side effects in
    /// `out` until those batches commit.
    fn flush(
        &mut self,
        mut out: Outbox<C>,
        request: Option<RequestId>,
        context: &Context<'_>,
        log: &mut dyn PartitionWriter,
    ) {
        debug_assert!(
            (out.batches.iter().rev().skip(1)).all(|(_, producer)| producer.is_none()),
            "only an event's last batch is transactional, because it is applied after its append"
        );
        for (records, producer) in out.batches {
            let Err(failure) = self.append(&records, producer, context, log) else {
                continue;
            };
            let (WriteFailure::Rejected(error) | WriteFailure::Diverged(error)) = failure;
            self.failures
                .extend(request.map(|id| Output::Failed(id, error)));
            if let WriteFailure::Diverged(_) = failure {
                return self.failures.push_back(Output::Reload(error));
            }
            out.responses.retain(|(id, _)| Some(*id) != request);
        }
        for (id, response) in out.responses {
            self.hold(id, Some(response), context);
        }
        for effect in out.effects {
            self.effects.push_back((self.log_end, effect));
        }
    }

    fn append(
        &mut self,
        records: &[Record],
        producer: Option<Producer>,
        context: &Context<'_>,
        log: &mut dyn PartitionWriter,
    ) -> Result<(), WriteFailure> {
        let appended = build_batch(records, producer, context.now_ms)
            .map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)
            .and_then(|batch| {
                if !C::CHECKS_BATCH_SIZE && batch.bytes().len() > context.max_batch_bytes {
                    return Err(ErrorCode::MESSAGE_TOO_LARGE);
                }
                log.append(batch)
            });
        let Some(producer) = producer else {
            self.advance_log_end(appended.map_err(WriteFailure::Diverged)?);
            return Ok(());
        };
        let base = self.log_end;
        self.advance_log_end(appended.map_err(WriteFailure::Rejected)?);
        for (offset, record) in (base.0..).map(Offset).zip(records) {
            self.coordinator
                .replay(offset, record, Some(producer.id))
                .map_err(|_| WriteFailure::Diverged(ErrorCode::UNKNOWN_SERVER_ERROR))?;
        }
        Ok(())
    }

    fn advance_log_end(&mut self, log_end: Offset) {
        debug_assert!(
            log_end > self.log_end,
            "an append advances the log end offset: {:?}, then {log_end:?}",
            self.log_end
        );
        self.log_end = log_end;
    }

    fn hold(&mut self, id: RequestId, response: Option<C::Response>, context: &Context<'_>) {
        let deadline = context.now + self.commit_timeout;
        debug_assert!(
            (self.responses.back()).is_none_or(|last| last.deadline <= deadline),
            "held responses are ordered by deadline"
        );
        self.responses.push_back(HeldResponse {
            id,
            response,
            log_end: self.log_end,
            deadline,
        });
    }
}

enum WriteFailure {
    /// The write was rejected, and changed neither the log nor the coordinator's state.
    Rejected(ErrorCode),
    /// The failure left the coordinator's state inconsistent with the log, so the coordinator must
    /// be reloaded.
    Diverged(ErrorCode),
}
