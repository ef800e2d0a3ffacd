//! Reads the log end offsets of replicas, and the high watermarks of their leaders.
//!
//! A large cluster is read in batches of whole partitions. The offsets of a partition's replicas are
//! thus from the same moment, and no request is so large that a slow link makes it time out.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use klamm_plan::{OffsetResult, OffsetSample, Partition};
use klamm_protocol::{BrokerId, SmallString};

use super::Brokers;
use crate::ReplicaOffsetKind::{self, HighWatermark, LogEnd};
use crate::{ClientError, PartitionError, ReplicaOffset};

/// The number of replicas in a batch, whose requests take about 400 kB together.
pub(super) const BATCH_SIZE: usize = 12_000;

/// A topic, a partition index and a broker.
pub(super) type Replica<'a> = (&'a SmallString, i32, BrokerId);

/// Reads end offsets, and stops asking a broker once it has failed.
pub(super) struct Sampler<'a> {
    pub(super) brokers: Brokers<'a>,
    pub(super) failures: BTreeMap<BrokerId, ClientError>,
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
        }
    }

    /// Reads the log ends of the sorted `partitions` that have a leader, and then the high watermarks
    /// of those with records and a full ISR.
    pub(super) async fn read_partitions(
        &mut self,
        partitions: &[(&SmallString, &Partition)],
    ) -> PartitionSample {
        let mut replicas = Vec::new();
        for &(name, it) in partitions.iter().filter(|(_, it)| it.leader.is_some()) {
            replicas.extend(it.replicas.iter().map(|&id| (name, it.index, id)));
        }
        let log_ends = self.read(&replicas, LogEnd).await;
        replicas.clear();
        for &(name, it) in partitions {
            let has_records = |&id: &BrokerId| log_ends.offset(name, it.index, id) > Some(0);
            let is_full = it.replicas.len() > 1 && it.reported_isr.len() == it.replicas.len();
            if is_full && it.replicas.iter().any(has_records) {
                replicas.extend(it.leader.map(|id| (name, it.index, id)));
            }
        }
        PartitionSample {
            log_ends,
            high_watermarks: self.read(&replicas, HighWatermark).await,
        }
    }

    /// Reads `replicas`, which must be distinct, and sorted by topic and partition.
    pub(super) async fn read(
        &mut self,
        mut replicas: &[Replica<'_>],
        kind: ReplicaOffsetKind,
    ) -> Sample {
        let mut ends = HashMap::new();
        while let Some(last) = replicas.get(BATCH_SIZE - 1).or(replicas.last()) {
            let size = replicas.partition_point(|it| (it.0, it.1) <= (last.0, last.1));
            self.read_batch(&replicas[..size], kind, &mut ends).await;
            replicas = &replicas[size..];
        }
        for topic in ends.values_mut() {
            topic.sort_unstable_by_key(|it| it.0);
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
                match topics {
                    Some(topics) => {
                        broker
                            .replica_offsets_by_topic(id, topics, kind, timeout)
                            .await
                    }
                    None => Ok(Vec::new()),
                }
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
        let ends = self.ends.get(topic).map_or(&[][..], Vec::as_slice);
        let position = ends.binary_search_by_key(&(index, broker), |it| it.0);
        let end = position.map_or(&self.missing, |position| &ends[position].1);
        self.responded.contains(&broker).then_some(end)
    }

    /// Returns a replica's offset, if it could be read.
    pub(super) fn offset(&self, topic: &SmallString, index: i32, broker: BrokerId) -> Option<i64> {
        Some(self.get(topic, index, broker)?.as_ref().ok()?.offset.0)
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

fn convert(result: &EndOffset) -> OffsetResult {
    match result {
        Ok(it) if it.offset.0 < 0 => Err(PartitionError::left_out().code),
        Ok(it) => Ok((it.offset.0, it.leader_epoch)),
        Err(error) => Err(error.code),
    }
}
