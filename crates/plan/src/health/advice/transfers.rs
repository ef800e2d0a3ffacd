//! The steps for stalled links and dead coordinators, which other leaders can bypass.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{Action, Condition, Link, Procedure, Section, Shutdown, Step, Suspect, take};
use crate::{Cause, PartitionId, View};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Takes the stalled links from `open`. Many links usually have one fault, such as an ACL.
pub(super) fn stalled_links(view: &View, open: &mut BTreeSet<Cause>) -> Option<Procedure> {
    let causes = take(open, |cause| link_of(cause).is_some());
    let links: BTreeSet<_> = causes.iter().filter_map(link_of).collect();
    if links.is_empty() {
        return None;
    }

    // A third broker also bypasses a corrupt record in the leader's log. The partitions still
    // commit, so only a proven leader is worth the risk.
    let mut proven = view.proven_leaders(|_, _| true);
    proven.retain(|&id| view.evidence().links().all(|link| link.leader != id));
    let moves: BTreeMap<_, _> = view
        .stalled_links
        .iter()
        .filter(|link| link.follower.is_some() && !link.is_in_sync)
        .filter(|link| causes.contains(&link.cause()))
        .flat_map(|link| &link.partitions)
        .filter_map(|id| Some((id.clone(), successor(view, id, &proven)?)))
        .collect();

    let mut steps = vec![Step::general(Action::RepairLinks(links))];
    if !moves.is_empty() {
        steps.push(Step::general(Action::BypassLinks(moves)).when(Condition::Persists));
    }
    Some(Procedure::new(Section::StalledFollower, steps).for_causes(causes))
}

/// Takes the dead coordinators from `open`.
pub(super) fn dead_coordinators(view: &View, open: &mut BTreeSet<Cause>) -> Option<Procedure> {
    let causes = take(open, |cause| coordinator_of(cause).is_some());
    let brokers: BTreeSet<_> = causes.iter().filter_map(coordinator_of).collect();
    if brokers.is_empty() {
        return None;
    }

    // Any broker but a proven leader may have been drained for a reason.
    let candidates = [view.proven_leaders(|_, _| true), view.cluster.broker_ids()];
    let mut moves = BTreeMap::new();
    for &index in &view.dead_coordinators {
        let id = (OFFSETS_TOPIC.into(), index);
        if let Some(leader) = candidates.iter().find_map(|ids| successor(view, &id, ids)) {
            moves.insert(id, leader);
        }
    }

    // The groups have stopped, so the move cannot wait for the repair.
    let mut steps = Vec::new();
    if !moves.is_empty() {
        steps.push(Step::general(Action::MoveCoordinators(moves)));
    }

    let restart = Step::new(Action::StopIfSafe(Shutdown::Restart), brokers.clone());
    steps.push(Step::new(Action::Repair(Suspect::Groups), brokers));
    steps.push(restart.when(Condition::Persists));
    Some(Procedure::new(Section::DeadCoordinator, steps).for_causes(causes))
}

/// Returns the first of `candidates` that may take over a partition.
fn successor(
    view: &View,
    (name, index): &PartitionId,
    candidates: &BTreeSet<BrokerId>,
) -> Option<BrokerId> {
    let partition = view.cluster.partition(name, *index)?;

    // A new replica order would replace the reassignment.
    if partition.reassigning {
        return None;
    }

    partition
        .in_sync()
        .filter(|&id| Some(id) != partition.leader && candidates.contains(&id))
        .find(|&id| view.may_lead(name, partition, id).is_ok())
}

fn link_of(cause: &Cause) -> Option<Link> {
    match *cause {
        Cause::ReplicationStalled { leader, follower } => Some((leader, Some(follower))),
        Cause::CommitsStalled(leader) => Some((leader, None)),
        _ => None,
    }
}

fn coordinator_of(cause: &Cause) -> Option<BrokerId> {
    match *cause {
        Cause::CoordinatorDead(id) => Some(id),
        _ => None,
    }
}
