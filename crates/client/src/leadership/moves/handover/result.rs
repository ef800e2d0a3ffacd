//! The predicted and the actual result of a handover.

use std::collections::BTreeSet;

use klamm_plan::{Move, Obstacle, Plan, Successor, Unverified, View};
use tokio::time::timeout_at;

use super::{Handover, name_of};
use crate::BrokerId;
use crate::leadership::moves::find;
use crate::leadership::reorder::Rejections;
use crate::leadership::{Admission, ExecuteOptions, Execution, Outcome, topic_partition};

impl Handover<'_> {
    /// Compares the successors, and predicts the result of a run. This changes nothing in the
    /// cluster.
    pub async fn forecast(&mut self, options: &ExecuteOptions) -> Execution {
        let (comparison, findings) = self.comparison(options);
        let _ = timeout_at(self.deadline.end_of_lookups, comparison.run()).await;
        self.findings = findings.borrow().clone();

        let mut rejections = Rejections::new(&self.view);
        rejections
            .read_registrations(self.admin, &self.view.cluster)
            .await;

        let mut view = self.view.clone();
        let mut outcomes = Vec::new();
        for change in self.plan.moves() {
            let Some(partition) = view.cluster.partition_mut(&change.topic, change.partition)
            else {
                continue;
            };

            if let Some(error) = rejections.predict(&change.original) {
                outcomes.push(Outcome::Failed(error));
                continue;
            }

            let successors = &self.findings.successors;
            match successors.choose(&self.view.cluster, &change.topic, partition) {
                Successor::Fit(id) | Successor::Uncompared(id) => {
                    partition.leader = Some(id);
                    outcomes.push(Outcome::Changed);
                }
                Successor::None(obstacle) => outcomes.push(Outcome::Skipped(obstacle)),
            }
        }
        self.execution(self.plan.clone(), view, outcomes)
    }

    /// Returns the result, even if the run is incomplete. Its plan has only this run's partitions,
    /// and must not replace the one in the file.
    pub fn finish(&self) -> Execution {
        let mut plan = self.plan.clone();
        plan.retain_moves(|change| {
            let name = name_of(change);
            self.attempts.contains_key(&name) || self.find_unchanged(change).is_some()
        });

        let outcomes = plan.moves().iter().map(|change| self.outcome(change));
        let outcomes = outcomes.collect();
        self.execution(plan, self.view.clone(), outcomes)
    }

    fn outcome(&self, change: &Move) -> Outcome {
        let name = name_of(change);
        if let Some(outcome) = self.lists.failure(&name) {
            return outcome;
        }

        let Some(partition) = find(&self.view.cluster, &name) else {
            return Outcome::Skipped(Obstacle::TopicDeleted);
        };
        match self.outcomes.get(&name) {
            _ if self.handed_over.contains(&name) && self.attempts(&name) > 0 => Outcome::Changed,
            _ if self.handed_over.contains(&name) => Outcome::NotNeeded,
            _ if partition.is_offline() => Outcome::Skipped(Obstacle::Offline),
            Some(known @ (Outcome::Failed(_) | Outcome::Skipped(_) | Outcome::Pending)) => {
                known.clone()
            }
            Some(_) => Outcome::Unknown,
            None => Outcome::Pending,
        }
    }

    /// Describes the new leaders in `view` that have not passed a whole comparison.
    pub(super) fn find_unverified(&self, view: &View) -> Vec<Unverified> {
        let drained = self.plan.drained();
        let elected = self.plan.moves().iter().filter_map(|change| {
            let leader = view
                .cluster
                .partition(&change.topic, change.partition)?
                .leader?;
            (!drained.contains(&leader)).then(|| (change.id(), leader))
        });
        let is_own = |(id, _): &(_, BrokerId)| {
            self.attempts.is_empty() || self.attempts.contains_key(&topic_partition(id))
        };
        self.findings.describe_uncompared(elected.filter(is_own))
    }

    fn execution(&self, plan: Plan, mut view: View, outcomes: Vec<Outcome>) -> Execution {
        let uncompared = self.find_unverified(&view);
        view.unverified.extend(uncompared);

        let mut followers = self.findings.results.clone();
        followers.retain(|result| !result.unfit.is_empty());

        let mut admissions = followers.clone();
        admissions.retain(|result| {
            let id = result.broker;
            let mut obstacles = [Obstacle::Gap(id), Obstacle::NotAdmitted(id)].into_iter();
            obstacles.any(|obstacle| outcomes.contains(&Outcome::Skipped(obstacle)))
        });

        // Only the replicas that have been elected need a note.
        for result in &self.findings.results {
            let mut note = Admission::compared(result.broker);
            note.unjudged.clone_from(&result.unjudged);
            note.unjudged.retain(|replica| {
                let (topic, index) = &replica.partition;
                let partition = view.cluster.partition(topic, *index);
                partition.is_some_and(|partition| partition.leader == Some(replica.broker))
            });
            if !note.unjudged.is_empty() {
                note.merge_into(&mut admissions);
            }
        }

        Execution {
            plan,
            before: self.before.clone(),
            after: view.cluster.clone(),
            outcomes,
            view,
            lagging_leaders: BTreeSet::new(),
            waived_trials: BTreeSet::new(),
            admissions,
            followers,
        }
    }
}
