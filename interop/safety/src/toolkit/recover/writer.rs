//! Writes the records of one history to its partition and its twin.

use std::collections::BTreeSet;

use klamm_client::{Bytes, TopicPartition};
use klamm_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use klamm_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use klamm_protocol::records::BatchOptions;
use klamm_testkit::Error;

use super::plan::{History, LogKind};
use crate::testbed::Attempt;
use crate::toolkit::cluster::{Cluster, POLL};
use crate::toolkit::metadata::Metadata;
use crate::toolkit::requests::{Acks, batch, call};

pub(super) struct Writer<'a> {
    pub(super) history: &'a History,
    /// The keys and values that were acknowledged with `acks=all`, and not deleted.
    pub(super) acknowledged: Vec<(u32, u32)>,
    /// The value of the next record.
    next: u32,
}

impl<'a> Writer<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        Self {
            history,
            acknowledged: Vec::new(),
            next: 1,
        }
    }

    /// Writes with `acks=all`. A transaction is then committed, aborted or left open.
    pub(super) async fn write_replicated(&mut self, cluster: &Cluster, count: u32) {
        let producer_id = self.next.into();
        let (records, batch) = self.next_batch(count);
        let mut pending = BTreeSet::from(self.history.partitions());
        POLL.eventually("an acknowledgement", async || -> Attempt {
            let metadata = cluster.metadata().await?;
            cluster
                .write(&metadata, &mut pending, &batch, Acks::All)
                .await;
            Ok(pending.is_empty().then_some(()).ok_or("the write failed")?)
        })
        .await;
        self.acknowledged.extend(records);
        if self.history.kind == LogKind::Transactional && !count.is_multiple_of(3) {
            for partition in self.history.partitions() {
                let end = async || {
                    end_transaction(cluster, &partition, producer_id, count % 3 == 1).await
                };
                POLL.eventually("a transaction marker", end).await;
            }
        }
    }

    /// Writes with `acks=1` while the followers are frozen.
    pub(super) async fn write_unreplicated(
        &mut self,
        cluster: &Cluster,
        metadata: &Metadata,
        count: u32,
    ) {
        // The first batch completes the followers' waiting fetches, and so still reaches them.
        for count in [1, count] {
            let (_, batch) = self.next_batch(count);
            let partitions = &mut self.history.partitions().into();
            cluster
                .write(metadata, partitions, &batch, Acks::Leader)
                .await;
        }
    }

    pub(super) async fn delete_all(&mut self, cluster: &Cluster) {
        for partition in self.history.partitions() {
            let delete = async || delete_records(cluster, &partition).await;
            POLL.eventually("deleting records", delete).await;
        }
        self.acknowledged.clear();
    }

    fn next_batch(&mut self, count: u32) -> (Vec<(u32, u32)>, Bytes) {
        let (kind, first) = (self.history.kind, self.next);
        self.next += count;
        // Half of a compacted log's records share key 0.
        let is_shared = |value| kind == LogKind::Compacted && value % 2 == 0;
        let records = (first..self.next).map(|it| (if is_shared(it) { 0 } else { it }, it));
        let options = match kind {
            LogKind::Transactional => BatchOptions {
                producer_id: first.into(),
                producer_epoch: 0,
                base_sequence: 0,
                transactional: true,
                ..Default::default()
            },
            _ => BatchOptions::default(),
        };
        (records.clone().collect(), batch(options, records))
    }
}

/// Writes a marker as a coordinator would. A real coordinator would not survive the outages.
async fn end_transaction(
    cluster: &Cluster,
    partition: &TopicPartition,
    producer_id: i64,
    is_committed: bool,
) -> Attempt {
    let request = WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id,
            transaction_result: is_committed,
            topics: vec![WritableTxnMarkerTopic {
                name: partition.topic.clone(),
                partition_indexes: [partition.partition.0][..].into(),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = call(&leader(cluster, partition).await?, 1, &request).await?;
    let code = response.markers[0].topics[0].partitions[0].error_code;
    Ok(Error::check::<WriteTxnMarkersRequest>(code)?)
}

async fn delete_records(cluster: &Cluster, partition: &TopicPartition) -> Attempt {
    const HIGH_WATERMARK: i64 = -1;
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: partition.topic.clone(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: partition.partition.0,
                offset: HIGH_WATERMARK,
                ..Default::default()
            }],
            ..Default::default()
        }],
        timeout_ms: 2_000,
        ..Default::default()
    };
    let response = call(&leader(cluster, partition).await?, 2, &request).await?;
    let code = response.topics[0].partitions[0].error_code;
    Ok(Error::check::<DeleteRecordsRequest>(code)?)
}

async fn leader(cluster: &Cluster, partition: &TopicPartition) -> Attempt<String> {
    let leader = cluster.metadata().await?.leader(partition);
    Ok(cluster.nodes.broker(leader.ok_or("there is no leader")?))
}
