//! Records and their delivery results.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_protocol::records::{Header, NewRecord};
use klamm_protocol::{Bytes, Offset, PartitionIndex, SmallString};
use tokio::sync::oneshot;

use super::ProduceError;
use crate::TopicPartition;

/// A record to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerRecord {
    /// The topic.
    pub topic: SmallString,
    /// The target partition. If `None`, the producer hashes the key, or uses sticky partitioning if
    /// there is no key.
    pub partition: Option<PartitionIndex>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<(SmallString, Option<Bytes>)>,
    /// The timestamp in milliseconds since the Unix epoch. Defaults to the current time.
    pub timestamp: Option<i64>,
}

impl ProducerRecord {
    /// A record for a topic, without key and value.
    pub fn new(topic: impl Into<SmallString>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp: None,
        }
    }

    /// Sets the partition.
    #[must_use]
    pub fn partition(mut self, partition: impl Into<PartitionIndex>) -> Self {
        self.partition = Some(partition.into());
        self
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, key: impl Into<SmallString>, value: impl Into<Bytes>) -> Self {
        self.headers.push((key.into(), Some(value.into())));
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(mut self, timestamp: i64) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// The buffer space charged for this record: its size plus bookkeeping overhead.
    pub(super) fn buffered_bytes(&self) -> usize {
        const BESIDE: usize = 64;
        let headers = self.headers.iter().fold(0, |len, (key, value)| {
            len + key.len() + value.as_ref().map_or(0, Bytes::len) + 10
        });
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        BESIDE + len(&self.key) + len(&self.value) + headers
    }

    /// Borrows this record as a `NewRecord`, the form that batches are built from, and passes it to
    /// the closure `each`.
    pub(super) fn with<T>(&self, timestamp: i64, each: impl FnOnce(&NewRecord<'_>) -> T) -> T {
        let headers: Vec<Header<'_>> = self
            .headers
            .iter()
            .map(|(key, value)| Header {
                key: key.as_bytes(),
                value: value.as_deref(),
            })
            .collect();
        each(&NewRecord {
            timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &headers,
        })
    }
}

/// The current time in milliseconds since the Unix epoch.
pub(super) fn now_millis() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    })
}

/// Where a record was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The partition.
    pub partition: TopicPartition,
    /// The record's offset, or `None` if the broker reported a duplicate without the original
    /// offset.
    pub offset: Option<Offset>,
    /// The record's timestamp, or the append time if the topic uses `LogAppendTime`, in
    /// milliseconds since the Unix epoch.
    pub timestamp: i64,
}

/// A future that resolves when a record is acknowledged or fails. Dropping it does not cancel the
/// send.
#[derive(Debug)]
#[must_use = "await the Delivery to learn whether the record was written"]
pub struct Delivery(pub(super) oneshot::Receiver<Result<RecordMetadata, ProduceError>>);

impl Future for Delivery {
    type Output = Result<RecordMetadata, ProduceError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.0).poll(context);
        polled.map(|outcome| outcome.unwrap_or(Err(ProduceError::Closed)))
    }
}
