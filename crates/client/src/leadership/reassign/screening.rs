//! Applies the policy for records to a reassignment. It has no unchecked form, so an expected key
//! accepts missing records too.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::{Evidence, Overrides, Rules};
use klamm_plan::{Expectation, PartitionId, ReassignmentPlan, ReassignmentSchedule};

use super::{Incompatibility, ReassignError, Reassigner};
use crate::BrokerId;
use crate::leadership::admission::logs::{has_healthy_leader, read_gaps};
use crate::leadership::admission::{
    Finding, Incoming, Part, Policy, Role, compare, incoming, is_retention, replicas_of,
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
        let deleting = settings.deleting();
        let mut complete: BTreeSet<_> = removed.into_iter().collect();
        complete.retain(|(name, broker)| {
            let leader = find(&view.cluster, name).and_then(|partition| partition.leader);
            leader == Some(*broker) || !deleting.contains_key(broker)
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
        let failure = comparison
            .findings
            .iter()
            .find_map(|finding| match finding {
                Finding::Unverified {
                    evidence: Evidence::Unreadable,
                    item,
                    ..
                } if item
                    .broker
                    .is_none_or(|id| finding.refuses(id, &policy.rules)) =>
                {
                    Some(item.clone())
                }
                _ => None,
            });

        let needs_broker_configs = comparison.needs_broker_configs();
        let mut differences = Vec::new();
        for finding in comparison.findings {
            differences.extend(self.judge(finding, &policy, needs_broker_configs)?);
        }
        if !differences.is_empty() {
            differences.sort_by_key(|found| (found.step == AdmissionStep::Logs, found.broker));
            return Err(ReassignError::Incompatible(differences));
        }
        if let Some(item) = failure {
            return Err(LeadershipError::unreadable(item.subject, item.reason).into());
        }

        self.compared = replicas_of(&incoming);
        Ok(())
    }

    /// Returns `finding` if it refuses its broker, and otherwise records it. Fails if it shows that
    /// logs are unverified, and `policy` does not accept that.
    fn judge(
        &mut self,
        finding: Finding,
        policy: &Policy,
        needs_broker_configs: bool,
    ) -> Result<Option<Incompatibility>, LeadershipError> {
        let is_refused = finding
            .broker()
            .is_none_or(|id| finding.refuses(id, &policy.rules));
        let accepts = |key| policy.rules.overrides.keys.covers_key(key);
        let detail = finding.to_string();

        let (broker, step, name, missing_records) = match finding {
            Finding::Setting { broker, key, .. } => {
                (broker, AdmissionStep::Settings, key.to_owned(), None)
            }
            Finding::Listener { broker, name, .. } => {
                (broker, AdmissionStep::Listeners, name, None)
            }
            Finding::Gaps {
                broker, missing, ..
            } => {
                let key = if missing.may_be_compacted {
                    "log.cleanup.policy"
                } else {
                    RETENTION
                };
                if accepts(key) {
                    return Ok(None);
                }
                (broker, AdmissionStep::Logs, key.to_owned(), Some(missing))
            }
            Finding::ExcusedGaps { broker, loss, .. } => {
                self.warn(detail);

                let mut admission = Admission::compared(broker);
                admission.possible_loss = Some(loss);
                admission.merge_into(&mut self.admissions);
                return Ok(None);
            }
            Finding::Unverified {
                part,
                evidence,
                item,
            } => {
                let is_accepted = evidence == Evidence::WideGap && accepts(RETENTION);
                if let (Part::Logs { .. }, Some(broker)) = (part, item.broker)
                    && is_refused
                    && !is_accepted
                {
                    let subject = format!("the logs of broker {broker}");
                    return Err(LeadershipError::unreadable(subject, item.reason));
                }
                self.add_unverified(vec![item]);
                return Ok(None);
            }
            Finding::Inconclusive(item) => {
                if !self.inconclusive.contains(&item) {
                    self.inconclusive.push(item);
                }
                return Ok(None);
            }
        };

        if !is_refused {
            self.warn(detail);
            return Ok(None);
        }
        Ok(Some(Incompatibility {
            broker,
            step,
            name,
            detail,
            missing_records,
            needs_broker_configs,
        }))
    }

    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    fn policy(&self) -> Policy {
        let keys = self.options.expected_keys.iter().cloned();
        let mut overrides = Overrides::default();
        overrides.keys = keys.map(Expectation::Key).collect();
        overrides
            .listeners
            .clone_from(&self.options.excluded_listeners);
        Policy {
            rules: Rules {
                strict: self.options.strict,
                overrides,
                is_urgent: false,
            },
            clock: self.options.clock,
            zookeeper_topic_configs: TopicConfigs::Always,
            compared: self.compared.clone(),
        }
    }
}
