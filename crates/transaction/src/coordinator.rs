//! The transaction coordinator. It applies requests and timeouts to each transaction's state, and
//! writes the state changes to the log.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use klamm_coordinator::{
    Context, Coordinator, Marker, Outbox, Producer, Record, ReplayError, RequestId,
};
use klamm_metadata::{Feature, Image};
use klamm_protocol::messages::describe_transactions::{self, TopicData};
use klamm_protocol::messages::list_transactions::{self, ListTransactionsRequest};
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset};

use crate::invariants::assert_transition;
use crate::markers::PendingMarkers;
use crate::transaction::{State, Transaction};
use crate::{Effect, Operation, Reply, Request, by_topic, record};

/// The coordinator's settings. The defaults are Apache Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_interval: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_timeout_ms: 900_000,
            id_expiration_ms: 604_800_000,
            timeout_check_interval: Duration::from_secs(10),
            expiration_check_interval: Duration::from_secs(3600),
        }
    }
}

/// The transaction coordinator for one partition of `__transaction_state`. It holds the state of
/// that partition's transactional ids.
#[derive(Debug)]
pub struct TransactionCoordinator {
    config: Config,
    epoch: LeaderEpoch,
    transactions: BTreeMap<String, Transaction>,
    /// The unacknowledged markers of each transaction in PrepareCommit or PrepareAbort, by
    /// transactional id.
    markers: BTreeMap<String, PendingMarkers>,
    next_timeout_check: Duration,
    next_expiration_check: Duration,
}

impl TransactionCoordinator {
    /// Creates an empty coordinator for a partition that this broker leads in `epoch`.
    pub fn new(config: Config, epoch: LeaderEpoch) -> Self {
        Self {
            config,
            epoch,
            transactions: BTreeMap::new(),
            markers: BTreeMap::new(),
            next_timeout_check: Duration::ZERO,
            next_expiration_check: Duration::ZERO,
        }
    }

    fn execute(
        &mut self,
        id: &str,
        operation: Operation,
        new_producer_id: Option<i64>,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
    ) -> Result<Reply, ErrorCode> {
        self.validate(id, &operation, context.image)?;
        let Some(before) = self.transactions.get(id) else {
            return match (operation, new_producer_id) {
                (
                    Operation::InitProducerId {
                        timeout_ms,
                        current,
                    },
                    Some(producer_id),
                ) => {
                    let producer = Producer {
                        id: producer_id,
                        epoch: 0,
                    };
                    let transaction = Transaction::empty(producer, current, timeout_ms);
                    check_size(id, &transaction, context)?;
                    self.store(id, transaction, context, out);
                    Ok(Reply::Producer(producer))
                }
                (Operation::InitProducerId { .. }, None) => Ok(Reply::NeedsProducerId),
                (Operation::Describe, _) => Err(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND),
                _ => Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING),
            };
        };
        // Before version 2, consecutive transactions share an epoch, so a deposed coordinator can
        // mistake a request for a retry. Writing even an unchanged state stops it from responding.
        let must_confirm = matches!(
            operation,
            Operation::AddPartitions { is_v2: false, .. } | Operation::End { is_v2: false, .. }
        );
        let mut after = Cow::Borrowed(before);
        let result = match operation {
            Operation::InitProducerId {
                timeout_ms,
                current,
            } => after.to_mut().init(
                timeout_ms,
                current,
                new_producer_id,
                feature_level(context) >= 2,
            ),
            Operation::AddPartitions {
                producer,
                partitions,
                is_v2,
            } => after
                .to_mut()
                .add_partitions(producer, partitions, is_v2, context.now_ms),
            Operation::VerifyPartitions {
                producer,
                partitions,
            } => before.verify_partitions(producer, &partitions),
            Operation::End {
                producer,
                is_commit,
                is_v2,
            } => match is_v2 {
                true => after
                    .to_mut()
                    .end_v2(producer, is_commit, new_producer_id, context.now_ms),
                false => after.to_mut().end_v1(producer, is_commit),
            },
            Operation::Describe => Ok(self.describe(id, before)),
        };
        if let Cow::Owned(after) = after
            && (after != *before || (must_confirm && result.is_ok()))
        {
            if after.partitions.len() > before.partitions.len() {
                check_size(id, &after, context)?;
            }
            self.store(id, after, context, out);
        }
        result
    }

    fn validate(&self, id: &str, operation: &Operation, image: &Image) -> Result<(), ErrorCode> {
        match operation {
            _ if id.is_empty() || id.len() > record::MAX_ID_BYTES => {
                Err(ErrorCode::INVALID_REQUEST)
            }
            Operation::InitProducerId { timeout_ms, .. }
                if !(1..=self.config.max_timeout_ms).contains(timeout_ms) =>
            {
                Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT)
            }
            Operation::AddPartitions { partitions, .. }
                if partitions.iter().any(|added| added.leader(image).is_none()) =>
            {
                Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            }
            _ => Ok(()),
        }
    }

    /// Stores a transaction's new state in memory and writes it to the log. If the state is
    /// PrepareCommit or PrepareAbort, also sends the transaction markers.
    fn store(
        &mut self,
        id: &str,
        mut transaction: Transaction,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
    ) {
        assert_transition(self.transactions.get(id), &transaction);
        debug_assert!(
            self.markers.get(id).is_none_or(PendingMarkers::is_empty),
            "a prepared transaction changes only after all of its markers are written: {id}"
        );
        transaction.update_ms = context.now_ms;
        out.write(vec![record::encode(
            id,
            &transaction,
            feature_level(context),
        )]);
        self.insert(id.to_owned(), transaction);
        self.send_markers(id, context, out);
    }

    fn insert(&mut self, id: String, transaction: Transaction) {
        if transaction.state.is_prepared() {
            let marker = Marker {
                producer: transaction.producer,
                is_commit: transaction.state == State::PrepareCommit,
                coordinator_epoch: self.epoch.0,
                transaction_version: if transaction.is_v2 { 2 } else { 0 },
            };
            let pending = PendingMarkers::new(marker, transaction.partitions.clone());
            self.markers.insert(id.clone(), pending);
        } else {
            self.markers.remove(&id);
        }
        self.transactions.insert(id, transaction);
    }

    fn send_markers(&mut self, id: &str, context: &Context<'_>, out: &mut Outbox<Self>) {
        if let Some(pending) = self.markers.get_mut(id) {
            let requests = pending.send(id, context).into_iter();
            out.effects.extend(requests.map(Effect::WriteMarkers));
            self.complete_if_written(id, context, out);
        }
    }

    fn send_all_markers(&mut self, context: &Context<'_>, out: &mut Outbox<Self>) {
        for id in matching_ids(&self.markers, |_| true) {
            self.send_markers(&id, context, out);
        }
    }

    fn complete_if_written(&mut self, id: &str, context: &Context<'_>, out: &mut Outbox<Self>) {
        if self.markers.get(id).is_some_and(PendingMarkers::is_empty)
            && let Some(mut transaction) = self.transactions.get(id).cloned()
        {
            transaction.complete();
            self.store(id, transaction, context, out);
        }
    }

    fn abort_timed_out(&mut self, context: &Context<'_>, out: &mut Outbox<Self>) {
        for id in matching_ids(&self.transactions, |it| it.has_timed_out(context.now_ms)) {
            let mut transaction = self.transactions[&id].clone();
            transaction.fence(feature_level(context) >= 2);
            self.store(&id, transaction, context, out);
            out.effects.push(Effect::TimedOut(id));
        }
    }

    fn expire_ids(&mut self, context: &Context<'_>, out: &mut Outbox<Self>) {
        let cutoff_ms = context.now_ms - i64::from(self.config.id_expiration_ms);
        for id in matching_ids(&self.transactions, |it| it.is_idle_since(cutoff_ms)) {
            self.transactions.remove(&id);
            out.write(vec![record::tombstone(&id)]);
        }
    }

    /// Builds the DescribeTransactions result for a transaction. In PrepareCommit or PrepareAbort,
    /// the result lists only the partitions whose marker is not yet acknowledged.
    fn describe(&self, id: &str, transaction: &Transaction) -> Reply {
        let pending = self.markers.get(id);
        let partitions = transaction.partitions.iter();
        let open = partitions.filter(|it| pending.is_none_or(|pending| pending.contains(it)));
        let topics = by_topic(open).map(|(topic, indexes)| TopicData {
            topic: topic.into(),
            partitions: indexes.into(),
            ..TopicData::default()
        });
        Reply::Description(describe_transactions::TransactionState {
            transactional_id: id.into(),
            transaction_state: transaction.state.name().into(),
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_start_time_ms: transaction.start_ms,
            producer_id: transaction.producer.id,
            producer_epoch: transaction.producer.epoch,
            topics: topics.collect(),
            ..Default::default()
        })
    }

    fn list(&self, filter: &ListTransactionsRequest, now_ms: i64) -> Reply {
        let (states, producers) = (&filter.state_filters, &filter.producer_id_filters);
        let matches = self.transactions.iter().filter(|(_, transaction)| {
            let age_ms = now_ms.saturating_sub(transaction.start_ms);
            (states.is_empty() || states.contains(&transaction.state.name().into()))
                && (producers.is_empty() || producers.contains(&transaction.producer.id))
                && (filter.duration_filter < 0 || age_ms > filter.duration_filter)
        });
        let listing = matches.map(|(id, transaction)| list_transactions::TransactionState {
            transactional_id: id.as_str().into(),
            producer_id: transaction.producer.id,
            transaction_state: transaction.state.name().into(),
            ..Default::default()
        });
        Reply::Listing(listing.collect())
    }
}

impl Coordinator for TransactionCoordinator {
    type Request = Request;
    type Response = Result<Reply, ErrorCode>;
    type Effect = Effect;

    const CHECKS_BATCH_SIZE: bool = true;

    fn replay(&mut self, _: Offset, record: &Record, _: Option<i64>) -> Result<(), ReplayError> {
        // Other record types come from a later Kafka release, and may be skipped (KIP-915).
        if record.record_type()? == record::RECORD_TYPE {
            match record::decode(record)? {
                (id, Some(transaction)) => self.insert(id, transaction),
                (id, None) => {
                    self.transactions.remove(&id);
                    self.markers.remove(&id);
                }
            }
        }
        Ok(())
    }

    fn activate(&mut self, context: &Context<'_>, out: &mut Outbox<Self>) {
        // As after the start of a Kafka broker, producers have one interval to return.
        self.next_expiration_check = context.now + self.config.expiration_check_interval;
        self.send_all_markers(context, out);
    }

    fn handle(
        &mut self,
        id: RequestId,
        request: Request,
        context: &Context<'_>,
        out: &mut Outbox<Self>,
    ) {
        let response = match request {
            Request::Transaction {
                id,
                operation,
                new_producer_id,
            } => self.execute(&id, operation, new_producer_id, context, out),
            Request::List(filter) => Ok(self.list(&filter, context.now_ms)),
            Request::MarkersWritten(request, errors) => {
                if let Some(pending) = self.markers.get_mut(&request.transactional_id) {
                    for (partition, error) in request.partitions.into_iter().zip(errors) {
                        pending.finish(partition, error, context.now);
                    }
                }
                self.complete_if_written(&request.transactional_id, context, out);
                Ok(Reply::Done)
            }
        };
        out.respond(id, response);
    }

    fn deadline(&self) -> Option<Duration> {
        if self.transactions.is_empty() {
            return None;
        }
        let retries = self.markers.values().filter_map(|pending| pending.retry_at);
        retries
            .chain([self.next_timeout_check, self.next_expiration_check])
            .min()
    }

    fn tick(&mut self, context: &Context<'_>, out: &mut Outbox<Self>) {
        let is_due = |deadline| deadline <= context.now;
        for id in matching_ids(&self.markers, |it| it.retry_at.is_some_and(is_due)) {
            self.send_markers(&id, context, out);
        }
        if is_due(self.next_timeout_check) {
            self.next_timeout_check = context.now + self.config.timeout_check_interval;
            self.abort_timed_out(context, out);
        }
        if is_due(self.next_expiration_check) {
            self.next_expiration_check = context.now + self.config.expiration_check_interval;
            self.expire_ids(context, out);
        }
    }

    /// Retries markers without waiting for their backoff, since a partition may have a new leader.
    fn metadata_changed(&mut self, _: &Image, context: &Context<'_>, out: &mut Outbox<Self>) {
        self.send_all_markers(context, out);
    }
}

/// Checks a new transactional id, or a transaction with added partitions, against
/// `max.message.bytes`. Other writes are exempt so that every transaction can end: its Prepare
/// record can be larger than its Ongoing record, and the limit may have been lowered.
fn check_size(id: &str, transaction: &Transaction, context: &Context<'_>) -> Result<(), ErrorCode> {
    match context.fits_in_batch(&[record::encode(id, transaction, feature_level(context))]) {
        true => Ok(()),
        false => Err(ErrorCode::MESSAGE_TOO_LARGE),
    }
}

fn feature_level(context: &Context<'_>) -> i16 {
    context.image.features().level(Feature::TRANSACTION_VERSION)
}

fn matching_ids<T>(entries: &BTreeMap<String, T>, matches: impl Fn(&T) -> bool) -> Vec<String> {
    let entries = entries.iter().filter(|(_, entry)| matches(entry));
    entries.map(|(id, _)| id.clone()).collect()
}
