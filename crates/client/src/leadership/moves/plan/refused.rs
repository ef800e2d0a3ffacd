//! What the run of a plan does about the brokers that it has refused.

use std::sync::Arc;

use klamm_plan::{Effect, Move, Operation};

use super::{ExecuteOptions, Executor};
use crate::TopicSelection;
use crate::leadership::admission::DrainRecord;
use crate::leadership::moves::demotion::demote;
use crate::leadership::{Admission, observe};

impl Executor<'_> {
    /// Marks the plan as one that was saved earlier. If it is a balance, any refusal then skips all
    /// its moves, because a part of it could overload a broker.
    #[must_use]
    pub fn saved(mut self) -> Self {
        self.is_all_or_nothing = *self.plan.operation() == Operation::Balance;
        self
    }

    /// Whether `objection` rules out a `change` that does not elect its broker.
    pub(super) fn is_held_back_by(&self, objection: &Admission, change: &Move) -> bool {
        // A broker that cannot be restored keeps its places as a follower too.
        let keeps_its_places = !objection.is_admitted() && self.restores(objection);
        let effect = self.plan.effect(change, &self.view.cluster);

        self.is_all_or_nothing || (keeps_its_places && effect == Some(Effect::ReordersFollowers))
    }

    /// Returns those of the `followers` that this plan restores after a refusal, and that still fail
    /// their comparison. Otherwise, a restore that elects nothing would end their evidence.
    pub(super) fn find_unrepaired(&self, followers: &[Admission]) -> Vec<Admission> {
        let refused = self.plan.refused_brokers();
        followers
            .iter()
            .filter(|result| self.restores(result) && refused.contains(&result.broker))
            .filter(|result| !result.is_admitted())
            .cloned()
            .collect()
    }

    /// Demotes the refused brokers. This ends the run, because the new orders would block its moves.
    pub(super) async fn demote_refused(&mut self, options: &ExecuteOptions) {
        let policy = options.policy();
        let mut has_changed_own_moves = false;

        for index in 0..self.admissions.len() {
            let refusal = &self.admissions[index];
            let is_own = refusal.is_lasting() && self.restores(refusal);
            let own = is_own.then(|| DrainRecord::Restore(Arc::make_mut(&mut self.plan)));

            let refusal = &mut self.admissions[index];
            demote(self.admin, &self.view, &policy, refusal, own).await;
            has_changed_own_moves |= is_own;
        }

        // A compaction ends once its broker is restored, also with another file.
        let has_demoted = self.admissions.iter().any(Admission::is_lasting);
        let drains_refused = self
            .drained()
            .iter()
            .any(|&id| self.plan.refusals().contains(id));
        let has_evidence = !self.plan.refusals().is_empty();
        if (drains_refused || (has_demoted && has_evidence))
            && let Ok(cluster) = observe(self.admin, &TopicSelection::All).await
        {
            self.refusals_mut().note_demoted(&cluster);
            policy.files.note_demoted(&cluster);
        }

        // The plan must not record those partitions as restored. Without a new view, it records none.
        if has_changed_own_moves && self.read_without_waiting().await.is_err() {
            self.is_verified = false;
        }
    }

    /// Whether this run restores the drain of the broker of `admission`.
    fn restores(&self, admission: &Admission) -> bool {
        self.plan.is_restore() && self.plan.drained().contains(&admission.broker)
    }
}
