//! Reads the log end offsets of replicas, and the high watermarks of their leaders.
//!
//! A large cluster is read in batches of whole partitions. The offsets of a partition's replicas
//! are thus from the same moment, and no request is so large that a slow link makes it time out.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use klamm_plan::{OffsetResult, OffsetSample, Partition};
use klamm_protocol::{BrokerId, SmallString};

use super::Brokers;
use crate::ReplicaOffsetKind::{self, HighWatermark, LogEnd};
use crate::leadership::Poller;
use crate::leadership::read::view::unserved::{describe_failed_read, is_failed_read};
use crate::{ClientError, PartitionError, ReplicaOffset, TopicPartition};

/// The number of replicas in a batch, whose requests take about 400 kB together.
pub(super) const BATCH_SIZE: usize = 12_000;

/// A topic, a partition index and a broker.
pub(super) type Replica<'a> = (&'a SmallString, i32, BrokerId);

/// Reads end offsets, and stops asking a broker once it has failed.
pub(super) struct Sampler<'a> {
    pub(super) brokers: Brokers<'a>,
    pub(super) failures: BTreeMap<BrokerId, ClientError>,
    /// The leaders that have failed to read a partition even after a retry, each with the reason.
    pub(super) unread_leaders: BTreeMap<BrokerId, String>,
    /// Whether a sample has waited for a leader's failed read to succeed.
    pub(super) has_waited: bool,
}

type EndOffset = Result<ReplicaOffset, PartitionError>;

/// The end offsets of a topic's replicas, sorted by partition index and broker.
type TopicEnds = Vec<((i32, BrokerId), EndOffset)>;

/// The end offsets that the brokers have reported.
#[derive(PartialEq)]
pub(super) struct Sample {
    ends: HashMap<SmallString, TopicEnds>,
    pub(super) responded: BTreeSet<BrokerId>,
    /// The result for a replica that a response lacks.
    missing: EndOffset,
}

/// The offsets of whole partitions.
pub(super) struct PartitionSample {
    pub(super) log_ends: Sample,
    high_watermarks: Sample,
}

impl<'a> Sampler<'a> {
    pub(super) fn new(brokers: Brokers<'a>) -> Self {
        Self {
            brokers,
            failures: BTreeMap::new(),
            unread_leaders: BTreeMap::new(),
            has_waited: false,
        }
    }

    /// Reads the log ends of the sorted `partitions` that have a leader, and then the high
    /// watermarks of those with records and a full ISR.
    pub(super) async fn read_partitions(
        &mut self,
        partitions: &[(&SmallString, &Partition)],
    ) -> PartitionSample {
        let mut replicas = Vec::new();
        let mut leaders = Vec::new();
        for &(name, partition) in partitions {
            if let Some(leader) = partition.leader {
                let replica = |&id| (name, partition.index, id);
                replicas.extend(partition.replicas.iter().map(replica));
                leaders.push(replica(&leader));
            }
        }
        let log_ends = self.read_with_leaders(&replicas, &leaders, LogEnd).await;

        leaders.clear();
        for &(name, partition) in partitions {
            let is_replicated = partition.replicas.len() > 1;
            let has_full_isr = partition.reported_isr.len() == partition.replicas.len();
            let has_records = |&id: &BrokerId| log_ends.offset(name, partition.index, id) > Some(0);

            if is_replicated && has_full_isr && partition.replicas.iter().any(has_records) {
                leaders.extend(partition.leader.map(|id| (name, partition.index, id)));
            }
        }
        let high_watermarks = self
            .read_with_leaders(&leaders, &leaders, HighWatermark)
            .await;

        PartitionSample {
            log_ends,
            high_watermarks,
        }
    }

    /// Reads `replicas`, which include the `leaders`. No lag shows without the leader's offset, so
    /// a leader's failed read is repeated, and then recorded.
    async fn read_with_leaders(
        &mut self,
        replicas: &[Replica<'_>],
        leaders: &[Replica<'_>],
        kind: ReplicaOffsetKind,
    ) -> Sample {
        let sample = self.read(replicas, kind).await;
        let mut failed: Vec<_> = leaders
            .iter()
            .copied()
            .filter(|(.., id)| !self.unread_leaders.contains_key(id))
            .filter(|&leader| sample.failure(leader).is_some())
            .collect();
        if failed.is_empty() {
            return sample;
        }

        let mut poller = Poller::new(self.brokers.timeout);
        while !failed.is_empty() && poller.tick().await {
            let retried = self.read(&failed, kind).await;
            failed.retain(|&leader| retried.failure(leader).is_some());
        }
        self.has_waited = true;

        // The offsets of a partition's replicas must be from the same moment.
        let sample = self.read(replicas, kind).await;
        for &(topic, index, id) in leaders {
            if let Some(error) = sample.failure((topic, index, id)) {
                let partition = TopicPartition::new(topic.clone(), index);
                self.unread_leaders
                    .entry(id)
                    .or_insert_with(|| describe_failed_read(&partition, error));
            }
        }
        sample
    }

    /// Reads `replicas`, which must be distinct, and sorted by topic and partition.
    pub(super) async fn read(
        &mut self,
        mut replicas: &[Replica<'_>],
        kind: ReplicaOffsetKind,
    ) -> Sample {
        let mut ends = HashMap::new();
        while !replicas.is_empty() {
            let (batch, rest) = replicas.split_at(batch_len(replicas));
            self.read_batch(batch, kind, &mut ends).await;
            replicas = rest;
        }

        for topic in ends.values_mut() {
            topic.sort_unstable_by_key(|&(replica, _)| replica);
        }

        Sample {
            ends,
            responded: self.brokers.addresses.keys().copied().collect(),
            missing: Err(PartitionError::left_out()),
        }
    }

    async fn read_batch(
        &mut self,
        replicas: &[Replica<'_>],
        kind: ReplicaOffsetKind,
        ends: &mut HashMap<SmallString, TopicEnds>,
    ) {
        let mut requests: BTreeMap<BrokerId, Vec<(SmallString, Vec<i32>)>> = BTreeMap::new();
        for &(topic, index, broker) in replicas {
            let topics = requests.entry(broker).or_default();
            match topics.last_mut() {
                Some((last, indexes)) if last == topic => indexes.push(index),
                _ => topics.push((topic.clone(), vec![index])),
            }
        }

        let timeout = self.brokers.timeout;
        let responses = self.brokers.spawn(|id, broker| {
            let topics = requests.get(&id).cloned();
            async move {
                let Some(topics) = topics else {
                    return Ok(Vec::new());
                };
                broker
                    .replica_offsets_by_topic(id, topics, kind, timeout)
                    .await
            }
        });

        for (id, response) in responses.join_all().await {
            match response {
                Ok(topics) => {
                    for (name, offsets) in topics {
                        let offsets = offsets.into_iter().map(|(index, end)| ((index, id), end));
                        ends.entry(name).or_default().extend(offsets);
                    }
                }
                Err(error) => {
                    self.brokers.addresses.remove(&id);
                    self.failures.insert(id, error);
                }
            }
        }
    }
}

impl Sample {
    /// Returns the result for a requested replica, or `None` if its broker did not respond.
    pub(super) fn get(
        &self,
        topic: &SmallString,
        index: i32,
        broker: BrokerId,
    ) -> Option<&EndOffset> {
        if !self.responded.contains(&broker) {
            return None;
        }

        let ends = self.ends.get(topic).map_or(&[][..], Vec::as_slice);
        match ends.binary_search_by_key(&(index, broker), |&(replica, _)| replica) {
            Ok(position) => Some(&ends[position].1),
            Err(_) => Some(&self.missing),
        }
    }

    /// Returns a replica's offset, if it could be read.
    pub(super) fn offset(&self, topic: &SmallString, index: i32, broker: BrokerId) -> Option<i64> {
        let end = self.get(topic, index, broker)?.as_ref().ok()?;
        Some(end.offset.0)
    }

    /// Returns the error with which a responding broker has failed to read a requested replica.
    fn failure(&self, (topic, index, broker): Replica<'_>) -> Option<&PartitionError> {
        let result = self.get(topic, index, broker)?;
        result.as_ref().err().filter(|error| is_failed_read(error))
    }
}

impl OffsetSample for PartitionSample {
    fn log_end(&self, topic: &SmallString, index: i32, broker: BrokerId) -> Option<OffsetResult> {
        self.log_ends.get(topic, index, broker).map(convert)
    }

    fn high_watermark(
        &self,
        topic: &SmallString,
        index: i32,
        leader: BrokerId,
    ) -> Option<OffsetResult> {
        self.high_watermarks.get(topic, index, leader).map(convert)
    }
}

/// Returns the length of the first batch of `replicas`, which ends with a whole partition.
fn batch_len(replicas: &[Replica<'_>]) -> usize {
    let Some(&(last_topic, last_index, _)) = replicas.get(BATCH_SIZE - 1) else {
        return replicas.len();
    };
    replicas.partition_point(|&(topic, index, _)| (topic, index) <= (last_topic, last_index))
}

fn convert(result: &EndOffset) -> OffsetResult {
    match result {
        Ok(end) => Ok((end.offset.0, end.leader_epoch)),
        Err(error) => Err(error.code),
    }
}
