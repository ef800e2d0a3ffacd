//! The replica orders that a recovery has changed and not yet restored.

use std::collections::BTreeMap;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use crate::{Cluster, FormatError, PartitionId};

const VERSION: u32 = 1;

/// The replica orders that a recovery has changed and not yet restored. It must be stored before
/// the change is requested, so that a later run can complete an interrupted one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryJournal {
    /// The cluster id.
    pub cluster_id: String,
    /// The reordered partitions.
    pub entries: BTreeMap<PartitionId, JournalEntry>,
}

/// A partition in a [`RecoveryJournal`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalEntry {
    /// The order to restore, without the replicas that the recovery removes.
    pub original: Vec<BrokerId>,
    topic_id: Option<String>,
    /// Every replica list that the partition can have if only recoveries have changed it.
    expected: Vec<Vec<BrokerId>>,
}

impl RecoveryJournal {
    /// Returns a partition's entry, unless the topic has been recreated or something else has
    /// changed the replicas. A recovery must not undo such a change.
    pub fn entry(&self, cluster: &Cluster, id: &PartitionId) -> Option<&JournalEntry> {
        let entry = self.entries.get(id)?;
        let partition = cluster.partition(&id.0, id.1)?;

        let is_same_topic = entry.topic_id == topic_id(cluster, id);
        let has_expected_list = entry.expected.contains(&partition.replicas);
        // Removing a replica is the only reassignment that a recovery starts.
        let is_removal = entry
            .expected
            .iter()
            .any(|list| list.len() > entry.original.len());
        let has_foreign_reassignment = partition.reassigning && !is_removal;

        (is_same_topic && has_expected_list && !has_foreign_reassignment).then_some(entry)
    }

    /// Returns the replica list that a partition must get back, if it has an [entry](Self::entry).
    /// A broker that has returned before its removal began keeps its replica, in the last position.
    pub fn order_to_restore(&self, cluster: &Cluster, id: &PartitionId) -> Option<Vec<BrokerId>> {
        let original = &self.entry(cluster, id)?.original;
        let partition = cluster.partition(&id.0, id.1)?;
        if partition.reassigning {
            return Some(original.clone());
        }

        let returned = partition
            .replicas
            .iter()
            .filter(|id| !original.contains(id) && cluster.brokers.contains_key(id));
        Some(original.iter().chain(returned).copied().collect())
    }

    /// Records that a partition is about to get the replica list `order`.
    pub fn record(&mut self, cluster: &Cluster, id: &PartitionId, order: &[BrokerId]) {
        let Some(partition) = cluster.partition(&id.0, id.1) else {
            return;
        };
        let mut entry = self.entry(cluster, id).cloned().unwrap_or(JournalEntry {
            original: partition.replicas.clone(),
            topic_id: topic_id(cluster, id),
            expected: vec![partition.replicas.clone()],
        });
        entry.original.retain(|id| order.contains(id));

        // Until a removal completes, Kafka lists the removed replicas last, by id.
        let mut removing = partition.replicas.clone();
        removing.retain(|id| !order.contains(id));
        removing.sort();
        for list in [order, &entry.original] {
            entry.expected.push(list.to_vec());
            entry.expected.push([list, &removing].concat());
        }
        entry.expected.sort();
        entry.expected.dedup();

        self.cluster_id.clone_from(&cluster.id);
        self.entries.insert(id.clone(), entry);
    }

    /// Serializes the journal.
    pub fn to_json(&self) -> String {
        let numbers = |ids: &Vec<BrokerId>| ids.iter().map(|id| id.0).collect();
        let entries = self.entries.iter();
        let partitions = entries.map(|((topic, partition), entry)| StoredEntry {
            topic: topic.to_string(),
            topic_id: entry.topic_id.clone(),
            partition: *partition,
            original: numbers(&entry.original),
            expected: entry.expected.iter().map(numbers).collect(),
        });
        let document = Document {
            klamm_recovery_version: VERSION,
            cluster_id: self.cluster_id.clone(),
            partitions: partitions.collect(),
        };
        serde_json::to_string(&document).expect("strings and numbers serialize") + "\n"
    }

    /// Parses the output of [`Self::to_json`].
    pub fn from_json(text: &str) -> Result<Self, FormatError> {
        let document: Document =
            serde_json::from_str(text).map_err(|error| FormatError::Invalid(error.to_string()))?;
        if document.klamm_recovery_version != VERSION {
            return Err(FormatError::Version(document.klamm_recovery_version));
        }

        let ids = |numbers: Vec<i32>| numbers.into_iter().map(BrokerId).collect();
        let mut entries = BTreeMap::new();
        for stored in document.partitions {
            if stored.original.is_empty() || !stored.expected.contains(&stored.original) {
                let name = format!("{}-{}", stored.topic, stored.partition);
                return Err(FormatError::Invalid(format!("{name} has no valid order")));
            }
            let entry = JournalEntry {
                original: ids(stored.original),
                topic_id: stored.topic_id,
                expected: stored.expected.into_iter().map(ids).collect(),
            };
            entries.insert((stored.topic.into(), stored.partition), entry);
        }
        Ok(Self {
            cluster_id: document.cluster_id,
            entries,
        })
    }
}

fn topic_id(cluster: &Cluster, (name, _): &PartitionId) -> Option<String> {
    Some(cluster.topics.get(name)?.id?.to_string())
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a recovery journal")]
struct Document {
    klamm_recovery_version: u32,
    cluster_id: String,
    partitions: Vec<StoredEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a partition object")]
struct StoredEntry {
    topic: String,
    topic_id: Option<String>,
    partition: i32,
    original: Vec<i32>,
    expected: Vec<Vec<i32>>,
}
