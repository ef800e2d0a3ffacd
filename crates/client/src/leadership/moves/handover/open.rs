//! Decides which partitions of a handover can move now, and which are worth a wait.

use std::time::Duration;

use klamm_plan::{Obstacle, Successor};
use tokio::time::Instant;

use super::{Handover, name_of};
use crate::leadership::moves::LeaderChange;
use crate::leadership::moves::health::LEADER_WAIT;
use crate::leadership::{Event, ExecuteOptions, Outcome};

/// How often a partition is handed over. A third sweep would only compete with an election.
const SWEEPS: usize = 2;

/// The partitions that a drained broker still leads.
#[derive(Default)]
pub(super) struct Open {
    /// Those that can move now, each with its successor.
    pub(super) ready: Vec<LeaderChange>,
    /// Those that wait for a comparison, or for a successor.
    pub(super) waiting: Vec<LeaderChange>,
    /// Whether one has a leader that does not work.
    pub(super) is_urgent: bool,
}

impl Handover<'_> {
    /// Chooses the successors of the present sweep, and records the obstacles of the others.
    pub(super) fn find_open(&mut self, options: &ExecuteOptions) -> Open {
        let now = Instant::now();
        let cluster = &self.view.cluster;
        let drained = self.plan.drained();
        let awaits_lookups = !self.findings.is_complete && now < self.deadline.end_of_lookups;
        let is_awaited = |obstacle: Obstacle| {
            let wait = match obstacle {
                Obstacle::NotInSync(_) | Obstacle::Faulty(..) => options.wait,
                _ if obstacle.is_overridable() => options.leader_wait.unwrap_or(LEADER_WAIT),
                _ => Duration::ZERO,
            };
            self.started.elapsed() < wait && now < self.deadline.end_of_pacing
        };

        let mut open = Open::default();
        let mut uncompared = Vec::new();
        let mut obstacles = Vec::new();
        for change in self.plan.moves() {
            let name = name_of(change);
            let Some(partition) = self.find_unchanged(change) else {
                continue;
            };
            let mut leaders = cluster.possible_leaders(partition);
            let from = leaders.find(|id| drained.contains(id));
            if from.is_none() || self.attempts(&name) == SWEEPS {
                continue;
            }

            let is_urgent = self.view.needs_new_leader(partition);
            open.is_urgent |= is_urgent;

            let successors = &self.findings.successors;
            let change_to = |to| LeaderChange {
                name: name.clone(),
                from,
                to,
            };
            match successors.choose(cluster, &change.topic, partition) {
                Successor::Fit(id) => open.ready.push(change_to(Some(id))),
                Successor::Uncompared(_) if awaits_lookups && !self.may_skip_lookups(is_urgent) => {
                    open.waiting.push(change_to(None));
                }
                Successor::Uncompared(id) => uncompared.push(change_to(Some(id))),
                Successor::None(obstacle) => {
                    open.waiting
                        .extend(is_awaited(obstacle).then(|| change_to(None)));
                    obstacles.push((name, Outcome::Skipped(obstacle)));
                }
            }
        }

        // The lookups still run, and reach the last partitions last.
        open.ready.extend(uncompared.into_iter().rev());
        self.outcomes.extend(obstacles);

        let sweeps = open.ready.iter().map(|change| self.attempts(&change.name));
        let sweep = sweeps.min().unwrap_or_default();
        let is_later = |change: &mut LeaderChange| self.attempts(&change.name) > sweep;
        open.waiting.extend(open.ready.extract_if(.., is_later));
        open
    }

    /// Only a harmful setting may prolong the outage of a partition whose leader does not work.
    fn may_skip_lookups(&self, is_urgent: bool) -> bool {
        is_urgent && self.findings.has_settings
    }

    pub(super) fn describe_wait(&self, waiting: &[LeaderChange]) -> Event {
        let obstacle = waiting
            .iter()
            .find_map(|change| match self.outcomes.get(&change.name) {
                Some(Outcome::Skipped(obstacle)) => Some(*obstacle),
                _ => None,
            });
        match obstacle {
            Some(obstacle) => Event::Held {
                partitions: waiting.len(),
                obstacle,
            },
            None => Event::Comparing {
                replicas: waiting.len(),
            },
        }
    }
}
