//! The order in which the brokers of offline partitions return.
//!
//! Kafka elects a partition's last leader without comparing logs, and the other replicas then
//! truncate theirs to match. That loses nothing after a stop or a process crash. After a power loss
//! it discards committed records, so the last leader must stay stopped until a recovery has compared
//! the other replicas. Those start first, because the running ones may be stale.
//!
//! With a min ISR of 1, the leader commits records alone, so even its damaged log may be the best.
//! Nothing on the wire shows a stopped broker's log, so the operator must compare it.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::{
    Action, Condition, Procedure, Section, Step, Suspect, min_isr, partition_of, partitions,
    replacement,
};
use crate::{Partition, View};

/// The last leaders of the offline partitions that have other replicas.
#[derive(Default)]
struct LastLeaders {
    stopped: BTreeSet<BrokerId>,
    /// Those that Kafka elects once they, or the stopped members of the ELR, have started.
    running: BTreeSet<BrokerId>,
    /// Those that run, but whose replica is in a failed log directory.
    failed: BTreeSet<BrokerId>,
}

/// `view` must have all topics. It `has_min_isrs` if it can show that a stop blocks no writes.
pub(super) fn procedure(view: &View, has_min_isrs: bool) -> Procedure {
    let stopped = stopped_hosts(view);
    let contested: Vec<_> = partitions(view)
        .filter(|partition| has_rival_logs(partition))
        .collect();

    // A recovery covers every offline partition, so it must wait while any replica is missing.
    let is_comparable = |partition: &&Partition| {
        let is_readable = |&id| view.cluster.is_online(partition, id) && view.is_usable(id);
        partition.replicas.iter().all(is_readable)
    };
    let mut steps = Vec::new();
    if !contested.is_empty() && contested.iter().all(is_comparable) {
        steps.push(Step::general(Action::Recover));
    }

    // If that setting were on for a partition with a running replica, it would have a leader.
    let has_no_running_replica = |partition: &&Partition| {
        let is_online = |&id| view.cluster.is_online(partition, id);
        !partition.replicas.iter().any(is_online)
    };
    if contested.iter().any(has_no_running_replica) {
        let disable = Step::general(Action::DisableUncleanElection);
        steps.push(disable.when(Condition::UncleanElectionEnabled));
    }

    let leaders = LastLeaders::of(view, &contested);
    steps.extend(start_in_order(view, leaders, &stopped, has_min_isrs));
    steps.extend(after_failed_start(view, &contested, stopped));
    Procedure::new(Section::OfflinePartitions, steps)
}

/// Whether a partition is offline, and has several logs from which it could return.
pub(super) fn has_rival_logs(partition: &Partition) -> bool {
    partition.is_offline() && partition.replicas.len() > 1
}

/// Returns the brokers that are down, and have a replica of an offline partition.
pub(super) fn stopped_hosts(view: &View) -> BTreeSet<BrokerId> {
    partitions(view)
        .filter(|partition| partition.is_offline())
        .flat_map(|partition| partition.replicas.iter().copied())
        .filter(|&id| is_down(view, id))
        .collect()
}

/// Whether `partition` is offline, and known to have had broker `id` as its last leader.
pub(super) fn is_last_leader(partition: &Partition, id: BrokerId) -> bool {
    partition.is_offline() && last_leaders(partition) == [id]
}

/// Whether one of the failed `brokers` is a last leader, or may become one when it is fenced.
pub(super) fn may_be_last_leader(view: &View, brokers: &BTreeSet<BrokerId>) -> bool {
    let can_take_over = |&id: &BrokerId| !brokers.contains(&id) && view.is_usable(id);

    partitions(view).any(|partition| {
        let is_affected = last_leaders(partition)
            .iter()
            .any(|id| brokers.contains(id));
        is_affected && partition.replicas.len() > 1 && !partition.isr.iter().any(can_take_over)
    })
}

fn start_in_order(
    view: &View,
    leaders: LastLeaders,
    stopped: &BTreeSet<BrokerId>,
    has_min_isrs: bool,
) -> Vec<Step> {
    let if_damaged = |action, nodes| Step::new(action, nodes).when(Condition::MayHaveLostData);
    let others = stopped - &leaders.stopped;
    let mut held = leaders.stopped.clone();
    let mut steps = Vec::new();

    if !leaders.running.is_empty() && can_stop(view, &leaders.running, has_min_isrs) {
        held.extend(&leaders.running);
        steps.push(if_damaged(Action::StopLastLeader, leaders.running));
    } else if !stopped.is_empty() {
        let copy = Action::CopyLogs(rivals(view, &leaders.running));
        steps.push(if_damaged(copy, leaders.running));
    }

    let suspects = &held | &leaders.failed;
    if suspects.is_empty() {
        steps.push(Step::new(Action::Start, others));
    } else {
        steps.push(Step::new(Action::StartReplica, others));
    }

    // The recovery for one damaged broker would also give up the records of an intact one.
    if suspects.len() > 1 {
        let start = Step::new(Action::StartReplica, leaders.stopped.clone());
        steps.push(start.when(Condition::Intact));
    }

    let may_be_running = suspects.len() > 1 || held != leaders.stopped;
    if may_have_committed_alone(view) {
        steps.push(if_damaged(Action::CompareLogs, suspects.clone()));
        steps.push(if_damaged(Action::RecoverUnlessBehind, suspects));
    } else {
        steps.push(if_damaged(Action::Recover, suspects));
    }
    steps.push(Step::new(Action::Start, held).when(may_be_running.then_some(Condition::Exited)));

    steps.retain(|step| !step.nodes.is_empty());
    steps
}

/// Whether the min ISR of a partition that a recovery would cover is 1, or unknown.
fn may_have_committed_alone(view: &View) -> bool {
    view.cluster
        .partitions()
        .filter(|(.., partition)| has_rival_logs(partition))
        .any(|(name, topic, _)| {
            // A topic whose configuration was not requested has the value 1 too.
            let mut values = topic.min_isr_by_broker.values().chain([&topic.min_isr]);
            values.any(|&value| value < 2) || !min_isr::is_known(view, name)
        })
}

/// Returns the brokers that truncate their logs if Kafka elects one of the last `leaders`.
fn rivals(view: &View, leaders: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    let mut rivals = BTreeSet::new();
    for partition in partitions(view) {
        if let Some(leader) = leaders.iter().find(|&&id| is_last_leader(partition, id)) {
            rivals.extend(partition.replicas.iter().filter(|&id| id != leader));
        }
    }
    rivals
}

/// Returns the steps for the brokers that a start does not bring back.
fn after_failed_start(
    view: &View,
    contested: &[&Partition],
    stopped: BTreeSet<BrokerId>,
) -> Vec<Step> {
    if stopped.is_empty() {
        return Vec::new();
    }

    // After a kill, the broker would no longer be an eligible leader replica.
    let repair = Step::new(Action::Repair(Suspect::LastReplica), stopped.clone());
    let mut steps = vec![repair.when(Condition::Running)];

    // An empty replacement could be elected, so the partitions with other replicas return first.
    if contested.is_empty() {
        steps.extend(replacement::step(view, stopped));
    } else {
        steps.push(Step::new(Action::Recover, stopped).when(Condition::CannotStart));
    }
    steps
}

impl LastLeaders {
    fn of(view: &View, contested: &[&Partition]) -> Self {
        let mut leaders = Self::default();
        for partition in contested {
            let awaits_start = partition.replicas.iter().any(|&id| is_down(view, id));

            for &id in last_leaders(partition) {
                // Stopping a broker needs proof that it is the last leader.
                let is_known = is_last_leader(partition, id);

                if is_down(view, id) {
                    leaders.stopped.insert(id);
                } else if view.brokers.contains_key(&id) && partition.offline.contains(&id) {
                    leaders.failed.insert(id);
                } else if is_known && (awaits_start || view.starting.contains(&id)) {
                    leaders.running.insert(id);
                }
            }
        }
        leaders
    }
}

/// Returns the replicas that Kafka may elect even after an unclean shutdown.
fn last_leaders(partition: &Partition) -> &[BrokerId] {
    // Without ELRs, the last leader stays in the ISR.
    if !partition.reported_isr.is_empty() {
        return &partition.reported_isr;
    }

    let known = partition.last_known_elr.as_deref();
    known.unwrap_or(&partition.replicas)
}

/// Whether stopping `brokers` affects only the partitions that are offline already.
fn can_stop(view: &View, brokers: &BTreeSet<BrokerId>, has_min_isrs: bool) -> bool {
    let is_in_sync = |partition: &Partition| partition.isr.iter().any(|id| brokers.contains(id));
    if !has_min_isrs && partitions(view).any(is_in_sync) {
        return false;
    }

    let problems = view.check_stop(brokers).problems;
    problems
        .iter()
        .all(|(_, finding)| partition_of(view, finding).is_some_and(Partition::is_offline))
}

fn is_down(view: &View, id: BrokerId) -> bool {
    !view.brokers.contains_key(&id) && !view.starting.contains(&id) && !view.unlisted.contains(&id)
}
