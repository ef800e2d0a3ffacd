//! The steps for a leader that serves no follower, or admits none to its ISRs.

use klamm_protocol::{BrokerId, SmallString};

use super::brokers::stop_problems;
use super::{
    Action, Condition, Procedure, Section, Situation, Step, Suspect, partition_of, partitions,
};
use crate::{Partition, View};

pub(super) fn without_followers(situation: Situation<'_>, id: BrokerId) -> Procedure {
    let steps = replace(situation, id, Suspect::Replication);
    Procedure::new(Section::LeaderWithoutFollowers, steps)
}

pub(super) fn stuck_isr(situation: Situation<'_>, id: BrokerId) -> Procedure {
    let steps = if fails_as_leader(situation.view, id) {
        replace(situation, id, Suspect::IsrUpdates)
    } else {
        vec![Step::new(Action::Repair(Suspect::IsrUpdates), [id])]
    };
    Procedure::new(Section::StalledFollower, steps)
}

/// Whether no drain can take a partition from a failing leader, its only in-sync replica.
pub(super) fn is_stranded(view: &View, partition: &Partition) -> bool {
    partition.replicas.len() > 1 && matches!(partition.isr[..], [id] if fails_as_leader(view, id))
}

fn fails_as_leader(view: &View, id: BrokerId) -> bool {
    let broker = view.brokers.get(&id);
    if broker.is_some_and(|broker| broker.serves_no_follower) {
        return true;
    }

    // A follower that several leaders leave out points to itself, or to the controller.
    let links = || view.left_out.keys();
    let is_only_here = |follower| links().all(|&(by, other)| other != follower || by == id);
    links().any(|&(_, follower)| is_only_here(follower))
}

fn replace(situation: Situation<'_>, id: BrokerId, suspect: Suspect) -> Vec<Step> {
    let view = situation.view;
    let step = |action| Step::new(action, [id]);
    let repair = step(Action::Repair(suspect));

    let needs_stop = partitions(view)
        .any(|partition| partition.leader == Some(id) && is_stranded(view, partition));
    if !needs_stop || has_shrinking_isr(view, id) {
        return vec![step(Action::Drain), repair];
    }

    let mut has_successors = true;
    for finding in stop_problems(view, id) {
        let led = partition_of(view, &finding).filter(|partition| partition.leader == Some(id));

        // Another leader's partition, or the quorum, needs this broker.
        let (Some(partition), Some((name, _))) = (led, &finding.partition) else {
            return vec![step(Action::RepairRunning(suspect, finding))];
        };
        has_successors &= recovers_without_leader(view, name, partition);
    }

    let mut stop = Vec::new();
    if !situation.is_complete() {
        stop.push(Step::general(Action::CheckAllTopics).when(Condition::OtherTopicsMatter));
    }

    if has_successors {
        stop.extend([step(Action::StopLeader), repair]);
        return stop;
    }

    stop.push(step(Action::RestartLastReplica).when(Condition::RestartRepairs));
    [vec![repair], stop].concat()
}

/// Whether an ISR could shrink to this leader between the view and a stop.
fn has_shrinking_isr(view: &View, leader: BrokerId) -> bool {
    let is_successor = |id| id != leader && view.is_usable(id);

    view.stalled_links
        .iter()
        .flat_map(|link| &link.partitions)
        .filter_map(|(name, index)| view.cluster.partition(name, *index))
        .any(|partition| partition.leader == Some(leader) && partition.in_sync().any(is_successor))
}

/// Whether the controller would elect a working replica, which enough others can follow.
fn recovers_without_leader(view: &View, name: &SmallString, partition: &Partition) -> bool {
    let others: Vec<_> = partition
        .replicas
        .iter()
        .copied()
        .filter(|&id| Some(id) != partition.leader && view.cluster.is_online(partition, id))
        .collect();

    // The controller takes the first running member of the ISR, or else of the ELR.
    let first_of = |ids: &[BrokerId]| others.iter().copied().find(|id| ids.contains(id));
    let successor = first_of(&partition.isr).or_else(|| first_of(partition.elr.as_ref()?));
    let Some(leader) = successor else {
        return false;
    };

    let evidence = view.evidence();
    let can_follow = |&&id: &&BrokerId| view.is_usable(id) && !evidence.is_stalled(leader, id);
    let topic = &view.cluster.topics[name];
    let min_isr = view.cluster.min_isr(topic, partition, successor);

    let works = view.is_usable(leader) && !evidence.has_bad_address(leader);
    works && others.iter().filter(can_follow).count() >= min_isr
}
