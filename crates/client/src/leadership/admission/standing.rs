//! What the ISRs show about a broker as a leader. They are the only record of an earlier trial
//! that was interrupted, or whose partition was not taken back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::View;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::sample::Replica;
use super::traffic::{Growth, growth, watch_growth};
use crate::ReplicaOffsetKind::HighWatermark;
use crate::leadership::moves::find;
use crate::leadership::read::view::{forwarder, read_reassignments};
use crate::{Admin, BrokerId, TopicPartition};

/// How long a broker's partitions may receive no record before it needs a trial.
const MAX_SILENCE: Duration = Duration::from_secs(2);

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

/// Describes an in-sync replica of an `incoming` partition whose broker stands still behind `leader`,
/// and behind no other. If the link between them is broken, the election would stall that partition.
pub(crate) fn stalled_follower(
    view: &View,
    leader: BrokerId,
    incoming: &[TopicPartition],
    ignored: &BTreeSet<BrokerId>,
) -> Option<String> {
    let (id, state) = view.faulty_brokers().find(|(id, state)| {
        let mut partitions = incoming.iter().filter_map(|it| find(&view.cluster, it));
        state.stalled_behind == Some(leader)
            && !ignored.contains(id)
            && partitions.any(|it| it.reported_isr.contains(id))
    })?;
    let reason = &state.reason;
    Some(format!(
        "broker {id} does not fetch from broker {leader}: {reason}"
    ))
}

/// Returns those brokers whose ISRs prove nothing after all, because of the partitions' offsets.
/// Each broker is to receive its `incoming` partitions.
pub(crate) async fn doubtful_leaders(
    admin: &Admin,
    view: &View,
    incoming: BTreeMap<BrokerId, Vec<TopicPartition>>,
) -> BTreeSet<BrokerId> {
    let mut tests = JoinSet::new();
    for (id, incoming) in incoming {
        let partitions = view.cluster.partitions();
        let led = partitions.filter(|(.., it)| it.leader == Some(id) && it.reported_isr.len() > 1);
        let led = Vec::from_iter(led);
        let is_new = (led.iter()).all(|(.., it)| it.leader_epoch.is_some_and(|epoch| epoch.0 == 0));
        let led = Vec::from_iter(
            (led.into_iter()).map(|(name, _, it)| TopicPartition::new(name.clone(), it.index)),
        );
        if let Some(broker) = Replica::new(admin, view, id) {
            tests.spawn(async move {
                let is_doubtful = match is_new {
                    true => has_committed_nothing(&broker, &led, &incoming).await,
                    false => is_silent(&broker, &led, &incoming).await,
                };
                is_doubtful.then_some(id)
            });
        }
    }
    tests.join_all().await.into_iter().flatten().collect()
}

/// Whether the new partitions that `broker` leads have committed no record, while an `incoming` one
/// has records. The controller creates a partition with a full ISR, before any fetch.
async fn has_committed_nothing(
    broker: &Replica,
    led: &[TopicPartition],
    incoming: &[TopicPartition],
) -> bool {
    let committed = broker.offsets(led, HighWatermark).await;
    committed.values().all(|it| it.offset.0 == 0)
        && (broker.log_ends(incoming).await.values()).any(|it| it.offset.0 > 0)
}

/// Whether an `incoming` partition is being written, but none that `broker` leads. An idle
/// partition keeps its ISR even under a broker that rejects its producers.
async fn is_silent(broker: &Replica, led: &[TopicPartition], incoming: &[TopicPartition]) -> bool {
    let incoming_ends = broker.log_ends(incoming).await;
    if incoming_ends.values().all(|it| it.offset.0 == 0) {
        return false;
    }
    let time_limit = |grown: &Growth| match grown.is_empty() {
        true => MAX_SILENCE,
        false => Duration::ZERO,
    };
    let deadline = Instant::now() + MAX_SILENCE;
    let grown = watch_growth(broker, &broker.log_ends(led).await, time_limit).await;
    if grown.is_some_and(|it| !it.is_empty()) {
        return false;
    }
    // A failed read ends the watch early.
    sleep_until(deadline).await;
    !growth(&incoming_ends, &broker.log_ends(incoming).await).is_empty()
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

/// Adds the running reassignments to `view`, because their new replicas are no missing followers. An
/// election's view lacks them, and its user may not be allowed to list them.
pub(crate) async fn mark_reassignments(admin: &Admin, view: &mut View) {
    let _ = read_reassignments(&forwarder(admin), view).await;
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
    fn stalled_follower_counts_only_for_its_partitions() {
        let mut view = view(&[&[2, 1, 3], &[2, 1]]);
        let [one, two, three] = [1, 2, 3].map(BrokerId);
        let mut stalled = BrokerState::new(BrokerStatus::Hung, "");
        stalled.stalled_behind = Some(one);
        view.brokers.insert(three, stalled);
        let counts = |leader, index: i32, ignored| {
            stalled_follower(&view, leader, &[TopicPartition::new("t", index)], &ignored).is_some()
        };
        assert!(counts(one, 0, [].into()));
        assert!(!counts(one, 1, [].into()));
        assert!(!counts(two, 0, [].into()));
        assert!(!counts(one, 0, [three].into()), "it can still be drained");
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
