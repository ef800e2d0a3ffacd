//! A snapshot of cluster metadata: the live brokers and the partition leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::{Admin, BrokerId, ClientError, LeaderEpoch, SmallString, TopicSelection};
use tokio::time::Instant;

/// A partition's leader and replication state, from a Metadata response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionState {
    pub(crate) leader: Option<BrokerId>,
    epoch: Option<LeaderEpoch>,
    pub(crate) preferred: Option<BrokerId>,
    replicas: usize,
    in_sync: usize,
}

/// The cluster state in one Metadata response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// When the Metadata request was sent, relative to the start of the drill.
    pub(crate) asked: Duration,
    pub(crate) at: Duration,
    /// The live brokers.
    pub(crate) brokers: BTreeSet<BrokerId>,
    /// The state of every partition of the drill's topic, by partition index.
    pub(crate) led: Vec<PartitionState>,
}

impl PartitionState {
    pub(crate) fn is_in_sync(&self) -> bool {
        self.in_sync == self.replicas
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.leader.is_some() && self.is_in_sync()
    }
}

impl Snapshot {
    /// Requests metadata from any broker.
    pub(crate) async fn fetch(
        admin: &Admin,
        topic: &SmallString,
        began: Instant,
    ) -> Result<Self, ClientError> {
        let asked = began.elapsed();
        let selection = TopicSelection::Named(vec![topic.clone()]);
        let metadata = admin.metadata(&selection, Default::default()).await?;
        let brokers = metadata.cluster.brokers.iter().map(|broker| broker.id);
        // A broker that has not learned of the topic yet returns no partitions.
        let topic = metadata.topics.into_values().find_map(Result::ok);
        let partitions = topic.map(|topic| topic.partitions).unwrap_or_default();
        let led = partitions.into_iter().map(|partition| PartitionState {
            leader: partition.leader,
            epoch: partition.leader_epoch,
            preferred: partition.preferred_leader(),
            replicas: partition.replicas.len(),
            in_sync: partition.isr.len(),
        });
        Ok(Self {
            asked,
            at: began.elapsed(),
            brokers: brokers.collect(),
            led: led.collect(),
        })
    }

    /// Merges this metadata snapshot with the previous one, `before`. A partition keeps its
    /// previous state if it is now missing or has a lower leader epoch. Both can happen when the
    /// response comes from a lagging broker.
    pub(crate) fn after(mut self, before: &Self) -> Self {
        for (led, known) in self.led.iter_mut().zip(&before.led) {
            if led.epoch < known.epoch {
                led.clone_from(known);
            }
        }
        let missing = before.led.get(self.led.len()..).unwrap_or_default();
        self.led.extend_from_slice(missing);
        self
    }

    /// Removes the broker `killed` from the live brokers and marks the partitions that it led as
    /// leaderless. Metadata responses still list a killed broker until it is fenced.
    pub(crate) fn without(mut self, killed: BrokerId) -> Self {
        self.brokers.remove(&killed);
        for led in &mut self.led {
            led.leader.take_if(|leader| *leader == killed);
        }
        self
    }

    /// Counts the partitions that each broker leads. Every ID in `brokers` gets an entry, even if
    /// its count is zero.
    pub(crate) fn leads(
        &self,
        brokers: impl IntoIterator<Item = BrokerId>,
    ) -> BTreeMap<BrokerId, usize> {
        let mut counts: BTreeMap<BrokerId, usize> = brokers.into_iter().map(|id| (id, 0)).collect();
        for leader in self.led.iter().filter_map(|led| led.leader) {
            *counts.entry(leader).or_default() += 1;
        }
        counts
    }
}

/// The broker that leads the most partitions; the lowest id breaks ties.
pub(crate) fn busiest(counts: &BTreeMap<BrokerId, usize>) -> Option<BrokerId> {
    let most = counts.values().max()?;
    counts
        .iter()
        .find(|(_, count)| *count == most)
        .map(|(id, _)| *id)
}

/// Test fixtures.
#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    /// Builds the partition state that the drill observes at one time. Each partition has three
    /// replicas and is given as (leader or -1, leader epoch, ISR size).
    pub(crate) fn snapshot(at_ms: u64, brokers: &[i32], led: &[(i32, i32, usize)]) -> Snapshot {
        let led = led.iter().map(|&(leader, epoch, in_sync)| PartitionState {
            leader: BrokerId(leader).known(),
            epoch: Some(LeaderEpoch(epoch)),
            preferred: None,
            replicas: 3,
            in_sync,
        });
        Snapshot {
            asked: Duration::from_millis(at_ms),
            at: Duration::from_millis(at_ms),
            brokers: brokers.iter().copied().map(BrokerId).collect(),
            led: led.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::snapshot;
    use super::*;

    #[test]
    fn drill_picks_the_broker_with_the_most_leaders_and_breaks_ties_by_lowest_id() {
        let led = [3, 2, -1, 2, 3].map(|leader| (leader, 1, 3));
        let counted = snapshot(0, &[], &led).leads([1, 2, 3].map(BrokerId));
        let expected = [(BrokerId(1), 0), (BrokerId(2), 2), (BrokerId(3), 2)];
        assert_eq!(counted, expected.into());
        assert_eq!(busiest(&counted), Some(BrokerId(2)));
        assert_eq!(busiest(&BTreeMap::new()), None);
    }

    #[test]
    fn drill_ignores_metadata_responses_with_a_stale_leader_epoch() {
        let before = snapshot(0, &[1, 2], &[(1, 5, 3), (2, 7, 3), (1, 1, 3)]);
        let now = snapshot(9, &[2], &[(-1, 6, 2), (1, 6, 3)]).after(&before);
        assert_eq!(now, snapshot(9, &[2], &[(-1, 6, 2), (2, 7, 3), (1, 1, 3)]));
        // A response without the topic keeps the known leaders.
        assert_eq!(snapshot(9, &[1, 2], &[]).after(&before).led, before.led);
    }

    #[test]
    fn drill_treats_the_partitions_led_by_a_killed_broker_as_leaderless() {
        let reported = snapshot(9, &[1, 2], &[(1, 5, 3), (2, 7, 3), (-1, 1, 3)]);
        let expected = snapshot(9, &[2], &[(-1, 5, 3), (2, 7, 3), (-1, 1, 3)]);
        assert_eq!(reported.without(BrokerId(1)), expected);
    }
}
