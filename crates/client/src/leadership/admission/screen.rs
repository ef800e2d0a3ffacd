//! The one policy for records. Every new leader is screened, whether it is proven or not, and
//! whichever command moves the partition. [`Strictness`] decides what the evidence leads to.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerStatus, Obstacle, Plan, Refusals, Step, View};

use super::compare::{Role, compare};
use super::{Admission, Policy, Strictness};
use crate::{Admin, BrokerId, TopicPartition};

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
    let mut comparison = compare(admin, view, incoming, policy, Role::Leader).await;
    comparison
        .add_logs(admin, view, incoming, policy, refusals)
        .await;
    if policy.strictness == Strictness::Override {
        // Such a run verifies nothing, so its preview shows only what it has found.
        comparison.unverified.clear();
        for logs in comparison
            .logs
            .values_mut()
            .filter(|logs| !logs.has_refusal)
        {
            logs.unverified = None;
        }
    }
    let decisions = (incoming.keys()).map(|&id| comparison.decide(id, policy.strictness));
    Vec::from_iter(decisions.filter(|it| !it.is_admitted() || !it.warnings.is_empty()))
}

/// Whether `broker` can be compared with the leader of a partition, or with a follower in place of
/// a leader that has failed. Otherwise, it is the only replica that can end the outage.
pub(crate) fn is_comparable(view: &View, name: &TopicPartition, broker: BrokerId) -> bool {
    let is_peer =
        |&id: &BrokerId| id != broker && view.status(id).is_some_and(BrokerStatus::responds);
    let partition = view.cluster.partition(&name.topic, name.partition.0);
    partition.is_some_and(|it| {
        it.leader != Some(broker) && (view.has_working_leader(it) || it.isr.iter().any(is_peer))
    })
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

/// Returns the elections that `plan` has left, including those for which a restore will wait.
pub(crate) fn incoming_of(plan: &Plan, view: &View) -> Incoming {
    let elections = plan.moves().iter().filter_map(|change| {
        let broker = plan.goal(change)[0];
        let elects = match plan.step(change, &view.cluster) {
            Step::Change { elect, .. } => elect,
            Step::Blocked(Obstacle::NotInSync(id)) => {
                plan.is_restore() && id == broker && view.cluster.brokers.contains_key(&id)
            }
            _ => false,
        };
        elects.then(|| {
            (
                TopicPartition::new(change.topic.clone(), change.partition),
                broker,
            )
        })
    });
    incoming(view, elections)
}

/// Returns the elections that follow a stop. The controller replaces each of the `stopping` leaders
/// with the first in-sync replica.
pub(crate) fn successors(view: &View, stopping: &BTreeSet<BrokerId>) -> Incoming {
    let elections = view
        .cluster
        .partitions()
        .filter_map(|(name, _, partition)| {
            partition.leader.filter(|id| stopping.contains(id))?;
            let mut replicas = partition.replicas.iter().copied();
            let successor =
                replicas.find(|id| partition.isr.contains(id) && !stopping.contains(id))?;
            Some((
                TopicPartition::new(name.clone(), partition.index),
                successor,
            ))
        });
    incoming(view, elections)
}
