//! What the ISRs show about a broker as a leader. They are the only record of an earlier trial
//! that was interrupted, or whose partition was not taken back.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::View;

use super::sample::Replica;
use crate::ReplicaOffsetKind::HighWatermark;
use crate::{Admin, BrokerId, TopicPartition};

/// The most partitions of one broker that are searched for a committed record.
const SEARCHED_PARTITIONS: usize = 100;

/// Returns the brokers that need no trial, because they lead a partition with a follower in its
/// ISR. A single partition may be that of a failed trial, so it must lack no follower.
pub(crate) fn proven_leaders(view: &View, ignored: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    let mut counts = followed_partitions(view);
    counts.retain(|&id, count| match count {
        0 => false,
        1 => view.missing_follower(id, ignored).is_none(),
        _ => true,
    });
    counts.into_keys().collect()
}

/// Whether broker `id` is to lead a partition with records, while its only proof is new partitions
/// that have committed none. The controller creates those with a full ISR, before any fetch.
pub(crate) async fn has_only_new_partitions(
    admin: &Admin,
    view: &View,
    id: BrokerId,
    incoming: &[TopicPartition],
) -> bool {
    let partitions = view.cluster.partitions();
    let led = partitions.filter(|(.., it)| it.leader == Some(id) && it.reported_isr.len() > 1);
    let new = led.take(SEARCHED_PARTITIONS).map(|(name, _, it)| {
        let is_new = it.leader_epoch.is_some_and(|epoch| epoch.0 == 0);
        is_new.then(|| TopicPartition::new(name.clone(), it.index))
    });
    let new: Option<Vec<_>> = new.collect();
    let Some((new, broker)) = new.zip(Replica::new(admin, view, id)) else {
        return false;
    };
    let committed = broker.offsets(&new, HighWatermark).await;
    committed.values().all(|it| it.offset.0 == 0)
        && (broker.log_ends(incoming).await.values()).any(|it| it.offset.0 > 0)
}

/// Returns the leaders that are alone in all their ISRs, each with a missing follower that
/// replicates elsewhere. Offsets cannot reveal them, because a leader below the min ISR appends no
/// `acks=all` records.
pub(crate) fn isolated_leaders(view: &View) -> Vec<(BrokerId, String)> {
    let mut counts = followed_partitions(view);
    counts.retain(|_, count| *count == 0);
    let mut unproven = view.cluster.broker_ids();
    for (.., partition) in view.cluster.partitions() {
        if partition.reported_isr.len() > 1 {
            unproven.retain(|id| !partition.reported_isr.contains(id));
        }
    }
    let evidence = |id| Some((id, view.missing_follower(id, &unproven)?));
    counts.into_keys().filter_map(evidence).collect()
}

/// Counts the partitions of each leader that have a follower in their ISR.
fn followed_partitions(view: &View) -> BTreeMap<BrokerId, usize> {
    let mut counts = BTreeMap::new();
    for (.., partition) in view.cluster.partitions() {
        if let Some(leader) = partition.leader {
            *counts.entry(leader).or_default() += usize::from(partition.reported_isr.len() > 1);
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use klamm_plan::{BrokerState, BrokerStatus, Cluster, Partition, Topic};

    use super::*;

    /// Each partition is on brokers 1 to 3, and is led by the first member of its ISR.
    fn view(isrs: &[&[i32]]) -> View {
        let brokers = [1, 2, 3].map(BrokerId);
        let partitions = (0..).zip(isrs).map(|(index, isr)| {
            let mut partition = Partition::new(index, isr.iter().copied().map(BrokerId).collect());
            partition.replicas = brokers.to_vec();
            partition
        });
        let mut cluster = Cluster::new("c");
        cluster.brokers.extend(brokers.map(|id| (id, None)));
        (cluster.topics).insert("t".into(), Topic::new(None, partitions.collect()));
        View::new(cluster)
    }

    fn is_proven(view: &View) -> bool {
        proven_leaders(view, &[].into()).contains(&BrokerId(1))
    }

    #[test]
    fn follower_proves_its_leader() {
        assert!(!is_proven(&view(&[&[2, 1, 3]])));
        assert!(!is_proven(&view(&[&[1], &[1], &[2, 1, 3]])));
        assert!(is_proven(&view(&[&[1, 2, 3], &[2, 1, 3]])));
        assert!(is_proven(&view(&[&[1, 2], &[1, 2], &[2, 1, 3]])));
    }

    #[test]
    fn failed_trial_proves_nothing() {
        assert!(!is_proven(&view(&[&[1, 2], &[2, 1, 3]])));
        let mut before_shrinking = view(&[&[1, 2, 3], &[2, 1, 3]]);
        let slow = BrokerState::new(BrokerStatus::Slow, "");
        before_shrinking.brokers.insert(BrokerId(3), slow);
        assert!(!is_proven(&before_shrinking));
    }

    #[test]
    fn isolation_needs_a_working_follower() {
        let count = |isrs| isolated_leaders(&view(isrs)).len();
        assert_eq!(count(&[&[1], &[1], &[2, 1, 3]]), 1);
        assert_eq!(count(&[&[1], &[1, 2], &[2, 1, 3]]), 0);
        assert_eq!(count(&[&[1], &[1]]), 0);
    }

    #[test]
    fn follower_outside_all_isrs_is_ignored() {
        assert!(is_proven(&view(&[&[1, 2], &[2, 1]])));
    }
}
