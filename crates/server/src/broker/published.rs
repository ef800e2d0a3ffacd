//! The metadata image and delta that a broker applies.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::{ConfigResourceKind, Image, Place, Record};
use klamm_protocol::{Offset, PartitionIndex, Uuid};

/// A broker's view of the cluster: the committed metadata up to an offset.
#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    /// The metadata image.
    pub(crate) image: Arc<Image>,
    /// The offset after the last record in the image.
    pub(crate) end: Offset,
    /// The `kraft.version` level, which Raft tracks outside the image.
    pub(crate) kraft_version: i16,
}

/// The metadata changes since the last [`Published`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MetadataDelta {
    /// The image was reloaded, so anything may have changed.
    All,
    /// Only the listed entities changed.
    Some(Changes),
}

/// The partitions, topics, configs and brokers that changed. Their new state is in the metadata
/// image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// Partitions that are new or changed.
    pub(crate) partitions: BTreeSet<Place>,
    /// Deleted topics.
    pub(crate) removed_topics: BTreeSet<Uuid>,
    /// Names of the topics whose configs changed.
    pub(crate) topic_configs: BTreeSet<Box<str>>,
    /// Whether broker configs, which topics inherit, changed.
    pub(crate) node_configs: bool,
    /// Whether a broker's registration or fencing changed.
    pub(crate) brokers: bool,
    /// Whether there were metadata changes that the other fields of this struct do not cover.
    pub(crate) others: bool,
}

impl Default for MetadataDelta {
    fn default() -> Self {
        Self::Some(Changes::default())
    }
}

impl MetadataDelta {
    /// Whether the image is the same as before.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Marks the partition, topic, config or broker that `record` affects as changed.
    pub(crate) fn note(&mut self, record: &Record) {
        let Self::Some(changes) = self else {
            return;
        };
        match record {
            Record::Partition(record) => changes.touch(record.topic_id, record.partition_id),
            Record::PartitionChange(record) => changes.touch(record.topic_id, record.partition_id),
            Record::RemoveTopic(record) => {
                // The topic may be recreated with the same name and a new id.
                changes.removed_topics.insert(record.topic_id);
            }
            Record::Config(record) => match ConfigResourceKind(record.resource_type) {
                ConfigResourceKind::TOPIC => {
                    changes.topic_configs.insert((*record.resource_name).into());
                }
                ConfigResourceKind::BROKER => changes.node_configs = true,
                _ => changes.others = true,
            },
            Record::RegisterBroker(_)
            | Record::UnregisterBroker(_)
            | Record::FenceBroker(_)
            | Record::UnfenceBroker(_)
            | Record::BrokerRegistrationChange(_) => changes.brokers = true,
            // This raises the epochs of partitions that it does not list. A leader with the old epoch
            // could not change its ISR.
            Record::ClearElr(_) => *self = Self::All,
            Record::NoOp(_) => {}
            _ => changes.others = true,
        }
    }

    /// Merges a later delta into this one.
    pub(crate) fn merge(&mut self, later: Self) {
        match (&mut *self, later) {
            (Self::Some(changes), Self::Some(later)) => changes.merge(later),
            _ => *self = Self::All,
        }
    }
}

impl Changes {
    fn touch(&mut self, topic: Uuid, index: i32) {
        let index = PartitionIndex(index);
        self.partitions.insert(Place { topic, index });
    }

    fn merge(&mut self, later: Self) {
        self.partitions.extend(later.partitions);
        self.removed_topics.extend(later.removed_topics);
        self.topic_configs.extend(later.topic_configs);
        self.node_configs |= later.node_configs;
        self.brokers |= later.brokers;
        self.others |= later.others;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_protocol::data::metadata::{
        ConfigRecord, NoOpRecord, PartitionChangeRecord, RemoveTopicRecord, UnfenceBrokerRecord,
    };

    const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

    fn change(index: i32) -> Record {
        PartitionChangeRecord {
            topic_id: TOPIC,
            partition_id: index,
            ..PartitionChangeRecord::default()
        }
        .into()
    }

    fn config(kind: ConfigResourceKind, name: &str) -> Record {
        ConfigRecord {
            resource_type: kind.0,
            resource_name: name.into(),
            ..ConfigRecord::default()
        }
        .into()
    }

    fn delta(records: &[Record]) -> MetadataDelta {
        let mut delta = MetadataDelta::default();
        for record in records {
            delta.note(record);
        }
        delta
    }

    #[test]
    fn metadata_delta_lists_the_changed_partitions_brokers_configs_and_topics() {
        assert!(delta(&[NoOpRecord::default().into()]).is_empty());
        let MetadataDelta::Some(changes) = delta(&[
            change(1),
            change(3),
            change(1),
            config(ConfigResourceKind::TOPIC, "t"),
            UnfenceBrokerRecord::default().into(),
        ]) else {
            panic!("expected an incremental metadata delta, got a full one");
        };
        let indexes: Vec<i32> = changes.partitions.iter().map(|p| p.index.0).collect();
        assert_eq!(indexes, [1, 3]);
        assert!(changes.brokers && changes.topic_configs.contains("t"));
        assert!(!changes.node_configs && !changes.others);
        let node = delta(&[config(ConfigResourceKind::BROKER, "1")]);
        assert_ne!(node, delta(&[config(ConfigResourceKind::GROUP, "g")]));
        let removed = RemoveTopicRecord {
            topic_id: TOPIC,
            ..RemoveTopicRecord::default()
        };
        let MetadataDelta::Some(changes) = delta(&[removed.into()]) else {
            panic!("expected an incremental metadata delta, got a full one");
        };
        assert!(changes.removed_topics.contains(&TOPIC));
    }

    #[test]
    fn merged_metadata_deltas_contain_the_changes_of_both() {
        let mut all = delta(&[change(1)]);
        all.merge(delta(&[change(2)]));
        assert_eq!(all, delta(&[change(1), change(2)]));
        all.merge(MetadataDelta::All);
        all.merge(delta(&[change(3)]));
        assert_eq!(all, MetadataDelta::All);
    }
}
