//! Ends the run of a plan: it tests the postcondition, and records what has been changed.

use std::collections::BTreeMap;

use klamm_plan::{Cluster, Move, Operation, Partition, Plan, State, Step, View};
use klamm_protocol::SmallString;

use super::Executor;
use crate::TopicPartition;
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::name_of;
use crate::leadership::moves::screening::require_admitted;
use crate::leadership::request::Outcome;
use crate::leadership::{Execution, LeadershipError, postcondition};

impl Executor<'_> {
    /// Ends a run that has made its changes.
    pub(super) async fn conclude(&mut self, is_strict: bool) -> Result<(), LeadershipError> {
        if self.procedure.admits {
            require_admitted(&self.admissions)?;
        }
        if self.procedure.verifies {
            self.verify_result(is_strict).await?;
        }
        Ok(())
    }

    pub(super) fn has_new_leader(&self, change: &Move) -> bool {
        let leader = |cluster: &Cluster| cluster.partition(&change.topic, change.partition)?.leader;
        leader(&self.before) != leader(&self.view.cluster)
    }

    /// Tests the postcondition on the partitions whose leader the plan has changed. A strict run
    /// counts all partitions of its plan.
    async fn verify_result(&mut self, is_strict: bool) -> Result<(), LeadershipError> {
        let mut counted = self.plan.elected(&self.view.cluster);
        for change in self.plan.moves() {
            if is_strict || self.has_new_leader(change) {
                counted.insert(Self::partition(change));
            }
        }

        // The plan of a repeated balance is empty, so a strict balance counts the whole cluster.
        let counts_all = is_strict && *self.plan.operation() == Operation::Balance;
        let counts = |topic: &SmallString, partition: &Partition| {
            counts_all || counted.contains(&(topic.clone(), partition.index))
        };
        let warnings = postcondition::verify(self.admin, &self.view, counts).await?;

        self.view.unverified.extend(warnings);
        self.awaits_postcondition = false;
        Ok(())
    }

    /// Returns the result, even if the run is incomplete. The caller
    /// should save the returned plan, which records the completed partition changes. Without that
    /// record, a later run could repeat those changes or undo newer changes made by other plans.
    pub fn finish(&self) -> Execution {
        self.execution(self.view.clone(), &self.requested)
    }

    pub(super) fn execution(
        &self,
        view: View,
        requested: &BTreeMap<TopicPartition, Outcome>,
    ) -> Execution {
        let after = view.cluster.clone();
        let outcomes = self
            .plan
            .moves()
            .iter()
            .map(|change| self.outcome(change, &after, requested.get(&name_of(change))))
            .collect();

        let moves = self.plan.moves().iter();
        let waived_trials = moves
            .filter(|change| self.has_new_leader(change))
            .map(name_of)
            .filter(|name| !self.admitted_elections.contains(name))
            .collect();

        let mut plan = Plan::clone(&self.plan);
        if self.is_verified {
            plan.record(&after);
        }

        // The repetition of a finished plan does not verify all of its elections, and so could
        // succeed during the outage.
        if self.awaits_postcondition {
            match plan.state() {
                State::Restored => plan = Plan::clone(&self.plan),
                State::Applied => plan
                    .begin_apply(&after)
                    .expect("the run has verified the cluster id"),
                _ => {}
            }
        }

        Execution {
            plan,
            before: self.before.clone(),
            after,
            outcomes,
            view,
            lagging_leaders: self.lagging_leaders.clone(),
            admissions: self.admissions.clone(),
            waived_trials,
            followers: self.followers.clone(),
        }
    }

    /// The state of the cluster `after` the run decides. The `requested` outcome only explains a
    /// change that has not happened.
    fn outcome(&self, change: &Move, after: &Cluster, requested: Option<&Outcome>) -> Outcome {
        match self.plan.step(change, after) {
            Step::Done if requested == Some(&Outcome::Changed) => Outcome::Changed,
            Step::Done if self.plan.step(change, &self.before) == Step::Done => Outcome::NotNeeded,
            // The move was only blocked at first, as by a broker that was still catching up.
            Step::Done if is_unchanged(change, &self.before, after) => Outcome::NotNeeded,
            Step::Done => Outcome::Changed,
            Step::Blocked(obstacle) => Outcome::Skipped(obstacle),
            Step::Change { .. } => match requested {
                Some(known @ (Outcome::Failed(_) | Outcome::Skipped(_))) => known.clone(),
                Some(_) => Outcome::Unknown,
                None => self
                    .find_refusal(change, after)
                    .map_or(Outcome::Pending, Outcome::Skipped),
            },
        }
    }
}

/// Whether the partition of `change` has kept its replica order and its leader.
fn is_unchanged(change: &Move, before: &Cluster, after: &Cluster) -> bool {
    let old = before.partition(&change.topic, change.partition);
    let new = after.partition(&change.topic, change.partition);

    old.zip(new)
        .is_some_and(|(old, new)| old.replicas == new.replicas && old.leader == new.leader)
}
