//! The batches of a snapshot of the metadata log (KIP-630).

use bytes::Bytes;
use klamm_protocol::data::clients::{SnapshotFooterRecord, SnapshotHeaderRecord};
use klamm_protocol::records::{BatchBuilder, BatchOptions, BuildError, ControlType, NewRecord};
use klamm_protocol::{LeaderEpoch, Message, Offset, encode};
use klamm_raft::ControlRecord;

/// Builds the batches of a snapshot. Their offsets start at 0, independently of the log.
#[derive(Debug)]
pub(crate) struct SnapshotBatches {
    next: Offset,
    epoch: LeaderEpoch,
    timestamp_ms: i64,
}

impl SnapshotBatches {
    /// Starts a snapshot and builds its first batch, which holds the header and Raft's control
    /// records. `last_timestamp_ms` is the timestamp of the last log batch in the snapshot.
    pub(crate) fn begin(
        epoch: LeaderEpoch,
        control: &[ControlRecord],
        last_timestamp_ms: i64,
        timestamp_ms: i64,
    ) -> (Self, Bytes) {
        let mut batches = Self {
            next: Offset(0),
            epoch,
            timestamp_ms,
        };
        let header = SnapshotHeaderRecord {
            version: 0,
            last_contained_log_timestamp: last_timestamp_ms,
            ..SnapshotHeaderRecord::default()
        };
        let mut builder = batches.builder(true);
        batches.append(&mut builder, ControlType::SnapshotHeader, &header);
        for record in control {
            record
                .append_to(&mut builder, timestamp_ms)
                .expect("Raft's control records fit in one control batch");
        }
        let batch = batches
            .finish(builder)
            .expect("the batch is not empty: it has the snapshot header");
        (batches, batch)
    }

    /// Builds the next batch from encoded metadata records.
    pub(crate) fn records(&mut self, values: &[Bytes]) -> Result<Bytes, BuildError> {
        let mut builder = self.builder(false);
        for value in values {
            builder.append(&NewRecord {
                timestamp: self.timestamp_ms,
                value: Some(value),
                ..NewRecord::default()
            })?;
        }
        self.finish(builder)
    }

    /// Builds the last batch, which holds the snapshot footer.
    pub(crate) fn end(mut self) -> Bytes {
        let mut builder = self.builder(true);
        let footer = SnapshotFooterRecord::default();
        self.append(&mut builder, ControlType::SnapshotFooter, &footer);
        self.finish(builder)
            .expect("the batch is not empty: it has the snapshot footer")
    }

    fn builder(&self, control: bool) -> BatchBuilder {
        BatchBuilder::new(BatchOptions {
            base_offset: self.next,
            partition_leader_epoch: self.epoch,
            control,
            ..BatchOptions::default()
        })
    }

    fn append<M: Message>(&self, builder: &mut BatchBuilder, kind: ControlType, message: &M) {
        let value = encode(message, 0).expect("KRaft's own records can be encoded");
        builder
            .append_control(kind, self.timestamp_ms, &value)
            .expect("a control batch accepts control records");
    }

    fn finish(&mut self, builder: BatchBuilder) -> Result<Bytes, BuildError> {
        self.next = builder.next_offset();
        Ok(builder.finish()?.into_bytes())
    }
}
