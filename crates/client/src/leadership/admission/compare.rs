//! Compares a broker with the present leaders of the partitions that it is to receive. This changes
//! nothing in the cluster.

mod effective;
mod listeners;
pub(crate) mod logs;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::{Command, Evidence};
use klamm_plan::{
    BrokerStatus, Cluster, Expectations, ReassignmentPlan, Refusals, Unverified, View,
};
use klamm_protocol::SmallString;

use self::logs::LogFindings;
pub(crate) use self::settings::{is_deleting, is_retention};
use super::{Admission, AdmissionResult, AdmissionStep, Incoming, Policy, find};
use crate::leadership::boxed;
use crate::{Admin, BrokerId, TopicPartition};

/// The differences that the operator has accepted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accepted {
    /// The keys of the brokers' settings.
    pub(crate) keys: Expectations,
    /// The names of listeners.
    pub(crate) listeners: BTreeSet<String>,
}

/// What the compared brokers are about to become.
#[derive(Clone, Copy)]
pub(crate) enum Role<'a> {
    /// The hosts of new replicas, which these targets give them.
    Replica(&'a ReassignmentPlan),
    /// Leaders. Only an unproven one has its listeners compared, just before its trial.
    Leader,
}

/// The result of [`compare`].
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The evidence against each broker.
    pub(crate) objections: BTreeMap<BrokerId, Vec<Objection>>,
    /// The settings and listeners that could not be read.
    pub(crate) unverified: Vec<Unverified>,
    /// The brokers whose settings are unverified because the user may not read them.
    denied: BTreeSet<BrokerId>,
    /// Whether [`Self::deleting`] may lack a broker, because a retention was not read.
    has_unread_retention: bool,
    /// The listeners that klamm cannot probe on a present leader either, as behind a firewall.
    pub(crate) inconclusive: Vec<Unverified>,
    /// The objection to the listener that a trial is about to test.
    pub(super) suspicion: Option<Objection>,
    /// The result of [`Self::add_logs`].
    pub(crate) logs: BTreeMap<BrokerId, LogFindings>,
    /// The brokers that delete records too early, and whether each does so by compaction.
    pub(crate) deleting: BTreeMap<BrokerId, bool>,
    pairs: Pairs,
}

/// A way in which a broker would not serve a partition as its present leader does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Objection {
    pub(crate) step: AdmissionStep,
    /// The key or the listener's name by which it can be [`Accepted`].
    pub(crate) name: String,
    pub(crate) detail: String,
}

impl Objection {
    pub(crate) fn evidence(&self) -> Evidence {
        match self.step {
            AdmissionStep::Listeners => Evidence::BrokenListener,
            _ => Evidence::HarmfulSetting,
        }
    }
}

/// For each broker, the present leaders of its incoming partitions, with the topics of those.
type Pairs = BTreeMap<BrokerId, BTreeMap<BrokerId, BTreeSet<SmallString>>>;

/// Compares each broker with the present leaders of its `incoming` partitions. This waits up to a
/// minute for a listener that does not accept connections.
pub(crate) async fn compare(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
    role: Role<'_>,
) -> Comparison {
    let pairs = find_pairs(view, &view.cluster, incoming);
    let mut result = Comparison::default();
    settings::compare(admin, view, &pairs, policy, role, &mut result).await;
    if let Role::Replica(_) = role {
        let excluded = &policy.accepted.listeners;
        listeners::compare(admin, view, &pairs, excluded, None, &mut result).await;
    }
    Comparison { pairs, ..result }
}

/// Like [`compare`], but only for the listeners. A trial is about to use the `tested` one.
pub(super) async fn compare_listeners(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    accepted: &Accepted,
    tested: Option<&str>,
) -> Comparison {
    let pairs = find_pairs(view, &view.cluster, incoming);
    let excluded = &accepted.listeners;
    let mut result = Comparison::default();
    listeners::compare(admin, view, &pairs, excluded, tested, &mut result).await;
    Comparison { pairs, ..result }
}

/// Compares the settings of `broker` for every partition of `cluster` that it follows.
pub(super) async fn compare_hosted(
    admin: &Admin,
    view: &View,
    cluster: &Cluster,
    broker: BrokerId,
    policy: &Policy,
) -> Comparison {
    let pairs = find_pairs(view, cluster, &[(broker, hosted(cluster, broker))].into());
    let mut result = Comparison::default();
    settings::compare(admin, view, &pairs, policy, Role::Leader, &mut result).await;
    Comparison { pairs, ..result }
}

fn hosted(cluster: &Cluster, broker: BrokerId) -> Vec<TopicPartition> {
    cluster
        .partitions()
        .filter(|(.., partition)| partition.replicas.contains(&broker))
        .map(|(name, _, partition)| TopicPartition::new(name.clone(), partition.index))
        .collect()
}

/// An in-sync follower stands in for a leader that does not respond. Without one, the leader stays
/// in the pair, and is reported as not verified.
fn find_pairs(view: &View, cluster: &Cluster, incoming: &Incoming) -> Pairs {
    let mut pairs = Pairs::new();
    for (&broker, names) in incoming {
        for name in names {
            let Some(partition) = find(cluster, name) else {
                continue;
            };
            if partition.leader == Some(broker) {
                continue;
            }

            let replicas = partition.leader.iter().chain(&partition.isr);
            if let Some(peer) = find_peer(view, broker, replicas).or(partition.leader) {
                let topics = pairs.entry(broker).or_default().entry(peer).or_default();
                topics.insert(name.topic.clone());
            }
        }
    }
    pairs
}

/// Returns the first of `replicas` with which `broker` can be compared, because it responds.
pub(super) fn find_peer<'r>(
    view: &View,
    broker: BrokerId,
    replicas: impl IntoIterator<Item = &'r BrokerId>,
) -> Option<BrokerId> {
    replicas
        .into_iter()
        .copied()
        .find(|&id| id != broker && view.status(id).is_some_and(BrokerStatus::responds))
}

fn not_verified(item: &Unverified) -> String {
    format!("not verified: {item}")
}

fn brokers_of(pairs: &Pairs) -> BTreeSet<BrokerId> {
    let leaders = pairs.values().flat_map(BTreeMap::keys);
    pairs.keys().chain(leaders).copied().collect()
}

impl Comparison {
    /// Records in `refusals` the brokers that `policy` refuses because they delete records, and
    /// compares the logs of the others.
    pub(crate) async fn add_logs(
        &mut self,
        admin: &Admin,
        view: &View,
        incoming: &Incoming,
        policy: &Policy,
        refusals: &mut Refusals,
    ) {
        let mut unrecorded = Incoming::new();
        for (&broker, names) in incoming {
            if policy.refuses(Evidence::HarmfulSetting)
                && let Some(&compacts) = self.deleting.get(&broker)
            {
                refusals.insert(broker, compacts);
            } else if refusals.contains(broker) {
                let names: BTreeSet<_> = names.iter().collect();
                let is_incoming = |name: &TopicPartition| names.contains(name);
                let found =
                    logs::compare_refused(admin, view, broker, is_incoming, policy, refusals);
                let mut found = boxed(found).await;
                if let Some((evidence, _)) = &mut found.unverified {
                    *evidence = Evidence::RecordedRefusal;
                }
                self.logs.insert(broker, found);
            } else {
                unrecorded.insert(broker, names.clone());
            }
        }

        let found = logs::compare_incoming(admin, view, &unrecorded, policy);
        self.logs.extend(boxed(found).await);
    }

    /// Defers `broker` if `command` refuses one of its findings. The others become warnings.
    pub(crate) fn decide(&self, broker: BrokerId, command: Command) -> Admission {
        let mut admission = Admission::compared(broker);
        let mut grounds = Vec::new();
        for (evidence, step, detail) in self.findings(broker) {
            if command.refuses(evidence) {
                admission.step = admission.step.or(step);
                grounds.push(detail);
            } else {
                admission.warnings.push(detail);
            }
        }
        if !grounds.is_empty() {
            let awaits_logs = self.logs.get(&broker).is_some_and(|logs| {
                let unverified = logs.unverified.as_ref();
                logs.is_transient
                    && unverified.is_some_and(|(evidence, _)| command.refuses(*evidence))
            });
            admission.is_transient = awaits_logs && grounds.len() == 1;
            admission.result = AdmissionResult::Deferred;
            admission.detail = grounds.join("; ");
        }

        admission.settings = self
            .objections_to(broker)
            .filter(|objection| objection.step == AdmissionStep::Settings)
            .filter_map(|objection| settings::key(&objection.name))
            .collect();
        if let Some(logs) = self.logs.get(&broker) {
            admission.missing_records = logs.objection.clone().map(|(missing, _)| missing.into());
            admission.possible_loss = logs.warning.as_ref().map(|(loss, _)| *loss);
            admission.needs_topic_configs = logs.needs_topic_configs;
        }
        admission
            .warnings
            .extend(self.inconclusive.iter().map(not_verified));
        admission
    }

    /// Returns the warning about a `broker` that deletes records of partitions that it follows, and
    /// records it in `refusals`.
    pub(super) fn record_follower(
        &self,
        broker: BrokerId,
        refusals: &mut Refusals,
    ) -> Option<Admission> {
        refusals.insert(broker, *self.deleting.get(&broker)?);

        let (settings, warnings): (Vec<_>, _) = self
            .objections_to(broker)
            .filter(|objection| is_retention(&objection.name))
            .filter_map(|found| Some((settings::key(&found.name)?, found.detail.clone())))
            .unzip();
        Some(Admission {
            settings: settings.into(),
            warnings,
            ..Admission::compared(broker)
        })
    }

    /// Classifies an item of [`Self::unverified`].
    pub(crate) fn evidence_of(&self, item: &Unverified) -> Evidence {
        if item.broker.is_some_and(|id| self.denied.contains(&id)) {
            Evidence::DeniedSettings
        } else {
            Evidence::Unreadable
        }
    }

    /// Lists the findings about `broker`. Only one that proves a fault has a step.
    fn findings(&self, broker: BrokerId) -> Vec<(Evidence, Option<AdmissionStep>, String)> {
        let mut findings = Vec::new();
        for objection in self.objections_to(broker) {
            let detail = objection.detail.clone();
            findings.push((objection.evidence(), Some(objection.step), detail));
        }

        let no_logs = LogFindings::default();
        let logs = self.logs.get(&broker).unwrap_or(&no_logs);
        if let Some((_, detail)) = &logs.objection {
            let step = Some(AdmissionStep::Logs);
            findings.push((logs.objection_evidence(), step, detail.clone()));
        }
        if let Some((evidence, item)) = &logs.unverified {
            findings.push((*evidence, None, not_verified(item)));
        }

        let leaders = self.pairs.get(&broker);
        let is_compared = |id| id == broker || leaders.is_some_and(|all| all.contains_key(&id));
        for item in &self.unverified {
            if item.broker.is_none_or(is_compared) {
                findings.push((self.evidence_of(item), None, not_verified(item)));
            }
        }

        if let Some((_, detail)) = &logs.warning {
            findings.push((Evidence::ExcusedGap, None, detail.clone()));
        }
        findings
    }

    fn objections_to(&self, broker: BrokerId) -> impl Iterator<Item = &Objection> {
        self.objections.get(&broker).into_iter().flatten()
    }

    /// Adds an objection, unless another leader has given rise to the same one.
    fn object(&mut self, broker: BrokerId, step: AdmissionStep, name: &str, detail: String) {
        let objections = self.objections.entry(broker).or_default();
        if objections.iter().all(|known| known.name != name) {
            let name = name.to_owned();
            objections.push(Objection { step, name, detail });
        }
    }
}
