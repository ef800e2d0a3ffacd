//! The steps for the controllers.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::{Action, Condition, Procedure, Section, Situation, Step, Suspect, merge, offline};
use crate::{BrokerStatus, Controllers, View};

/// The settings in which a broker finds a static quorum, and a dynamic one.
const ADDRESS_KEYS: [&str; 2] = [
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
];

/// Returns only the steps for the lagging voters, from a view with nothing but the quorum. They are
/// for dedicated controllers: a combined node must follow the steps of its broker.
pub fn voter_steps(view: &View) -> Vec<Step> {
    let Controllers::Quorum(quorum) = &view.controllers else {
        return Vec::new();
    };

    let lagging = quorum.voters.difference(&quorum.caught_up);
    let procedures = lagging.map(|&id| lagging_voter(view, id)).collect();
    merge(procedures)
        .into_iter()
        .flat_map(Procedure::into_steps)
        .collect()
}

/// Returns the steps for a cluster that has no controller, or none that knows its brokers.
pub(super) fn restore(situation: Situation<'_>) -> Option<Procedure> {
    let view = situation.unfiltered;
    if view.has_unknown_brokers() {
        let repair = Step::general(Action::Repair(Suspect::MetadataLog));
        return Some(Procedure::new(Section::LostQuorum, [repair]));
    }

    let candidates = match &view.controllers {
        Controllers::Unavailable(_) => unresponsive_brokers(view),
        Controllers::Quorum(quorum) if quorum.require_majority().is_err() => {
            &quorum.voters - &quorum.caught_up
        }
        _ => return None,
    };

    if view.uses_zookeeper {
        let repair = Step::general(Action::Repair(Suspect::ZooKeeper));
        return Some(Procedure::new(Section::LostQuorum, [repair]));
    }

    // A combined node starts its broker too, which Kafka may elect with a damaged log.
    let is_gradual = offline::may_be_last_leader(view, &candidates);
    let start = Action::StartQuorum {
        addresses: addresses(situation),
        is_gradual,
    };
    let mut steps = vec![Step::new(start, candidates)];

    // A broker forwards requests to a silent former leader until that connection times out.
    if matches!(view.controllers, Controllers::Unavailable(_)) {
        steps.push(Step::general(Action::AwaitFailover).when(Condition::OneControllerFailed));
    }

    steps.push(Step::general(Action::Repair(Suspect::Quorum)).when(Condition::Persists));
    Some(Procedure::new(Section::LostQuorum, steps))
}

/// Returns the step for a quorum that works, but may not survive the stop.
pub(super) fn permit_stop(situation: Situation<'_>) -> Procedure {
    let only = |action| Procedure::new(None, [Step::general(action)]);
    let Controllers::Quorum(quorum) = &situation.view.controllers else {
        return only(Action::AllowDescribeQuorum);
    };

    if quorum.tolerated_failures() > 0 {
        return only(Action::StopFewerNodes);
    }
    if quorum.caught_up == quorum.voters {
        return only(Action::AddVoters);
    }

    // Only a health check shows whether a combined node's broker can start without a loss.
    let lagging = &quorum.voters - &quorum.caught_up;
    Procedure::new(None, [Step::new(Action::RestoreVoters, lagging)])
}

pub(super) fn lagging_voter(view: &View, id: BrokerId) -> Procedure {
    let start = Step::new(Action::StartVoter, [id]).when(Condition::Exited);

    let steps = if view.has_new_metadata_directory(id) {
        let replace = Step::new(Action::ReplaceVoter, [id]).when(Condition::DiskReplaced);
        [start, replace]
    } else {
        let repair = Step::new(Action::Repair(Suspect::Voter), [id]).when(Condition::Running);
        [start, repair]
    };
    Procedure::new(None, steps)
}

/// A voter that has just stopped still counts as caught up.
pub(super) fn broken_voter(id: BrokerId) -> Procedure {
    let start = Step::new(Action::StartVoter, [id]).when(Condition::Exited);
    let repair = Step::new(Action::Repair(Suspect::VoterAddress), [id]).when(Condition::Running);
    Procedure::new(None, [start, repair])
}

impl View {
    /// Whether a voter is also an observer, which it becomes if it returns with a new directory id.
    pub fn has_new_metadata_directory(&self, voter: BrokerId) -> bool {
        match &self.controllers {
            Controllers::Quorum(quorum) => quorum.observers.contains(&voter),
            _ => false,
        }
    }
}

fn unresponsive_brokers(view: &View) -> BTreeSet<BrokerId> {
    let mut brokers = view.cluster.broker_ids();
    brokers.retain(|&id| !view.status(id).is_some_and(BrokerStatus::responds));
    brokers
}

fn addresses(situation: Situation<'_>) -> Option<String> {
    situation
        .profiles
        .values()
        .flat_map(|profile| ADDRESS_KEYS.map(|key| profile.value(key)))
        .flatten()
        .find(|value| !value.is_empty())
        .map(str::to_owned)
}
