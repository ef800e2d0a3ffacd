//! The steps for brokers that will not return, and for the reassignments that wait for them.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::{Action, Condition, Procedure, Section, Step};
use crate::{Controllers, PartitionId, PlacementObstacle, PlacementOptions, View, place_replicas};

/// The number of topics that a printed command excludes at most.
const MAX_EXCLUDED: usize = 20;

/// How the replicas of lost brokers can be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// If some replicas can move to other brokers, the topics whose replicas cannot.
    pub move_except: Option<BTreeSet<SmallString>>,
    /// If some replicas cannot move, whether new brokers can take the lost ones' ids.
    pub reuse: Option<IdReuse>,
    /// Whether a lost broker may also be a voter. With an empty log, it could help to elect a quorum
    /// leader that lacks committed metadata.
    pub may_be_voter: bool,
}

/// Whether an empty broker can take the id of a lost one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdReuse {
    /// It copies all replicas from their leaders.
    Safe,
    /// These partitions have no other replica, and return without their records.
    Empties(BTreeSet<PartitionId>),
    /// An offline partition could elect it, and the other replicas would truncate their logs.
    AfterRecovery,
    /// A hidden partition may be offline.
    Unverified,
}

impl Replacement {
    /// Returns `None` if the replicas are already being replaced. `view` must have all topics.
    ///
    /// The brokers are removed together, because no new replica list may name one that is down.
    pub fn of(view: &View, brokers: &BTreeSet<BrokerId>) -> Option<Self> {
        let options = PlacementOptions {
            remove: brokers.clone(),
            ..Default::default()
        };
        let obstacles = place_replicas(view, &options, |_, _| true)
            .err()
            .unwrap_or_default();
        let blocked: BTreeSet<_> = obstacles
            .values()
            .flatten()
            .map(|(name, _)| name.clone())
            .collect();

        let others = place_replicas(view, &options, |name, _| !blocked.contains(name));
        let can_move = others.is_ok_and(|moves| !moves.is_empty()) && blocked.len() <= MAX_EXCLUDED;
        if blocked.is_empty() && !can_move {
            return None;
        }

        let may_be_voter = match &view.controllers {
            Controllers::Quorum(quorum) => !quorum.voters.is_disjoint(brokers),
            Controllers::Unavailable(_) | Controllers::Denied(_) => true,
            Controllers::Unknown => false,
        };
        Some(Self {
            reuse: (!blocked.is_empty()).then(|| IdReuse::of(view, obstacles)),
            move_except: can_move.then_some(blocked),
            may_be_voter,
        })
    }
}

impl IdReuse {
    fn of(view: &View, mut obstacles: BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>) -> Self {
        let leaderless = obstacles
            .remove(&PlacementObstacle::NoLeader)
            .unwrap_or_default();
        let awaits_recovery = leaderless
            .iter()
            .filter_map(|(name, index)| view.cluster.partition(name, *index))
            .any(|partition| partition.replicas.len() > 1);

        if awaits_recovery {
            Self::AfterRecovery
        } else if obstacles.contains_key(&PlacementObstacle::Hidden) {
            Self::Unverified
        } else if leaderless.is_empty() {
            Self::Safe
        } else {
            Self::Empties(leaderless)
        }
    }
}

pub(super) fn step(view: &View, brokers: BTreeSet<BrokerId>) -> Option<Step> {
    let replacement = Replacement::of(view, &brokers)?;
    Some(Step::new(Action::Replace(replacement), brokers).when(Condition::Lost))
}

pub(super) fn reassignments(view: &View) -> Procedure {
    let dead_targets: BTreeSet<_> = view
        .reassignments
        .values()
        .flat_map(|reassignment| reassignment.adding.iter().copied())
        .filter(|id| !view.brokers.contains_key(id))
        .collect();

    let steps = if dead_targets.is_empty() {
        vec![Step::general(Action::WatchReassignments)]
    } else {
        vec![
            Step::general(Action::ListReassignments),
            Step::new(Action::CancelReassignments, dead_targets).when(Condition::CannotStart),
        ]
    };
    Procedure::new(Section::StuckReassignment, steps)
}
