//! The state of one transactional id, and its transitions.

use std::collections::BTreeSet;

use klamm_coordinator::Producer;
use klamm_protocol::ErrorCode;

use crate::{Reply, TopicPartition};

/// The highest epoch given to a producer. The one above it is reserved for fencing that producer.
const MAX_CLIENT_EPOCH: i16 = i16::MAX - 1;

/// The state of the current or latest transaction. Each discriminant is the state code stored in
/// `__transaction_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

/// Apache Kafka's transaction state names, indexed by state code. Kafka uses the last two states
/// only in memory and never writes them to the log.
const STATE_NAMES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Whether `name` is a valid state filter for ListTransactions.
pub fn is_state_name(name: &str) -> bool {
    STATE_NAMES.contains(&name)
}

impl State {
    pub(crate) fn from_code(code: i8) -> Option<Self> {
        Some(match code {
            0 => Self::Empty,
            1 => Self::Ongoing,
            2 => Self::PrepareCommit,
            3 => Self::PrepareAbort,
            4 => Self::CompleteCommit,
            5 => Self::CompleteAbort,
            _ => return None,
        })
    }

    pub(crate) fn name(self) -> &'static str {
        STATE_NAMES[self as usize]
    }

    pub(crate) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    fn is_complete(self) -> bool {
        matches!(self, Self::CompleteCommit | Self::CompleteAbort)
    }
}

/// A transactional id's producer, and its current or latest transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(crate) producer: Producer,
    /// The producer id and epoch before the last epoch bump. An InitProducerId request with these
    /// values counts as a retry, so its sender is not fenced. This field is not persisted, because
    /// the log format has no place for it.
    pub(crate) last_producer: Option<Producer>,
    /// The previous producer id, if the epoch overflowed in the latest transaction and a new id was
    /// assigned. The coordinator uses it to recognize EndTxn retries that still carry the old id.
    pub(crate) previous_producer_id: Option<i64>,
    /// The new producer id after an epoch overflow. It replaces the current id when the prepared
    /// transaction completes.
    pub(crate) next_producer_id: Option<i64>,
    pub(crate) state: State,
    pub(crate) partitions: BTreeSet<TopicPartition>,
    /// Whether the transaction uses transaction version 2, in which every commit or abort bumps the
    /// producer epoch.
    pub(crate) is_v2: bool,
    pub(crate) timeout_ms: i32,
    pub(crate) start_ms: i64,
    pub(crate) update_ms: i64,
}

impl Transaction {
    /// The state after InitProducerId.
    pub(crate) fn empty(producer: Producer, last: Option<Producer>, timeout_ms: i32) -> Self {
        Self {
            producer,
            last_producer: last,
            previous_producer_id: None,
            next_producer_id: None,
            state: State::Empty,
            partitions: BTreeSet::new(),
            is_v2: false,
            timeout_ms,
            start_ms: -1,
            update_ms: -1,
        }
    }

    /// Handles InitProducerId. An ongoing transaction is aborted first, and the producer retries.
    pub(crate) fn init(
        &mut self,
        timeout_ms: i32,
        current: Option<Producer>,
        new_producer_id: Option<i64>,
        is_cluster_v2: bool,
    ) -> Result<Reply, ErrorCode> {
        self.check_not_prepared()?;
        let is_retry = current.is_some_and(|current| current != self.producer);
        if is_retry && current != self.last_producer {
            return Err(ErrorCode::PRODUCER_FENCED);
        }
        if self.state == State::Ongoing {
            self.fence(is_cluster_v2);
            return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
        }
        let mut producer = self.producer;
        if !is_retry {
            producer.epoch = producer.epoch.saturating_add(1);
        }
        if producer.epoch > MAX_CLIENT_EPOCH {
            let Some(id) = new_producer_id else {
                return Ok(Reply::NeedsProducerId);
            };
            producer = Producer { id, epoch: 0 };
        }
        *self = Self::empty(producer, current, timeout_ms);
        Ok(Reply::Producer(producer))
    }

    pub(crate) fn add_partitions(
        &mut self,
        producer: Producer,
        partitions: BTreeSet<TopicPartition>,
        is_v2: bool,
        now_ms: i64,
    ) -> Result<Reply, ErrorCode> {
        // Checked first, because the producer may already be using `next_producer_id`.
        self.check_not_prepared()?;
        self.check_producer(producer)?;
        if self.state != State::Ongoing {
            self.begin(now_ms);
        }
        self.is_v2 = is_v2;
        self.partitions.extend(partitions);
        Ok(Reply::Done)
    }

    pub(crate) fn verify_partitions(
        &self,
        producer: Producer,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<Reply, ErrorCode> {
        self.check_producer(producer)?;
        self.check_not_prepared()?;
        Ok(Reply::Unverified(partitions - &self.partitions))
    }

    /// Handles EndTxn in transaction versions 0 and 1, where the epoch does not change.
    pub(crate) fn end_v1(
        &mut self,
        producer: Producer,
        is_commit: bool,
    ) -> Result<Reply, ErrorCode> {
        self.check_producer(producer)?;
        self.check_not_prepared()?;
        match self.state {
            State::Ongoing => self.prepare(is_commit, false),
            _ => self.check_outcome(is_commit)?,
        }
        Ok(Reply::Producer(producer))
    }

    /// Handles EndTxn in transaction version 2, where every commit or abort bumps the epoch.
    pub(crate) fn end_v2(
        &mut self,
        producer: Producer,
        is_commit: bool,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Reply, ErrorCode> {
        self.check_not_prepared()?;
        if self.was_completed_for(producer) {
            self.check_outcome(is_commit)?;
            // An abort by the coordinator may have used the reserved epoch.
            if self.producer.epoch > MAX_CLIENT_EPOCH {
                let Some(id) = new_producer_id else {
                    return Ok(Reply::NeedsProducerId);
                };
                self.rotate_producer_id(id);
            }
            return Ok(Reply::Producer(self.producer));
        }
        self.check_producer(producer)?;
        if is_commit && self.state != State::Ongoing {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }
        if producer.epoch == MAX_CLIENT_EPOCH {
            if new_producer_id.is_none() {
                return Ok(Reply::NeedsProducerId);
            }
            self.next_producer_id = new_producer_id;
        }
        // A producer cannot know whether its failed writes started a transaction, so it may always
        // abort. The bump fences any such write that is still in flight.
        if self.state != State::Ongoing {
            self.begin(now_ms);
        }
        self.last_producer = Some(producer);
        self.producer.epoch += 1;
        self.prepare(is_commit, true);
        let next = self.next_producer_id.map(|id| Producer { id, epoch: 0 });
        Ok(Reply::Producer(next.unwrap_or(self.producer)))
    }

    /// Aborts the ongoing transaction with a bumped epoch, so that its markers fence the producer.
    pub(crate) fn fence(&mut self, is_cluster_v2: bool) {
        self.last_producer = is_cluster_v2.then_some(self.producer);
        self.producer.epoch = self.producer.epoch.saturating_add(1);
        self.prepare(false, is_cluster_v2);
    }

    /// Completes the prepared transaction, once all of its markers are written.
    pub(crate) fn complete(&mut self) {
        self.state = match self.state {
            State::PrepareCommit => State::CompleteCommit,
            _ => State::CompleteAbort,
        };
        self.partitions.clear();
        if let Some(id) = self.next_producer_id.take() {
            self.rotate_producer_id(id);
        }
    }

    pub(crate) fn has_timed_out(&self, now_ms: i64) -> bool {
        // The maximum timeout marks an external two-phase commit (KIP-939), which never times out.
        self.state == State::Ongoing
            && self.timeout_ms != i32::MAX
            && now_ms.saturating_sub(self.start_ms) > i64::from(self.timeout_ms)
    }

    /// Whether the transactional id has no open transaction and is unchanged since `cutoff_ms`.
    pub(crate) fn is_idle_since(&self, cutoff_ms: i64) -> bool {
        (self.state == State::Empty || self.state.is_complete()) && self.update_ms <= cutoff_ms
    }

    fn begin(&mut self, now_ms: i64) {
        self.state = State::Ongoing;
        self.start_ms = now_ms;
        self.previous_producer_id = None;
    }

    fn prepare(&mut self, is_commit: bool, is_v2: bool) {
        self.is_v2 = is_v2;
        self.state = match is_commit {
            true => State::PrepareCommit,
            false => State::PrepareAbort,
        };
    }

    fn rotate_producer_id(&mut self, id: i64) {
        self.previous_producer_id = Some(self.producer.id);
        self.producer = Producer { id, epoch: 0 };
    }

    /// Whether `producer` ran the latest transaction, and that transaction completed under
    /// transaction version 2. Completion bumps the epoch, so `producer` is compared with the id and
    /// epoch from before the bump.
    fn was_completed_for(&self, producer: Producer) -> bool {
        let before_bump = match self.producer.epoch {
            ..=0 => (self.previous_producer_id, MAX_CLIENT_EPOCH),
            epoch => (Some(self.producer.id), epoch - 1),
        };
        self.is_v2 && self.state.is_complete() && before_bump == (Some(producer.id), producer.epoch)
    }

    fn check_outcome(&self, is_commit: bool) -> Result<(), ErrorCode> {
        match (self.state, is_commit) {
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => Ok(()),
            _ => Err(ErrorCode::INVALID_TXN_STATE),
        }
    }

    fn check_producer(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if producer.epoch != self.producer.epoch || producer.epoch > MAX_CLIENT_EPOCH {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Ok(())
        }
    }

    fn check_not_prepared(&self) -> Result<(), ErrorCode> {
        match self.state.is_prepared() {
            true => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
            false => Ok(()),
        }
    }
}
