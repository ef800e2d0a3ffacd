//! Reads the end offsets of replicas.
//!
//! A large cluster is read in batches of whole partitions. The offsets of a partition's replicas are
//! thus from the same moment, and no request is so large that a slow link makes it time out.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use klamm_protocol::{BrokerId, SmallString};

use super::{Brokers, EndOffset};
use crate::{ClientError, PartitionError};

/// The number of replicas in a batch, whose requests take about 400 kB together.
pub(super) const BATCH_SIZE: usize = 12_000;

/// A topic, a partition index and a broker.
pub(super) type Replica<'a> = (&'a SmallString, i32, BrokerId);

/// Reads end offsets, and stops asking a broker once it has failed.
pub(super) struct Sampler<'a> {
    pub(super) brokers: Brokers<'a>,
    pub(super) failures: BTreeMap<BrokerId, ClientError>,
}

/// The end offsets of a topic's replicas, sorted by partition index and broker.
type TopicEnds = Vec<((i32, BrokerId), EndOffset)>;

/// The end offsets that the brokers have reported.
#[derive(PartialEq)]
pub(super) struct Sample {
    ends: HashMap<SmallString, TopicEnds>,
    responded: BTreeSet<BrokerId>,
    /// The result for a replica that a response lacks.
    missing: EndOffset,
}

impl Sampler<'_> {
    /// Reads `replicas`, which must be distinct, and sorted by topic and partition.
    pub(super) async fn read(&mut self, mut replicas: &[Replica<'_>]) -> Sample {
        let mut ends = HashMap::new();
        while let Some(last) = replicas.get(BATCH_SIZE - 1).or(replicas.last()) {
            let size = replicas.partition_point(|it| (it.0, it.1) <= (last.0, last.1));
            self.read_batch(&replicas[..size], &mut ends).await;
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
                    Some(topics) => broker.end_offsets_by_topic(id, topics, timeout).await,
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
}
