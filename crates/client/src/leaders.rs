use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use klamm_protocol::{BrokerId, LeaderEpoch, PartitionIndex, SmallString, Uuid};

use crate::admin::{TopicDescription, TopicSelection, metadata_from};
use crate::client::{Client, Route};
use crate::retry::Deadline;
use crate::{ClientError, ItemError, TopicPartition};

/// `metadata.max.age.ms`: the interval of the periodic refresh that discovers new partitions.
pub(crate) const METADATA_MAX_AGE: Duration = Duration::from_secs(300);

/// The cached partition leaders of the topics that a producer or consumer uses.
#[derive(Debug, Default)]
pub(crate) struct Leaders {
    topics: HashMap<SmallString, Result<Topic, ItemError>>,
    /// Maps topic ids to names, for responses that identify topics only by id.
    names: HashMap<Uuid, SmallString>,
    /// Topics whose metadata needs a refresh.
    stale: BTreeSet<SmallString>,
}

#[derive(Debug)]
struct Topic {
    id: Option<Uuid>,
    partitions: BTreeMap<PartitionIndex, Leadership>,
}

/// A partition's leader and leader epoch, if known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    pub(crate) leader: Option<BrokerId>,
    pub(crate) epoch: Option<LeaderEpoch>,
}

impl Leaders {
    /// A topic's partition count or error, or `None` before its first refresh.
    pub(crate) fn partitions(&self, topic: &SmallString) -> Option<Result<i32, ItemError>> {
        let known = self.topics.get(topic)?.as_ref();
        Some(known.map(Topic::count).map_err(Clone::clone))
    }

    /// The partitions of a topic that have a leader.
    pub(crate) fn led(&self, topic: &SmallString) -> Vec<PartitionIndex> {
        let Some(Ok(topic)) = self.topics.get(topic) else {
            return Vec::new();
        };
        let partitions = topic.partitions.iter();
        partitions
            .filter(|(_, known)| known.leader.is_some())
            .map(|(index, _)| *index)
            .collect()
    }

    /// The cached leader of a partition.
    pub(crate) fn of(&self, partition: &TopicPartition) -> Leadership {
        match self.topics.get(&partition.topic) {
            Some(Ok(topic)) => topic.partitions.get(&partition.partition).copied(),
            _ => None,
        }
        .unwrap_or_default()
    }

    /// A topic's ID, if the server reported one.
    pub(crate) fn id(&self, topic: &SmallString) -> Option<Uuid> {
        self.topics.get(topic)?.as_ref().ok()?.id
    }

    /// Looks up a topic's name by its id.
    pub(crate) fn named(&self, id: Uuid) -> Option<&SmallString> {
        self.names.get(&id)
    }

    /// Includes a topic in the next refresh.
    pub(crate) fn invalidate(&mut self, topic: &SmallString) {
        if !self.stale.contains(topic) {
            self.stale.insert(topic.clone());
        }
    }

    /// Removes a topic from the cache.
    pub(crate) fn forget(&mut self, topic: &SmallString) {
        self.set(topic.clone(), None);
    }

    /// Replaces a topic's entry and updates the ID index.
    fn set(&mut self, name: SmallString, topic: Option<Result<Topic, ItemError>>) {
        let id_of = |topic: &Result<Topic, ItemError>| topic.as_ref().ok()?.id;
        if let Some(id) = topic.as_ref().and_then(id_of) {
            self.names.insert(id, name.clone());
        }
        let new = topic.as_ref().and_then(id_of);
        let before = match topic {
            Some(topic) => self.topics.insert(name, topic),
            None => self.topics.remove(&name),
        };
        let before = before.as_ref().and_then(id_of);
        if let Some(id) = before.filter(|id| Some(*id) != new) {
            self.names.remove(&id);
        }
    }

    /// Includes every topic in the next refresh.
    fn invalidate_all(&mut self) {
        self.stale.extend(self.topics.keys().cloned());
    }

    /// Whether any topic needs a refresh.
    pub(crate) fn is_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    /// The topics to refresh: the stale ones, or all if none is stale.
    pub(crate) fn due(&mut self) -> Vec<SmallString> {
        if self.stale.is_empty() {
            self.invalidate_all();
        }
        self.stale.iter().cloned().collect()
    }

    /// Merges a metadata response. Older leader epochs are ignored, because brokers learn of a new
    /// leader at different times (KIP-320).
    pub(crate) fn learn(
        &mut self,
        topics: BTreeMap<SmallString, Result<TopicDescription, ItemError>>,
    ) {
        for (name, reported) in topics {
            let reported = reported.map(Topic::from);
            let lacks_leader = match &reported {
                Ok(topic) => topic
                    .partitions
                    .values()
                    .any(|known| known.leader.is_none()),
                Err(error) => error.code.is_retriable(),
            };
            if !lacks_leader {
                self.stale.remove(&name);
            }
            match (self.topics.get_mut(&name), reported) {
                (Some(Ok(known)), Ok(reported)) if known.id == reported.id => known.merge(reported),
                // A transient error from a lagging broker does not mean that the topic was deleted.
                (Some(Ok(_)), Err(error)) if error.code.is_retriable() => {}
                (_, reported) => self.set(name, Some(reported)),
            }
        }
    }

    /// Caches the new leader that a response names (KIP-951), if its leader epoch is newer than the
    /// cached one. Returns whether the cache was updated.
    pub(crate) fn moved(&mut self, partition: &TopicPartition, to: Leadership) -> bool {
        let Some(Ok(topic)) = self.topics.get_mut(&partition.topic) else {
            return false;
        };
        match topic.partitions.get_mut(&partition.partition) {
            Some(known) if to.leader.is_some() && to.epoch > known.epoch => {
                *known = to;
                true
            }
            _ => false,
        }
    }
}

impl Topic {
    fn count(&self) -> i32 {
        let last = self.partitions.keys().next_back();
        last.map_or(0, |last| last.0.saturating_add(1))
    }

    fn merge(&mut self, reported: Self) {
        for (index, reported) in reported.partitions {
            let known = self.partitions.entry(index).or_insert(reported);
            if reported.epoch >= known.epoch {
                *known = reported;
            }
        }
    }
}

impl From<TopicDescription> for Topic {
    fn from(topic: TopicDescription) -> Self {
        let partitions = topic.partitions.into_iter().map(|partition| {
            let leadership = Leadership {
                leader: partition.leader,
                epoch: partition.leader_epoch,
            };
            (partition.index, leadership)
        });
        Self {
            id: topic.id,
            partitions: partitions.collect(),
        }
    }
}

impl Leadership {
    /// Converts the leader hint in a tagged field, where -1 means unknown.
    pub(crate) fn from_hint(leader: i32, epoch: i32) -> Self {
        Self {
            leader: BrokerId(leader).known(),
            epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
        }
    }

    /// The epoch for requests, or -1 if unknown.
    pub(crate) fn wire_epoch(self) -> i32 {
        self.epoch.map_or(-1, |epoch| epoch.0)
    }
}

/// Fetches topic metadata without auto-creating topics.
pub(crate) async fn ask(
    client: Client,
    route: Route,
    topics: Vec<SmallString>,
    deadline: Deadline,
) -> Result<BTreeMap<SmallString, Result<TopicDescription, ItemError>>, ClientError> {
    let topics = TopicSelection::Named(topics);
    Ok(metadata_from(&client, route, &topics, deadline)
        .await?
        .topics)
}

#[cfg(test)]
mod tests;
