//! Applies the policy to the brokers that a reassignment gives replicas or leadership.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::{Evidence, Rules};
use klamm_plan::{Partition, PartitionId, ReassignmentPlan, ReassignmentSchedule, Unverified};

use super::originals::compare_originals;
use super::{Incompatibility, ReassignError, Reassigner};
use crate::BrokerId;
use crate::leadership::admission::{
    Finding, Incoming, Policy, Replicas, Role, compare, incoming, is_retention, passed_replicas,
    split_by_urgency,
};
use crate::leadership::moves::find;
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{Admission, AdmissionStep, topic_partition};

/// The reasons for which a comparison refuses brokers.
#[derive(Default)]
struct Grounds {
    differences: Vec<Incompatibility>,
    uncompared: BTreeMap<BrokerId, Unverified>,
    needs_broker_configs: bool,
}

impl Grounds {
    fn into_result(mut self) -> Result<(), ReassignError> {
        if !self.differences.is_empty() {
            self.differences
                .sort_by_key(|found| (found.step == AdmissionStep::Logs, found.broker));
            self.differences.dedup();
            return Err(ReassignError::Incompatible(self.differences));
        }

        let brokers = self.uncompared.keys().copied().collect();
        match self.uncompared.pop_first() {
            Some((_, item)) => Err(ReassignError::Uncompared(brokers, item)),
            None => Ok(()),
        }
    }
}

impl Incompatibility {
    /// Whether this is a setting under which the broker deletes records even while it only follows.
    pub fn deletes_as_follower(&self) -> bool {
        self.step == AdmissionStep::Settings && is_retention(&self.name)
    }
}

impl Reassigner<'_> {
    /// Describes the [gaps](klamm_plan::Gap) that have not stopped the run.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Fails if a broker would not serve its `incoming` partitions as their present leaders do.
    pub(super) async fn compare_brokers(
        &mut self,
        plan: &ReassignmentPlan,
        incoming: BTreeMap<BrokerId, Vec<PartitionId>>,
    ) -> Result<(), ReassignError> {
        let incoming = incoming
            .into_iter()
            .map(|(id, partitions)| (id, partitions.iter().map(topic_partition).collect()))
            .collect();
        Box::pin(self.screen(incoming, Role::Replica(plan))).await
    }

    /// Fails if a partition would lose a complete replica, and keep a follower whose settings delete
    /// records. A gap needs no such rule: the leader is complete, and so must be its successor.
    pub(super) async fn compare_kept(
        &mut self,
        schedule: &ReassignmentSchedule,
    ) -> Result<(), ReassignError> {
        let view = &self.view;
        let mut removed = Vec::new();
        let mut kept = Vec::new();
        for (id, target) in schedule.open_targets() {
            // The replacement of a faulty broker is a repair, which must not be blocked.
            let partition = view.cluster.partition(&id.0, id.1);
            let has_healthy_leader = |now: &&Partition| {
                view.has_working_leader(now) && now.leader.is_some_and(|id| view.is_usable(id))
            };
            let Some(partition) = partition.filter(has_healthy_leader) else {
                continue;
            };

            for &broker in &partition.isr {
                if !view.is_usable(broker) {
                    continue;
                }
                let replica = (topic_partition(id), broker);
                if target.contains(&broker) {
                    kept.push(replica);
                } else {
                    removed.push(replica);
                }
            }
        }

        // The removal of an incomplete replica loses nothing.
        let policy = self.policy();
        let followers = incoming(view, removed.clone());
        let settings = compare(self.admin, view, &followers, &policy, Role::Leader).await;
        let deleting = settings.deleting();
        let mut complete: BTreeSet<_> = removed.into_iter().collect();
        complete.retain(|(name, broker)| {
            let leader = find(&view.cluster, name).and_then(|partition| partition.leader);
            leader == Some(*broker) || !deleting.contains_key(broker)
        });

        let shrinking: BTreeSet<_> = complete.into_iter().map(|(name, _)| name).collect();
        kept.retain(|(name, _)| shrinking.contains(name));
        self.screen(incoming(view, kept), Role::Leader).await
    }

    /// Compares the old replicas of the partitions that return to them. The result holds for the
    /// present view. Missing evidence must not leave a partition with a refused broker.
    pub(super) async fn avoid_gaps(&mut self) {
        let returning = self.schedule.returning(&self.view);
        if returning.is_empty() {
            return;
        }

        let overrides = &self.options.overrides;
        let hazards = compare_originals(self.admin, &self.view, &returning, overrides).await;
        for (_, item) in hazards.unverified {
            self.warn(format!("not verified: {item}"));
        }
        for (replica, cause) in hazards.replicas {
            self.view.cluster.mark_replica(replica);
            self.warn(cause);
        }

        self.schedule.avoid_gaps(&self.view);
    }

    /// Compares the brokers, and journals those that add a compaction.
    async fn screen(&mut self, incoming: Incoming, role: Role<'_>) -> Result<(), ReassignError> {
        let mut grounds = Grounds::default();
        let mut compared = Replicas::new();
        for (group, is_urgent) in split_by_urgency(&self.view, &incoming) {
            let mut policy = self.policy();
            policy.rules.is_urgent = is_urgent;

            let view = &self.view;
            let mut comparison = compare(self.admin, view, &group, &policy, role).await;

            // A broker without replicas has deleted nothing.
            let mut journal = self.file.journal().clone();
            let mut hosts = group.clone();
            hosts.retain(|id, _| {
                let mut partitions = view.cluster.partitions();
                journal.refusals.contains(*id)
                    || partitions.any(|(.., partition)| partition.replicas.contains(id))
            });
            // A follower that a partition keeps is not about to lead it.
            if let Role::Leader = role {
                hosts.values_mut().for_each(Vec::clear);
            }
            comparison
                .add_logs(self.admin, view, &hosts, &policy, &mut journal.refusals)
                .await;
            self.save(journal)?;
            compared.extend(passed_replicas(&hosts, &[]));

            grounds.needs_broker_configs |=
                self.options.strict && comparison.needs_broker_configs();
            for broker in group.into_keys() {
                for finding in comparison.findings_about(broker) {
                    self.judge(broker, finding.clone(), &policy.rules, &mut grounds);
                }
            }
        }

        grounds.into_result()?;
        self.compared = compared;
        Ok(())
    }

    /// Adds `finding` to `grounds` if it refuses `broker`, and otherwise records it.
    fn judge(&mut self, broker: BrokerId, finding: Finding, rules: &Rules, grounds: &mut Grounds) {
        let is_refused = finding.refuses(broker, rules);

        let mut found = Incompatibility {
            broker,
            step: AdmissionStep::Logs,
            name: String::new(),
            detail: finding.to_string(),
            gaps: Vec::new(),
            compacted: Vec::new(),
            needs_broker_configs: grounds.needs_broker_configs,
        };
        match finding {
            Finding::Setting { key, .. } => {
                (found.step, found.name) = (AdmissionStep::Settings, key.to_owned());
            }
            Finding::Listener { name, .. } => {
                (found.step, found.name) = (AdmissionStep::Listeners, name);
            }
            Finding::Gaps { gaps, .. } => found.gaps = gaps,
            Finding::Compacted { replicas, .. } => found.compacted = replicas,
            Finding::FollowerGaps { .. } => return self.warn(found.detail),
            // A strict run fails for these when it starts.
            Finding::Unverified {
                evidence: Evidence::DeniedSettings | Evidence::RuledOut,
                item,
                ..
            } => return self.add_unverified(vec![item]),
            Finding::Unverified { item, .. } if is_refused => {
                grounds.uncompared.insert(broker, item);
                return;
            }
            Finding::Unverified { item, .. } => return self.add_unverified(vec![item]),
            Finding::Inconclusive(item) => {
                if !self.inconclusive.contains(&item) {
                    self.inconclusive.push(item);
                }
                return;
            }
        }

        if is_refused {
            return grounds.differences.push(found);
        }
        if found.step == AdmissionStep::Logs {
            let mut admission = Admission::compared(broker);
            admission.accepts_loss = true;
            admission.merge_into(&mut self.admissions);
        }
        self.warn(found.detail);
    }

    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn policy(&self) -> Policy {
        Policy {
            rules: Rules {
                strict: self.options.strict,
                overrides: self.options.overrides.clone(),
                is_urgent: false,
            },
            zookeeper_topic_configs: TopicConfigs::Always,
            compared: self.compared.clone(),
        }
    }
}
