//! Per-partition batch ordering.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::batch::{Batch, Origin};
use super::options::ProducerOptions;

/// One partition's queued and in-flight batches, and their sequence numbers.
///
/// With idempotence, the leader accepts batches only in sequence order. Sequence numbers are
/// assigned when a batch is opened. Retried batches keep their sequence numbers and are sent first,
/// one at a time.
///
/// A batch that fails permanently can leave a gap in the sequence. The remaining batches are then
/// renumbered in the next producer epoch. A batch that may have been written is never renumbered,
/// because the leader could not deduplicate it.
#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    /// The batches waiting to be sent, in order. Retries are at the front, and the last batch may
    /// still accept records.
    queue: VecDeque<Batch>,
    /// The in-flight batches. Maps each batch's sort key (`Batch::ordinal`) to the order in which
    /// it was first sent (`Batch::first_sent`).
    in_flight: BTreeMap<u64, u64>,
    sent: u64,
    next_ordinal: u64,
    /// The producer id, epoch and base sequence for the next batch.
    next: Option<Origin>,
    /// Whether a batch has failed permanently, which may have left a gap in the sequence numbers.
    gap: bool,
    /// Whether the leader rejected the oldest batch as out of sequence. If so, the queued batches
    /// must get new sequence numbers in a new producer epoch.
    stuck: bool,
    /// Whether the leader has acknowledged a batch in this producer epoch. Until then, batches are
    /// sent one at a time. The leader may accept any sequence number for an epoch's first batch, so
    /// it would not notice if batches were reordered.
    known: bool,
}

/// Why a partition has nothing to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Idle {
    /// The queue is empty or is waiting for a response.
    Waiting,
    /// The next batch is lingering or in retry backoff until this time.
    Until(Instant),
    /// This producer id has reached the maximum producer epoch, so a new id is needed.
    NeedsId(i64),
}

/// The conditions that override `linger.ms`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LingerOverride {
    /// The id of the newest batch that a `flush` waits for. Batches up to it skip `linger.ms`.
    pub(super) flush_through: Option<u64>,
    /// Whether a `send` is waiting for buffer space. If so, all batches skip `linger.ms`.
    pub(super) for_room: bool,
}

impl PartitionQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the open batch, starting a new one if the record does not fit.
    pub(super) fn open_batch(
        &mut self,
        options: &ProducerOptions,
        origin: Origin,
        flush_id: u64,
        has_room: impl FnOnce(&Batch) -> bool,
    ) -> &mut Batch {
        if !self.queue.back().is_some_and(has_room) {
            let next = self.next_origin(origin);
            let size = options.batch_size;
            let ordinal = self.next_ordinal;
            self.queue.push_back(Batch::open(
                ordinal,
                flush_id,
                next,
                options.compression,
                size,
            ));
        }
        self.queue.back_mut().expect("a batch was just pushed")
    }

    /// Counts a record that was put into the open batch.
    pub(super) fn pushed(&mut self) {
        self.next_ordinal += 1;
        self.next = self.next.map(|next| next.after(1));
    }

    /// Removes the newest batch from the queue if it has no records.
    pub(super) fn drop_empty(&mut self) {
        if self.queue.back().is_some_and(|batch| batch.records() == 0) {
            self.queue.pop_back();
        }
    }

    /// Returns the producer id, epoch and base sequence for this partition's next batch. The first
    /// batch uses `origin`. After that, each partition tracks its own values, as the partition
    /// leaders do.
    fn next_origin(&mut self, origin: Origin) -> Origin {
        *self.next.get_or_insert(origin)
    }

    /// Assigns new, consecutive sequence numbers to all queued batches. `origin` supplies the
    /// producer id, the epoch and the first sequence number.
    pub(super) fn renumber_all(&mut self, origin: Origin) {
        let mut next = origin;
        for batch in &mut self.queue {
            batch.renumber(next);
            next = next.after(batch.records());
        }
        self.next = Some(next);
        self.gap = false;
        self.stuck = false;
        self.known = false;
    }

    /// Dequeues the next batch and marks it as in flight, or returns why none can be sent now.
    pub(super) fn take(
        &mut self,
        options: &ProducerOptions,
        hurry: LingerOverride,
        now: Instant,
    ) -> Result<Batch, Idle> {
        let front = self.queue.front().ok_or(Idle::Waiting)?;
        let sent_before = front.attempts > 0;
        if let Some(at) = front.not_before.filter(|at| *at > now) {
            return Err(Idle::Until(at));
        }
        if let Some(first) = self.in_flight.values().min() {
            let most = match options.idempotence && self.known {
                true => options.max_in_flight,
                false => 1,
            };
            // Count all batches sent since the oldest in-flight one, even acknowledged ones: a new
            // leader may respond while the old one hangs, and leaders deduplicate only the last
            // five batches.
            if sent_before || self.gap || self.stuck || self.sent - first >= most as u64 {
                return Err(Idle::Waiting);
            }
        }
        let is_ready = sent_before
            || self.queue.len() > 1
            || front.is_full(options.batch_size)
            || hurry.for_room
            || hurry.flush_through.is_some_and(|id| front.flush_id <= id);
        if !is_ready {
            let at = front.opened + options.linger.min(Duration::from_secs(1 << 30));
            if at > now {
                return Err(Idle::Until(at));
            }
        }
        if self.in_flight.is_empty() && (self.stuck || self.gap && !sent_before) {
            self.next_epoch()?;
        }
        let mut batch = self.queue.pop_front().expect("the queue is not empty");
        let first_sent = *batch.first_sent.get_or_insert(self.sent);
        self.sent = self.sent.max(first_sent + 1);
        self.in_flight.insert(batch.ordinal, first_sent);
        Ok(batch)
    }

    fn next_epoch(&mut self) -> Result<(), Idle> {
        let Some(next) = self.next.filter(|next| *next != Origin::NONE) else {
            (self.gap, self.stuck) = (false, false);
            return Ok(());
        };
        if next.producer_epoch == i16::MAX {
            return Err(Idle::NeedsId(next.producer_id));
        }
        self.renumber_all(Origin {
            producer_epoch: next.producer_epoch + 1,
            sequence: 0,
            ..next
        });
        Ok(())
    }

    /// Whether no earlier batch is queued or in flight.
    pub(super) fn is_lowest(&self, ordinal: u64) -> bool {
        let queued = self.queue.front();
        self.in_flight.range(..ordinal).next().is_none()
            && queued.is_none_or(|front| front.ordinal > ordinal)
    }

    /// Records that a batch was acknowledged.
    pub(super) fn acknowledged(&mut self, ordinal: u64) {
        self.known = true;
        self.answered(ordinal);
    }

    /// Removes a completed batch from the in-flight set.
    pub(super) fn answered(&mut self, ordinal: u64) {
        self.in_flight.remove(&ordinal);
    }

    /// Records that a batch failed permanently, which may leave a sequence gap.
    pub(super) fn lost(&mut self) {
        self.gap = true;
    }

    /// Records that the leader rejected the oldest batch as out of sequence.
    pub(super) fn confirm_gap(&mut self) {
        self.stuck = true;
    }

    /// Requeues a batch for retry, preserving order.
    pub(super) fn again(&mut self, batch: Batch) {
        self.in_flight.remove(&batch.ordinal);
        let at = self
            .queue
            .partition_point(|queued| queued.ordinal < batch.ordinal);
        self.queue.insert(at, batch);
    }

    /// Splits a batch and requeues both halves, keeping their sequence numbers.
    pub(super) fn halve(&mut self, batch: Batch) {
        let (first, second) = batch.split();
        self.again(second);
        self.again(first);
    }

    /// Removes and returns the batches opened before `before`.
    pub(super) fn expired(&mut self, before: Instant) -> Vec<Batch> {
        let mut expired = Vec::new();
        while let Some(front) = self.queue.front()
            && front.opened <= before
        {
            expired.extend(self.queue.pop_front());
            // The expired batch already had sequence numbers, so it leaves a gap.
            self.gap = true;
        }
        expired
    }

    /// The creation time of the oldest queued batch.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.queue.front().map(|batch| batch.opened)
    }

    /// Removes all queued batches.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Batch> {
        self.queue.drain(..)
    }
}
