//! The last resort for writes that stopped brokers block: a lower min ISR.

use std::collections::BTreeMap;

use klamm_protocol::SmallString;

use super::{Action, Condition, Situation, Step, partition_of, partitions};
use crate::{Cause, FindingKind, Partition, View};

/// A temporary `min.insync.replicas` for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MinIsrChange {
    /// The topic's name.
    pub topic: SmallString,
    /// The present value.
    pub from: usize,
    /// The highest value with which the blocked partitions accept writes.
    pub to: usize,
}

pub(super) fn steps(situation: Situation<'_>) -> Vec<Step> {
    // A planned stop can wait.
    if !situation.stop.is_empty() || may_need_elr(situation.unfiltered) {
        return Vec::new();
    }

    let changes = changes(situation);
    if changes.is_empty() {
        return Vec::new();
    }

    [
        Action::LowerMinIsr(changes.clone()),
        Action::RestoreMinIsr(changes),
    ]
    .map(|action| Step::general(action).when(Condition::WritesCannotWait))
    .into()
}

/// Whether the min ISR of a checked topic was read.
pub(super) fn is_known(view: &View, topic: &str) -> bool {
    !view.assumes_default_min_isr && !view.min_isr_errors.contains_key(topic)
}

/// Whether a partition is offline, or about to be. A change of the min ISR would clear its ELR.
fn may_need_elr(view: &View) -> bool {
    let has_working_leader = |partition: &Partition| {
        let works = |id| view.is_usable(id) && partition.isr.contains(&id);
        partition.leader.is_some_and(works)
    };
    let rejects_requests = view
        .brokers
        .values()
        .any(|broker| !broker.unserved.is_empty());

    rejects_requests || !partitions(view).all(has_working_leader)
}

fn changes(Situation { view, problems, .. }: Situation<'_>) -> Vec<MinIsrChange> {
    let mut smallest_isrs = BTreeMap::new();
    for (cause, finding) in problems {
        if let (Cause::BrokerDown(_), FindingKind::UnderMinIsr) = (cause, finding.kind)
            && let Some((name, _)) = &finding.partition
            && let Some(partition) = partition_of(view, finding)
            && is_known(view, name)
        {
            let smallest = smallest_isrs.entry(name).or_insert(usize::MAX);
            *smallest = partition.isr.len().min(*smallest);
        }
    }

    smallest_isrs
        .into_iter()
        .map(|(name, to)| MinIsrChange {
            topic: name.clone(),
            from: view.cluster.topics[name].min_isr,
            to,
        })
        .collect()
}
