//! Finds the min ISRs that a run with another journal may have lowered.

use std::collections::{BTreeMap, BTreeSet};

use super::{ReassignmentJournal, items, partition_of};
use crate::TemporaryConfig::{LeaderReplicas, MinIsr};
use crate::{ConfigValues, ReassignmentPlan, TemporaryConfig};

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

impl ReassignmentPlan {
    /// Returns the configs that [`ReassignmentJournal::unrecorded_min_isrs`] needs.
    pub fn inspected_configs(&self) -> BTreeSet<TemporaryConfig> {
        let topics = self.assignments().map(|it| it.partition.0.to_string());
        topics
            .flat_map(|name| [MinIsr(name.clone()), LeaderReplicas(name)])
            .collect()
    }
}

impl ReassignmentJournal {
    /// Lists the topics of `plan` for which this journal cannot show that the min ISR is the
    /// original one.
    pub fn unrecorded_min_isrs(
        &self,
        plan: &ReassignmentPlan,
        current: &ConfigValues,
    ) -> Vec<UnrecordedMinIsr> {
        let topics = BTreeSet::from_iter(plan.assignments().map(|it| &it.partition.0));
        topics
            .into_iter()
            .filter_map(|name| self.unrecorded_min_isr(name, current))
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
        let mut counts = BTreeMap::<i32, usize>::new();
        for index in foreign.iter().filter_map(|item| partition_of(item)) {
            *counts.entry(index).or_default() += 1;
        }
        (!foreign.is_empty()).then(|| UnrecordedMinIsr {
            topic: topic.to_owned(),
            value,
            looks_lowered: counts.values().any(|&count| count == value),
        })
    }
}
