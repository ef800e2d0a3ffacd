//! Applies the policy to the brokers that a reassignment gives replicas or leadership, and to the
//! followers that it keeps.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::{Evidence, Rules};
use klamm_plan::{Partition, PartitionId, ReassignmentPlan, Unfit};

use super::originals::{compare_originals, describe};
use super::{ReassignError, Reassigner};
use crate::leadership::admission::followers::{compare_followers, followers, unfit_of};
use crate::leadership::admission::{
    Comparison, Finding, Incoming, Policy, Role, compare, split_by_urgency,
};
use crate::leadership::moves::demotion::demote;
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{Admission, Deferral, LeadershipError, observe, topic_partition};
use crate::{BrokerId, TopicSelection};

impl Reassigner<'_> {
    /// Describes the findings that have not stopped the run.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Puts the brokers last that `error` has refused for lasting evidence, and notes the result
    /// there. [`Self::run`] does this itself. Call it after [`Self::prepare`] has failed, unless that
    /// was a preview.
    pub async fn demote_refused(&mut self, error: &mut ReassignError) {
        let refusals = match error {
            ReassignError::Incompatible(refusals) => &mut refusals[..],
            ReassignError::Leadership(LeadershipError::NotAdmitted(refusal)) => {
                std::slice::from_mut(&mut **refusal)
            }
            _ => return,
        };

        let policy = self.policy();
        for refusal in refusals {
            demote(self.admin, &self.view, &policy, refusal, None).await;
        }

        // A compaction in the journal ends once its demoted broker is restored. If this fails, that
        // record only lasts longer.
        let mut journal = self.file.journal().clone();
        if !journal.refusals.is_empty()
            && let Ok(cluster) = observe(self.admin, &TopicSelection::All).await
        {
            journal.refusals.note_demoted(&cluster);
            let _ = self.save(journal);
        }
    }

    /// Puts the unfit followers last in the `targets` that change a partition.
    ///
    /// A removal counts as the last place. This therefore fails if a partition would keep an unfit
    /// replica, and have fewer fit ones in sync than it has now.
    pub(super) async fn sort_unfit(
        &mut self,
        targets: &mut BTreeMap<PartitionId, Vec<BrokerId>>,
    ) -> Result<(), ReassignError> {
        let view = &self.view;
        let changes = |id: &PartitionId, partition: &Partition| {
            targets
                .get(id)
                .is_some_and(|target| *target != partition.replicas)
        };
        let replicas = followers(view, |topic, partition| {
            changes(&(topic.clone(), partition.index), partition)
        });

        let mut journal = self.file.journal().clone();
        let policy = self.policy();
        let results =
            compare_followers(self.admin, view, &replicas, &policy, &mut journal.refusals).await;
        self.save(journal)?;

        let unfit = unfit_of(&results);
        let mut sorted = BTreeSet::new();
        let mut kept = BTreeSet::new();
        let mut kept_unfit = BTreeSet::new();
        for (id, target) in targets.iter_mut().filter(|(_, target)| !target.is_empty()) {
            let is_unfit = |broker: &&BrokerId| unfit.contains(&id.0, id.1, **broker);

            // A first replica that the run would elect is refused instead.
            let original = self.file.journal().original_replicas(&self.view, id);
            let is_first_new = original.is_none_or(|original| original[0] != target[0]);
            let leader = self
                .view
                .cluster
                .partition(&id.0, id.1)
                .and_then(|now| now.leader);
            let keeps_leader = leader.is_some_and(|id| target.contains(&id));
            let start = usize::from(is_first_new || !keeps_leader);

            sorted.extend(target[start..].iter().filter(is_unfit));
            if self.loses_fit_replica(id, target, &unfit) {
                kept.extend(target.iter().copied());
                kept_unfit.extend(target.iter().filter(is_unfit));
            }
            unfit.sort(&id.0, id.1, &mut target[start..]);
        }

        let of = |brokers: &BTreeSet<BrokerId>| -> Vec<_> {
            let found = results
                .iter()
                .filter(|result| brokers.contains(&result.broker));
            found.cloned().collect()
        };
        if !kept_unfit.is_empty() {
            return Err(ReassignError::KeepsUnfit(of(&kept_unfit)));
        }

        // A removal cannot be undone, so it needs a result for the replicas that remain.
        let (unread, read): (Vec<_>, Vec<_>) =
            of(&kept).into_iter().partition(Admission::may_pass_later);
        if !unread.is_empty() {
            return Err(ReassignError::Uncompared(unread));
        }
        for result in read {
            self.add_unverified(result.unverified);
        }
        for result in of(&sorted) {
            self.warn(result.sort_warning());
        }
        Ok(())
    }

    /// Whether `target` removes more fit in-sync replicas than it adds new ones.
    fn loses_fit_replica(&self, id: &PartitionId, target: &[BrokerId], unfit: &Unfit) -> bool {
        let view = &self.view;
        let (Some(now), Some(original)) = (
            view.cluster.partition(&id.0, id.1),
            self.file.journal().original_replicas(view, id),
        ) else {
            return false;
        };

        // The replacement of a faulty broker is a repair, which must not be blocked.
        if !view.has_working_leader(now) || !now.leader.is_some_and(|id| view.is_usable(id)) {
            return false;
        }

        let is_fit = |broker| {
            now.isr.contains(&broker)
                && view.is_usable(broker)
                && !unfit.contains(&id.0, id.1, broker)
        };
        let removed = original
            .iter()
            .filter(|&&broker| !target.contains(&broker) && is_fit(broker));
        let added = target.iter().filter(|broker| !original.contains(broker));
        removed.count() > added.count()
    }

    /// Fails if a broker would not serve its `incoming` partitions as their present leaders do.
    /// Journals the brokers that add a compaction.
    pub(super) async fn compare_brokers(
        &mut self,
        plan: &ReassignmentPlan,
        incoming: BTreeMap<BrokerId, Vec<PartitionId>>,
    ) -> Result<(), ReassignError> {
        let incoming: Incoming = incoming
            .into_iter()
            .map(|(id, partitions)| (id, partitions.iter().map(topic_partition).collect()))
            .collect();

        let mut refusals = Vec::new();
        for (group, is_urgent) in split_by_urgency(&self.view, &incoming) {
            let mut policy = self.policy();
            policy.rules.is_urgent = is_urgent;

            let view = &self.view;
            let role = Role::Replica(plan);
            let mut comparison = Box::pin(compare(self.admin, view, &group, &policy, role)).await;

            // A broker without replicas has deleted nothing.
            let mut journal = self.file.journal().clone();
            let mut hosts = Incoming::clone(&group);
            hosts.retain(|id, _| {
                let mut partitions = view.cluster.partitions();
                journal.refusals.contains(*id)
                    || partitions.any(|(.., partition)| partition.replicas.contains(id))
            });
            let logs =
                comparison.add_logs(self.admin, view, &hosts, &policy, &mut journal.refusals);
            Box::pin(logs).await;
            self.save(journal)?;

            let needs_broker_configs = self.options.strict && comparison.needs_broker_configs();
            self.take_missing_evidence(&mut comparison);
            for &broker in group.keys() {
                let mut result = comparison.decide(broker, &policy.rules);
                if needs_broker_configs && !result.is_admitted() {
                    result.deferral.get_or_insert(Deferral::MissingPermission);
                }
                self.record_result(result, &mut refusals);
            }
        }

        // A read that has failed may succeed later, so any other refusal comes first.
        let is_unread =
            |refusal: &mut Admission| refusal.may_pass_later() && refusal.gaps.is_empty();
        let unread: Vec<_> = refusals.extract_if(.., is_unread).collect();
        if !refusals.is_empty() {
            return Err(ReassignError::Incompatible(refusals));
        }
        if !unread.is_empty() {
            return Err(ReassignError::Uncompared(unread));
        }
        Ok(())
    }

    /// Compares the old replicas of the partitions that return to them. The result holds for the
    /// present view. Missing evidence must not leave a partition with a refused broker.
    pub(super) async fn avoid_gaps(&mut self) {
        let returning = self.schedule.returning(&self.view);
        if returning.is_empty() {
            return;
        }

        let policy = self.policy();
        for result in compare_originals(self.admin, &self.view, &returning, &policy).await {
            for item in &result.unverified {
                self.warn(format!("not verified: {item}"));
            }
            if !result.unfit.is_empty() {
                self.view.cluster.unfit.add(&result.unfit);
                self.warn(describe(&result));
            }
        }

        self.schedule.avoid_gaps(&self.view);
    }

    /// Records the reads that were ruled out. A strict run fails for them when it starts.
    fn take_missing_evidence(&mut self, comparison: &mut Comparison) {
        comparison.findings.retain(|finding| {
            match finding {
                Finding::Unverified {
                    evidence: Evidence::DeniedSettings | Evidence::RuledOut,
                    item,
                    ..
                } => self.add_unverified(vec![item.clone()]),
                Finding::Inconclusive(item) if self.inconclusive.contains(item) => {}
                Finding::Inconclusive(item) => self.inconclusive.push(item.clone()),
                _ => return true,
            }
            false
        });
    }

    /// Adds `result` to `refusals` if it has an objection, and records its warnings.
    fn record_result(&mut self, mut result: Admission, refusals: &mut Vec<Admission>) {
        for warning in std::mem::take(&mut result.warnings) {
            self.warn(warning);
        }

        if result.has_objection() {
            result.merge_into(refusals);
        } else if result.accepts_loss || !result.unjudged.is_empty() {
            result.merge_into(&mut self.admissions);
        }
    }

    pub(super) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn policy(&self) -> Policy {
        let rules = Rules {
            strict: self.options.strict,
            overrides: self.options.overrides.clone(),
            is_urgent: false,
        };
        Policy::new(rules, TopicConfigs::Always)
            .with_files(&self.options.drain_files)
            .excluding(&self.options.goal.excluded_topics)
    }
}
