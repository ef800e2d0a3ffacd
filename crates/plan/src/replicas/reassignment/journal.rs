//! The configs that reassignments have changed and not yet restored, and the replica lists of the
//! partitions that are underway.
//!
//! The cluster alone shows whether a config is still needed, so any later run can restore it,
//! whichever step was interrupted and whichever file that run executes.
//!
//! klamm takes back only what it wrote: its own items of a list, and a value that is still its own.
//! A leader rate is also its own if a run can lower a recorded one to it (`throttle::ladder`).
//!
//! A topic's list of throttled leaders keeps its last items while its min ISR is lowered. That is
//! the only trace in the cluster, and `unrecorded` looks for it in a run that lacks this journal.

mod relocations;
mod unrecorded;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use self::relocations::PartitionEntry;
pub use self::unrecorded::UnrecordedMinIsr;
use super::configs::{ConfigUpdates, ConfigValues, TemporaryConfig};
use super::relocation::Relocation;
use super::throttle::ladder;
use crate::{Cluster, DirMove, FormatError, PartitionId, PlanError, Refusals, View};

const VERSION: u32 = 1;
const IN_USE: &str = "a running reassignment uses it";

/// The original values of the configs that reassignments have changed, and the original replicas of
/// the unfinished partitions. It must be stored before a change is requested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReassignmentJournal {
    /// The rate of the latest run, in bytes per second.
    pub throttle: Option<u64>,
    /// The arguments of the command that continues the latest run, if that run has stated them.
    pub command: Vec<String>,
    /// The brokers that may have compacted their replicas. These outlast the run.
    pub refusals: Refusals,
    cluster_id: String,
    entries: BTreeMap<TemporaryConfig, Entry>,
    partitions: BTreeMap<PartitionId, PartitionEntry>,
    /// The topics with partitions that a run has yet to start.
    pending_topics: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a config object")]
struct Entry {
    topic_id: Option<String>,
    /// The topic's or broker's own value. A missing key must not pass for `null`.
    #[serde(deserialize_with = "Option::deserialize")]
    original: Option<String>,
    /// The topic's own or inherited min ISR, if that is the config.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    min_isr: Option<usize>,
    /// The items that klamm added to a list, or else each value that it has set.
    written: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a reassignment journal")]
struct Document {
    klamm_reassignment_version: u32,
    cluster_id: String,
    throttle: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    command: Vec<String>,
    #[serde(default, skip_serializing_if = "Refusals::is_empty")]
    refused_brokers: Refusals,
    configs: Vec<(TemporaryConfig, Entry)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    partitions: Vec<PartitionEntry>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pending_topics: BTreeSet<String>,
}

impl ReassignmentJournal {
    /// Whether every config has been restored, and no partition is pending or underway.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.partitions.is_empty() && self.pending_topics.is_empty()
    }

    /// Iterates over the configs that have not been restored.
    pub fn configs(&self) -> impl Iterator<Item = &TemporaryConfig> {
        self.entries.keys()
    }

    /// Fails if the journal has the configs of another cluster.
    pub fn require_cluster(&self, cluster: &Cluster) -> Result<(), PlanError> {
        if self.is_empty() || self.cluster_id == cluster.id {
            return Ok(());
        }
        Err(PlanError::ForeignCluster {
            planned: self.cluster_id.clone(),
            actual: cluster.id.clone(),
        })
    }

    /// Returns the targets of the journal's unfinished partitions, and of the other running
    /// reassignments in its topics.
    pub fn running_targets(&self, view: &View) -> BTreeMap<PartitionId, Vec<BrokerId>> {
        let topics: BTreeSet<_> = self.configs().filter_map(TemporaryConfig::topic).collect();

        let mut targets = BTreeMap::new();
        for id in view.reassignments.keys() {
            if topics.contains(id.0.as_str())
                && let Some(target) = view.target_replicas(id)
            {
                targets.insert(id.clone(), target);
            }
        }

        // During a copy, Kafka's target still has the old replicas, so the journal's replaces it.
        for relocation in self.relocations(view).filter(Relocation::is_underway) {
            targets.insert(relocation.id, relocation.target);
        }
        targets
    }

    /// Records the `current` values, and returns the updates that put the `needed` ones into
    /// effect. A list keeps its other items, and a broker keeps a rate that klamm did not set.
    pub fn record(
        &mut self,
        cluster: &Cluster,
        needed: &ConfigValues,
        current: &ConfigValues,
    ) -> ConfigUpdates {
        self.cluster_id.clone_from(&cluster.id);

        let mut updates = ConfigUpdates::new();
        for (config, value) in needed {
            let now = current.get(config);
            let present = items(now);
            let missing = &items(Some(value)) - &present;
            // A wildcard already throttles every replica.
            if missing.is_empty() || present.contains("*") {
                continue;
            }

            let entry = self.entry_in_effect(cluster, config, now);
            let is_foreign_rate = config.broker().is_some() && now.is_some() && entry.is_none();
            if is_foreign_rate {
                continue;
            }

            let mut entry = entry.map_or_else(|| Entry::new(cluster, config, now), Entry::clone);
            let value = if config.is_list() {
                join(&present | &missing)
            } else {
                value.clone()
            };
            entry.written.extend(missing);
            self.entries.insert(config.clone(), entry);
            updates.insert(config.clone(), Some(value));
        }
        updates
    }

    /// Records the `current` cordons, and returns the updates that `lift` them.
    pub fn record_cordons(
        &mut self,
        cluster: &Cluster,
        lift: &ConfigValues,
        current: &ConfigValues,
    ) -> ConfigUpdates {
        self.cluster_id.clone_from(&cluster.id);

        let mut updates = ConfigUpdates::new();
        for (config, value) in lift {
            let now = current.get(config);
            let entry = self.entry_in_effect(cluster, config, now);
            let mut entry = entry.map_or_else(|| Entry::new(cluster, config, now), Entry::clone);
            entry.written.insert(value.clone());
            self.entries.insert(config.clone(), entry);
            updates.insert(config.clone(), Some(value.clone()));
        }
        updates
    }

    /// Returns the throttle of the run that has given `broker` this leader rate, if one has.
    pub fn ceiling_of(&self, broker: BrokerId, rate: u64) -> Option<u64> {
        let config = TemporaryConfig::LeaderRate(broker.0);
        self.entries.get(&config)?.ceiling_of(rate)
    }

    /// Returns the leader rates in `view` that a run has lowered, each with that run's throttle.
    pub fn lowered_rates(&self, view: &View) -> BTreeMap<BrokerId, (u64, u64)> {
        let lowered = view.brokers.iter().filter_map(|(&id, broker)| {
            let rate = broker.leader_rate?;
            let ceiling = self.ceiling_of(id, rate)?;
            (rate < ceiling).then_some((id, (rate, ceiling)))
        });
        lowered.collect()
    }

    /// Says why a config of the journal must not be restored yet, if so.
    pub fn obstacle(&self, view: &View, config: &TemporaryConfig) -> Option<String> {
        let entry = self.entries.get(config)?;
        if let Some(broker) = config.broker() {
            return broker_obstacle(view, config, broker).map(str::to_owned);
        }
        let topic = config.topic()?;
        if let Some(min_isr) = entry.min_isr {
            return min_isr_obstacle(view, topic, min_isr)
                .or_else(|| self.removal_obstacle(view, topic));
        }

        // A list that also has items of finished copies can be restored in part.
        let in_use = entry.items_of(config, |id| view.reassignments.contains_key(id));
        if !in_use.is_empty() {
            return (in_use == entry.written).then(|| IN_USE.to_owned());
        }

        // The list of throttled leaders is the cluster's only trace of a lowered min ISR.
        let min_isr = TemporaryConfig::MinIsr(topic.to_owned());
        let is_trace = matches!(config, TemporaryConfig::LeaderReplicas(_))
            && self.obstacle(view, &min_isr).is_some();
        is_trace.then(|| "the topic's min ISR is still lowered".to_owned())
    }

    /// Whether `config` is a list to which klamm has added one of `partitions`.
    pub fn lists_any(&self, config: &TemporaryConfig, partitions: &BTreeSet<PartitionId>) -> bool {
        let entry = self.entries.get(config);
        entry.is_some_and(|entry| {
            !entry
                .items_of(config, |id| partitions.contains(id))
                .is_empty()
        })
    }

    /// Removes `configs` from the journal, and returns the updates that restore them. The journal
    /// must be stored only once those have taken effect.
    ///
    /// A list keeps the items of running reassignments. The others go at once, because in-sync
    /// followers of a listed partition count against the rate too.
    /// So do the running `unlisted` partitions.
    pub fn restore(
        &mut self,
        view: &View,
        configs: &[TemporaryConfig],
        current: &ConfigValues,
        unlisted: &BTreeSet<PartitionId>,
    ) -> ConfigUpdates {
        let is_kept = |id: &_| view.reassignments.contains_key(id) && !unlisted.contains(id);
        let mut updates = ConfigUpdates::new();
        for config in configs {
            let now = current.get(config);
            let entry = self.entry_in_effect(&view.cluster, config, now).cloned();
            self.entries.remove(config);
            let Some(mut entry) = entry else {
                continue;
            };

            let in_use = entry.items_of(config, is_kept);
            let obsolete = &entry.written - &in_use;
            let remaining = &items(now) - &obsolete;
            let value = if config.is_list() && remaining != items(entry.original.as_ref()) {
                (!remaining.is_empty()).then(|| join(remaining))
            } else {
                entry.original.clone()
            };
            updates.insert(config.clone(), value);

            if !in_use.is_empty() {
                entry.written = in_use;
                self.entries.insert(config.clone(), entry);
            }
        }
        updates
    }

    /// Gives the topics of `cluster` the min ISRs that they had before any run: those of this
    /// journal, or else those of the `earlier` snapshot.
    pub fn keep_min_isrs(&self, earlier: &Cluster, cluster: &mut Cluster) {
        cluster
            .uncapped_min_isr
            .clone_from(&earlier.uncapped_min_isr);

        for (name, topic) in &mut cluster.topics {
            let Some(earlier) = earlier.topics.get(name) else {
                continue;
            };
            topic.min_isr = match self.lowered_min_isr(name) {
                Some((_, usual)) => usual,
                None => earlier.min_isr,
            };
            topic
                .min_isr_by_broker
                .clone_from(&earlier.min_isr_by_broker);
        }
    }

    /// Returns a topic's lowered min ISR, and its usual one.
    pub(super) fn lowered_min_isr(&self, topic: &str) -> Option<(usize, usize)> {
        let entry = self
            .entries
            .get(&TemporaryConfig::MinIsr(topic.to_owned()))?;
        let lowered = entry
            .written
            .iter()
            .filter_map(|value| value.parse().ok())
            .min();
        lowered.zip(entry.min_isr)
    }

    /// Serializes the journal.
    pub fn to_json(&self) -> String {
        let document = Document {
            klamm_reassignment_version: VERSION,
            cluster_id: self.cluster_id.clone(),
            throttle: self.throttle,
            command: self.command.clone(),
            refused_brokers: self.refusals.clone(),
            configs: self.entries.clone().into_iter().collect(),
            partitions: self.partitions.values().cloned().collect(),
            pending_topics: self.pending_topics.clone(),
        };
        serde_json::to_string(&document).expect("strings and numbers serialize") + "\n"
    }

    /// Parses the output of [`Self::to_json`].
    pub fn from_json(text: &str) -> Result<Self, FormatError> {
        let document: Document =
            serde_json::from_str(text).map_err(|error| FormatError::Invalid(error.to_string()))?;
        if document.klamm_reassignment_version != VERSION {
            return Err(FormatError::Version(document.klamm_reassignment_version));
        }
        Ok(Self {
            throttle: document.throttle,
            command: document.command,
            refusals: document.refused_brokers,
            cluster_id: document.cluster_id,
            entries: document.configs.into_iter().collect(),
            partitions: PartitionEntry::index(document.partitions)?,
            pending_topics: document.pending_topics,
        })
    }

    /// Keeps a topic's min ISR lowered while replicas may still be removed.
    ///
    /// If a removal shrinks the ISR below the min ISR, Kafka adds the removed replica to the ELR.
    /// After the leader's next crash, the partition would wait for that replica, and stay offline.
    fn removal_obstacle(&self, view: &View, topic: &str) -> Option<String> {
        let mut relocations = self.relocations_of(view, topic);
        let (_, index) = relocations.find(Relocation::may_remove_replicas)?.id;
        Some(format!("{topic}-{index} is still being reassigned"))
    }

    /// Returns a config's entry, unless its topic has been recreated, or its value has nothing
    /// that klamm wrote.
    fn entry_in_effect(
        &self,
        cluster: &Cluster,
        config: &TemporaryConfig,
        value: Option<&String>,
    ) -> Option<&Entry> {
        let entry = self.entries.get(config)?;
        let topic_ids = entry.topic_id.clone().zip(topic_id(cluster, config));
        let is_recreated = topic_ids.is_some_and(|(old, new)| old != new);
        let has_written_item = match config {
            // klamm writes a cordon as a whole, and possibly without any item.
            TemporaryConfig::Cordon(_) => {
                let is_written = |written| items(Some(written)) == items(value);
                value.is_some() && entry.written.iter().any(is_written)
            }
            TemporaryConfig::LeaderRate(_) => {
                let rate = value.and_then(|value| value.parse().ok());
                rate.is_some_and(|rate| entry.ceiling_of(rate).is_some())
            }
            _ => !entry.written.is_disjoint(&items(value)),
        };

        (!is_recreated && has_written_item).then_some(entry)
    }
}

impl Entry {
    fn new(cluster: &Cluster, config: &TemporaryConfig, original: Option<&String>) -> Self {
        let min_isr = match config {
            TemporaryConfig::MinIsr(name) => {
                cluster.topics.get(name.as_str()).map(|topic| topic.min_isr)
            }
            _ => None,
        };
        Self {
            topic_id: topic_id(cluster, config),
            original: original.cloned(),
            min_isr,
            written: BTreeSet::new(),
        }
    }

    /// Returns the written rate that is `rate`, or that a run can have lowered to it.
    fn ceiling_of(&self, rate: u64) -> Option<u64> {
        let ceilings = self.written.iter().filter_map(|value| value.parse().ok());
        ceilings
            .filter(|&ceiling| ladder::contains(ceiling, rate))
            .min()
    }

    /// Returns the written items of a list whose partitions are selected.
    fn items_of(
        &self,
        config: &TemporaryConfig,
        is_selected: impl Fn(&PartitionId) -> bool,
    ) -> BTreeSet<String> {
        let partition = |item: &str| -> Option<PartitionId> {
            Some((config.topic()?.into(), partition_of(item)?))
        };
        let mut items = self.written.clone();
        items.retain(|item| partition(item).is_some_and(|id| is_selected(&id)));
        items
    }
}

/// Explains why a broker's config must stay. Any reassignment or move on the broker keeps its rate,
/// because another tool may have set the same value since.
fn broker_obstacle(
    view: &View,
    config: &TemporaryConfig,
    broker: BrokerId,
) -> Option<&'static str> {
    if !view.is_configurable(broker) {
        return Some("the broker is down or faulty");
    }

    let dirs = view.reported_dirs(broker);
    match config {
        TemporaryConfig::Cordon(_) => None,
        TemporaryConfig::DirRate(_) if dirs.is_empty() => {
            Some("the broker does not report its log directories")
        }
        TemporaryConfig::DirRate(_) => {
            let is_moving = DirMove::running(broker, dirs).next().is_some();
            is_moving.then_some("a running move between log directories uses it")
        }
        _ => view.is_copying(broker).then_some(IN_USE),
    }
}

/// Explains why a topic cannot return to its original `min_isr` yet, if so.
fn min_isr_obstacle(view: &View, topic: &str, min_isr: usize) -> Option<String> {
    for partition in &view.cluster.topics.get(topic)?.partitions {
        let index = partition.index;
        if partition.is_offline() {
            return Some(format!(
                "{topic}-{index} is offline, and would lose its eligible leader replicas"
            ));
        }

        // The metadata may not show the new replicas yet.
        let running = view.reassignments.get(&(topic.into(), index));
        let adding = running.iter().flat_map(|running| &running.adding);
        let replicas: BTreeSet<_> = adding.chain(&partition.replicas).collect();
        if partition.reported_isr.len() < min_isr.min(replicas.len()) {
            return Some(format!(
                "{topic}-{index} would reject writes at the original {min_isr}, and now \
                 acknowledges them with fewer copies"
            ));
        }
    }
    None
}

fn topic_id(cluster: &Cluster, config: &TemporaryConfig) -> Option<String> {
    Some(cluster.topics.get(config.topic()?)?.id?.to_string())
}

/// Splits a list. A number is a list of one item.
pub(super) fn items(value: Option<&String>) -> BTreeSet<String> {
    value
        .iter()
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(Into::into)
        .collect()
}

/// Parses the partition index of a list's item.
fn partition_of(item: &str) -> Option<i32> {
    item.split_once(':')?.0.parse().ok()
}

fn join(items: BTreeSet<String>) -> String {
    let items: Vec<_> = items.into_iter().collect();
    items.join(",")
}
