//! Compares a broker with the present leaders of the partitions that it is to receive. This changes
//! nothing in the cluster.

mod listeners;
mod logs;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerStatus, Expectations, ReassignmentPlan, Refusals, Unverified, View};
use klamm_protocol::SmallString;

pub(crate) use self::settings::is_retention;
use super::{Admission, AdmissionResult, AdmissionStep, Incoming, Policy, Strictness};
use crate::{Admin, BrokerId};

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
    /// The listeners that klamm cannot probe on a present leader either, as behind a firewall.
    pub(crate) inconclusive: Vec<Unverified>,
    /// The objection to the listener that a trial is about to test.
    pub(super) suspicion: Option<Objection>,
    /// Why the logs of a broker with a recorded refusal could not be checked.
    pub(crate) unchecked_logs: BTreeMap<BrokerId, String>,
    /// The brokers that delete records too early, and whether each does so by compaction.
    pub(super) deleting: BTreeMap<BrokerId, bool>,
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

/// For each broker, the present leaders of its incoming partitions, with the topics of those.
type Pairs = BTreeMap<BrokerId, BTreeMap<BrokerId, BTreeSet<SmallString>>>;

/// Compares each broker with the present leaders of its `incoming` partitions. This waits up to a
/// minute for a listener that does not accept connections.
pub(crate) async fn compare(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    accepted: &Accepted,
    role: Role<'_>,
) -> Comparison {
    let pairs = find_pairs(view, incoming);
    let mut result = Comparison::default();
    settings::compare(admin, view, &pairs, &accepted.keys, role, &mut result).await;
    if let Role::Replica(_) = role {
        listeners::compare(admin, view, &pairs, &accepted.listeners, None, &mut result).await;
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
    let (pairs, excluded) = (find_pairs(view, incoming), &accepted.listeners);
    let mut result = Comparison::default();
    listeners::compare(admin, view, &pairs, excluded, tested, &mut result).await;
    Comparison { pairs, ..result }
}

/// An in-sync follower stands in for a leader that does not respond. Without one, the leader stays in
/// the pair, and is reported as not verified.
fn find_pairs(view: &View, incoming: &Incoming) -> Pairs {
    let mut pairs = Pairs::new();
    for (&broker, names) in incoming {
        let is_peer =
            |id: &BrokerId| *id != broker && view.status(*id).is_some_and(BrokerStatus::responds);
        for name in names {
            let Some(partition) = view.cluster.partition(&name.topic, name.partition.0) else {
                continue;
            };
            let mut replicas = partition.leader.iter().chain(&partition.isr).copied();
            if partition.leader != Some(broker)
                && let Some(peer) = replicas.find(is_peer).or(partition.leader)
            {
                let topics = pairs.entry(broker).or_default().entry(peer).or_default();
                topics.insert(name.topic.clone());
            }
        }
    }
    pairs
}

fn brokers_of(pairs: &Pairs) -> BTreeSet<BrokerId> {
    let leaders = pairs.values().flat_map(BTreeMap::keys);
    pairs.keys().chain(leaders).copied().collect()
}

impl Comparison {
    /// Records in `refusals` the brokers that `policy` refuses because they delete records, and
    /// checks the logs of the others that are recorded there.
    pub(crate) async fn apply_refusals(
        &mut self,
        admin: &Admin,
        view: &View,
        incoming: &Incoming,
        policy: &Policy,
        refusals: &mut Refusals,
    ) {
        for (&broker, names) in incoming {
            if policy.strictness >= Strictness::Differences
                && let Some(&compacts) = self.deleting.get(&broker)
            {
                refusals.insert(broker, compacts);
            } else if refusals.contains(broker) {
                logs::compare(admin, view, (broker, names), policy, refusals, self).await;
            }
        }
    }

    /// Defers `broker`, or returns the findings about it as warnings.
    pub(super) fn decide(&self, broker: BrokerId, strictness: Strictness) -> Admission {
        let objections = self.objections.get(&broker).map_or(&[][..], Vec::as_slice);
        let is_leader = |id| {
            self.pairs
                .get(&broker)
                .is_some_and(|it| it.contains_key(&id))
        };
        let is_relevant =
            |it: &&Unverified| it.broker.is_none_or(|id| id == broker || is_leader(id));
        let not_verified = |it: &Unverified| format!("not verified: {it}");

        // Each finding has the least strictness that refuses it, and its step if it is evidence.
        let mut findings = Vec::from_iter(objections.iter().map(|it| match it.step {
            AdmissionStep::Logs => (Strictness::Logs, Some(it.step), it.detail.clone()),
            _ => (Strictness::Differences, Some(it.step), it.detail.clone()),
        }));
        let unchecked = self.unchecked_logs.get(&broker);
        findings.extend(unchecked.map(|it| (Strictness::Logs, None, it.clone())));
        let unverified = self.unverified.iter().filter(is_relevant).map(not_verified);
        findings.extend(unverified.map(|it| (Strictness::MissingEvidence, None, it)));

        let (grounds, warnings): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(|it| it.0 <= strictness);
        let mut admission = Admission::new(broker, AdmissionResult::Compared, "it had no trial");
        if let Some(&(_, step, _)) = grounds.first() {
            admission.detail = Vec::from_iter(grounds.into_iter().map(|it| it.2)).join("; ");
            (admission.result, admission.step) = (AdmissionResult::Deferred, step);
        }
        admission.settings = objections
            .iter()
            .filter(|it| it.step == AdmissionStep::Settings)
            .filter_map(|it| settings::key(&it.name))
            .collect();
        admission.warnings = warnings.into_iter().map(|it| it.2).collect();
        (admission.warnings).extend(self.inconclusive.iter().map(not_verified));
        admission
    }

    /// Adds an objection, unless another leader has given rise to the same one.
    fn object(&mut self, broker: BrokerId, step: AdmissionStep, name: &str, detail: String) {
        let objections = self.objections.entry(broker).or_default();
        if objections.iter().all(|it| it.name != name) {
            let name = name.to_owned();
            objections.push(Objection { step, name, detail });
        }
    }
}
