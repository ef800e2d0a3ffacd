//! The risks of a change that has reached only some nodes, or has not taken effect.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::value::shown;
use super::{Change, ChangeKind, Hazard, NodeProfile, SettingSource, release};
use crate::cluster::id_list;
use crate::maintenance::risk;
use crate::{Controllers, Correction, FindingKind, MaintenanceRisk, View};

const MIN_ISR: &str = "min.insync.replicas";

/// The first `metadata.version` whose release enables eligible leader replicas when it is finalized.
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
        let supported = self.max_metadata_version.filter(|&it| it > finalized)?;
        Some(release::of_level(finalized)).filter(|&it| it != release::of_level(supported))
    }
}

impl View {
    /// Lists the risks that the `profiles` of the brokers and of any controllers show, by kind.
    /// Like the other [maintenance risks](Self::maintenance_risks), they affect no verdict.
    pub fn change_risks(&self, profiles: &BTreeMap<BrokerId, NodeProfile>) -> Vec<MaintenanceRisk> {
        let nodes = Profiles::from_iter(profiles.iter().map(|(&id, it)| (id, it)));
        let mut brokers = nodes.clone();
        brokers.retain(|id, _| self.brokers.contains_key(id));
        let mut risks = Vec::from_iter(unfinished_upgrade(&nodes));
        risks.extend(self.lowered_min_isr(&nodes, &brokers));
        risks.extend(
            SHARED_KEYS
                .iter()
                .filter_map(|key| differing_setting(self, &brokers, key)),
        );
        risks.extend(overridden_settings(&brokers));
        risks
    }

    /// Enabling ELR deletes each broker's dynamic min ISR. Unless the cluster has a dynamic default,
    /// the active controller also stores the value of its own file as one.
    fn lowered_min_isr(
        &self,
        nodes: &Profiles<'_>,
        brokers: &Profiles<'_>,
    ) -> Option<MaintenanceRisk> {
        let Controllers::Quorum(quorum) = &self.controllers else {
            return None;
        };
        let upgraded = brokers.values().find(|it| {
            it.finalized_before().is_some()
                && it.max_metadata_version >= Some(ELR_BY_DEFAULT)
                && it
                    .finalized_features
                    .get("eligible.leader.replicas.version")
                    < Some(&1)
        })?;
        let value = |it: &NodeProfile, source| it.value_in(source, MIN_ISR)?.parse::<usize>().ok();
        let values = Vec::from_iter(
            brokers
                .values()
                .filter_map(|it| value(it, it.source(MIN_ISR)?)),
        );
        let current = *values.iter().max()?;

        let outcomes = Vec::from_iter(quorum.voters.iter().map(|id| {
            let in_file = nodes
                .get(id)
                .map(|it| value(it, SettingSource::File).unwrap_or(1));
            value(upgraded, SettingSource::Cluster).or(in_file)
        }));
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
        let correction = match values == vec![current; self.brokers.len()] {
            true => Correction::StoreMinIsr(current),
            false => Correction::FinishRoll,
        };
        let mut risk = risk(FindingKind::FinalizingLowersMinIsr, detail, correction);
        if !self.is_settled() {
            risk.correction = None;
        }
        Some(risk)
    }
}

fn unfinished_upgrade(nodes: &Profiles<'_>) -> Option<MaintenanceRisk> {
    if let Some(groups) = disagreement(nodes, |it| it.release().map(str::to_owned)) {
        let detail = format!("the nodes run different releases: {groups}");
        return Some(risk(
            FindingKind::MixedReleases,
            detail,
            Correction::FinishRoll,
        ));
    }
    let (running, finalized) = nodes
        .values()
        .find_map(|it| it.release().zip(it.finalized_before()))?;
    let detail = format!(
        "release {running} runs on {}, but metadata.version is that of {finalized}",
        named(&Vec::from_iter(nodes.keys().copied()))
    );
    Some(risk(
        FindingKind::UnfinalizedUpgrade,
        detail,
        Correction::Finalize,
    ))
}

fn differing_setting(view: &View, brokers: &Profiles<'_>, key: &str) -> Option<MaintenanceRisk> {
    let groups = disagreement(brokers, |it| Some(shown(key, it.value(key)?)))?;
    let detail = format!("the brokers disagree on {key}: {groups}");
    let correction = match shorter_retention(brokers, key) {
        Some(broker) => Correction::AlignRetention {
            broker,
            is_drained: !view.cluster.prefers(broker),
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
    let deletes_sooner = |own: &str| {
        groups
            .keys()
            .filter_map(|other| Change::between(ChangeKind::Setting, key, other, own))
            .any(|change| change.hazard() == Some(Hazard::ShorterRetention))
    };

    // Of two cleanup policies, each can delete what the other keeps. The rarer is the likelier mistake.
    let shorter = groups.iter().filter(|(value, _)| deletes_sooner(value));
    shorter
        .min_by_key(|(_, ids)| ids.len())
        .map(|(_, ids)| ids[0])
}

fn overridden_settings(brokers: &Profiles<'_>) -> Vec<MaintenanceRisk> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (&id, profile) in brokers {
        for key in BTreeSet::from_iter(profile.keys()) {
            if let Some(values) = profile.overridden(key).zip(profile.value(key)) {
                groups.entry((key, values)).or_default().push(id);
            }
        }
    }
    Vec::from_iter(groups.into_iter().map(|((key, (in_file, dynamic)), ids)| {
        let (in_file, dynamic) = (shown(key, in_file), shown(key, dynamic));
        let detail = format!(
            "{key} is {in_file} in the file of {}, but the dynamic value {dynamic} overrides it",
            named(&ids)
        );
        risk(
            FindingKind::OverriddenSetting,
            detail,
            Correction::ReviewOverride,
        )
    }))
}

/// Describes which nodes have which value, if there are several values.
fn disagreement(
    nodes: &Profiles<'_>,
    value: impl Fn(&NodeProfile) -> Option<String>,
) -> Option<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (value, id) in nodes.iter().filter_map(|(&id, it)| Some((value(it)?, id))) {
        groups.entry(value).or_default().push(id);
    }
    let parts = Vec::from_iter(
        groups
            .iter()
            .map(|(value, ids)| format!("{value} on {}", named(ids))),
    );
    (parts.len() > 1).then(|| parts.join("; "))
}

fn named(ids: &[BrokerId]) -> String {
    match ids {
        [id] => format!("node {id}"),
        _ => format!("nodes {}", id_list(ids)),
    }
}
