//! Follows a controller's metadata log with Fetch requests.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_explain::{Contents, Options, decode};
use klamm_metadata::{Image, Loader, Record};
use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use klamm_protocol::records::{Batch, Batches, DecompressLimit};
use klamm_protocol::{ErrorCode, Request, Uuid};
use klamm_raft::METADATA_TOPIC_ID;
use serde_json::{Value, json};

use crate::connection::{Connection, fields};

/// Enough for any single response. Fetching repeats until a response is empty.
const MAX_BYTES: i32 = 8 << 20;

/// The fetch position in a metadata log, and the image at that position.
#[derive(Default)]
pub(crate) struct Log {
    leader_epoch: i32,
    last_epoch: i32,
    /// The offset after the last record.
    pub(crate) end: i64,
    /// The directories that held replicas of deleted topics whose ISR was empty. Apache Kafka's
    /// controller keeps those replicas in its index.
    pub(crate) left_dirs: BTreeSet<Uuid>,
    loader: Loader,
}

impl Log {
    pub(crate) fn image(&self) -> &Image {
        self.loader.image()
    }

    /// Returns the records since the last call. They include those of every completed request,
    /// because a controller responds only after the commit.
    pub(crate) fn fetch_new_records(
        &mut self,
        connection: &mut Connection,
    ) -> Result<Vec<Entry>, ErrorCode> {
        let mut fetch_new_records = Vec::new();
        while self.fetch(connection, &mut fetch_new_records)? {}
        Ok(fetch_new_records)
    }

    /// Fetches the next records, and returns whether there may be more.
    fn fetch(
        &mut self,
        connection: &mut Connection,
        fetch_new_records: &mut Vec<Entry>,
    ) -> Result<bool, ErrorCode> {
        let request = FetchRequest {
            replica_state: ReplicaState {
                replica_id: -1,
                ..Default::default()
            },
            max_bytes: MAX_BYTES,
            topics: vec![FetchTopic {
                topic_id: METADATA_TOPIC_ID,
                partitions: vec![FetchPartition {
                    current_leader_epoch: self.leader_epoch,
                    fetch_offset: self.end,
                    last_fetched_epoch: self.last_epoch,
                    partition_max_bytes: MAX_BYTES,
                    replica_directory_id: Uuid::ZERO,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = connection.request(FetchRequest::STABLE.max, &request);
        let mut response = response.ok().flatten().expect("no response to Fetch");
        let mut topic = response
            .responses
            .pop()
            .expect("the response has the metadata topic");
        let partition = topic.partitions.pop().expect("the topic has one partition");
        let leader = partition.current_leader.leader_epoch;
        if leader > self.leader_epoch {
            self.leader_epoch = leader;
        }
        let code = ErrorCode(partition.error_code);
        let is_old = code == ErrorCode::FENCED_LEADER_EPOCH;
        if !is_old && code != ErrorCode::NONE {
            return Err(code);
        }
        assert_eq!(
            partition.snapshot_id.end_offset, -1,
            "no snapshot is needed"
        );
        for batch in Batches::new(partition.records.unwrap_or_default()) {
            let Batch::V2(batch) = batch.expect("invalid batch") else {
                panic!("batch has a legacy message format");
            };
            self.end = batch.header().last_offset().0 + 1;
            self.last_epoch = batch.header().partition_leader_epoch.0;
            if batch.header().attributes.is_control() {
                continue;
            }
            let records = batch.records(DecompressLimit::DEFAULT).expect("records");
            for record in &records {
                let value = record.ok().and_then(|record| record.value_bytes());
                let value = value.expect("record has no value");
                let record = Record::decode(&value).expect("invalid metadata record");
                let entry = Entry { record, value };
                self.left_dirs.extend(self.dirs_left_by(&entry.record));
                let fits = self.loader.apply(entry.record.clone());
                fits.unwrap_or_else(|e| panic!("{e}: {}", entry.shown()));
                fetch_new_records.push(entry);
            }
        }
        Ok(is_old || self.end < partition.high_watermark)
    }

    fn dirs_left_by(&self, record: &Record) -> Vec<Uuid> {
        let Record::RemoveTopic(removed) = record else {
            return Vec::new();
        };
        let topic = self.image().topics().by_id(removed.topic_id);
        let partitions = topic.into_iter().flat_map(|topic| topic.partitions());
        let partitions = partitions.filter(|(_, partition)| partition.isr().is_empty());
        partitions
            .flat_map(|(_, partition)| partition.directories())
            .collect()
    }
}

/// A metadata record as stored in the log.
pub(crate) struct Entry {
    pub(crate) record: Record,
    pub(crate) value: Bytes,
}

impl Entry {
    /// Returns the record's fields as JSON, keyed by its name and version.
    pub(crate) fn shown(&self) -> Value {
        // Frame version, type and version are one byte each.
        const FRAME: usize = 3;
        let (key, name) = self.record.kind();
        let kind = Contents::Metadata
            .record_type(key.into())
            .expect("unknown record type");
        let version = self.value[FRAME - 1];
        let options = Options {
            show_secrets: true,
            ..Default::default()
        };
        let body = self.value.slice(FRAME..);
        let tree = decode::message(body, kind.value, version.into(), &options);
        json!({ format!("{name} v{version}"): fields(&tree, "values") })
    }
}
