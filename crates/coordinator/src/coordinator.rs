//! The interface between a coordinator and its runtime.

use std::time::Duration;

use klamm_metadata::Image;
use klamm_protocol::{Offset, PartitionIndex};

use crate::record::build_batch;
use crate::{Producer, Record, ReplayError};

/// The state machine for one partition of `__consumer_offsets` or `__transaction_state`.
pub trait Coordinator: Sized {
    /// An authorized request.
    type Request;
    /// The response to a request.
    type Response;
    /// A side effect for the broker to perform, such as sending transaction markers.
    type Effect;

    /// Whether the coordinator decides which of its writes are subject to
    /// [`Context::max_batch_bytes`]. By default, the runtime fails every write that exceeds it.
    const CHECKS_BATCH_SIZE: bool = false;

    /// Applies the record at `offset` to the coordinator's state. For a transactional record,
    /// `transaction` is the producer id, and the record must not take effect before its commit
    /// marker.
    fn replay(
        &mut self,
        offset: Offset,
        record: &Record,
        transaction: Option<i64>,
    ) -> Result<(), ReplayError>;

    /// Commits or aborts a producer's transactional records, while loading or afterwards.
    fn replay_marker(&mut self, _producer_id: i64, _is_commit: bool) {}

    /// Starts timers and resumes unfinished work. Called once, after the log has been replayed.
    fn activate(&mut self, context: &Context<'_>, out: &mut Outbox<Self>);

    /// Handles a request. The coordinator must respond to `id` once, now or during a later event.
    fn handle(
        &mut self,
        id: RequestId,
        request: Self::Request,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
    );

    /// Returns the time at which [`Self::tick`] is next due, on the clock of [`Context::now`]. The
    /// runtime reads this deadline after every event.
    fn deadline(&self) -> Option<Duration>;

    /// Runs the timers that are due.
    fn tick(&mut self, context: &Context<'_>, out: &mut Outbox<Self>);

    /// Reacts to one or more metadata changes between `previous` and [`Context::image`].
    fn metadata_changed(&mut self, _previous: &Image, _: &Context<'_>, _: &mut Outbox<Self>) {}
}

/// The current time and cluster metadata, passed to a coordinator with each request, timer tick or
/// metadata change.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Context<'a> {
    /// Monotonic time since an arbitrary origin.
    pub now: Duration,
    /// Milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// The broker's current metadata.
    pub image: &'a Image,
    /// The `max.message.bytes` of the coordinator's topic.
    pub max_batch_bytes: usize,
}

impl<'a> Context<'a> {
    /// Creates the context of an event, without a batch size limit.
    pub fn new(now: Duration, now_ms: i64, image: &'a Image) -> Self {
        Self {
            now,
            now_ms,
            image,
            max_batch_bytes: usize::MAX,
        }
    }

    /// Whether a batch of `records` is within [`Context::max_batch_bytes`].
    pub fn fits_in_batch(&self, records: &[Record]) -> bool {
        build_batch(records, None, self.now_ms)
            .is_ok_and(|batch| batch.bytes().len() <= self.max_batch_bytes)
    }
}

/// An id that matches a response to its request. The caller of the coordinator runtime chooses the
/// ids, which must be unique within that runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Collects the records, responses and side effects that a coordinator produces while handling one
/// event, such as a request. The runtime holds back the responses and side effects until all of the
/// records are committed.
#[non_exhaustive]
pub struct Outbox<C: Coordinator> {
    /// The batches to append, each with its producer if it is transactional.
    pub batches: Vec<(Vec<Record>, Option<Producer>)>,
    /// Responses to the current request or to earlier, deferred ones.
    pub responses: Vec<(RequestId, C::Response)>,
    /// Side effects for the broker to perform, such as sending transaction markers.
    pub effects: Vec<C::Effect>,
}

impl<C: Coordinator> Default for Outbox<C> {
    fn default() -> Self {
        Self {
            batches: Vec::new(),
            responses: Vec::new(),
            effects: Vec::new(),
        }
    }
}

impl<C: Coordinator> Outbox<C> {
    /// Writes one atomic batch of records that the coordinator has already applied to its state. If
    /// the append fails, for example by exceeding `max.message.bytes`, the coordinator is reloaded.
    pub fn write(&mut self, records: Vec<Record>) {
        self.push(records, None);
    }

    /// Writes a batch as part of `producer`'s transaction. This must be the last write to the
    /// outbox.
    ///
    /// The coordinator must not apply these records itself, because the partition may reject the
    /// producer. A rejection fails only the current request. If the append succeeds, the runtime
    /// applies the records by calling [`Coordinator::replay`].
    pub fn write_transactional(&mut self, producer: Producer, records: Vec<Record>) {
        self.push(records, Some(producer));
    }

    /// Responds to a request.
    pub fn respond(&mut self, id: RequestId, response: C::Response) {
        self.responses.push((id, response));
    }

    fn push(&mut self, records: Vec<Record>, producer: Option<Producer>) {
        if !records.is_empty() {
            self.batches.push((records, producer));
        }
    }
}

/// Maps a group id or transactional id to a partition of its internal topic. `partitions` is the
/// topic's partition count. Uses Java's string hash, so that klamm and Apache Kafka brokers choose
/// the same partition.
pub fn partition_for(key: &str, partitions: usize) -> PartitionIndex {
    let step = |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit));
    let hash = key.encode_utf16().fold(0, step).checked_abs().unwrap_or(0);
    PartitionIndex((hash as usize % partitions.max(1)) as i32)
}
