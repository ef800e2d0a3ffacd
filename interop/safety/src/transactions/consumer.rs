//! A `read_committed` consumer of one partition.

use std::collections::BTreeSet;

use klamm_client::ErrorCode;
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::records::{Batch, Batches, ControlKey, ControlType, DecompressLimit, Record};

use super::router::{Router, Target};
use super::{Entry, WINDOW};

pub(super) struct Consumer {
    topic: &'static str,
    target: Target,
    position: i64,
    pub(super) entries: Vec<Entry>,
}

impl Consumer {
    pub(super) fn new(topic: &'static str, target: Target) -> Self {
        Self {
            topic,
            target,
            position: 0,
            entries: Vec::new(),
        }
    }

    /// Reads up to `end`, or fails at the first fetch that makes no progress.
    pub(super) async fn read_to(&mut self, router: &mut Router, end: i64) -> Result<(), String> {
        while self.position < end {
            let before = self.position;
            let result = self.poll(router).await;
            if self.position == before {
                return Err(format!(
                    "{} on {:?} is stuck at offset {before} of {end}: {result:?}",
                    self.topic, self.target
                ));
            }
        }
        Ok(())
    }

    pub(super) async fn poll(&mut self, router: &mut Router) -> Result<(), ErrorCode> {
        let partition = FetchPartition {
            fetch_offset: self.position,
            partition_max_bytes: 1000,
            ..Default::default()
        };
        let request = FetchRequest {
            isolation_level: 1,
            topics: vec![FetchTopic {
                topic: self.topic.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = router
            .call(self.target, 12, &request, |it| {
                it.responses[0].partitions[0].error_code
            })
            .await;
        if self.topic == WINDOW && matches!(response, Err(ErrorCode::OFFSET_OUT_OF_RANGE)) {
            // Followers do not serve ListOffsets, so search for the replica's log start offset.
            self.entries.clear();
            self.position += 1;
        }
        let data = response?.responses.remove(0).partitions.remove(0);
        let mut upcoming = data.aborted_transactions.unwrap_or_default();
        let mut aborting = BTreeSet::new();
        for batch in Batches::new(data.records.unwrap_or_default()) {
            let Ok(Batch::V2(batch)) = batch else {
                panic!("invalid batch in {}: {batch:?}", self.topic);
            };
            batch.verify_crc().expect("a batch has a valid CRC");
            let header = batch.header();
            self.position = header.last_offset().0 + 1;
            let started = upcoming.extract_if(.., |it| it.first_offset < self.position);
            aborting.extend(started.map(|it| it.producer_id));
            for record in &batch
                .records(DecompressLimit::DEFAULT)
                .expect("a batch has valid records")
            {
                let record = record.expect("a batch has valid records");
                if header.attributes.is_control() {
                    if ControlKey::parse(record.key())
                        .is_ok_and(|key| key.kind == ControlType::Abort)
                    {
                        aborting.remove(&header.producer_id);
                    }
                } else if !aborting.contains(&header.producer_id) {
                    self.entries
                        .push(decode(&record).expect("an application wrote the record"));
                }
            }
        }
        Ok(())
    }
}

fn decode(record: &Record<'_>) -> Option<Entry> {
    let [application, key] = record.key()?.try_into().ok()?;
    let value = record.value().map(TryInto::try_into).transpose().ok()?;
    Some(Entry {
        application,
        key,
        number: value.map(i64::from_be_bytes),
    })
}

pub(super) async fn high_watermark(
    router: &mut Router,
    topic: &'static str,
) -> Result<i64, ErrorCode> {
    let latest = ListOffsetsPartition {
        timestamp: -1,
        ..Default::default()
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: topic.into(),
            partitions: vec![latest],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = router.call(Target::Leader(topic), 7, &request, |it| {
        it.topics[0].partitions[0].error_code
    });
    Ok(response.await?.topics[0].partitions[0].offset)
}
