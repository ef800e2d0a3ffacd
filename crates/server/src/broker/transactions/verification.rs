//! AddPartitionsToTxn, on the coordinator and on the partition leader that sends it.
//!
//! A partition must be added to a transaction before its leader appends the first batch (KIP-890).
//! Otherwise the coordinator would never write a marker to that partition. In transaction version
//! 2, the leader adds the partition. In earlier versions, the producer adds it and the leader only
//! verifies that it was added.

use std::collections::BTreeSet;

use klamm_coordinator::Producer;
use klamm_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use klamm_protocol::messages::produce::ProduceRequest;
use klamm_protocol::{ApiKey, ErrorCode, PartitionIndex};
use klamm_replica::VerificationGuard;
use klamm_transaction::{Operation, Reply, TopicPartition, by_topic};
use tokio::time::{Instant, sleep};

use super::Transactions;
use crate::broker::coordinator::partition_of;
use crate::broker::replicas::Verifications;
use crate::settings::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// The first AddPartitionsToTxn version that is reserved for brokers. Clients must use an older
/// version.
pub(crate) const ADD_PARTITIONS_FROM_BROKER: i16 = 4;
/// The first TxnOffsetCommit version with TRANSACTION_ABORTABLE.
const OFFSET_COMMIT_WITH_ABORTABLE: i16 = 4;
/// The first TxnOffsetCommit version that implies transaction version 2.
const OFFSET_COMMIT_V2: i16 = 5;

type Results = Vec<AddPartitionsToTxnTopicResult>;

impl Transactions {
    /// Adds or verifies partitions as the coordinator. No partition is added if any is unknown or
    /// belongs to a topic for which `is_authorized` returns false.
    pub(crate) async fn add_partitions(
        &self,
        request: &AddPartitionsToTxnTransaction,
        is_v2: bool,
        is_authorized: &(dyn Fn(&str) -> bool + Sync),
    ) -> Results {
        let image = self.published.borrow().image.clone();
        let mut partitions = BTreeSet::new();
        let checked = partition_results(request, |topic, index| {
            let known = image.topics().by_name(topic);
            if !is_authorized(topic) {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
            } else if known
                .and_then(|it| it.partition(PartitionIndex(index)))
                .is_none()
            {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            } else {
                partitions.insert(TopicPartition::new(topic, index));
                ErrorCode::OPERATION_NOT_ATTEMPTED
            }
        });
        if errors(&checked).any(|(.., error)| error != ErrorCode::OPERATION_NOT_ATTEMPTED) {
            return checked;
        }
        let producer = Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        };
        let operation = match request.verify_only {
            true => Operation::VerifyPartitions {
                producer,
                partitions,
            },
            false => Operation::AddPartitions {
                producer,
                partitions,
                is_v2,
            },
        };
        let reply = self.execute(&request.transactional_id, operation).await;
        partition_results(request, |topic, index| match &reply {
            Ok(Reply::Unverified(missing))
                if missing.contains(&TopicPartition::new(topic, index)) =>
            {
                ErrorCode::TRANSACTION_ABORTABLE
            }
            Ok(_) => ErrorCode::NONE,
            Err(error) => *error,
        })
    }

    /// Runs transaction verification (KIP-890) for a Produce request. The coordinator must confirm
    /// each partition before the transaction's first write to it. If no partition needs
    /// confirmation, the future completes on its first poll.
    pub(crate) async fn verify_produce(
        &self,
        request: &ProduceRequest,
        version: i16,
    ) -> Verifications {
        let mut verifications = self.replicas.begin_verification(request, version);
        if let (Some(transactional_id), Some((id, epoch))) =
            (&request.transactional_id, verifications.producer())
        {
            let partitions = verifications.partitions();
            let partitions = partitions
                .map(|(topic, index)| TopicPartition::new(topic, index))
                .collect();
            let producer = Producer { id, epoch };
            // Boxed, to keep the future of an ordinary Produce request small.
            let results = Box::pin(self.verify(
                transactional_id,
                producer,
                partitions,
                verifications.is_v2(),
            ))
            .await;
            for (topic, index, error) in errors(&results) {
                verifications.complete(topic, index, error);
            }
        }
        verifications
    }

    /// Runs transaction verification for a TxnOffsetCommit request. The group's
    /// `__consumer_offsets` partition must be part of the transaction. Returns the verification
    /// guard to pass to the append, if one is needed.
    pub(crate) async fn verify_offset_commit(
        &self,
        id: &str,
        producer: Producer,
        group_id: &str,
        version: i16,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        let is_v2 = version >= OFFSET_COMMIT_V2;
        let translate = |error| offset_commit_error(error, version);
        let partition = partition_of(&self.published.borrow().image, OFFSETS_TOPIC, group_id);
        let partition = partition.ok_or(ErrorCode::NOT_COORDINATOR)?;
        let guard = self
            .replicas
            .partition(OFFSETS_TOPIC, partition.index, None)
            .and_then(|log| log.begin_verification(producer.id, producer.epoch, 0, is_v2))
            .map_err(translate)?;
        if guard.is_none() || !self.replicas.needs_coordinator(is_v2) {
            return Ok(guard);
        }
        let results = self.verify(id, producer, [partition].into(), is_v2).await;
        match errors(&results).next() {
            Some((.., ErrorCode::NONE)) => Ok(guard),
            Some((.., error)) => Err(translate(error)),
            None => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }

    async fn verify(
        &self,
        id: &str,
        producer: Producer,
        partitions: BTreeSet<TopicPartition>,
        is_v2: bool,
    ) -> Results {
        let topics = by_topic(&partitions).map(|(name, indexes)| AddPartitionsToTxnTopic {
            name: name.into(),
            partitions: indexes.into(),
            ..Default::default()
        });
        let request = AddPartitionsToTxnTransaction {
            transactional_id: id.into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            verify_only: !is_v2,
            topics: topics.collect(),
            ..Default::default()
        };
        let deadline = Instant::now() + self.settings.add_partitions_timeout;
        loop {
            let results = self.send_to_coordinator(&request).await;
            let results = results.unwrap_or_else(|error| partition_results(&request, |_, _| error));
            // The markers of the previous transaction usually take less than the client's backoff.
            let is_concurrent =
                errors(&results).any(|(.., error)| error == ErrorCode::CONCURRENT_TRANSACTIONS);
            if !(is_v2 && is_concurrent && Instant::now() < deadline) {
                return results;
            }
            sleep(self.settings.add_partitions_backoff).await;
        }
    }

    async fn send_to_coordinator(
        &self,
        transaction: &AddPartitionsToTxnTransaction,
    ) -> Result<Results, ErrorCode> {
        let id = &transaction.transactional_id;
        let image = self.published.borrow().image.clone();
        let partition = partition_of(&image, TRANSACTIONS_TOPIC, id);
        let coordinator = partition.as_ref().and_then(|it| it.leader(&image)?.known());
        drop(image);
        let coordinator = coordinator.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        if coordinator == self.settings.transaction_host.broker {
            return Ok(self.add_partitions(transaction, true, &|_| true).await);
        }
        let request = AddPartitionsToTxnRequest {
            transactions: vec![transaction.clone()],
            ..Default::default()
        };
        let response = self
            .peers
            .call(
                coordinator,
                partition.as_slice(),
                ADD_PARTITIONS_FROM_BROKER,
                &request,
            )
            .await;
        let mut response = response.map_err(|_| ErrorCode::NETWORK_EXCEPTION)?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response
                .results_by_transaction
                .pop()
                .unwrap_or_default()
                .topic_results),
            // This broker lacks the permission, so the error would mislead the producer.
            error @ ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                self.peers
                    .log_failure(coordinator, ApiKey::ADD_PARTITIONS_TO_TXN, &error);
                Err(ErrorCode::INVALID_TXN_STATE)
            }
            error => Err(error),
        }
    }
}

/// Converts a verification error to one that producers expect in a TxnOffsetCommit response.
fn offset_commit_error(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if version < OFFSET_COMMIT_WITH_ABORTABLE => {
            ErrorCode::INVALID_TXN_STATE
        }
        // Every client retries this error, without looking up the group coordinator again.
        ErrorCode::NETWORK_EXCEPTION | ErrorCode::CONCURRENT_TRANSACTIONS => {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        }
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => {
            ErrorCode::NOT_COORDINATOR
        }
        error => error,
    }
}

/// Builds the result for each partition of a request.
pub(crate) fn partition_results(
    request: &AddPartitionsToTxnTransaction,
    mut error: impl FnMut(&str, i32) -> ErrorCode,
) -> Results {
    let topics = request.topics.iter().map(|topic| {
        let result = |index: &i32| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: error(&topic.name, *index).0,
            ..Default::default()
        };
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: topic.partitions.iter().map(result).collect(),
            ..Default::default()
        }
    });
    topics.collect()
}

fn errors(results: &Results) -> impl Iterator<Item = (&str, i32, ErrorCode)> {
    results.iter().flat_map(|topic| {
        let partitions = topic.results_by_partition.iter();
        partitions.map(|it| {
            (
                &*topic.name,
                it.partition_index,
                ErrorCode(it.partition_error_code),
            )
        })
    })
}
