//! Finds the partitions of an election in the metadata, and waits for their preferred replicas.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, Partition, Unverified};
use klamm_protocol::SmallString;

use super::Election;
use crate::leadership::moves::find;
use crate::leadership::{Event, Outcome, Poller, WaveOptions, observe_merged, report_download};
use crate::{ClientError, ElectionType, ErrorCode, TopicPartition, TopicSelection};

/// The number of partitions whose topics a wait polls at a time.
const POLLED_PARTITIONS: usize = 500;

/// Chooses the partitions of an [`Election`].
pub trait Selection {
    /// Returns the topics whose metadata the choice needs.
    fn topics(&self) -> TopicSelection {
        TopicSelection::All
    }

    /// Returns the partitions to elect.
    fn partitions(&self, cluster: &Cluster, election: ElectionType) -> Vec<TopicPartition>;

    /// Whether the user gave a topic by its name. Its deletion then fails the election, and its
    /// offline partitions are awaited.
    fn is_named(&self, _topic: &str) -> bool {
        false
    }

    /// Whether the topics that the user may not describe are selected too.
    fn includes_hidden_topics(&self) -> bool {
        false
    }
}

/// Selects every partition that needs the election. A strict election leaves out the topics that
/// the user may not describe.
#[derive(Clone, Copy, Debug)]
pub struct WholeCluster;

impl Selection for WholeCluster {
    fn includes_hidden_topics(&self) -> bool {
        true
    }

    fn partitions(&self, cluster: &Cluster, election: ElectionType) -> Vec<TopicPartition> {
        let applies = |partition: &Partition| match election {
            ElectionType::Preferred => !partition.is_led_by_preferred(),
            ElectionType::Unclean => partition.leader.is_none(),
        };
        cluster
            .partitions()
            .filter(|(.., partition)| applies(partition))
            .map(|(name, _, partition)| TopicPartition::new(name.clone(), partition.index))
            .collect()
    }
}

/// Selects exactly these partitions.
pub(super) struct Listed<'a>(pub(super) &'a [TopicPartition]);

impl Selection for Listed<'_> {
    fn partitions(&self, _: &Cluster, _: ElectionType) -> Vec<TopicPartition> {
        self.0.to_vec()
    }
}

/// The result of [`Election::select`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Selected {
    /// The metadata from before the election.
    pub cluster: Cluster,
    /// The partitions to elect.
    pub partitions: Vec<TopicPartition>,
    /// The brokers whose metadata could not be compared.
    pub unverified: Vec<Unverified>,
}

impl Election<'_> {
    /// Reads the metadata, and applies `selection` to it. This first waits up to
    /// [`WaveOptions::wait`] for the preferred replicas to be in sync.
    pub async fn select(
        &self,
        selection: &impl Selection,
        options: &WaveOptions,
        mut notify: impl FnMut(Event),
    ) -> Result<Selected, ClientError> {
        let read = self.read_selection(selection);
        let selected = report_download(self.admin, read, &mut notify).await?;

        let is_awaited = |id: &TopicPartition, cluster: &Cluster| {
            let Some(partition) = find(cluster, id) else {
                return false;
            };
            partition.preferred_leader().is_some_and(|broker| {
                // A running replica cannot catch up without a leader.
                let can_catch_up = !cluster.lacks_leader_to_follow(partition, broker);
                !partition.isr.contains(&broker) && (can_catch_up || selection.is_named(&id.topic))
            })
        };

        let mut awaited = selected.partitions.clone();
        awaited.retain(|id| is_awaited(id, &selected.cluster));
        if awaited.is_empty() || options.wait.is_zero() {
            return Ok(selected);
        }

        drop(selected);
        let mut poller = Poller::new(options.wait);
        while !awaited.is_empty() && poller.tick().await {
            notify(Event::Waiting(awaited.len()));

            // A few topics suffice to see that the wait is not over.
            let mut rest = awaited.split_off(awaited.len().min(POLLED_PARTITIONS));
            let names: BTreeSet<_> = awaited.iter().map(|id| id.topic.clone()).collect();
            let (polled, _) = observe_merged(self.admin, &TopicSelection::named(names)).await?;
            awaited.retain(|id| is_awaited(id, &polled));
            awaited.append(&mut rest);
        }

        self.read_selection(selection).await
    }

    /// Polls the metadata until it shows the new leaders, for at most three seconds. Returns it, and
    /// the selected topics that were deleted since `before`. Their failures are removed from the
    /// outcomes, unless they were named.
    pub async fn conclude(
        &mut self,
        selection: &impl Selection,
        before: &Cluster,
    ) -> Result<(Cluster, BTreeSet<SmallString>), ClientError> {
        let after = self.observe_result(&selection.topics(), before).await?;

        let mut deleted = BTreeSet::new();
        self.outcomes.retain(|id, outcome| {
            let topic = &id.topic;
            let topic_id = |cluster: &Cluster| cluster.topics.get(topic).map(|known| known.id);
            let is_deleted = match outcome {
                Outcome::Changed | Outcome::NotNeeded => false,
                Outcome::Failed(error) if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                    true
                }
                _ => topic_id(&after) != topic_id(before),
            };

            let has_existed = topic_id(before).is_some();
            let is_omitted = is_deleted && has_existed && !selection.is_named(topic);
            if is_omitted {
                deleted.insert(topic.clone());
            }
            !is_omitted
        });
        Ok((after, deleted))
    }

    async fn read_selection(&self, selection: &impl Selection) -> Result<Selected, ClientError> {
        // One stale broker could hide the partitions that need an election.
        let (cluster, unverified) = observe_merged(self.admin, &selection.topics()).await?;
        Ok(Selected {
            partitions: selection.partitions(&cluster, self.election_type),
            cluster,
            unverified,
        })
    }
}
