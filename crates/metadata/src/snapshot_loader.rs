//! Builds an image from the records of a snapshot.

use klamm_protocol::data::metadata::PartitionRecord;

use crate::{ApplyError, Image, Record};

/// Builds an image from the records of a snapshot.
///
/// A topic's partitions may be in any order. Apache Kafka writes them in the order of a hash table,
/// which is ascending only up to partition 65,535.
#[derive(Debug, Default)]
pub struct SnapshotLoader {
    image: Image,
    /// The partitions that came before one with a lower index.
    deferred: Vec<PartitionRecord>,
}

impl SnapshotLoader {
    /// Applies the snapshot's next record.
    pub fn apply(&mut self, record: Record) -> Result<(), ApplyError> {
        match (self.image.apply(&record), record) {
            (Err(ApplyError::PartitionOutOfOrder(_)), Record::Partition(partition)) => {
                self.deferred.push(partition);
                Ok(())
            }
            (result, _) => result,
        }
    }

    /// Returns the image. Fails if a topic's partition indexes have a gap.
    pub fn finish(mut self) -> Result<Image, ApplyError> {
        self.deferred.sort_by_key(|record| record.partition_id);
        for partition in self.deferred {
            self.image.apply(&Record::Partition(partition))?;
        }
        Ok(self.image)
    }
}

#[cfg(test)]
mod tests {
    use klamm_protocol::Uuid;
    use klamm_protocol::data::metadata::TopicRecord;

    use super::*;

    fn load(partitions: &[i32]) -> Result<Image, ApplyError> {
        let mut loader = SnapshotLoader::default();
        for (name, id) in [("a", 1), ("b", 2)] {
            let topic_id = Uuid::from_bytes([id; 16]);
            loader.apply(Record::from(TopicRecord {
                name: name.into(),
                topic_id,
                ..Default::default()
            }))?;
            for &partition_id in partitions {
                loader.apply(Record::from(PartitionRecord {
                    topic_id,
                    partition_id,
                    leader_epoch: partition_id,
                    ..Default::default()
                }))?;
            }
        }
        loader.finish()
    }

    #[test]
    fn snapshot_loader_accepts_partition_records_in_any_order() {
        let ascending = load(&[0, 1, 2, 3]).unwrap();
        assert_eq!(ascending.topics().partition_count(), 8);
        for order in [[1, 0, 3, 2], [3, 2, 1, 0], [0, 2, 3, 1]] {
            assert_eq!(load(&order).unwrap(), ascending);
        }
    }

    #[test]
    fn snapshot_with_a_gap_in_the_partition_indexes_is_rejected() {
        for order in [[2, 0], [0, -1]] {
            assert!(matches!(
                load(&order),
                Err(ApplyError::PartitionOutOfOrder(_))
            ));
        }
    }
}
