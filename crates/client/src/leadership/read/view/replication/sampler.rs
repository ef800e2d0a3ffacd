//! Reads the end offsets of replicas. The check before each wave reads all replicas of the cluster,
//! so requests and results name each topic only once.

use std::collections::BTreeMap;

use klamm_protocol::{BrokerId, SmallString};

use super::{Brokers, EndOffset};
use crate::{ClientError, PartitionError};

/// Reads end offsets, and stops asking a broker once it has failed.
pub(super) struct Sampler<'a> {
    pub(super) brokers: Brokers<'a>,
    pub(super) failures: BTreeMap<BrokerId, ClientError>,
}

/// The end offsets that each broker has reported.
#[derive(PartialEq)]
pub(super) struct Sample {
    ends: BTreeMap<BrokerId, BTreeMap<SmallString, BTreeMap<i32, EndOffset>>>,
    /// The result for a replica that a response lacks.
    missing: EndOffset,
}

impl Sampler<'_> {
    /// Reads `replicas`, each of which is a topic, a partition index and a broker. They must be
    /// distinct, and sorted by topic.
    pub(super) async fn read(&mut self, replicas: Vec<(&SmallString, i32, BrokerId)>) -> Sample {
        let mut requests: BTreeMap<BrokerId, Vec<(SmallString, Vec<i32>)>> = BTreeMap::new();
        for (topic, index, broker) in replicas {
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
                    None => Ok(BTreeMap::new()),
                }
            }
        });
        let mut ends = BTreeMap::new();
        for (id, response) in responses.join_all().await {
            match response {
                Ok(offsets) => drop(ends.insert(id, offsets)),
                Err(error) => {
                    self.brokers.addresses.remove(&id);
                    self.failures.insert(id, error);
                }
            }
        }
        let missing = Err(PartitionError::left_out());
        Sample { ends, missing }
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
        let partitions = self.ends.get(&broker)?.get(topic);
        Some((partitions.and_then(|it| it.get(&index))).unwrap_or(&self.missing))
    }
}
