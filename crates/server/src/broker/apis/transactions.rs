//! The APIs that start, extend and end transactions.

use klamm_coordinator::Producer;
use klamm_metadata::Operation::{Alter, ClusterAction, Read, Write};
use klamm_metadata::{ResourceType, is_internal_topic};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use klamm_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use klamm_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use klamm_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use klamm_protocol::messages::write_txn_markers::WriteTxnMarkersRequest;
use klamm_protocol::records::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};
use klamm_transaction::{Operation, Reply};
use tokio::task::JoinSet;

use super::call::{Call, Handler, Outcome};
use super::find_coordinator::{create_if_missing, wait_if_missing};
use super::record_access::authorize_producer;
use crate::broker::coordinator::partition_of;
use crate::broker::transactions::{ADD_PARTITIONS_FROM_BROKER, partition_results};
use crate::rpc::ErrorResponse;
use crate::settings::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// The first InitProducerId version with PRODUCER_FENCED.
const INIT_WITH_FENCED: i16 = 4;
/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn that supports the
/// PRODUCER_FENCED error.
const WITH_FENCED: i16 = 2;
/// The first EndTxn version that implies transaction version 2.
const END_TXN_V2: i16 = 5;
/// How many transactions from one AddPartitionsToTxn request the broker handles concurrently.
const MAX_CONCURRENT_ADDS: usize = 256;

impl Handler for InitProducerIdRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let result = init_producer_id(self, &call).await;
        let (error, producer) = to_wire(result, call.version >= INIT_WITH_FENCED);
        Ok(InitProducerIdResponse {
            error_code: error.0,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            ..Default::default()
        })
    }
}

async fn init_producer_id(request: InitProducerIdRequest, call: &Call) -> Result<Reply, ErrorCode> {
    authorize_producer(&call.access(), request.transactional_id.as_deref())?;
    let current = match (request.producer_id, request.producer_epoch) {
        (NO_PRODUCER_ID, NO_PRODUCER_EPOCH) => None,
        (NO_PRODUCER_ID, _) | (_, NO_PRODUCER_EPOCH) => return Err(ErrorCode::INVALID_REQUEST),
        (id, epoch) => Some(Producer { id, epoch }),
    };
    let Some(transactional_id) = request.transactional_id else {
        let id = call.broker.replicas.next_producer_id().await?;
        return Ok(Reply::Producer(Producer { id, epoch: 0 }));
    };
    wait_if_missing(call, TRANSACTIONS_TOPIC).await;
    let operation = Operation::InitProducerId {
        timeout_ms: request.transaction_timeout_ms,
        current,
    };
    call.broker
        .transactions
        .execute(&transactional_id, operation)
        .await
}

impl Handler for AddPartitionsToTxnRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let mut response = AddPartitionsToTxnResponse::default();
        if call.version < ADD_PARTITIONS_FROM_BROKER {
            response.results_by_topic_v3_and_below = add_for_client(self, &call).await;
        } else if call.access().allows_on_cluster(ClusterAction) {
            response.results_by_transaction = add_for_broker(self.transactions, &call).await;
        } else {
            response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
        }
        Ok(response)
    }
}

async fn add_for_client(
    request: AddPartitionsToTxnRequest,
    call: &Call,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let request = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        topics: request.v3_and_below_topics,
        ..Default::default()
    };
    let access = call.access();
    if let Err(error) = authorize_producer(&access, Some(&request.transactional_id)) {
        return partition_results(&request, |_, _| error);
    }
    let may_write =
        |topic: &str| !is_internal_topic(topic) && access.allows(Write, ResourceType::Topic, topic);
    let mut topics = call
        .broker
        .transactions
        .add_partitions(&request, false, &may_write)
        .await;
    for result in topics
        .iter_mut()
        .flat_map(|it| &mut it.results_by_partition)
    {
        let error = ErrorCode(result.partition_error_code);
        result.partition_error_code = downgrade(error, call.version >= WITH_FENCED).0;
    }
    topics
}

async fn add_for_broker(
    requests: Vec<AddPartitionsToTxnTransaction>,
    call: &Call,
) -> Vec<AddPartitionsToTxnResult> {
    let mut results = Vec::new();
    let mut requests = requests.into_iter();
    while requests.len() > 0 {
        let mut tasks = JoinSet::new();
        for request in requests.by_ref().take(MAX_CONCURRENT_ADDS) {
            let broker = call.broker.clone();
            tasks.spawn(async move {
                // The partition leader has already authorized the producer.
                let added = broker
                    .transactions
                    .add_partitions(&request, true, &|_| true);
                AddPartitionsToTxnResult {
                    topic_results: added.await,
                    transactional_id: request.transactional_id,
                    ..Default::default()
                }
            });
        }
        while let Some(result) = tasks.join_next().await {
            results.extend(result);
        }
    }
    results
}

impl Handler for AddOffsetsToTxnRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (error, _) = to_wire(add_offsets(self, &call).await, call.version >= WITH_FENCED);
        Ok(AddOffsetsToTxnResponse {
            error_code: error.0,
            ..Default::default()
        })
    }
}

async fn add_offsets(request: AddOffsetsToTxnRequest, call: &Call) -> Result<Reply, ErrorCode> {
    let access = call.access();
    authorize_producer(&access, Some(&request.transactional_id))?;
    if !access.allows(Read, ResourceType::Group, &request.group_id) {
        return Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
    }
    // A producer looks up the group coordinator only after this request.
    create_if_missing(call, OFFSETS_TOPIC).await;
    let partition = partition_of(
        &call.broker.published().image,
        OFFSETS_TOPIC,
        &request.group_id,
    );
    let operation = Operation::AddPartitions {
        producer: Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        },
        partitions: [partition.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?].into(),
        is_v2: false,
    };
    call.broker
        .transactions
        .execute(&request.transactional_id, operation)
        .await
}

impl Handler for EndTxnRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        let (error, producer) = to_wire(end(self, &call).await, call.version >= WITH_FENCED);
        Ok(EndTxnResponse {
            error_code: error.0,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            ..Default::default()
        })
    }
}

async fn end(request: EndTxnRequest, call: &Call) -> Result<Reply, ErrorCode> {
    authorize_producer(&call.access(), Some(&request.transactional_id))?;
    let operation = Operation::End {
        producer: Producer {
            id: request.producer_id,
            epoch: request.producer_epoch,
        },
        is_commit: request.committed,
        is_v2: call.version >= END_TXN_V2,
    };
    call.broker
        .transactions
        .execute(&request.transactional_id, operation)
        .await
}

impl Handler for WriteTxnMarkersRequest {
    async fn handle(self, call: Call) -> Outcome<Self> {
        // An administrator with ALTER may abort a hanging transaction (KIP-1037).
        let access = call.access();
        if !access.allows_on_cluster_quietly(Alter) && !access.allows_on_cluster(ClusterAction) {
            let error = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
            return Ok(self.error_response(call.version, error, None));
        }
        Ok(call.broker.transactions.markers.write(&self).await)
    }
}

/// Converts the coordinator's result to a response's error code and producer fields.
fn to_wire(result: Result<Reply, ErrorCode>, supports_fenced: bool) -> (ErrorCode, Producer) {
    let none = Producer {
        id: NO_PRODUCER_ID,
        epoch: NO_PRODUCER_EPOCH,
    };
    match result {
        Ok(Reply::Producer(producer)) => (ErrorCode::NONE, producer),
        Ok(_) => (ErrorCode::NONE, none),
        Err(error) => (downgrade(error, supports_fenced), none),
    }
}

/// Converts PRODUCER_FENCED to INVALID_PRODUCER_EPOCH if the client is too old to know the former.
fn downgrade(error: ErrorCode, supports_fenced: bool) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if !supports_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    }
}
