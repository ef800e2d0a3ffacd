//! The steps for a broker that is down, faulty, behind or unreachable.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::BrokerId;

use super::{
    Action, Condition, Procedure, Section, Shutdown, Situation, Step, Suspect, failed_broker,
    leaders, min_isr, offline, partition_of, partitions, replacement, take,
};
use crate::view::hang::Hang;
use crate::{BrokerStatus, Cause, Controllers, Finding, Subject, View};

/// Takes the brokers that are down from `open`. They must have no replica of an offline partition.
pub(super) fn down(situation: Situation<'_>, open: &mut BTreeSet<Cause>) -> Option<Procedure> {
    let view = situation.unfiltered;
    let causes = take(open, |cause| matches!(cause, Cause::BrokerDown(_)));
    let ids: BTreeSet<_> = causes.iter().filter_map(failed_broker).collect();
    if ids.is_empty() {
        return None;
    }

    // After a stop that has ended an outage, a start without the repair would repeat it.
    let step = |action, condition| Step::new(action, ids.clone()).when(condition);
    let mut steps = vec![step(Action::Start, Condition::NotUnderRepair)];

    // Only the quorum shows that a fenced broker is not just recovering its logs.
    let has_quorum = matches!(view.controllers, Controllers::Quorum(_)) && !view.uses_zookeeper;
    let may_be_starting = view
        .unverified
        .iter()
        .any(|item| item.subject == Subject::NoBrokerIsStarting);
    if has_quorum && !may_be_starting {
        let condition = Condition::RunningUnguarded;
        steps.push(step(Action::KillFenced, condition));
        steps.push(step(Action::Repair(Suspect::Host), condition).only_in_guide());
    } else {
        steps.push(step(
            Action::Repair(Suspect::Transition),
            Condition::Running,
        ));
    }

    steps.extend(replacement::step(view, ids));
    steps.extend(min_isr::steps(situation));
    Some(Procedure::new(Section::StoppedBroker, steps).for_causes(causes))
}

pub(super) fn faulty(situation: Situation<'_>, id: BrokerId, status: BrokerStatus) -> Procedure {
    let view = situation.view;
    let repair = |suspect| Step::new(Action::Repair(suspect), [id]);

    let steps = match status {
        BrokerStatus::TlsFailed => {
            let restart = Step::new(Action::StopIfSafe(Shutdown::Restart), [id]);
            return Procedure::new(None, [repair(Suspect::Tls), restart]);
        }
        // Stopping a slow broker would make an overload worse.
        BrokerStatus::Slow => return Procedure::new(Section::SlowBroker, [repair(Suspect::Load)]),
        BrokerStatus::Hung => match view.hang(id) {
            Some(Hang::AsLeader) => return leaders::without_followers(situation, id),
            Some(Hang::Unresponsive | Hang::AsFollower) | None => hung(view, id),
        },
        // It does not learn of the drain, and acknowledges acks=1 writes until it stops.
        BrokerStatus::Stale => {
            let steps = removal(view, id, Shutdown::Stop, Suspect::Host);
            only_if(Condition::NotCreatingPartitions, steps)
        }
        _ => silent(situation, id),
    };
    Procedure::new(Section::HungBroker, steps)
}

/// A failed directory lists no replicas, so only the whole broker can be drained.
pub(super) fn failed_disk(view: &View, id: BrokerId) -> Procedure {
    let mut steps = Vec::from_iter(drain(view, id));
    steps.extend(stop_and_repair(view, id, Shutdown::Stop, Suspect::LogDir));
    Procedure::new(Section::FailedDisk, steps)
}

/// Returns the steps for a state that usually ends by itself.
pub(super) fn wait(id: BrokerId, suspect: Suspect) -> Procedure {
    let repair = Step::new(Action::Repair(suspect), [id]).when(Condition::Persists);
    Procedure::new(None, [Step::new(Action::Wait, [id]), repair])
}

pub(super) fn not_serving(id: BrokerId) -> Procedure {
    let restart = Step::new(Action::StopIfSafe(Shutdown::Restart), [id]);

    let mut procedure = wait(id, Suspect::Partitions);
    procedure.steps.push(restart.when(Condition::Persists));
    procedure
}

pub(super) fn lagging(view: &View, id: BrokerId) -> Procedure {
    let mut procedure = wait(id, Suspect::Load);

    // An upgraded broker uses its own protocol version, unless one is configured.
    if view.uses_zookeeper {
        let repair = Step::new(Action::Repair(Suspect::ProtocolVersion), [id]);
        procedure.steps.push(repair.when(Condition::Upgraded));
    }
    procedure
}

pub(super) fn missing_listener(view: &View) -> Procedure {
    let mut steps = Vec::new();

    // In ZooKeeper mode, a leader can readmit a broker to an ISR during its shutdown.
    if view.uses_zookeeper && !view.unlisted.is_empty() {
        steps.push(Step::new(Action::Start, view.unlisted.clone()).when(Condition::Exited));
    }

    steps.push(Step::general(Action::UseCommonListener));
    Procedure::new(None, steps)
}

pub(super) fn broken_address(view: &View, id: BrokerId) -> Procedure {
    let mut steps = Vec::new();
    if find_unreachable_leaders(view).get(&id) == Some(&true) {
        steps.push(Step::new(Action::Drain, [id]).when(Condition::FailsApplications));
    }

    steps.push(Step::new(Action::Repair(Suspect::Address), [id]));
    Procedure::new(Section::UnreachableLeader, steps)
}

/// Returns the steps for the leaders that this client cannot reach, and that are none of the
/// `causes`. Applications may take another route to those.
pub(super) fn unreachable_leaders(view: &View, causes: &BTreeSet<Cause>) -> Option<Procedure> {
    let mut has_successor = find_unreachable_leaders(view);
    has_successor.retain(|&id, _| !causes.contains(&Cause::BrokenAddress(id)));
    if has_successor.is_empty() {
        return None;
    }

    let leaders = has_successor.keys().copied();
    let mut steps = vec![
        Step::new(
            Action::Drain,
            leaders.clone().filter(|id| has_successor[id]),
        ),
        Step::new(Action::Repair(Suspect::Address), leaders),
    ];
    steps.retain(|step| !step.nodes.is_empty());

    let steps = only_if(Condition::FailsApplications, steps);
    Some(Procedure::new(Section::UnreachableLeader, steps))
}

/// Returns the leaders that this client cannot reach, and whether it reaches a successor of each.
fn find_unreachable_leaders(view: &View) -> BTreeMap<BrokerId, bool> {
    let is_unreachable = |&id: &BrokerId| {
        let has_bad_address = view.is_usable(id) && view.brokers[&id].has_bad_address();
        has_bad_address || view.status(id) == Some(BrokerStatus::Unreachable)
    };
    let responds = |id: &BrokerId| view.is_usable(*id) && !is_unreachable(id);

    let mut has_successor = BTreeMap::<_, bool>::new();
    for partition in partitions(view) {
        if let Some(leader) = partition.leader.filter(is_unreachable) {
            *has_successor.entry(leader).or_default() |= partition.isr.iter().any(responds);
        }
    }
    has_successor
}

/// Returns the problems with stopping a faulty broker, apart from its own fault.
pub(super) fn stop_problems(view: &View, id: BrokerId) -> Vec<Finding> {
    let own_fault = Cause::BrokerFaulty(id, BrokerStatus::Hung);

    let problems = view.check_stop(&[id].into()).problems;
    problems
        .into_iter()
        .filter(|(cause, finding)| *cause != own_fault || finding.partition.is_some())
        .map(|(_, finding)| finding)
        .collect()
}

/// Returns the steps for a hung broker that may still serve its followers.
fn hung(view: &View, id: BrokerId) -> Vec<Step> {
    let links = view.stalled_links.iter();
    let stalled_leaders = links.filter(|link| link.follower == Some(id)).count();
    if stalled_leaders < 2 {
        return removal(view, id, Shutdown::Kill, Suspect::Replication);
    }

    // A broker in a controlled shutdown has left the ISRs, and stopped its fetchers.
    let is_in_sync = partitions(view)
        .any(|partition| partition.isr.contains(&id) && partition.replicas.len() > 1);
    let otherwise = if is_in_sync {
        removal(view, id, Shutdown::Kill, Suspect::Host)
    } else {
        vec![Step::new(Action::Repair(Suspect::Transition), [id])]
    };

    let mut steps = vec![Step::new(Action::Repair(Suspect::Fetchers), [id])];
    steps.extend(only_if(Condition::NoFetcherErrors, otherwise));
    steps
}

fn silent(situation: Situation<'_>, id: BrokerId) -> Vec<Step> {
    // Only after the fencing does the metadata show in which order the brokers must start.
    let if_exited = match offline::may_be_last_leader(situation.unfiltered, &[id].into()) {
        true => Action::AwaitFencing,
        false => Action::Start,
    };

    // If it is only paused, it acknowledges its queued acks=1 writes when it resumes.
    let if_running = removal(situation.view, id, Shutdown::Kill, Suspect::Host);

    let mut steps = vec![Step::new(if_exited, [id]).when(Condition::Exited)];
    steps.extend(only_if(Condition::RunningUnguarded, if_running));
    steps
}

/// Drains and stops a faulty broker, as far as its partitions can do without it.
fn removal(view: &View, id: BrokerId, shutdown: Shutdown, suspect: Suspect) -> Vec<Step> {
    if !view.drain_blockers(id).is_empty() {
        return vec![Step::new(Action::RepairLeading(suspect), [id])];
    }

    let drain = Vec::from_iter(drain(view, id));
    let stop = stop_and_repair(view, id, shutdown, suspect);
    if !view.brokers[&id].is_unconfirmed {
        return [drain, stop].concat();
    }

    // At its connection limit, Kafka leaves new connections waiting in the accept queue.
    let mut steps = vec![Step::new(Action::Repair(Suspect::ConnectionLimit), [id])];
    steps.extend(only_if(Condition::FailsApplications, drain));
    steps.extend(only_if(Condition::FailsLocally, stop));
    steps
}

/// Returns no step for a broker that is drained already.
fn drain(view: &View, id: BrokerId) -> Option<Step> {
    let may_lead = partitions(view)
        .filter(|partition| partition.replicas.len() > 1)
        .any(|partition| [partition.leader, partition.preferred_leader()].contains(&Some(id)));

    may_lead.then(|| Step::new(Action::Drain, [id]))
}

fn stop_and_repair(view: &View, id: BrokerId, shutdown: Shutdown, suspect: Suspect) -> Vec<Step> {
    let step = |action| Step::new(action, [id]);

    // No drain can make `check --stop` pass for the last replica of a partition.
    let is_last_replica = |finding: &Finding| {
        partition_of(view, finding).is_some_and(|partition| {
            partition.isr == [id]
                || partition.replicas == [id]
                || offline::is_last_leader(partition, id)
        })
    };
    let problems = stop_problems(view, id);
    if !problems.iter().any(is_last_replica) {
        let stop = step(Action::StopIfSafe(shutdown));
        return vec![stop, step(Action::Repair(suspect))];
    }

    if let Some(other) = problems.iter().find(|finding| !is_last_replica(finding)) {
        return vec![step(Action::RepairRunning(suspect, other.clone()))];
    }

    let restart = step(Action::RestartLastReplica).when(Condition::RestartRepairs);
    vec![step(Action::Repair(suspect)), restart]
}

/// Gives `condition` to the steps that have no narrower one.
fn only_if(condition: Condition, mut steps: Vec<Step>) -> Vec<Step> {
    for step in &mut steps {
        step.condition.get_or_insert(condition);
    }
    steps
}
