//! A transactional producer that commits group offsets.

use std::time::UNIX_EPOCH;

use fastrand::Rng;
use klamm_client::{ErrorCode, ServerAddress};
use klamm_protocol::Request;
use klamm_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use klamm_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use klamm_protocol::messages::end_txn::EndTxnRequest;
use klamm_protocol::messages::init_producer_id::InitProducerIdRequest;
use klamm_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use klamm_protocol::records::{BatchBuilder, BatchOptions, NewRecord};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::group::{Member, fetch_offsets};
use super::router::Target::{self, GroupCoordinator, Leader, TransactionCoordinator};
use super::router::{BACKOFF, Router};
use super::{Entry, LEDGER, Outcome, TOPICS, Transaction, plain_commit_topic};
use crate::timeouts::TIMEOUT;

/// Runs transactions until one commits after `stopped` is set. Application 0 uses transaction
/// version 1, and application 1 version 2.
pub(super) async fn run(
    servers: Vec<ServerAddress>,
    index: u8,
    seed: u64,
    stopped: watch::Receiver<bool>,
) -> Vec<Transaction> {
    let mut application = Application {
        router: Router::new(&servers, &format!("application-{index}")),
        rng: Rng::with_seed(seed ^ u64::from(index)),
        index,
        is_v2: index == 1,
        producer_id: -1,
        producer_epoch: -1,
        sequence: 0,
    };
    let mut transactions = Vec::new();
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = application.run_session(&mut transactions, &stopped).await {
        assert!(
            Instant::now() < deadline,
            "application {index} cannot commit: {error}"
        );
        sleep(BACKOFF).await;
    }
    transactions
}

struct Application {
    router: Router,
    rng: Rng,
    index: u8,
    is_v2: bool,
    producer_id: i64,
    producer_epoch: i16,
    /// The next sequence number, which is the same in all topics.
    sequence: i32,
}

impl Application {
    /// Starts as a restarted application would, and runs until the first error.
    async fn run_session(
        &mut self,
        transactions: &mut Vec<Transaction>,
        stopped: &watch::Receiver<bool>,
    ) -> Result<(), ErrorCode> {
        self.init().await?;
        let member = Member::join(&mut self.router).await?;
        loop {
            let (position, is_last) = (transactions.len(), *stopped.borrow());
            transactions.push(Transaction::default());
            let (transaction, number) = (&mut transactions[position], position as i64);
            member
                .commit(
                    &mut self.router,
                    TOPICS[plain_commit_topic(position)],
                    number,
                )
                .await?;
            transaction.has_plain_commit = true;
            transaction.fetched = Some(fetch_offsets(&mut self.router).await?);

            if !self.is_v2 {
                self.add_partitions().await?;
            }
            for topic in TOPICS {
                self.produce(topic, Entry::new(topic, self.index, number))
                    .await?;
            }
            self.sequence += 1;
            self.send_offset(&member, number).await?;
            match self.rng.u8(..10) {
                // Leave it to the coordinator to abort the transaction.
                0 => self.init().await?,
                1 | 2 => self.end(false).await?,
                _ => {
                    transaction.outcome = Outcome::Unknown;
                    self.end(true).await?;
                    transaction.outcome = Outcome::Committed;
                    if is_last {
                        return Ok(());
                    }
                }
            }
        }
    }

    async fn init(&mut self) -> Result<(), ErrorCode> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.router.id.clone()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let response = self
            .router
            .retry(TransactionCoordinator, 5, &request, |it| it.error_code)
            .await?;
        self.begin_epoch(response.producer_id, response.producer_epoch);
        Ok(())
    }

    fn begin_epoch(&mut self, id: i64, epoch: i16) {
        (self.producer_id, self.producer_epoch, self.sequence) = (id, epoch, 0);
    }

    async fn add_partitions(&mut self) -> Result<(), ErrorCode> {
        let topics = TOPICS.map(|name| AddPartitionsToTxnTopic {
            name: name.into(),
            partitions: [0][..].into(),
            ..Default::default()
        });
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.router.id.clone(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.producer_epoch,
            v3_and_below_topics: topics.into(),
            ..Default::default()
        };
        self.router
            .retry(TransactionCoordinator, 3, &request, |it| {
                it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            })
            .await?;
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.router.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            group_id: self.router.id.clone(),
            ..Default::default()
        };
        self.router
            .retry(TransactionCoordinator, 3, &request, |it| it.error_code)
            .await
            .map(drop)
    }

    async fn produce(&mut self, topic: &'static str, entry: Entry) -> Result<(), ErrorCode> {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.sequence,
            transactional: true,
            ..Default::default()
        });
        let value = entry.number.map(i64::to_be_bytes);
        let record = NewRecord {
            timestamp: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64,
            key: Some(&[entry.application, entry.key]),
            value: value.as_ref().map(|value| &value[..]),
            headers: &[],
        };
        let batch = batch.append(&record).and_then(|()| batch.finish());
        let partition = PartitionProduceData {
            records: Some(batch.expect("one record fits in a batch").into_bytes()),
            ..Default::default()
        };
        let request = ProduceRequest {
            transactional_id: Some(self.router.id.clone()),
            acks: -1,
            timeout_ms: 800,
            topic_data: vec![TopicProduceData {
                name: topic.into(),
                partition_data: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let version = if self.is_v2 { 12 } else { 11 };
        self.router
            .retry(Leader(topic), version, &request, |it| {
                it.responses[0].partition_responses[0].error_code
            })
            .await
            .map(drop)
    }

    async fn send_offset(
        &mut self,
        member: &Member,
        committed_offset: i64,
    ) -> Result<(), ErrorCode> {
        let partition = TxnOffsetCommitRequestPartition {
            committed_offset,
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.router.id.clone(),
            group_id: self.router.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            generation_id_or_member_epoch: member.generation,
            member_id: member.id.clone(),
            topics: vec![TxnOffsetCommitRequestTopic {
                name: LEDGER.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.send(GroupCoordinator, &request, |it| {
            it.topics[0].partitions[0].error_code
        })
        .await
        .map(drop)
    }

    async fn end(&mut self, committed: bool) -> Result<(), ErrorCode> {
        let request = EndTxnRequest {
            transactional_id: self.router.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            committed,
            ..Default::default()
        };
        let response = self
            .send(TransactionCoordinator, &request, |it| it.error_code)
            .await?;
        if self.is_v2 {
            self.begin_epoch(response.producer_id, response.producer_epoch);
        }
        Ok(())
    }

    /// Sends EndTxn or TxnOffsetCommit. Transaction version 1 cannot retry them safely, because a
    /// delayed copy would apply to the next transaction.
    async fn send<R: Request>(
        &mut self,
        target: Target,
        request: &R,
        error_of: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode> {
        if self.is_v2 {
            self.router.retry(target, 5, request, error_of).await
        } else {
            self.router.call(target, 4, request, error_of).await
        }
    }
}
