//! Tracks which partitions of a transactional Produce request the coordinator has confirmed.

use std::collections::BTreeMap;

use klamm_metadata::is_internal_topic;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::produce::ProduceRequest;
use klamm_protocol::records::BatchHeader;
use klamm_replica::VerificationGuard;

use super::Replicas;
use super::produce::find_topic;

/// The first Produce version with TRANSACTION_ABORTABLE.
const WITH_ABORTABLE: i16 = 11;
/// The first Produce version that adds its partitions to the transaction (transaction version 2).
const WITH_IMPLICIT_ADD: i16 = 12;

/// The transaction verification status (KIP-890) of each partition in a Produce request. A
/// partition has no entry if the transaction is already open there.
#[derive(Debug, Default)]
pub(crate) struct Verifications {
    producer: Option<(i64, i16)>,
    /// The version of the Produce request.
    version: i16,
    topics: BTreeMap<String, BTreeMap<i32, Status>>,
}

#[derive(Clone, Copy, Debug)]
enum Status {
    Pending(VerificationGuard),
    Verified(VerificationGuard),
    Failed(ErrorCode),
}

impl Replicas {
    /// Whether the leader must send AddPartitionsToTxn before a transaction's first write to a
    /// partition. `bumps_epoch` means transaction version 2. That version always needs the request,
    /// because the producer does not add partitions itself.
    pub(crate) fn needs_coordinator(&self, bumps_epoch: bool) -> bool {
        bumps_epoch || self.0.log_settings.verifies_transactions
    }

    /// Starts transaction verification (KIP-890) for a Produce request. Finds the partitions that
    /// the transaction is writing to for the first time.
    pub(crate) fn begin_verification(
        &self,
        request: &ProduceRequest,
        version: i16,
    ) -> Verifications {
        let mut verifications = Verifications {
            version,
            ..Verifications::default()
        };
        if request.transactional_id.is_none() {
            return verifications;
        }
        let bumps_epoch = verifications.is_v2();
        let needs_coordinator = self.needs_coordinator(bumps_epoch);
        let image = self.0.image();
        for data in &request.topic_data {
            let Some(topic) =
                find_topic(&image, data, version).filter(|topic| !is_internal_topic(topic.name()))
            else {
                continue;
            };
            for partition in &data.partition_data {
                let header = partition
                    .records
                    .as_ref()
                    .and_then(|records| records.first_chunk())
                    .map(BatchHeader::from_bytes);
                let Some(header) = header.filter(|header| header.attributes.is_transactional())
                else {
                    continue;
                };
                let producer @ (id, epoch) = (header.producer_id, header.producer_epoch);
                let guard = if *verifications.producer.get_or_insert(producer) == producer {
                    self.partition(topic.name(), partition.index, None)
                        .and_then(|log| {
                            log.begin_verification(id, epoch, header.base_sequence, bumps_epoch)
                        })
                } else {
                    Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
                };
                let status = match guard {
                    Ok(None) => continue,
                    Ok(Some(guard)) if needs_coordinator => Status::Pending(guard),
                    Ok(Some(guard)) => Status::Verified(guard),
                    Err(error) => Status::Failed(error),
                };
                let partitions = verifications
                    .topics
                    .entry(topic.name().to_owned())
                    .or_default();
                // If the request repeats a partition, a failure applies to all of its batches.
                if !matches!(partitions.get(&partition.index), Some(Status::Failed(_))) {
                    partitions.insert(partition.index, status);
                }
            }
        }
        verifications
    }
}

impl Verifications {
    /// Whether the Produce request uses transaction version 2.
    pub(crate) fn is_v2(&self) -> bool {
        self.version >= WITH_IMPLICIT_ADD
    }

    /// The producer id and epoch to verify, or `None` if no partition awaits the coordinator.
    pub(crate) fn producer(&self) -> Option<(i64, i16)> {
        self.partitions().next().and(self.producer)
    }

    /// The partitions that await the coordinator's confirmation.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&str, i32)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .filter(|(_, status)| matches!(status, Status::Pending(_)))
                .map(move |(index, _)| (topic.as_str(), *index))
        })
    }

    /// Records a partition's result from the AddPartitionsToTxn response.
    pub(crate) fn complete(&mut self, topic: &str, index: i32, error: ErrorCode) {
        if let Some(status) = self
            .topics
            .get_mut(topic)
            .and_then(|topic| topic.get_mut(&index))
            && let Status::Pending(guard) = *status
        {
            *status = match error {
                ErrorCode::NONE => Status::Verified(guard),
                error => Status::Failed(produce_error(error, self.version)),
            };
        }
    }

    /// Returns the result of transaction verification for one partition. `Ok(Some(_))` holds the
    /// verification guard to pass to the append. `Ok(None)` means that no verification was needed.
    /// `Err` holds the error code for the response.
    pub(super) fn result(
        &self,
        topic: &str,
        index: i32,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        match self.topics.get(topic).and_then(|topic| topic.get(&index)) {
            None => Ok(None),
            Some(Status::Verified(guard)) => Ok(Some(*guard)),
            Some(Status::Pending(_)) => Err(ErrorCode::NOT_ENOUGH_REPLICAS),
            Some(Status::Failed(error)) => Err(*error),
        }
    }
}

/// Converts a transaction coordinator's error to one that producers expect in a Produce response.
/// Transient errors generally become NOT_ENOUGH_REPLICAS, because every client retries that error.
fn produce_error(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::CONCURRENT_TRANSACTIONS if version >= WITH_IMPLICIT_ADD => error,
        ErrorCode::TRANSACTION_ABORTABLE if version < WITH_ABORTABLE => {
            ErrorCode::INVALID_TXN_STATE
        }
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::NETWORK_EXCEPTION
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => ErrorCode::NOT_ENOUGH_REPLICAS,
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => ErrorCode::INVALID_TXN_STATE,
        _ => error,
    }
}
