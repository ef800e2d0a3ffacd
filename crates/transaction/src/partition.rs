//! The partitions of a transaction.

use klamm_metadata::Image;
use klamm_protocol::{BrokerId, PartitionIndex};

/// A partition, identified by topic name as in the transaction protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub index: i32,
}

impl TopicPartition {
    /// Identifies partition `index` of `topic`.
    pub fn new(topic: &str, index: i32) -> Self {
        let topic = topic.to_owned();
        Self { topic, index }
    }

    /// The partition's leader, which may be [`BrokerId::NONE`]; `None` if the partition is unknown.
    pub fn leader(&self, image: &Image) -> Option<BrokerId> {
        let topic = image.topics().by_name(&self.topic)?;
        Some(topic.partition(PartitionIndex(self.index))?.leader())
    }
}

/// Groups sorted partitions by topic, as requests and records list them.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> impl Iterator<Item = (&'a str, Vec<i32>)> {
    let mut topics: Vec<(&str, Vec<i32>)> = Vec::new();
    for partition in partitions {
        match topics.last_mut() {
            Some((topic, indexes)) if *topic == partition.topic => indexes.push(partition.index),
            _ => topics.push((&partition.topic, vec![partition.index])),
        }
    }
    topics.into_iter()
}
