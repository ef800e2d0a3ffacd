//! The risks of a change that has reached only some nodes, or has not taken effect.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::value::shown;
use super::{Change, ChangeKind, Hazard, NodeProfile, SettingSource, release};
use crate::health::maintenance::risk;
use crate::view::cluster::id_list;
use crate::{Controllers, Correction, FindingKind, MaintenanceRisk, View};

const MIN_ISR: &str = "min.insync.replicas";

/// The first `metadata.version` whose release enables eligible leader replicas when it is
/// finalized.
const ELR_BY_DEFAULT: i16 = 26;

/// The authorizer, and the topic defaults that applications notice when a leader changes.
const SHARED_KEYS: [&str; 21] = [
    "authorizer.class.name",
    "auto.create.topics.enable",
    "compression.type",
    "default.replication.factor",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.max.compaction.lag.ms",
    "log.cleaner.min.cleanable.ratio",
    "log.cleaner.min.compaction.lag.ms",
    "log.cleanup.policy",
    "log.message.timestamp.after.max.ms",
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.difference.max.ms",
    "log.message.timestamp.type",
    "log.retention.bytes",
    "log.retention.ms",
    "log.roll.ms",
    "log.segment.bytes",
    "message.max.bytes",
    MIN_ISR,
    "num.partitions",
    "unclean.leader.election.enable",
];

type Profiles<'a> = BTreeMap<BrokerId, &'a NodeProfile>;

impl NodeProfile {
    /// Returns the release at which the cluster is finalized, if this node runs a later one.
    pub fn finalized_before(&self) -> Option<&'static str> {
        let finalized = *self.finalized_features.get("metadata.version")?;
        let supported = self.max_metadata_version?;

        let release = release::of_level(finalized);
        let runs_later_release = supported > finalized && release::of_level(supported) != release;
        runs_later_release.then_some(release)
    }

    /// Whether finalizing this node's release would enable eligible leader replicas.
    fn would_enable_elr(&self) -> bool {
        let elr_level = self
            .finalized_features
            .get("eligible.leader.replicas.version");
        let is_enabled = elr_level.is_some_and(|&level| level >= 1);
        let is_default = self.max_metadata_version >= Some(ELR_BY_DEFAULT);

        self.finalized_before().is_some() && is_default && !is_enabled
    }

    fn min_isr_in(&self, source: SettingSource) -> Option<usize> {
        self.value_in(source, MIN_ISR)?.parse().ok()
    }
}

impl View {
    /// Lists the risks that the `profiles` of the brokers and of any controllers show, by kind.
    /// Like the other [maintenance risks](Self::maintenance_risks), they affect no verdict.
    pub fn change_risks(&self, profiles: &BTreeMap<BrokerId, NodeProfile>) -> Vec<MaintenanceRisk> {
        let nodes: Profiles<'_> = profiles
            .iter()
            .map(|(&id, profile)| (id, profile))
            .collect();
        let mut brokers = nodes.clone();
        brokers.retain(|id, _| self.brokers.contains_key(id));

        let mut risks = Vec::new();
        risks.extend(unfinished_upgrade(&nodes));
        risks.extend(self.lowered_min_isr(&nodes, &brokers));
        for key in SHARED_KEYS {
            risks.extend(differing_setting(self, &brokers, key));
        }
        risks.extend(overridden_settings(self, &brokers));
        risks
    }

    /// Enabling ELR deletes each broker's dynamic min ISR. Unless the cluster has a dynamic
    /// default, the active controller also stores the value of its own file as one.
    fn lowered_min_isr(
        &self,
        nodes: &Profiles<'_>,
        brokers: &Profiles<'_>,
    ) -> Option<MaintenanceRisk> {
        let Controllers::Quorum(quorum) = &self.controllers else {
            return None;
        };
        let upgraded = brokers.values().find(|broker| broker.would_enable_elr())?;

        let values: Vec<_> = brokers
            .values()
            .filter_map(|broker| broker.min_isr_in(broker.source(MIN_ISR)?))
            .collect();
        let current = *values.iter().max()?;

        // Any voter may be the active controller. The outcome is `None` if its file is unknown.
        let cluster_default = upgraded.min_isr_in(SettingSource::Cluster);
        let in_file =
            |id: &BrokerId| Some(nodes.get(id)?.min_isr_in(SettingSource::File).unwrap_or(1));
        let outcomes: Vec<_> = quorum
            .voters
            .iter()
            .map(|id| cluster_default.or(in_file(id)))
            .collect();

        let detail = match outcomes.iter().flatten().min() {
            Some(&lowest) if lowest < current => {
                format!("finalizing the upgrade would lower {MIN_ISR} from {current} to {lowest}")
            }
            _ if current > 1 && outcomes.contains(&None) => format!(
                "finalizing the upgrade would replace {MIN_ISR}={current} with the controller's \
                 value, which klamm could not read"
            ),
            _ => return None,
        };

        // Storing a value must change it on no broker.
        let is_unanimous = values == vec![current; self.brokers.len()];

        // On a broker of an earlier release, the command can reset the retention (KAFKA-17584).
        let are_all_upgraded = brokers.values().all(|broker| broker.would_enable_elr());
        let correction = if is_unanimous && are_all_upgraded {
            Correction::StoreMinIsr(current)
        } else {
            Correction::FinishRoll
        };

        let mut risk = risk(FindingKind::FinalizingLowersMinIsr, detail, correction);
        if !self.is_settled() {
            risk.correction = None;
        }
        Some(risk)
    }
}

fn unfinished_upgrade(nodes: &Profiles<'_>) -> Option<MaintenanceRisk> {
    if let Some(groups) = disagreement(nodes, |node| node.release().map(str::to_owned)) {
        let detail = format!("the nodes run different releases: {groups}");
        return Some(risk(
            FindingKind::MixedReleases,
            detail,
            Correction::FinishRoll,
        ));
    }

    let (running, finalized) = nodes
        .values()
        .find_map(|node| node.release().zip(node.finalized_before()))?;
    let ids: Vec<_> = nodes.keys().copied().collect();
    let detail = format!(
        "release {running} runs on {}, but metadata.version is that of {finalized}",
        named(&ids)
    );
    Some(risk(
        FindingKind::UnfinalizedUpgrade,
        detail,
        Correction::Finalize,
    ))
}

fn differing_setting(view: &View, brokers: &Profiles<'_>, key: &str) -> Option<MaintenanceRisk> {
    let groups = disagreement(brokers, |broker| Some(shown(key, broker.value(key)?)))?;
    let detail = format!("the brokers disagree on {key}: {groups}");

    let correction = match shorter_retention(brokers, key) {
        Some(broker) => Correction::AlignRetention {
            broker,
            is_drained: !view.cluster.prefers(broker),
            is_cleanup_policy: key == "log.cleanup.policy",
        },
        None => Correction::FinishRoll,
    };
    Some(risk(FindingKind::DifferingSetting, detail, correction))
}

/// Returns a broker whose value of `key` deletes records that another broker keeps.
fn shorter_retention(brokers: &Profiles<'_>, key: &str) -> Option<BrokerId> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (&id, profile) in brokers {
        groups.entry(profile.value(key)?).or_default().push(id);
    }

    // Of two cleanup policies, each can delete what the other keeps. The rarer is the likelier
    // mistake.
    let shorter = groups
        .iter()
        .filter(|(value, _)| deletes_sooner(brokers, key, value));
    shorter
        .min_by_key(|(_, ids)| ids.len())
        .map(|(_, ids)| ids[0])
}

/// Whether the value `own` of `key` deletes records that one of the `brokers` keeps.
fn deletes_sooner(brokers: &Profiles<'_>, key: &str, own: &str) -> bool {
    brokers
        .values()
        .filter_map(|other| Change::between(ChangeKind::Setting, key, other.value(key)?, own))
        .any(|change| change.hazard() == Some(Hazard::ShorterRetention))
}

fn overridden_settings(view: &View, brokers: &Profiles<'_>) -> Vec<MaintenanceRisk> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (&id, profile) in brokers {
        let keys: BTreeSet<_> = profile.keys().collect();
        for key in keys {
            if let Some((in_file, dynamic)) = profile.overridden(key).zip(profile.value(key)) {
                groups.entry((key, in_file, dynamic)).or_default().push(id);
            }
        }
    }

    let mut risks = Vec::new();
    for ((key, in_file, dynamic), ids) in groups {
        // A value that deletes records sooner must be repaired, and not copied to the file.
        let needs_repair = SHARED_KEYS.contains(&key) && deletes_sooner(brokers, key, dynamic);
        let repair = needs_repair.then(|| differing_setting(view, brokers, key)?.correction);
        let correction = repair.flatten().unwrap_or(Correction::ReviewOverride);

        let in_file = shown(key, in_file);
        let dynamic = shown(key, dynamic);
        let detail = format!(
            "{key} is {in_file} in the file of {}, but the dynamic value {dynamic} overrides it",
            named(&ids)
        );
        risks.push(risk(FindingKind::OverriddenSetting, detail, correction));
    }
    risks
}

/// Describes which nodes have which value, if there are several values.
fn disagreement(
    nodes: &Profiles<'_>,
    value: impl Fn(&NodeProfile) -> Option<String>,
) -> Option<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (&id, profile) in nodes {
        if let Some(value) = value(profile) {
            groups.entry(value).or_default().push(id);
        }
    }

    let parts: Vec<_> = groups
        .iter()
        .map(|(value, ids)| format!("{value} on {}", named(ids)))
        .collect();
    (parts.len() > 1).then(|| parts.join("; "))
}

fn named(ids: &[BrokerId]) -> String {
    match ids {
        [id] => format!("node {id}"),
        _ => format!("nodes {}", id_list(ids)),
    }
}
