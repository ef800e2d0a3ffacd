//! The first two steps of an admission: compares a broker with the present leaders of the partitions
//! that it is to receive. Neither step changes the cluster.

mod listeners;
mod settings;

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerStatus, ReassignmentPlan, Unverified, View};
use klamm_protocol::SmallString;

use super::{Admission, AdmissionResult, AdmissionStep};
use crate::{Admin, BrokerId, TopicPartition};

/// The differences that the operator has accepted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accepted {
    /// The keys of the brokers' settings.
    pub(crate) keys: BTreeSet<String>,
    /// The names of listeners.
    pub(crate) listeners: BTreeSet<String>,
}

/// What the compared brokers are about to become.
#[derive(Clone, Copy)]
pub(crate) enum Role<'a> {
    /// The hosts of new replicas, which these targets give them.
    Replica(&'a ReassignmentPlan),
    /// A leader, after a trial that uses the `tested` listener.
    NewLeader { tested: Option<&'a str> },
    /// The leaders of further partitions. Their listeners are in use, and are not compared.
    ProvenLeader,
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
    incoming: &BTreeMap<BrokerId, Vec<TopicPartition>>,
    accepted: &Accepted,
    role: Role<'_>,
) -> Comparison {
    let pairs = find_pairs(view, incoming);
    let mut result = Comparison::default();
    settings::compare(admin, view, &pairs, &accepted.keys, role, &mut result).await;
    let tested = match role {
        Role::Replica(_) => None,
        Role::NewLeader { tested } => tested,
        Role::ProvenLeader => return result,
    };
    listeners::compare(
        admin,
        view,
        &pairs,
        &accepted.listeners,
        tested,
        &mut result,
    )
    .await;
    result
}

/// An in-sync follower stands in for a leader that does not respond. Without one, the leader stays in
/// the pair, and is reported as not verified.
fn find_pairs(view: &View, incoming: &BTreeMap<BrokerId, Vec<TopicPartition>>) -> Pairs {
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
    /// Returns why a strict run defers `broker`, which must be the only one that was compared.
    pub(super) fn refusal(&self, broker: BrokerId) -> Option<Admission> {
        let deferred = |detail: &str| Admission::new(broker, AdmissionResult::Deferred, detail);
        let Some(objections) = self.objections.get(&broker) else {
            let item = self.unverified.first()?;
            return Some(deferred(&format!("not verified: {item}")));
        };
        let details = Vec::from_iter(objections.iter().map(|it| it.detail.as_str()));
        Some(deferred(&details.join("; ")).at(objections[0].step))
    }

    pub(super) fn differences(&self) -> impl Iterator<Item = &Objection> {
        self.objections.values().flatten().chain(&self.suspicion)
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let objections = self.differences().map(|it| it.detail.clone());
        let doubts = self.unverified.iter().chain(&self.inconclusive);
        Vec::from_iter(objections.chain(doubts.map(|it| format!("not verified: {it}"))))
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
