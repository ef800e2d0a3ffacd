//! Adds the free space and some log sizes to a partial view, which lists no working directory.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{LogDir, PartitionId, View};
use klamm_protocol::SmallString;
use klamm_protocol::messages::describe_log_dirs::DescribableLogDirTopic;

use super::{Brokers, describe_log_dirs};
use crate::{Admin, BrokerId};

/// The log directories of the brokers, with the replicas of only some partitions.
pub(crate) struct Sizes<'a> {
    partitions: &'a BTreeSet<PartitionId>,
    brokers: BTreeMap<BrokerId, Vec<LogDir>>,
}

impl<'a> Sizes<'a> {
    /// Reads the sizes of `partitions`. Returns `None` unless every responding broker of `view`
    /// reports only working directories.
    pub(crate) async fn read(
        admin: &Admin,
        view: &View,
        partitions: &'a BTreeSet<PartitionId>,
    ) -> Option<Self> {
        let responding = Brokers::responding(admin, view);
        let requests = responding.spawn(|id, broker| {
            let topics = hosted_topics(view, partitions, id);
            async move { describe_log_dirs(&broker, Some(topics)).await }
        });

        let mut brokers = BTreeMap::new();
        for (id, response) in requests.join_all().await {
            let dirs = response.ok()?;
            if dirs.is_empty() || dirs.iter().any(|dir| dir.error.is_some()) {
                return None;
            }
            brokers.insert(id, dirs);
        }
        Some(Self {
            partitions,
            brokers,
        })
    }

    /// Records the directories in `view`. The sizes of the other partitions move there from
    /// `previous`.
    pub(crate) fn apply_to(self, view: &mut View, previous: &mut View) {
        for (id, mut dirs) in self.brokers {
            let earlier = previous.brokers.get_mut(&id);
            let earlier = earlier.and_then(|broker| broker.log_dirs.take());
            for mut old in earlier.into_iter().flatten() {
                let Some(dir) = dirs.iter_mut().find(|dir| dir.path == old.path) else {
                    continue;
                };
                for partition in self.partitions {
                    old.replicas.remove(partition);
                    old.future_replicas.remove(partition);
                }

                // The few sizes that were read are inserted among the many others.
                let read = std::mem::replace(&mut dir.replicas, old.replicas);
                dir.replicas.extend(read);
                dir.future_replicas.extend(old.future_replicas);
            }

            if let Some(broker) = view.brokers.get_mut(&id) {
                broker.log_dirs = Some(dirs);
            }
        }
    }
}

fn hosted_topics(
    view: &View,
    partitions: &BTreeSet<PartitionId>,
    broker: BrokerId,
) -> Vec<DescribableLogDirTopic> {
    let mut topics: BTreeMap<&SmallString, Vec<i32>> = BTreeMap::new();
    for (name, index) in partitions {
        let partition = view.cluster.partition(name, *index);
        if partition.is_some_and(|partition| partition.replicas.contains(&broker)) {
            topics.entry(name).or_default().push(*index);
        }
    }

    let topic = |(name, indexes): (&SmallString, Vec<i32>)| DescribableLogDirTopic {
        topic: name.clone(),
        partitions: indexes.into_iter().collect(),
        ..Default::default()
    };
    topics.into_iter().map(topic).collect()
}
