//! Screens each new leader, whether it is proven or not. The [policy](klamm_plan::policy) decides
//! what the evidence leads to.
//!
//! If the present leader is hung or silent, its successor is compared with another in-sync
//! follower. Without one, it is not compared.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{BrokerState, BrokerStatus, Effect, Move, Obstacle, Plan, Refusals, Step, View};
use tokio::time::Instant;

use super::compare::{Role, compare, find_peer};
use super::{Admission, Policy, find};
use crate::leadership::read::view::evidence_timeout;
use crate::{Admin, BrokerId, TopicPartition};

/// How often a comparison without a result is repeated. Its lookups are too costly for every poll.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How long the lookups of an aged cluster may prolong the outage of the compared partitions.
const URGENT_LIMIT: Duration = Duration::from_secs(3);

/// The partitions that each broker is to receive.
pub(crate) type Incoming = BTreeMap<BrokerId, Vec<TopicPartition>>;

/// Compares the settings and the logs of each broker with those of the present leaders. Returns a
/// refusal or warnings for each broker with a finding. The caller must store the updated
/// `refusals`, unless this is a preview.
pub(crate) async fn screen(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
    refusals: &mut Refusals,
) -> Vec<Admission> {
    let mut admissions = Vec::new();
    for (incoming, is_urgent) in split_by_urgency(view, incoming) {
        let mut policy = policy.clone();
        policy.rules.is_urgent = is_urgent;

        let started = Instant::now();
        let mut comparison = compare(admin, view, &incoming, &policy, Role::Leader).await;

        // A broker that has stopped responding since the view would time out again.
        let mut latest = Cow::Borrowed(view);
        if started.elapsed() >= evidence_timeout(admin) {
            for id in comparison.unread_brokers() {
                let state = BrokerState::new(BrokerStatus::Hung, "its settings were not read");
                latest.to_mut().brokers.insert(id, state);
            }
        }

        if is_urgent {
            policy.limit_to(URGENT_LIMIT);
        }
        comparison
            .add_logs(admin, &latest, &incoming, &policy, refusals)
            .await;

        for &broker in incoming.keys() {
            let decision = comparison.decide(broker, &policy.rules);
            let has_remark = !decision.warnings.is_empty() || !decision.unjudged.is_empty();
            if decision.has_objection() || has_remark {
                decision.merge_into(&mut admissions);
            }
        }
    }
    admissions
}

/// Like [`screen`], but reads no logs unless a broker has a recorded compaction. Returns a result
/// for each broker.
pub(crate) async fn screen_settings(
    admin: &Admin,
    view: &View,
    incoming: &Incoming,
    policy: &Policy,
    refusals: &mut Refusals,
) -> Vec<Admission> {
    let mut comparison = compare(admin, view, incoming, policy, Role::Leader).await;

    let no_logs = incoming.keys().map(|&id| (id, Vec::new())).collect();
    comparison
        .add_logs(admin, view, &no_logs, policy, refusals)
        .await;

    let decide = |&broker| comparison.decide(broker, &policy.rules);
    incoming.keys().map(decide).collect()
}

/// Whether partition `name` [needs a new leader](View::needs_new_leader).
pub(crate) fn is_in_outage(view: &View, name: &TopicPartition) -> bool {
    find(&view.cluster, name).is_some_and(|partition| view.needs_new_leader(partition))
}

/// Separates the partitions that are [in an outage](is_in_outage), which come last. Omits an empty
/// group. `incoming` can have every follower of a large cluster, so only an outage copies it.
pub(crate) fn split_by_urgency<'i>(
    view: &View,
    incoming: &'i Incoming,
) -> Vec<(Cow<'i, Incoming>, bool)> {
    let is_urgent = |name: &TopicPartition| is_in_outage(view, name);
    if !incoming.is_empty() && !incoming.values().flatten().any(is_urgent) {
        return vec![(Cow::Borrowed(incoming), false)];
    }

    let mut planned = Incoming::new();
    let mut urgent = Incoming::new();
    for (&broker, names) in incoming {
        let (failing, working): (Vec<_>, _) = names.iter().cloned().partition(is_urgent);

        // A broker with a recorded compaction is compared even if it receives no partition.
        if !working.is_empty() || failing.is_empty() {
            planned.insert(broker, working);
        }
        if !failing.is_empty() {
            urgent.insert(broker, failing);
        }
    }

    let mut groups: Vec<(Cow<'_, Incoming>, _)> =
        vec![(Cow::Owned(planned), false), (Cow::Owned(urgent), true)];
    groups.retain(|(incoming, _)| !incoming.is_empty());
    groups
}

/// Whether `broker` can be compared with the leader of a partition, or with a follower in place of
/// a leader that has failed. Otherwise, it is the only replica that can end the outage.
pub(crate) fn is_comparable(view: &View, name: &TopicPartition, broker: BrokerId) -> bool {
    let Some(partition) = find(&view.cluster, name) else {
        return false;
    };
    if partition.leader == Some(broker) {
        return false;
    }
    view.has_working_leader(partition) || find_peer(view, broker, &partition.isr).is_some()
}

/// Groups the [comparable](is_comparable) `elections` by their new leader.
pub(crate) fn incoming(
    view: &View,
    elections: impl IntoIterator<Item = (TopicPartition, BrokerId)>,
) -> Incoming {
    let mut incoming = Incoming::new();
    for (name, broker) in elections {
        if is_comparable(view, &name, broker) {
            incoming.entry(broker).or_default().push(name);
        }
    }
    incoming
}

/// Returns the promotions that `plan` has left, including those for which a restore will wait.
pub(crate) fn incoming_of(plan: &Plan, view: &View) -> Incoming {
    let elections = plan
        .moves()
        .iter()
        .filter(|change| will_promote(plan, change, view))
        .map(|change| {
            let name = TopicPartition::new(change.topic.clone(), change.partition);
            (name, plan.preferred(change, &view.cluster))
        });
    incoming(view, elections)
}

fn will_promote(plan: &Plan, change: &Move, view: &View) -> bool {
    match plan.step(change, &view.cluster) {
        Step::Change { .. } => plan.effect(change, &view.cluster) == Some(Effect::Promotes),
        // A restore waits for its new leader to join the ISR, if that broker is live.
        Step::Blocked(Obstacle::NotInSync(id)) => {
            let is_new_leader = id == plan.preferred(change, &view.cluster);
            plan.is_restore() && is_new_leader && view.cluster.brokers.contains_key(&id)
        }
        _ => false,
    }
}

/// Returns the elections that follow a stop. The controller replaces each of the `stopping` leaders
/// with the first in-sync replica.
pub(crate) fn successors(view: &View, stopping: &BTreeSet<BrokerId>) -> Incoming {
    let mut elections = Vec::new();
    for (topic, _, partition) in view.cluster.partitions() {
        let loses_leader = partition.leader.is_some_and(|id| stopping.contains(&id));
        let can_succeed = |id: &&BrokerId| partition.isr.contains(id) && !stopping.contains(id);
        if loses_leader && let Some(&successor) = partition.replicas.iter().find(can_succeed) {
            let name = TopicPartition::new(topic.clone(), partition.index);
            elections.push((name, successor));
        }
    }
    incoming(view, elections)
}
