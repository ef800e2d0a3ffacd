//! Topics and their partitions.

mod indexes;
mod places;

use std::sync::Arc;

use klamm_protocol::data::metadata::{PartitionChangeRecord, PartitionRecord, TopicRecord};
use klamm_protocol::{BrokerId, PartitionIndex, Uuid};

use crate::{ApplyError, MetadataVersion, Partition, Place, Record, SharedMap};
use indexes::Indexes;
use places::PartitionSet;

/// The number of partitions per copy-on-write chunk.
const CHUNK: usize = 64;

/// The internal topics in which coordinators store their state. The leader of each partition is the
/// coordinator for the keys, such as group ids, that hash to that partition.
const INTERNAL_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];

/// Whether `topic` is a coordinator's internal topic.
pub fn is_internal_topic(topic: &str) -> bool {
    INTERNAL_TOPICS.contains(&topic)
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    id: Uuid,
    name: Arc<str>,
    /// The partitions, in copy-on-write chunks of [`CHUNK`]. The last chunk may be shorter, but no
    /// chunk is empty.
    chunks: Vec<Arc<Vec<Partition>>>,
}

impl Topic {
    /// The topic id.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// The topic name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Looks up one of the topic's partitions by index.
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        let index = usize::try_from(index.0).ok()?;
        self.chunks.get(index / CHUNK)?.get(index % CHUNK)
    }

    /// The number of partitions in the topic.
    pub fn partition_count(&self) -> usize {
        let last = self.chunks.last();
        last.map_or(0, |last| (self.chunks.len() - 1) * CHUNK + last.len())
    }

    /// The topic's partitions, in index order.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &Partition)> {
        let partitions = self.chunks.iter().flat_map(|chunk| chunk.iter());
        (0..).map(PartitionIndex).zip(partitions)
    }

    /// Adds the next partition.
    fn push(&mut self, partition: Partition) {
        match self.chunks.last_mut().filter(|last| last.len() < CHUNK) {
            Some(last) => Arc::make_mut(last).push(partition),
            None => self.chunks.push(Arc::new(vec![partition])),
        }
    }

    /// Mutable access to a partition, which must exist.
    fn partition_mut(&mut self, index: usize) -> &mut Partition {
        &mut Arc::make_mut(&mut self.chunks[index / CHUNK])[index % CHUNK]
    }
}

/// All topics in the cluster, with secondary indexes to find partitions by broker or by state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    by_id: SharedMap<Uuid, Arc<Topic>>,
    by_name: SharedMap<Arc<str>, Uuid>,
    /// An index for detecting metric name collisions. Each topic whose name contains '.' or '_' has
    /// a key `(normalized name, topic name)`, where normalizing replaces '.' with '_'.
    collidable: SharedMap<(Arc<str>, Arc<str>), ()>,
    indexes: Indexes,
}

impl Topics {
    /// The topic with this id.
    pub fn by_id(&self, id: Uuid) -> Option<&Topic> {
        self.by_id.get(&id).map(Arc::as_ref)
    }

    /// The topic with this name.
    pub fn by_name(&self, name: &str) -> Option<&Topic> {
        self.by_id(*self.by_name.get(name)?)
    }

    /// Looks up a partition by topic id and partition index.
    pub fn partition(&self, place: Place) -> Option<&Partition> {
        self.by_id(place.topic)?.partition(place.index)
    }

    /// Finds a topic whose metric name collides with `name`, since metrics treat '.' and '_' alike.
    pub fn colliding(&self, name: &str) -> Option<&str> {
        let unified = unified(name)?;
        let first = (unified.clone(), Arc::from(""));
        let ((other, name), ()) = self.collidable.range(first..).next()?;
        (*other == unified).then_some(&**name)
    }

    /// How many topics there are.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is no topic.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Every topic in the order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.by_id.into_iter().map(|(_, topic)| &**topic)
    }

    /// Every topic in the order of the names.
    pub fn iter_by_name(&self) -> impl Iterator<Item = &Topic> {
        self.by_name
            .into_iter()
            .filter_map(|(_, id)| self.by_id(*id))
    }

    /// The partitions in which the broker is a replica, in the ISR, in the ELR or the leader.
    pub fn of_broker(&self, broker: BrokerId) -> impl Iterator<Item = (Place, &Partition)> {
        let places = self.indexes.of_broker(broker);
        self.at(places.into_iter().flat_map(PartitionSet::iter))
    }

    /// The partitions that the broker leads.
    pub fn led_by(&self, broker: BrokerId) -> impl Iterator<Item = (Place, &Partition)> {
        self.of_broker(broker)
            .filter(move |(_, partition)| partition.leader() == broker)
    }

    /// The partitions with the broker in their ISR.
    pub fn with_in_isr(&self, broker: BrokerId) -> impl Iterator<Item = (Place, &Partition)> {
        self.of_broker(broker)
            .filter(move |(_, partition)| partition.isr().contains(&broker))
    }

    /// The partitions with the broker in their ELR.
    pub fn with_in_elr(&self, broker: BrokerId) -> impl Iterator<Item = (Place, &Partition)> {
        self.of_broker(broker)
            .filter(move |(_, partition)| partition.elr().contains(&broker))
    }

    /// The total number of partitions.
    pub fn partition_count(&self) -> usize {
        self.indexes.partitions
    }

    /// The number of leaderless partitions, computed without scanning all partitions.
    pub fn leaderless_count(&self) -> usize {
        self.indexes.leaderless.len()
    }

    /// The number of partitions that are not led by their preferred replica.
    pub fn off_preferred_count(&self) -> usize {
        self.indexes.off_preferred.len()
    }

    /// The number of partitions being reassigned, computed without scanning all partitions.
    pub fn reassigning_count(&self) -> usize {
        self.indexes.reassigning.len()
    }

    /// The partitions without a leader.
    pub fn leaderless(&self) -> impl Iterator<Item = (Place, &Partition)> {
        self.at(self.indexes.leaderless.iter())
    }

    /// The partitions whose leader is not the preferred replica, including leaderless ones.
    pub fn off_preferred(&self) -> impl Iterator<Item = (Place, &Partition)> {
        self.at(self.indexes.off_preferred.iter())
    }

    /// The partitions that are being reassigned.
    pub fn reassigning(&self) -> impl Iterator<Item = (Place, &Partition)> {
        self.at(self.indexes.reassigning.iter())
    }

    /// Resumes [`Topics::of_broker`] after the partition `last`, for a scan in bounded steps.
    pub fn of_broker_after(
        &self,
        broker: BrokerId,
        last: Option<Place>,
    ) -> impl Iterator<Item = (Place, &Partition)> {
        let places = self.indexes.of_broker(broker).into_iter();
        self.at(places.flat_map(move |places| places.after(last)))
    }

    /// Resumes [`Topics::leaderless`] after the partition `last`.
    pub fn leaderless_after(
        &self,
        last: Option<Place>,
    ) -> impl Iterator<Item = (Place, &Partition)> {
        self.at(self.indexes.leaderless.after(last))
    }

    /// Resumes [`Topics::off_preferred`] after the partition `last`.
    pub fn off_preferred_after(
        &self,
        last: Option<Place>,
    ) -> impl Iterator<Item = (Place, &Partition)> {
        self.at(self.indexes.off_preferred.after(last))
    }

    fn at(&self, places: impl Iterator<Item = Place>) -> impl Iterator<Item = (Place, &Partition)> {
        places.filter_map(|place| Some((place, self.partition(place)?)))
    }

    pub(crate) fn add(&mut self, record: &TopicRecord) -> Result<(), ApplyError> {
        let id = record.topic_id;
        if self.by_name(&record.name).is_some() || self.by_id(id).is_some() {
            return Err(ApplyError::TopicExists(record.name.to_string()));
        }
        let name: Arc<str> = Arc::from(&*record.name);
        self.by_name.insert_cow(name.clone(), id);
        if let Some(unified) = unified(&name) {
            self.collidable.insert_cow((unified, name.clone()), ());
        }
        let chunks = Vec::new();
        self.by_id
            .insert_cow(id, Arc::new(Topic { id, name, chunks }));
        Ok(())
    }

    /// Removes a topic and returns its name.
    pub(crate) fn remove(&mut self, id: Uuid) -> Result<Arc<str>, ApplyError> {
        let topic = self
            .by_id
            .remove_cow(&id)
            .ok_or(ApplyError::UnknownTopic(id))?;
        self.by_name.remove_cow(&topic.name);
        if let Some(unified) = unified(&topic.name) {
            self.collidable.remove_cow(&(unified, topic.name.clone()));
        }
        for (index, partition) in topic.partitions() {
            let place = Place { topic: id, index };
            self.indexes.replace(place, Some(partition), None);
        }
        Ok(topic.name.clone())
    }

    pub(crate) fn add_partition(&mut self, record: &PartitionRecord) -> Result<(), ApplyError> {
        let place = Place::of(record.topic_id, record.partition_id);
        let partition = Partition::from_record(record)?;
        let topic = self.by_id.get_mut_cow(&place.topic);
        let topic = topic.ok_or(ApplyError::UnknownTopic(place.topic))?;
        let count = topic.partition_count();
        let index = usize::try_from(place.index.0).ok();
        match index.filter(|index| *index <= count) {
            Some(index) if index == count => {
                self.indexes.replace(place, None, Some(&partition));
                Arc::make_mut(topic).push(partition);
            }
            Some(_) => self.replace(place, partition),
            None => return Err(ApplyError::PartitionOutOfOrder(place)),
        }
        Ok(())
    }

    pub(crate) fn change_partition(
        &mut self,
        record: &PartitionChangeRecord,
    ) -> Result<(), ApplyError> {
        let place = Place::of(record.topic_id, record.partition_id);
        self.by_id(place.topic)
            .ok_or(ApplyError::UnknownTopic(place.topic))?;
        let partition = self
            .partition(place)
            .ok_or(ApplyError::UnknownPartition(place))?;
        let changed = partition.changed_by(record)?;
        self.replace(place, changed);
        Ok(())
    }

    /// Clears the ELR and last known ELR of a topic's partitions. An empty name means all topics.
    pub(crate) fn clear_elr(&mut self, name: &str) -> Result<(), ApplyError> {
        let topics: Vec<&Topic> = match name {
            "" => self.iter().collect(),
            name => {
                let topic = self.by_name(name);
                vec![topic.ok_or_else(|| ApplyError::UnknownTopicName(name.to_owned()))?]
            }
        };
        let mut changes = Vec::new();
        for topic in topics {
            for (index, partition) in topic.partitions() {
                if partition.elr().is_empty() && partition.last_known_elr().is_empty() {
                    continue;
                }
                let place = Place {
                    topic: topic.id,
                    index,
                };
                let changed = partition.changed_by(&PartitionChangeRecord {
                    topic_id: topic.id,
                    partition_id: index.0,
                    eligible_leader_replicas: Some(Default::default()),
                    last_known_elr: Some(Default::default()),
                    ..Default::default()
                })?;
                changes.push((place, changed));
            }
        }
        for (place, changed) in changes {
            self.replace(place, changed);
        }
        Ok(())
    }

    /// Replaces a partition that exists.
    fn replace(&mut self, place: Place, changed: Partition) {
        let topic = self.by_id.get_mut_cow(&place.topic);
        let topic = topic.expect("the partition being replaced exists");
        let partition = Arc::make_mut(topic).partition_mut(place.index.0 as usize);
        self.indexes.replace(place, Some(partition), Some(&changed));
        *partition = changed;
    }

    pub(crate) fn records(&self, version: MetadataVersion) -> impl Iterator<Item = Record> {
        self.iter().flat_map(move |topic| {
            let named = TopicRecord {
                name: (&*topic.name).into(),
                topic_id: topic.id,
                ..Default::default()
            };
            let partitions = topic.partitions().map(move |(index, partition)| {
                Record::Partition(partition.to_record(topic.id, index, version))
            });
            std::iter::once(Record::Topic(named)).chain(partitions)
        })
    }

    #[cfg(test)]
    pub(crate) fn assert_indexes_equal_a_full_scan(&self) {
        let mut scanned = Indexes::default();
        for topic in self.iter() {
            for (index, partition) in topic.partitions() {
                let place = Place {
                    topic: topic.id,
                    index,
                };
                scanned.partitions += 1;
                for broker in partition.members() {
                    scanned.by_broker.entry(broker).or_default().insert(place);
                }
                if partition.leader() == BrokerId::NONE {
                    scanned.leaderless.insert(place);
                }
                if partition
                    .replicas()
                    .first()
                    .is_some_and(|first| *first != partition.leader())
                {
                    scanned.off_preferred.insert(place);
                }
                if !partition.adding().is_empty() || !partition.removing().is_empty() {
                    scanned.reassigning.insert(place);
                }
            }
        }
        assert_eq!(self.indexes, scanned);
        let names: SharedMap<_, _> = self
            .iter()
            .map(|topic| (topic.name.clone(), topic.id))
            .collect();
        assert_eq!(self.by_name, names);
        let collidable = names
            .into_iter()
            .filter(|(name, _)| name.contains(['.', '_']));
        let collidable =
            collidable.map(|(name, _)| ((name.replace('.', "_").into(), name.clone()), ()));
        assert_eq!(self.collidable, collidable.collect());
    }
}

/// Normalizes a topic name as metrics do, by replacing '.' with '_'. Returns `None` if the name
/// contains neither character, and so cannot collide with another.
fn unified(name: &str) -> Option<Arc<str>> {
    name.contains(['.', '_'])
        .then(|| name.replace('.', "_").into())
}
