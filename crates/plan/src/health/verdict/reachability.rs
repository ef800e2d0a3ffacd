//! The evidence that fails `klamm check`, but not the checks of a roll.
//!
//! A roll can be the repair of a broken address, and moves leadership itself before a stop.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::findings::Problem;
use super::{Assessment, Cause};
use crate::health::check::check_majority;
use crate::policy::Overrides;
use crate::{Controllers, Finding, FindingKind, View};

impl Assessment {
    /// Adds the leaders and the voters whose addresses are broken to the result of a health check.
    pub fn add_broken_addresses(&mut self, view: &View) {
        let leaders: BTreeSet<_> = view
            .cluster
            .partitions()
            .filter_map(|(.., partition)| partition.leader)
            .collect();
        self.extend(leaders.into_iter().filter_map(|id| broken_broker(view, id)));

        // A combined node whose process has exited follows the steps of its broker.
        let brokers = view.cluster.broker_ids();
        let is_running = |id: &BrokerId| !brokers.contains(id) || view.is_usable(*id);
        let voters = view.broken_voters.keys().copied().filter(is_running);
        self.extend(voters.map(|id| broken_voter(view, id)));
    }

    /// Adds to the result of [`View::check_stop`] the voters that the quorum would need in vain,
    /// and the successors that lag or have a broken address. Then accepts what `overrides` cover.
    pub fn add_successors(
        &mut self,
        view: &View,
        stop: &BTreeSet<BrokerId>,
        overrides: &Overrides,
    ) {
        self.extend(needed_broken_voters(view, stop));
        self.extend(unfit_successors(view, stop));

        let is_forced = |problem: &Problem| {
            let broker = Self::broker_to_force(problem);
            broker.is_some_and(|id| overrides.brokers.contains(&id))
        };
        let (accepted, problems): (Vec<_>, _) = self.problems.drain(..).partition(is_forced);
        self.problems = problems;
        self.accepted = accepted.into_iter().map(|(_, finding)| finding).collect();
    }

    /// Returns the broker that `--force-broker` must name to accept a problem of a stop, if it can.
    pub fn broker_to_force((cause, finding): &(Cause, Finding)) -> Option<BrokerId> {
        match (cause, finding.kind) {
            (&Cause::BrokenAddress(id), _)
            | (&Cause::ReplicasLagging(id), FindingKind::RecordLoss)
            | (
                &(Cause::ReplicationStalled { leader: id, .. } | Cause::CommitsStalled(id)),
                FindingKind::LinkStalled,
            ) => Some(id),
            _ => None,
        }
    }

    fn extend(&mut self, problems: impl IntoIterator<Item = Problem>) {
        self.problems.extend(problems);
        self.problems.sort_by_key(|(_, finding)| finding.kind);
    }
}

fn broken_broker(view: &View, id: BrokerId) -> Option<Problem> {
    // A faulty broker has its own finding.
    if !view.is_usable(id) || !view.has_broken_address(id) {
        return None;
    }

    // Behind one forwarded port, the other addresses refuse connections, or all lead to that port.
    let responding = view
        .brokers
        .values()
        .filter(|state| state.status.responds());
    if responding.count() <= view.brokers.len() / 2 {
        return None;
    }

    let reason = &view.brokers[&id].reason;
    let detail = format!("broker {id} is unreachable, unlike most other brokers: {reason}");
    let finding = Finding::general(FindingKind::BrokerUnreachable, detail);
    Some((Cause::BrokenAddress(id), finding))
}

fn broken_voter(view: &View, id: BrokerId) -> Problem {
    let reason = &view.broken_voters[&id].reason;
    let detail = format!("controller {id} cannot vote: {reason}");
    let finding = Finding::general(FindingKind::VoterUnreachable, detail);
    (Cause::BrokenVoter(id), finding)
}

fn needed_broken_voters(view: &View, stop: &BTreeSet<BrokerId>) -> Vec<Problem> {
    let Controllers::Quorum(quorum) = &view.controllers else {
        return Vec::new();
    };

    let broken: BTreeSet<_> = view.broken_voters.keys().copied().collect();
    let has_majority_without = |absent| check_majority(quorum, absent).is_none();

    // A stop that ends the majority by itself has its own finding.
    let absent = stop | &broken;
    if has_majority_without(&absent) || !has_majority_without(stop) {
        return Vec::new();
    }

    let needed = broken.difference(stop);
    needed.map(|&id| broken_voter(view, id)).collect()
}

fn unfit_successors(view: &View, stop: &BTreeSet<BrokerId>) -> Vec<Problem> {
    let mut problems = BTreeMap::new();
    for (name, _, partition) in view.cluster.partitions() {
        // The stop of a leader that does not work is a repair.
        let fails_over = partition.leader.is_some_and(|id| stop.contains(&id));
        if !fails_over || view.needs_new_leader(partition) {
            continue;
        }
        let Some(id) = partition.in_sync().find(|id| !stop.contains(id)) else {
            continue;
        };

        problems.extend(broken_broker(view, id));

        if let Some(lag) = view.evidence().lag(name, partition, id)
            && view.is_usable(id)
        {
            problems.entry(Cause::ReplicasLagging(id)).or_insert_with(|| {
                let detail = format!(
                    "broker {id} would take over {name}-{} while it is {lag} offsets behind, which \
                     can lose acks=1 writes",
                    partition.index
                );
                Finding::general(FindingKind::RecordLoss, detail)
            });
        }
    }

    problems.into_iter().collect()
}
