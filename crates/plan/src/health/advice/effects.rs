//! What applications notice of a check's problems, by topic.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::{Situation, min_isr, partition_of};
use crate::health::risks::INTERNAL_TOPICS;
use crate::{BrokerStatus, Cause, Finding, FindingKind, Partition, View};

/// What the clients of a partition notice, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// No broker serves the partition, or its groups.
    Unavailable,
    /// The ISR is below its minimum, so the leader rejects `acks=all` writes, and does not advance
    /// the high watermark.
    CommitsStop,
    /// The same before Kafka 3.7, where the high watermark still advances.
    WritesFail,
    /// The leader has failed for klamm or for its followers, but is not fenced.
    MayBeUnavailable,
    /// The ISR is below an assumed minimum, or waits for a follower that does not fetch.
    WritesMayFail,
    /// A replica is out of sync, and the leader or the min ISR could not be verified.
    FewerReplicas,
    /// A replica is out of sync, but the partition works.
    Available,
}

/// The partitions of one topic that have the same worst effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicEffect {
    /// The topic's name.
    pub topic: SmallString,
    /// What their clients notice.
    pub effect: Effect,
    /// The number of these partitions.
    pub affected: usize,
    /// The number of the topic's partitions.
    pub total: usize,
}

/// Lists the effects, the worst first. Application topics precede internal ones with the same
/// effect. For a stop, these are the effects that forbid it.
pub fn effects(situation: Situation<'_>) -> Vec<TopicEffect> {
    let view = situation.view;

    let unreachable = situation
        .problems
        .iter()
        .filter_map(|(cause, _)| match cause {
            Cause::BrokenAddress(id) => Some(*id),
            _ => None,
        })
        .collect();

    let mut worst = BTreeMap::new();
    if situation.stop.is_empty() {
        for (name, _, partition) in view.cluster.partitions() {
            if let Some(effect) = of_unfenced_fault(view, name, partition, &unreachable) {
                worst.insert((name, partition.index), effect);
            }
        }
    }
    for (_, finding) in situation.problems {
        if let Some((name, index)) = &finding.partition
            && let Some(effect) = of_finding(view, name, finding)
        {
            let known = worst.entry((name, *index)).or_insert(effect);
            *known = effect.min(*known);
        }
    }

    let mut counts = BTreeMap::<_, usize>::new();
    for ((name, _), effect) in worst {
        *counts.entry((name, effect)).or_default() += 1;
    }

    let mut effects: Vec<_> = counts
        .into_iter()
        .map(|((name, effect), affected)| TopicEffect {
            topic: name.clone(),
            effect,
            affected,
            total: view.cluster.topics[name].partitions.len(),
        })
        .collect();
    effects.sort_by_key(|row| {
        (
            row.effect,
            is_internal_topic(&row.topic),
            Reverse(row.affected),
        )
    });
    effects
}

/// Whether a coordinator stores its state in this topic.
pub fn is_internal_topic(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}

impl Effect {
    /// Whether there is evidence that requests fail.
    pub fn is_failure(self) -> bool {
        self < Self::FewerReplicas
    }
}

fn of_finding(view: &View, topic: &str, finding: &Finding) -> Option<Effect> {
    let partition = partition_of(view, finding)?;
    let has_min_isr = min_isr::is_known(view, topic);
    let leader_status = partition.leader.and_then(|id| view.status(id));
    let is_verified = has_min_isr && leader_status == Some(BrokerStatus::Responding);

    // Kafka 3.7 both capped the min ISR, and began to hold back the high watermark below it.
    let is_before_3_7 = |id| view.cluster.uncapped_min_isr.contains(id);
    let may_commit = partition.isr.iter().any(is_before_3_7);

    Some(match finding.kind {
        FindingKind::Offline | FindingKind::CoordinatorDead => Effect::Unavailable,
        FindingKind::UnderMinIsr if !has_min_isr => Effect::WritesMayFail,
        FindingKind::UnderMinIsr if may_commit => Effect::WritesFail,
        FindingKind::UnderMinIsr => Effect::CommitsStop,
        FindingKind::UnderReplicated if is_verified => Effect::Available,
        FindingKind::UnderReplicated => Effect::FewerReplicas,
        _ => return None,
    })
}

/// Returns the effect of a fault that the partition's metadata does not show yet.
fn of_unfenced_fault(
    view: &View,
    name: &SmallString,
    partition: &Partition,
    unreachable: &BTreeSet<BrokerId>,
) -> Option<Effect> {
    use BrokerStatus::{Hung, Silent, TlsFailed};

    let leader = partition.leader?;
    let has_failed = matches!(view.status(leader)?, Hung | Silent | TlsFailed);
    if has_failed || unreachable.contains(&leader) {
        return Some(Effect::MayBeUnavailable);
    }

    let key = (name.clone(), partition.index);
    let has_stopped_fetching = |id: &BrokerId| {
        let broker = view.brokers.get(id);
        broker.is_some_and(|broker| broker.status == Silent || broker.unserved.contains(&key))
    };
    let has_stalled_link = view
        .stalled_links
        .iter()
        .filter(|link| link.leader == leader && link.partitions.contains(&key))
        .any(|link| link.follower.is_none_or(|id| partition.isr.contains(&id)));

    // The high watermark waits for every member of the ISR.
    let is_blocked = has_stalled_link || partition.isr.iter().any(has_stopped_fetching);
    is_blocked.then_some(Effect::WritesMayFail)
}
