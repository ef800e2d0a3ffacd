//! The records of `__transaction_state`. Each holds the whole state of one transactional id.

use klamm_coordinator::{Producer, Record, ReplayError};
use klamm_protocol::EncodeError;
use klamm_protocol::data::transaction_coordinator::transaction_log_value::PartitionsSchema;
use klamm_protocol::data::transaction_coordinator::{TransactionLogKey, TransactionLogValue};
use klamm_protocol::records::NO_PRODUCER_ID;

use crate::transaction::{State, Transaction};
use crate::{TopicPartition, by_topic};

pub(crate) const RECORD_TYPE: i16 = 0;

/// The longest transactional id that fits in a key.
pub(crate) const MAX_ID_BYTES: usize = i16::MAX as usize;

/// Encodes a transaction for a cluster whose `transaction.version` is `feature_level`.
pub(crate) fn encode(id: &str, transaction: &Transaction, feature_level: i16) -> Record {
    let topics = by_topic(&transaction.partitions).map(|(topic, indexes)| PartitionsSchema {
        topic: topic.into(),
        partition_ids: indexes.into(),
        ..PartitionsSchema::default()
    });
    let mut value = TransactionLogValue {
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (transaction.state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: transaction.update_ms,
        transaction_start_timestamp_ms: transaction.start_ms,
        ..TransactionLogValue::default()
    };
    let version = feature_level.clamp(0, 1);
    if version == 1 {
        value.previous_producer_id = transaction.previous_producer_id.unwrap_or(NO_PRODUCER_ID);
        value.next_producer_id = transaction.next_producer_id.unwrap_or(NO_PRODUCER_ID);
        value.client_transaction_version = if transaction.is_v2 { 2 } else { 0 };
    }
    encoded(Record::new(RECORD_TYPE, &key(id), version, &value))
}

pub(crate) fn tombstone(id: &str) -> Record {
    encoded(Record::tombstone(RECORD_TYPE, &key(id)))
}

fn encoded(record: Result<Record, EncodeError>) -> Record {
    record.expect("transactional ids and topic names are validated before they are stored")
}

fn key(id: &str) -> TransactionLogKey {
    TransactionLogKey {
        transactional_id: id.into(),
    }
}

/// Decodes a transactional id and its state, which is `None` if the id expired.
pub(crate) fn decode(record: &Record) -> Result<(String, Option<Transaction>), ReplayError> {
    let key: TransactionLogKey = record.decode_key()?;
    let id = key.transactional_id.to_string();
    let Some(value) = record.decode_value::<TransactionLogValue>()? else {
        return Ok((id, None));
    };
    let code = value.transaction_status;
    let state = State::from_code(code).ok_or_else(|| {
        ReplayError::Invalid(format!("transactional id {id:?} has unknown state {code}"))
    })?;
    let topics = value.transaction_partitions.iter().flatten();
    let partitions = topics.flat_map(|topic| {
        let indexes = topic.partition_ids.iter();
        indexes.map(|index| TopicPartition::new(&topic.topic, *index))
    });
    let optional = |id| (id != NO_PRODUCER_ID).then_some(id);
    let transaction = Transaction {
        producer: Producer {
            id: value.producer_id,
            epoch: value.producer_epoch,
        },
        last_producer: None,
        previous_producer_id: optional(value.previous_producer_id),
        next_producer_id: optional(value.next_producer_id),
        state,
        partitions: partitions.collect(),
        is_v2: value.client_transaction_version >= 2,
        timeout_ms: value.transaction_timeout_ms,
        start_ms: value.transaction_start_timestamp_ms,
        update_ms: value.transaction_last_update_timestamp_ms,
    };
    Ok((id, Some(transaction)))
}
