//! What the run of a plan does about the brokers that it has refused.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_plan::{Cluster, Effect, Move, Obstacle, Operation, PartitionId};

use super::{ExecuteOptions, Executor};
use crate::leadership::admission::DrainRecord;
use crate::leadership::moves::demotion::demote;
use crate::leadership::{Admission, Event, PlanFile, Poller, observe};
use crate::{BrokerId, TopicSelection};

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

    /// Returns why a restore has not requested `change`, if a refusal of its broker is the cause.
    /// That can end the run before it looks at any move, and the demotion then adds further ones.
    pub(super) fn find_refusal(&self, change: &Move, after: &Cluster) -> Option<Obstacle> {
        let has_order = |cluster: &Cluster, order: &[BrokerId]| {
            let partition = cluster.partition(&change.topic, change.partition);
            partition.is_some_and(|partition| partition.replicas == order)
        };
        let is_demoted = change.original != change.target
            && has_order(&self.before, &change.original)
            && has_order(after, &change.target);

        self.admissions
            .iter()
            .filter(|refusal| refusal.is_lasting() && self.restores(refusal))
            .filter(|refusal| change.original.contains(&refusal.broker))
            .find_map(|refusal| {
                if refusal.is_admitted() {
                    is_demoted.then_some(Obstacle::Gap(refusal.broker))
                } else {
                    Some(Obstacle::NotAdmitted(refusal.broker))
                }
            })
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
    ///
    /// A demotion omits the offline partitions. After a handover, the run waits for them.
    pub(super) async fn demote_all(
        &mut self,
        options: &ExecuteOptions,
        file: &mut Option<&mut PlanFile>,
        notify: &mut impl FnMut(Event),
    ) {
        let mut poller = Poller::new(options.wait);
        loop {
            let omitted = self.find_offline_refused();
            self.demote_refused(options, file).await;
            if omitted.is_empty() {
                return;
            }

            // The caller reports a file that cannot be written.
            let _ = self.save(file);
            while self.find_offline_refused().is_superset(&omitted) {
                if !poller.tick().await {
                    return self.warn_about_offline();
                }
                notify(Event::Waiting(omitted.len()));
                let _ = self.read_without_waiting().await;
            }
        }
    }

    /// Returns the offline partitions that prefer a broker which the restore of a handover has refused.
    fn find_offline_refused(&self) -> BTreeSet<(BrokerId, PartitionId)> {
        let mut offline = BTreeSet::new();
        if !self.restore_rules.awaits_offline_partitions() {
            return offline;
        }

        for refusal in &self.admissions {
            if !refusal.is_lasting() || !self.restores(refusal) {
                continue;
            }

            for (topic, _, partition) in self.view.cluster.partitions() {
                if partition.is_offline() && partition.preferred_leader() == Some(refusal.broker) {
                    offline.insert((refusal.broker, (topic.clone(), partition.index)));
                }
            }
        }
        offline
    }

    fn warn_about_offline(&mut self) {
        let offline = self.find_offline_refused();
        for refusal in &mut self.admissions {
            let broker = refusal.broker;
            if let count @ 1.. = offline.iter().filter(|(id, _)| *id == broker).count() {
                refusal.warn(format!(
                    "Kafka's rebalancer can still elect broker {broker} for {count} of its \
                     partitions, which are offline. Drain it once they have a leader"
                ));
            }
        }
    }

    async fn demote_refused(&mut self, options: &ExecuteOptions, file: &mut Option<&mut PlanFile>) {
        let policy = options.policy();
        let mut has_changed_own_moves = false;

        for index in 0..self.admissions.len() {
            let refusal = &self.admissions[index];
            let is_own = refusal.is_lasting() && self.restores(refusal);
            let own = is_own
                .then(|| DrainRecord::Restore(Arc::make_mut(&mut self.plan), file.as_deref_mut()));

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
