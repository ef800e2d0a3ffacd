//! Reads a topic's committed records from its leaders' logs, so that no client fault interferes.
//!
//! Stopping at the last stable offset could miss acknowledged records: a new leader's high
//! watermark lags, and a transaction's markers are written after its commit has returned. A read
//! therefore notes each log's end, and is complete once the last stable offset has reached it.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use klamm_metadata::Partition;
use klamm_protocol::records::{
    Batch, Batches, ControlKey, ControlType, DecompressLimit, Header, Record, RecordsError,
};
use klamm_protocol::{ErrorCode, LeaderEpoch, Offset, PartitionIndex};
use thiserror::Error;

use super::EmbeddedCluster;
use crate::broker::replicas::LeaderLog;

const MAX_RECORDS: usize = 100_000;
const MAX_MEBIBYTES: usize = 32;
const MAX_BYTES: usize = MAX_MEBIBYTES << 20;
const READ_BYTES: usize = 1 << 20;

/// Reads a whole topic of an embedded cluster, as a `read_committed` consumer sees it.
#[derive(Debug)]
pub struct TopicReader {
    topic: String,
    /// Each log's end at the first attempt under its current leader.
    ends: BTreeMap<(PartitionIndex, LeaderEpoch), Offset>,
}

/// A record that is replicated, and belongs to no open or aborted transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommittedRecord {
    /// The record's partition.
    pub partition: PartitionIndex,
    /// The record's offset.
    pub offset: Offset,
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The key, unless it is null.
    pub key: Option<Bytes>,
    /// The value, unless it is null.
    pub value: Option<Bytes>,
    /// The name and value of each header.
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// [`TopicReader::try_read`] failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReadTopicError {
    /// The topic does not exist.
    #[error("unknown topic {0}")]
    UnknownTopic(String),
    /// A partition's committed records are not known yet, so try again. Contains the reason.
    #[error("{0}")]
    Pending(String),
    /// The topic is too large to hold in memory.
    #[error(
        "the topic exceeds the limit of {MAX_RECORDS} records or {MAX_MEBIBYTES} MiB; read it with \
         a consumer"
    )]
    TooLarge,
    /// A record batch cannot be decoded.
    #[error("failed to decode a record batch: {0}")]
    Corrupt(RecordsError),
}

impl TopicReader {
    /// Creates a reader for one read of a topic.
    pub fn new(topic: impl Into<String>) -> Self {
        Self {
            topic: topic.into(),
            ends: BTreeMap::new(),
        }
    }

    /// Returns the committed records by partition and offset, up to 100,000 records and 32 MiB.
    ///
    /// Fails with [`ReadTopicError::Pending`] until every partition has a leader, and all records
    /// that the leader had at the first attempt are committed or aborted. That includes the writes
    /// that an ended fault had held up.
    pub fn try_read(
        &mut self,
        cluster: &EmbeddedCluster,
    ) -> Result<Vec<CommittedRecord>, ReadTopicError> {
        let image = cluster.metadata.latest();
        let topic = image.topics().by_name(&self.topic);
        let topic = topic.ok_or_else(|| ReadTopicError::UnknownTopic(self.topic.clone()))?;
        // Every partition notes its end, even if an earlier one is pending.
        let logs = topic.partitions().map(|(index, partition)| {
            let log = self.settled_log(cluster, index, partition);
            let pending =
                |why| ReadTopicError::Pending(format!("{}-{} {why}", self.topic, index.0));
            log.map(|log| (index, log)).map_err(pending)
        });
        let logs = Vec::from_iter(logs);
        let mut collector = Collector::default();
        for (index, log) in logs.into_iter().collect::<Result<Vec<_>, _>>()? {
            collector.read(index, &log)?;
        }
        Ok(collector.records)
    }

    fn settled_log(
        &mut self,
        cluster: &EmbeddedCluster,
        index: PartitionIndex,
        partition: &Partition,
    ) -> Result<LeaderLog, &'static str> {
        const LEADERLESS: &str = "has no running leader";

        let (leader, epoch) = (partition.leader(), partition.leader_epoch());
        if cluster.is_draining(leader) {
            return Err("has a leader that is still serving the requests that a fault held up");
        }
        let leader = cluster.running_broker(leader).or(Err(LEADERLESS))?;
        let log = leader
            .replicas()
            .partition(&self.topic, index.0, Some(epoch));
        let log = log.or(Err(LEADERLESS))?;
        let offsets = log.offsets().or(Err(LEADERLESS))?;
        let end = *self.ends.entry((index, epoch)).or_insert(offsets.end);
        if offsets.high_watermark < end {
            return Err("has records that are not replicated yet");
        }
        if offsets.last_stable < end {
            return Err("has an open transaction");
        }
        Ok(log)
    }
}

/// Accumulates records within the size limits.
#[derive(Default)]
struct Collector {
    records: Vec<CommittedRecord>,
    bytes: usize,
}

impl Collector {
    fn read(&mut self, partition: PartitionIndex, log: &LeaderLog) -> Result<(), ReadTopicError> {
        let offsets = log.offsets().map_err(interrupted)?;
        let markers = markers(log, offsets.start..offsets.high_watermark)?;
        for_each_batch(log, offsets.start..offsets.last_stable, |batch| {
            let marker = transactional_producer(batch).and_then(|id| {
                let later = (id, batch.last_offset())..=(id, offsets.high_watermark);
                markers.range(later).next()
            });
            if batch.is_control() || matches!(marker, Some((_, ControlType::Abort))) {
                return Ok(());
            }
            for record in &batch.records(DecompressLimit(MAX_BYTES))? {
                let record = record?;
                // DeleteRecords can move the log start into a batch.
                if record.offset() >= offsets.start {
                    self.push(partition, &record)?;
                }
            }
            Ok(())
        })
    }

    fn push(
        &mut self,
        partition: PartitionIndex,
        record: &Record<'_>,
    ) -> Result<(), ReadTopicError> {
        let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        // Even an empty header takes memory.
        let header_len = |it: Header<'_>| size_of_val(&it) + it.key.len() + len(it.value);
        self.bytes += len(record.key()) + len(record.value());
        self.bytes += record.headers().iter().map(header_len).sum::<usize>();
        if self.bytes > MAX_BYTES || self.records.len() == MAX_RECORDS {
            return Err(ReadTopicError::TooLarge);
        }
        // A slice would keep the aborted records of the same read in memory.
        let copy = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
        let header = |it: Header<'_>| (String::from_utf8_lossy(it.key).into(), copy(it.value));
        self.records.push(CommittedRecord {
            partition,
            offset: record.offset(),
            timestamp: record.timestamp(),
            key: copy(record.key()),
            value: copy(record.value()),
            headers: record.headers().iter().map(header).collect(),
        });
        Ok(())
    }
}

/// The transaction markers in a range, by producer id and offset.
fn markers(
    log: &LeaderLog,
    range: Range<Offset>,
) -> Result<BTreeMap<(i64, Offset), ControlType>, ReadTopicError> {
    let mut markers = BTreeMap::new();
    for_each_batch(log, range, |batch| {
        if let Some(id) = transactional_producer(batch).filter(|_| batch.is_control()) {
            for record in &batch.records(DecompressLimit(MAX_BYTES))? {
                let key = ControlKey::parse(record?.key())?;
                markers.insert((id, batch.last_offset()), key.kind);
            }
        }
        Ok(())
    })?;
    Ok(markers)
}

fn for_each_batch(
    log: &LeaderLog,
    mut range: Range<Offset>,
    mut visit: impl FnMut(&Batch) -> Result<(), ReadTopicError>,
) -> Result<(), ReadTopicError> {
    while !range.is_empty() {
        let from = range.start;
        for batch in Batches::new(log.read(from, READ_BYTES).map_err(interrupted)?) {
            let batch = batch?;
            if batch.last_offset() < range.end {
                visit(&batch)?;
            }
            range.start = Offset(batch.last_offset().0 + 1);
        }
        if range.start == from {
            // A read returns at least one batch, so compaction has removed the rest.
            break;
        }
    }
    Ok(())
}

fn transactional_producer(batch: &Batch) -> Option<i64> {
    match batch {
        Batch::V2(it) if it.header().attributes.is_transactional() => Some(it.header().producer_id),
        _ => None,
    }
}

/// Leadership has moved, or retention has deleted a segment, during the read.
fn interrupted(error: ErrorCode) -> ReadTopicError {
    ReadTopicError::Pending(format!("failed to read a leader's log: {error}"))
}

impl From<RecordsError> for ReadTopicError {
    fn from(error: RecordsError) -> Self {
        match error {
            RecordsError::Limit { .. } => Self::TooLarge,
            error => Self::Corrupt(error),
        }
    }
}
