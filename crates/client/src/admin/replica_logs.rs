//! Reads the offsets and leader epochs of single replicas, including followers and the replicas of
//! leaderless partitions.
//!
//! No Kafka API returns the epoch of a replica's last record, and only a leader serves
//! OffsetForLeaderEpoch. But any replica answers a Fetch beyond its log end with the end offset of
//! the request's last fetched epoch (KIP-595), so a binary search finds it.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use klamm_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
};
use klamm_protocol::{BrokerId, EpochEnd, ErrorCode, LeaderEpoch, Offset, SmallString};

use super::Admin;
use crate::api::ClientRequest;
use crate::call::{Call, Effect};
use crate::client::Route;
use crate::types::by_topic;
use crate::{ClientError, PartitionError, TopicPartition};

/// The special ListOffsets timestamps.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
/// The first ListOffsets version with [`MAX_TIMESTAMP`].
const MAX_TIMESTAMP_VERSION: i16 = 7;

/// The replica id of a consumer, which only a leader serves.
const CONSUMER: i32 = -1;
/// The replica id with which a tool reads the offsets of any replica.
const DEBUGGING: i32 = -2;

/// The first Fetch version with diverging epochs, and the last one with topic names.
const FETCH_VERSION: i16 = 12;

/// One result for each requested partition.
type Results<T> = BTreeMap<TopicPartition, Result<T, PartitionError>>;

/// The results of a ListOffsets response, grouped by topic, each with its partition index.
type OffsetsByTopic = Vec<(
    SmallString,
    Vec<(i32, Result<ReplicaOffset, PartitionError>)>,
)>;

/// The offset that [`Admin::replica_offsets`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaOffsetKind {
    /// The log start offset, which any replica reports.
    LogStart,
    /// The log end offset, which any replica reports.
    LogEnd,
    /// The high watermark, which only the leader reports.
    HighWatermark,
    /// The last stable offset, at which the first open transaction begins. Without one, it is the
    /// high watermark. Only the leader reports it.
    LastStable,
    /// The first offset with at least this timestamp, in milliseconds, which any replica reports.
    /// A partition without such a record has no offset.
    FirstSince(i64),
    /// The offset of the record with the highest timestamp, even if it is not committed. This needs
    /// Kafka 3.0 or later.
    MaxTimestamp,
}

/// An offset of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaOffset {
    /// The offset.
    pub offset: Offset,
    /// With the log end offset and the high watermark, the partition's current leader epoch as this
    /// broker knows it. With the log start offset, the epoch of the first record.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The record's timestamp in milliseconds, if the offset was looked up by timestamp.
    pub timestamp_ms: Option<i64>,
}

/// The extent of one replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaLog {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The leader epoch of the last record. `None` if the log has no record, also if retention or
    /// DeleteRecords removed them all.
    pub last_epoch: Option<LeaderEpoch>,
    /// The partition's current leader epoch as this broker knows it. A ZooKeeper-mode broker knows
    /// none if the partition has had no leader since the broker started.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl Admin {
    /// Reads an offset of `broker`'s replicas with one ListOffsets request, which is never retried.
    /// This needs DESCRIBE on the topics. A partition fails if the response has no offset for it.
    ///
    /// Without a broker id, the request goes to the first bootstrap server. That also reaches a
    /// fenced broker, which Metadata responses omit.
    pub async fn replica_offsets(
        &self,
        broker: impl Into<Option<BrokerId>>,
        partitions: &[TopicPartition],
        kind: ReplicaOffsetKind,
        timeout: Duration,
    ) -> Result<Results<ReplicaOffset>, ClientError> {
        let call = self.replica_call(broker.into(), timeout);
        self.list_offsets(call, partitions, kind).await
    }

    /// Reads the offsets of `broker`'s replicas, and the epoch of each one's last record. This needs
    /// READ on the topics, and Kafka 2.7 or later. `broker` is as in [`Admin::replica_offsets`].
    ///
    /// The partitions share their requests: two ListOffsets, and about one Fetch for each bit of
    /// the largest leader epoch. No request returns records, and `timeout` covers all. Only a Fetch
    /// that a client quota rejects is retried. A partition whose leader epoch changes meanwhile
    /// fails with FENCED_LEADER_EPOCH.
    pub async fn replica_logs(
        &self,
        broker: impl Into<Option<BrokerId>>,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Result<Results<ReplicaLog>, ClientError> {
        let call = self.replica_call(broker.into(), timeout);
        let starts = self.list_offsets(call, partitions, ReplicaOffsetKind::LogStart);
        let starts = starts.await?;
        let ends = self.list_offsets(call, partitions, ReplicaOffsetKind::LogEnd);
        // Both maps have the requested partitions as their keys.
        let mut searches: Results<_> = (starts.into_iter().zip(ends.await?.into_values()))
            .map(|((id, start), end)| (id, start.and_then(|start| Ok(Search::new(start, end?)))))
            .collect();
        loop {
            let lookups: BTreeMap<_, _> = searches
                .iter()
                .filter_map(|(id, search)| Some((id, search.as_ref().ok()?.next_lookup()?)))
                .collect();
            if lookups.is_empty() {
                let logs = searches.into_iter();
                return Ok(logs.map(|(id, it)| (id, it.map(Search::finish))).collect());
            }
            for (id, found) in self.fetch_epoch_ends(call, lookups).await? {
                searches
                    .entry(id)
                    .and_modify(|search| match (search, found) {
                        (Ok(search), Ok(found)) => search.narrow(found),
                        (search, Err(error)) => *search = Err(error),
                        (Err(_), Ok(_)) => {}
                    });
            }
        }
    }

    /// Looks up where a leader epoch ends in each of `broker`'s replicas, with one Fetch request.
    /// The requirements and retries are those of [`Admin::replica_logs`].
    ///
    /// Each result is the log's largest epoch that does not exceed the requested one, with its end
    /// offset. It is `None` if the log has not reached the requested epoch. Two logs diverge no
    /// later than where the last epoch of one ends in the other.
    pub async fn replica_epoch_ends(
        &self,
        broker: impl Into<Option<BrokerId>>,
        epochs: &BTreeMap<TopicPartition, LeaderEpoch>,
        timeout: Duration,
    ) -> Result<Results<Option<EpochEnd>>, ClientError> {
        let call = self.replica_call(broker.into(), timeout);
        let lookups = epochs.iter().map(|(id, &epoch)| {
            let leader_epoch = None;
            (
                id,
                Lookup {
                    epoch,
                    leader_epoch,
                },
            )
        });
        self.fetch_epoch_ends(call, lookups.collect()).await
    }

    fn replica_call(&self, broker: Option<BrokerId>, timeout: Duration) -> Call {
        let route = broker.map_or(Route::Bootstrap, Route::Node);
        Call::new(route, Effect::Read, self.deadline(Some(timeout)))
    }

    /// Like [`Admin::replica_offsets`], but grouped by topic, which is much
    /// cheaper for all replicas of a broker. A partition that the response lacks has no result.
    #[cfg(feature = "leadership")]
    pub(crate) async fn replica_offsets_by_topic(
        &self,
        broker: BrokerId,
        topics: Vec<(SmallString, Vec<i32>)>,
        kind: ReplicaOffsetKind,
        timeout: Duration,
    ) -> Result<OffsetsByTopic, ClientError> {
        let call = self.replica_call(Some(broker), timeout);
        self.list_offsets_by_topic(call, topics, kind).await
    }

    async fn list_offsets(
        &self,
        call: Call,
        partitions: &[TopicPartition],
        kind: ReplicaOffsetKind,
    ) -> Result<Results<ReplicaOffset>, ClientError> {
        // The map also removes duplicates, which a broker would reject.
        let mut results = unanswered(partitions);
        let topics = by_topic(&results, |index, _| index);
        for (name, found) in self.list_offsets_by_topic(call, topics, kind).await? {
            for (index, result) in found {
                let id = TopicPartition::new(name.clone(), index);
                results.entry(id).and_modify(|entry| *entry = result);
            }
        }
        Ok(results)
    }

    async fn list_offsets_by_topic(
        &self,
        call: Call,
        topics: Vec<(SmallString, Vec<i32>)>,
        kind: ReplicaOffsetKind,
    ) -> Result<OffsetsByTopic, ClientError> {
        let (replica_id, timestamp) = match kind {
            ReplicaOffsetKind::LogStart => (DEBUGGING, EARLIEST),
            ReplicaOffsetKind::LogEnd => (DEBUGGING, LATEST),
            ReplicaOffsetKind::FirstSince(timestamp) => (DEBUGGING, timestamp.max(0)),
            ReplicaOffsetKind::MaxTimestamp => (DEBUGGING, MAX_TIMESTAMP),
            ReplicaOffsetKind::HighWatermark | ReplicaOffsetKind::LastStable => (CONSUMER, LATEST),
        };
        let partition = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp,
            ..Default::default()
        };
        let topics = topics.into_iter().map(|(name, indexes)| ListOffsetsTopic {
            name,
            partitions: indexes.into_iter().map(partition).collect(),
            ..Default::default()
        });
        let request = |_version, timeout_ms| ListOffsetsRequest {
            replica_id,
            // 1 stands for read_committed.
            isolation_level: i8::from(kind == ReplicaOffsetKind::LastStable),
            topics: topics.collect(),
            timeout_ms,
            ..Default::default()
        };
        let mut call = call.needing(1, "replica offsets");
        if kind == ReplicaOffsetKind::MaxTimestamp {
            call = call.needing(MAX_TIMESTAMP_VERSION, "the highest timestamp of a replica");
        }
        // The toolkit polls through pinned clients. Other callers decide on their own retries.
        call.is_polled = self.client.is_pinned();
        let reply = call.once(&self.client, &mut Vec::new(), request).await?;
        let mut results = OffsetsByTopic::new();
        for topic in reply.response.topics {
            let offsets = topic
                .partitions
                .iter()
                .map(|found| (found.partition_index, replica_offset(found)));
            results.push((topic.name, offsets.collect()));
        }
        Ok(results)
    }

    async fn fetch_epoch_ends(
        &self,
        call: Call,
        lookups: BTreeMap<&TopicPartition, Lookup>,
    ) -> Result<Results<Option<EpochEnd>>, ClientError> {
        let mut results = unanswered(lookups.keys().copied());
        let partition = |partition, lookup: Lookup| FetchPartition {
            partition,
            current_leader_epoch: lookup.leader_epoch.map_or(-1, |epoch| epoch.0),
            // Every log diverges before this offset, even one that is growing.
            fetch_offset: i64::MAX,
            last_fetched_epoch: lookup.epoch.0,
            partition_max_bytes: 1,
            ..Default::default()
        };
        let topics = by_topic(lookups, partition).into_iter();
        let topics = topics.map(|(topic, partitions)| FetchTopic {
            topic,
            partitions,
            ..Default::default()
        });
        let topics: Vec<_> = topics.collect();
        let request = |_version, _timeout_ms| FetchRequest {
            topics: topics.clone(),
            ..Default::default()
        };
        let mut call = call.needing(FETCH_VERSION, "the leader epochs of a replica");
        call.needed.max = FETCH_VERSION;
        let reply = loop {
            let reply = call.once(&self.client, &mut Vec::new(), request).await?;
            ClientError::check::<FetchRequest>(&reply.server, reply.response.error_code, None)?;
            // A throttled Fetch gets no partitions. The connection delays the next request.
            let pause = FetchRequest::pause(reply.version, &reply.response);
            if pause.is_zero() || !reply.response.responses.is_empty() {
                break reply;
            }
            if call.deadline.left() <= 2 * pause {
                let error = PartitionError {
                    code: ErrorCode::THROTTLING_QUOTA_EXCEEDED,
                    message: Some("a client quota throttles this user's Fetch requests".into()),
                };
                let partitions = results.into_keys();
                return Ok(partitions.map(|id| (id, Err(error.clone()))).collect());
            }
        };
        for topic in reply.response.responses {
            for found in topic.partitions {
                let id = TopicPartition::new(topic.topic.clone(), found.partition_index);
                let end = Offset(found.diverging_epoch.end_offset);
                let epoch = known_epoch(found.diverging_epoch.epoch);
                let result = match (ErrorCode(found.error_code), epoch) {
                    (ErrorCode::OFFSET_OUT_OF_RANGE, _) => Ok(None),
                    (ErrorCode::NONE, Some(epoch)) => Ok(Some(EpochEnd { epoch, end })),
                    (ErrorCode::NONE, None) => Err(PartitionError::left_out()),
                    (code, _) => Err(PartitionError {
                        code,
                        message: None,
                    }),
                };
                results.entry(id).and_modify(|entry| *entry = result);
            }
        }
        Ok(results)
    }
}

fn unanswered<'a, T>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Results<T> {
    let entry = |id: &TopicPartition| (id.clone(), Err(PartitionError::left_out()));
    partitions.into_iter().map(entry).collect()
}

fn replica_offset(found: &ListOffsetsPartitionResponse) -> Result<ReplicaOffset, PartitionError> {
    PartitionError::check(found.error_code, None)?;

    // Apache Kafka returns -1 without an error if its log manager no longer has the log.
    if found.offset < 0 {
        return Err(PartitionError::left_out());
    }

    Ok(ReplicaOffset {
        offset: Offset(found.offset),
        leader_epoch: known_epoch(found.leader_epoch),
        timestamp_ms: (found.timestamp >= 0).then_some(found.timestamp),
    })
}

fn known_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch(epoch))
}

/// A request for the end of `epoch`, valid only while the partition has `leader_epoch`.
#[derive(Clone, Copy, Debug)]
struct Lookup {
    epoch: LeaderEpoch,
    leader_epoch: Option<LeaderEpoch>,
}

/// A binary search for the first epoch that ends at the log end offset. The log's latest epoch
/// would be wrong, because a leader starts an epoch even if it then appends nothing.
#[derive(Debug)]
struct Search {
    log: ReplicaLog,
    /// The result is in `low..=high`.
    low: i32,
    high: i32,
}

impl Search {
    fn new(start: ReplicaOffset, end: ReplicaOffset) -> Self {
        Self {
            log: ReplicaLog {
                start: start.offset,
                end: end.offset,
                last_epoch: None,
                leader_epoch: end.leader_epoch,
            },
            low: 0,
            high: i32::MAX,
        }
    }

    fn has_records(&self) -> bool {
        self.log.start < self.log.end
    }

    fn middle(&self) -> i32 {
        // The epochs up to the partition's current one come first. A log has a later one only if
        // the controllers have lost metadata, as in the restore of a backup.
        let high = match self.log.leader_epoch {
            Some(current) if self.low <= current.0 => self.high.min(current.0),
            _ => self.high,
        };

        self.low + (high - self.low) / 2
    }

    fn next_lookup(&self) -> Option<Lookup> {
        (self.has_records() && self.low < self.high).then(|| Lookup {
            epoch: LeaderEpoch(self.middle()),
            leader_epoch: self.log.leader_epoch,
        })
    }

    fn narrow(&mut self, found: Option<EpochEnd>) {
        match found {
            Some(found) if found.end < self.log.end => self.low = self.middle() + 1,
            _ => self.high = self.middle(),
        }
    }

    fn finish(self) -> ReplicaLog {
        ReplicaLog {
            last_epoch: self.has_records().then_some(LeaderEpoch(self.low)),
            ..self.log
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::{EpochEntry, LeaderEpochs};

    use super::*;

    /// Searches a log with these epoch start offsets. Returns the last epoch and the lookup count.
    fn search(
        starts: &[(i32, i64)],
        offsets: std::ops::Range<i64>,
        leader_epoch: i32,
    ) -> (Option<i32>, usize) {
        let epochs = LeaderEpochs::from_entries(starts.iter().map(|&(epoch, start)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
        }));
        let at = |offset| ReplicaOffset {
            offset: Offset(offset),
            leader_epoch: known_epoch(leader_epoch),
            timestamp_ms: None,
        };
        let mut search = Search::new(at(offsets.start), at(offsets.end));
        let mut lookups = 0;
        while let Some(lookup) = search.next_lookup() {
            search.narrow(epochs.end_of(lookup.epoch, Offset(offsets.end)));
            lookups += 1;
        }
        (search.finish().last_epoch.map(|epoch| epoch.0), lookups)
    }

    #[test]
    fn last_leader_epoch_lookup_skips_epochs_without_records() {
        assert_eq!(search(&[(0, 0), (3, 10), (6, 20)], 0..20, 7), (Some(3), 3));
        assert_eq!(search(&[(0, 0), (3, 10), (6, 20)], 0..21, 7), (Some(6), 3));
    }

    #[test]
    fn last_leader_epoch_is_found_whether_it_precedes_or_follows_that_of_the_metadata() {
        for last in 1..10 {
            for current in 0..10 {
                let (found, lookups) = search(&[(0, 0), (last, 10)], 0..20, current);
                assert_eq!(found, Some(last), "the metadata has epoch {current}");
                assert!(last > current || lookups <= 5, "{lookups} lookups");
            }
        }
    }

    #[test]
    fn empty_replica_log_has_no_last_leader_epoch() {
        assert_eq!(search(&[(4, 0)], 0..0, 5), (None, 0));
        assert_eq!(search(&[(4, 20)], 20..20, 5), (None, 0));
        assert_eq!(search(&[], 20..20, 5), (None, 0));
    }

    #[test]
    fn last_leader_epoch_of_a_log_is_found_after_earlier_records_are_deleted() {
        assert_eq!(search(&[(900, 19)], 19..20, 1023), (Some(900), 10));
    }

    #[test]
    fn last_leader_epoch_of_a_log_is_found_if_the_current_leader_epoch_is_unknown() {
        assert_eq!(search(&[(0, 0), (3, 10)], 0..20, -1), (Some(3), 31));
    }
}
