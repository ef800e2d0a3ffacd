//! Applies the policy for records to a reassignment. It has no unchecked form, so an expected key
//! accepts missing records too.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::{Command, Evidence};
use klamm_plan::{Expectation, PartitionId, ReassignmentPlan, ReassignmentSchedule, Unverified};

use super::{Incompatibility, ReassignError, Reassigner};
use crate::BrokerId;
use crate::leadership::admission::logs::{LogFindings, has_healthy_leader, read_gaps};
use crate::leadership::admission::{
    Accepted, Incoming, Policy, Role, compare, incoming, is_retention, replicas_of,
};
use crate::leadership::moves::find;
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{Admission, AdmissionStep, LeadershipError, topic_partition};

/// The key that accepts gaps.
const RETENTION: &str = "log.retention.ms";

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

    /// Fails if a partition would lose a complete replica, and keep a follower that must not lead.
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
            let Some(partition) = partition.filter(|now| has_healthy_leader(view, now)) else {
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
        let mut complete: BTreeSet<_> = removed.into_iter().collect();
        complete.retain(|(name, broker)| {
            let leader = find(&view.cluster, name).and_then(|partition| partition.leader);
            leader == Some(*broker) || !settings.deleting.contains_key(broker)
        });
        for (broker, report) in read_gaps(self.admin, view, &followers, &policy).await {
            for gap in report.wide_gaps() {
                complete.remove(&(topic_partition(&gap.partition), broker));
            }
        }

        let shrinking: BTreeSet<_> = complete.into_iter().map(|(name, _)| name).collect();
        kept.retain(|(name, _)| shrinking.contains(name));
        self.screen(incoming(view, kept), Role::Leader).await
    }

    /// Compares the brokers, and journals those that delete records.
    async fn screen(
        &mut self,
        mut incoming: Incoming,
        role: Role<'_>,
    ) -> Result<(), ReassignError> {
        let policy = self.policy();
        let view = &self.view;
        let mut comparison = compare(self.admin, view, &incoming, &policy, role).await;

        // A broker without replicas has deleted nothing.
        let mut journal = self.file.journal().clone();
        incoming.retain(|id, _| {
            let mut partitions = view.cluster.partitions();
            journal.refusals.contains(*id)
                || partitions.any(|(.., partition)| partition.replicas.contains(id))
        });
        comparison
            .add_logs(self.admin, view, &incoming, &policy, &mut journal.refusals)
            .await;
        self.save(journal)?;

        // A strict run checks its missing evidence only at the start, but compares at each hand-over.
        let is_failure = |item: &&Unverified| comparison.evidence_of(item) == Evidence::Unreadable;
        let failure = comparison.unverified.iter().find(is_failure).cloned();

        self.add_unverified(comparison.unverified);
        comparison
            .inconclusive
            .retain(|item| !self.inconclusive.contains(item));
        self.inconclusive.append(&mut comparison.inconclusive);

        let mut differences = Vec::new();
        for (broker, objections) in comparison.objections {
            for objection in objections {
                if !policy.refuses(objection.evidence()) {
                    self.warn(objection.detail);
                    continue;
                }
                differences.push(Incompatibility {
                    broker,
                    step: objection.step,
                    name: objection.name,
                    detail: objection.detail,
                    missing_records: None,
                });
            }
        }
        for (broker, found) in comparison.logs {
            differences.extend(self.judge_logs(broker, found, &policy)?);
        }
        if !differences.is_empty() {
            return Err(ReassignError::Incompatible(differences));
        }
        if let Some(item) = failure.filter(|_| policy.refuses(Evidence::Unreadable)) {
            return Err(LeadershipError::unreadable(item.subject, item.reason).into());
        }

        self.compared = replicas_of(&incoming);
        Ok(())
    }

    /// Records the warnings about the logs of `broker`, and returns any evidence against it.
    fn judge_logs(
        &mut self,
        broker: BrokerId,
        mut found: LogFindings,
        policy: &Policy,
    ) -> Result<Option<Incompatibility>, LeadershipError> {
        if let Some((evidence, item)) = found.unverified.take() {
            let is_accepted =
                evidence == Evidence::WideGap && policy.accepted.keys.covers_key(RETENTION);
            if policy.refuses(evidence) && !is_accepted {
                let subject = format!("the logs of broker {broker}");
                return Err(LeadershipError::unreadable(subject, item.reason));
            }
            self.add_unverified(vec![item]);
        }

        if let Some((loss, warning)) = found.warning.take() {
            self.warn(warning);

            let mut admission = Admission::compared(broker);
            admission.possible_loss = Some(loss);
            admission.merge_into(&mut self.admissions);
        }

        let Some((missing, detail)) = found.objection.take() else {
            return Ok(None);
        };
        if !policy.refuses(found.objection_evidence()) {
            self.warn(detail);
            return Ok(None);
        }

        let key = if missing.may_be_compacted {
            "log.cleanup.policy"
        } else {
            RETENTION
        };
        if policy.accepted.keys.covers_key(key) {
            return Ok(None);
        }

        Ok(Some(Incompatibility {
            broker,
            step: AdmissionStep::Logs,
            name: key.to_owned(),
            detail,
            missing_records: Some(missing),
        }))
    }

    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn policy(&self) -> Policy {
        let keys = self.options.expected_keys.iter().cloned();
        Policy {
            command: Command::Reassignment {
                strict: self.options.strict,
            },
            accepted: Accepted {
                keys: keys.map(Expectation::Key).collect(),
                listeners: self.options.excluded_listeners.clone(),
            },
            clock: self.options.clock,
            zookeeper_topic_configs: TopicConfigs::Always,
            compared: self.compared.clone(),
        }
    }
}
