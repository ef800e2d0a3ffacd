//! A group's committed offsets, and those that wait for a transaction marker.

pub(crate) mod commit;
mod delete;
pub(crate) mod fetch;

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{Image, Operation, Topic};
use klamm_protocol::data::group_coordinator::OffsetCommitValue;
use klamm_protocol::{ErrorCode, PartitionIndex, SmallString, Uuid};

use crate::GroupCall;
use crate::record::{Key, size_in_batch};
use crate::scope::Scope;

/// A topic name and partition index.
type TopicPartition = (SmallString, i32);
type Commits = BTreeMap<TopicPartition, Commit>;

#[derive(Debug, Default)]
pub(crate) struct Offsets {
    committed: Commits,
    /// The offsets of open transactions, by producer id.
    pending: BTreeMap<i64, Commits>,
    next_sequence: u64,
}

#[derive(Debug)]
struct Commit {
    value: OffsetCommitValue,
    /// A counter that orders commits by the position of their records in the log.
    sequence: u64,
}

impl Offsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.tables().all(Commits::is_empty)
    }

    pub(crate) fn is_pending(&self, partition: &TopicPartition) -> bool {
        self.pending.values().any(|it| it.contains_key(partition))
    }

    pub(crate) fn insert(
        &mut self,
        partition: TopicPartition,
        value: OffsetCommitValue,
        transaction: Option<i64>,
    ) {
        let table = match transaction {
            Some(producer_id) => self.pending.entry(producer_id).or_default(),
            None => &mut self.committed,
        };
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        table.insert(partition, Commit { value, sequence });
    }

    /// Applies an offset tombstone: removes the partition's committed offset, and its pending
    /// offsets in all open transactions.
    pub(crate) fn remove(&mut self, partition: &TopicPartition) {
        for table in self.pending.values_mut().chain([&mut self.committed]) {
            table.remove(partition);
        }
    }

    /// Applies a transaction marker: commits or discards the producer's pending offsets.
    ///
    /// A pending offset does not replace a committed offset whose record is later in the log. This
    /// matches compaction, which keeps the latest record regardless of the order of the markers.
    pub(crate) fn end_transaction(&mut self, producer_id: i64, is_commit: bool) {
        let pending = self.pending.remove(&producer_id).filter(|_| is_commit);
        for (partition, commit) in pending.unwrap_or_default() {
            if (self.committed.get(&partition)).is_none_or(|it| it.sequence < commit.sequence) {
                self.committed.insert(partition, commit);
            }
        }
    }

    /// Returns the partitions that have a committed or pending offset for which `matches` is true.
    pub(crate) fn select(
        &self,
        matches: impl Fn(&TopicPartition, &OffsetCommitValue) -> bool,
    ) -> BTreeSet<TopicPartition> {
        let found = self
            .tables()
            .flatten()
            .filter(|(partition, it)| matches(partition, &it.value));
        found.map(|(partition, _)| partition.clone()).collect()
    }

    /// Deletes offsets, in as many batches as their tombstones need.
    pub(crate) fn delete(&mut self, partitions: BTreeSet<TopicPartition>, scope: &mut Scope<'_>) {
        let mut room = 0;
        for partition in partitions {
            self.remove(&partition);
            let tombstone = Key::Offset(partition.0, partition.1).tombstone(scope.group_id);
            if room < size_in_batch(&tombstone) {
                scope.flush();
                room = scope.batch_capacity();
            }
            room = room.saturating_sub(size_in_batch(&tombstone));
            scope.batch.push(tombstone);
        }
        scope.flush();
    }

    /// Deletes the offsets of topics that were deleted while no coordinator was active, and adds
    /// the remaining topics to [`Scope::offset_topics`].
    ///
    /// The metadata image is at least as recent as this coordinator's election. A topic id that an
    /// earlier coordinator stored and the image lacks must therefore have been deleted.
    pub(crate) fn activate(&mut self, scope: &mut Scope<'_>) {
        let is_unknown = |id: Uuid| !id.is_zero() && scope.image.topics().by_id(id).is_none();
        let mut stale = self.select(|_, offset| is_unknown(offset.topic_id));
        for table in self.pending.values_mut().chain([&mut self.committed]) {
            table.retain(|_, commit| !is_unknown(commit.value.topic_id));
        }
        // A tombstone deletes both the committed and the pending offsets of a partition, and one of
        // them may belong to a new topic of the same name.
        stale.retain(|partition| !self.tables().any(|it| it.contains_key(partition)));
        self.delete(stale, scope);
        let topics = self.tables().flatten().map(|((topic, _), _)| topic.clone());
        scope.offset_topics.extend(topics);
    }

    fn tables(&self) -> impl Iterator<Item = &Commits> {
        self.pending.values().chain([&self.committed])
    }
}

/// Finds a topic whose offsets the client wants to change. Newer API versions give an id instead of
/// a name.
fn writable_topic<'a>(
    name: &str,
    id: Option<Uuid>,
    call: &GroupCall,
    image: &'a Image,
) -> Result<&'a Topic, ErrorCode> {
    let name = topic_name(name, id, image)?;
    call.authorize(Operation::Read, name)?;
    image
        .topics()
        .by_name(name)
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

fn topic_name<'a>(name: &'a str, id: Option<Uuid>, image: &'a Image) -> Result<&'a str, ErrorCode> {
    let Some(id) = id else { return Ok(name) };
    let topic = image.topics().by_id(id);
    topic.map(Topic::name).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)
}

fn existing_partition(topic: &Topic, index: i32) -> Result<TopicPartition, ErrorCode> {
    match topic.partition(PartitionIndex(index)) {
        Some(_) => Ok((topic.name().into(), index)),
        None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}
