//! Finds the min ISRs that a run with another journal may have lowered.
//!
//! A topic is suspect if it has its own min ISR, and throttled leader replicas that this journal
//! did not write. The value looks lowered if it equals the number of those replicas in a partition.

use std::collections::{BTreeMap, BTreeSet};

use super::{ReassignmentJournal, items, partition_of};
use crate::TemporaryConfig::{LeaderReplicas, MinIsr};
use crate::{ConfigValues, ReassignmentPlan, TemporaryConfig, View};

/// The own min ISR of a topic that another run or tool has throttled.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnrecordedMinIsr {
    /// The topic.
    pub topic: String,
    /// Its `min.insync.replicas`.
    pub value: usize,
    /// Whether klamm would have set this value together with that throttle: it equals the number
    /// of a partition's throttled leader replicas.
    pub looks_lowered: bool,
}

impl ReassignmentJournal {
    /// Returns the configs that [`Self::unrecorded_min_isrs`] needs: those of the plan's topics.
    ///
    /// A file that was generated again after the copy has no topics. If a broker has a rate that
    /// this journal cannot explain, every topic is therefore inspected.
    pub fn inspected_configs(
        &self,
        view: &View,
        plan: &ReassignmentPlan,
    ) -> BTreeSet<TemporaryConfig> {
        let mut topics: BTreeSet<_> = plan
            .assignments()
            .map(|assignment| &assignment.partition.0)
            .collect();
        let is_throttled = view
            .brokers
            .values()
            .any(|broker| !broker.throttle_sources.is_empty());
        if topics.is_empty() && is_throttled && self.is_empty() {
            topics.extend(view.cluster.topics.keys());
        }
        topics
            .into_iter()
            .flat_map(|name| [MinIsr(name.to_string()), LeaderReplicas(name.to_string())])
            .collect()
    }

    /// Lists the `current` min ISRs for which this journal cannot show that they are the originals.
    pub fn unrecorded_min_isrs(&self, current: &ConfigValues) -> Vec<UnrecordedMinIsr> {
        current
            .keys()
            .filter(|config| config.is_min_isr())
            .filter_map(|config| self.unrecorded_min_isr(config.topic()?, current))
            .collect()
    }

    fn unrecorded_min_isr(&self, topic: &str, current: &ConfigValues) -> Option<UnrecordedMinIsr> {
        let min_isr = MinIsr(topic.to_owned());
        if self.entries.contains_key(&min_isr) {
            return None;
        }
        let value = current.get(&min_isr)?.parse().ok()?;

        let list = LeaderReplicas(topic.to_owned());
        let mut foreign = items(current.get(&list));
        if let Some(entry) = self.entries.get(&list) {
            foreign.retain(|item| !entry.written.contains(item));
        }
        if foreign.is_empty() {
            return None;
        }

        let mut counts = BTreeMap::<i32, usize>::new();
        for index in foreign.iter().filter_map(|item| partition_of(item)) {
            *counts.entry(index).or_default() += 1;
        }
        Some(UnrecordedMinIsr {
            topic: topic.to_owned(),
            value,
            looks_lowered: counts.values().any(|&count| count == value),
        })
    }
}
