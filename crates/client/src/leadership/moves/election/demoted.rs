//! The brokers that an election has refused, in this run or in an earlier one.
//!
//! Their record is the election's plan file, or without one the default files. Every run fails while
//! a record holds a refused broker, so that an alert stays on. Only a restore ends that, on any host.
//!
//! An election runs that restore itself if its overrides name the evidence. It also does so for gaps,
//! which expire, unless the broker appears drained, because the election may be a scheduled one.
//! It elects only the partitions that it has selected, because an override accepts no other loss.

use std::collections::BTreeSet;
use std::path::PathBuf;

use klamm_plan::{Cluster, Ground, Move, PartitionId, Plan, Refusal, Unverified, drained_by_order};

use super::{Election, Selection};
use crate::leadership::admission::{DrainRecord, Policy};
use crate::leadership::moves::demotion::demote;
use crate::leadership::moves::paced::PacedWork;
use crate::leadership::{
    Admission, AdmissionResult, Event, ExecuteOptions, Execution, LeadershipError, Notice, Outcome,
    PlanFailure, PlanFile, PlanRun, PlanStore, StoreError, WaveOptions, boxed, observe,
    topic_partition,
};
use crate::{BrokerId, ElectionType, TopicSelection};

/// The brokers that the records hold.
#[derive(Default)]
pub(super) struct EarlierRefusals {
    /// Those that must not be elected before their restore.
    pub(super) drained: Vec<Admission>,
    /// Those that are compared again for the partitions which still prefer them.
    pub(super) demoted: Vec<Admission>,
}

impl Election<'_> {
    /// Returns a refusal for each broker that an earlier run has drained or demoted. This changes
    /// nothing.
    pub async fn earlier_refusals(
        &self,
        options: &WaveOptions,
    ) -> Result<Vec<Admission>, LeadershipError> {
        let Some(cluster) = self.observe_for_records(options).await? else {
            return Ok(Vec::new());
        };

        let EarlierRefusals { drained, demoted } = self.list_refusals(&cluster, options);
        Ok([drained, demoted].concat())
    }

    /// Closes the stale records, and restores those that are due. Returns the refusals that remain,
    /// with the decisions of those restores.
    pub(super) async fn review_records(
        &mut self,
        selection: &impl Selection,
        options: &WaveOptions,
        notify: &mut impl FnMut(Event),
    ) -> Result<EarlierRefusals, LeadershipError> {
        let Some(cluster) = self.observe_for_records(options).await? else {
            return Ok(EarlierRefusals::default());
        };
        self.unverified
            .extend(self.policy.files.close_stale(&cluster));
        if let Some(file) = self.store.file_mut() {
            self.unverified.extend(file.close_stale(&cluster));
        }

        let mut decisions = Vec::new();
        let mut accepted = BTreeSet::new();
        for (path, plan) in self.list_records(&cluster, options) {
            if !is_restore_due(&plan, &cluster, options) {
                continue;
            }
            let part = selected_part(&plan, &cluster, selection);
            if part.as_ref().is_some_and(BTreeSet::is_empty) {
                continue;
            }

            let restore = self.restore(path, part.clone(), options, notify);
            decisions.extend(Box::pin(restore).await?);

            let is_elected = |id: &PartitionId| self.is_elected(&topic_partition(id));
            if part.is_some_and(|part| part.iter().all(is_elected)) {
                accepted.extend(&plan.drained() - &unaccepted(&plan, options));
            }
        }

        // This election has accepted those brokers, so their other partitions do not fail it.
        let mut refusals = self.list_refusals(&cluster, options);
        for list in [&mut refusals.drained, &mut refusals.demoted] {
            list.retain(|recorded| !accepted.contains(&recorded.broker));
        }
        for broker in accepted {
            let mut remark = Admission::compared(broker);
            remark.warn(format!(
                "broker {broker} stays last in the partitions that this election has not selected, \
                 until it is restored"
            ));
            decisions.push(remark);
        }

        // A decision has the latest evidence, so it replaces the recorded one.
        for decision in decisions {
            let is_same = |recorded: &Admission| recorded.broker == decision.broker;
            if refusals.drained.iter().any(is_same) {
                decision.merge_into(&mut refusals.drained);
            } else {
                decision.merge_into(&mut refusals.demoted);
            }
        }
        Ok(refusals)
    }

    /// Adds the brokers that are still `demoted` to the run's admissions.
    pub(super) fn report_demoted(&mut self, demoted: Vec<Admission>) {
        for recorded in demoted {
            let latest = self
                .admissions
                .iter_mut()
                .find(|found| found.broker == recorded.broker && !found.is_admitted());
            match latest {
                Some(refusal) if refusal.is_lasting() => {}
                Some(refusal) => refusal.saved_in = recorded.saved_in,
                None => recorded.merge_into(&mut self.admissions),
            }
        }
    }

    /// Demotes a broker that the run has just refused.
    pub(super) async fn demote_refused(&mut self, broker: BrokerId) {
        let latest = self.view.as_ref().expect("a refusal has a view");
        let own = self.store.file_mut().map(DrainRecord::File);

        let mut admissions = self.admissions.iter_mut();
        if let Some(refusal) = admissions.find(|found| found.broker == broker) {
            demote(self.admin, latest, &self.policy, refusal, own).await;
        }
    }

    /// Returns the drained brokers that still lead a partition which their drain has yet to move.
    /// Their
    /// followers may be stalled, and then no election gets as far as their admission.
    pub(super) fn find_interrupted_drains(&self) -> BTreeSet<BrokerId> {
        let cluster = &self.view().cluster;
        let plans = match self.plan() {
            _ if self.admissions.is_empty() => Vec::new(),
            Some(plan) => vec![plan.clone()],
            None => self
                .policy
                .files
                .list(cluster)
                .into_iter()
                .map(|(_, plan)| plan)
                .collect(),
        };

        let mut leaders = BTreeSet::new();
        for plan in plans.iter().filter(|plan| !plan.is_restore()) {
            let leader = |change: &Move| cluster.partition(&change.topic, change.partition)?.leader;
            let drained = plan.drained();
            leaders.extend(
                plan.moves()
                    .iter()
                    .filter(|change| !change.is_applied())
                    .filter_map(leader)
                    .filter(|id| drained.contains(id)),
            );
        }
        leaders.retain(|&id| self.admissions.iter().any(|refusal| refusal.broker == id));
        leaders
    }

    /// The records of the election's own file are not evidence from another command.
    pub(super) fn policy_for(&self, options: &WaveOptions) -> Policy {
        let mut policy = options.policy();
        if let Some(file) = self.store.file() {
            policy.files = policy.files.except(file.path());
        }
        policy
    }

    /// Reads the metadata of all topics, but only if a record holds a broker.
    async fn observe_for_records(
        &self,
        options: &WaveOptions,
    ) -> Result<Option<Cluster>, LeadershipError> {
        let is_preferred = self.election_type == ElectionType::Preferred;
        let has_record =
            is_preferred && (!self.drained().is_empty() || options.drain_files.may_hold_refusals());
        if !has_record {
            return Ok(None);
        }

        Ok(Some(observe(self.admin, &TopicSelection::All).await?))
    }

    /// Returns the plan file, or else the default files, each with what is not stale in its plan.
    fn list_records(&self, cluster: &Cluster, options: &WaveOptions) -> Vec<(PathBuf, Plan)> {
        let mut records = match self.store.file().zip(self.plan()) {
            Some((file, plan)) => vec![(file.path().to_owned(), plan.clone())],
            None if self.store.file().is_some() => Vec::new(),
            None => options.drain_files.list(cluster),
        };
        for (_, plan) in &mut records {
            plan.close_stale(cluster);
        }
        records
    }

    fn list_refusals(&self, cluster: &Cluster, options: &WaveOptions) -> EarlierRefusals {
        let mut refusals = EarlierRefusals::default();
        for (path, plan) in self.list_records(cluster, options) {
            for broker in plan.drained() {
                // A default file can also hold a drain for maintenance, which is no fault.
                let is_own_drain =
                    self.store.file().is_some() && !plan.is_restore() && plan.holds_back(broker);
                let (list, result, detail) = match plan.refusals().get(broker) {
                    Some(evidence) if evidence.has_only_gaps() => {
                        let result = AdmissionResult::Compared;
                        (&mut refusals.demoted, result, describe(evidence))
                    }
                    Some(evidence) if !evidence.failed_trial => {
                        let result = AdmissionResult::Drained;
                        (&mut refusals.demoted, result, describe(evidence))
                    }
                    None if !is_own_drain => continue,
                    _ => {
                        let result = AdmissionResult::Drained;
                        (&mut refusals.drained, result, "drained it".to_owned())
                    }
                };

                let detail = format!("an earlier run has {detail}, and it has not been restored");
                let mut refusal = Admission::new(broker, result, detail);
                let evidence = plan.refusals().get(broker);
                if evidence.is_some_and(|evidence| !evidence.failed_trial) {
                    refusal.ground = Some(Ground::Demoted);
                }
                refusal.saved_in = Some(options.drain_files.name_of(&path, &plan));
                list.push(refusal);
            }
        }
        refusals
    }

    /// Runs the ordinary restore of the record at `path`, or only that of a `part` of its partitions.
    /// Returns its decisions.
    async fn restore(
        &mut self,
        path: PathBuf,
        part: Option<BTreeSet<PartitionId>>,
        options: &WaveOptions,
        notify: &mut impl FnMut(Event),
    ) -> Result<Vec<Admission>, LeadershipError> {
        let mut default_store;
        let store = if self.store.file().is_some() {
            &mut self.store
        } else {
            // A restore that is running has the lock, and makes the same changes.
            let Ok(file) = PlanFile::open(&path) else {
                return Ok(Vec::new());
            };
            let brokers = file.plan().map(Plan::drained).unwrap_or_default();
            default_store = PlanStore::of_default(file, brokers);
            &mut default_store
        };
        let Some(plan) = store.stored().cloned() else {
            return Ok(Vec::new());
        };

        let unaccepted = unaccepted(&plan, options);
        let options = ExecuteOptions {
            batch_size: options.batch_size,
            pause: options.pause,
            strict: options.strict,
            overrides: options.overrides.clone(),
            pace: options.pace,
            leader_wait: options.leader_wait,
            drain_files: options.drain_files.clone(),
            excluded_topics: options.excluded_topics.clone(),
            ..Default::default()
        };
        let mut run = PlanRun::restore_for_election(self.admin, plan, part, store, options).await?;

        const SAVES_LATER: &str = "only a file can fail, and this run does not write it first";
        if !unaccepted.is_empty() {
            let forecast = boxed(run.forecast(|_| {})).await.expect(SAVES_LATER);
            if !shows_end_of_gaps(&forecast.execution, &unaccepted) {
                return Ok(forecast.execution.admissions);
            }
        }

        let execution = run.execute(|notice| {
            if let Notice::Progress(event) = notice {
                notify(event);
            }
        });
        let report = execution.await.expect(SAVES_LATER);
        drop(run);

        if let Some(StoreError::Save { source, .. }) = report.save_error {
            let subject = format!("that {} records its restore", path.display());
            self.unverified.push(Unverified::new(None, subject, source));
        }
        self.add_elections(&report.execution);

        // The election reports a refusal and the skipped partitions itself.
        match report.failure {
            Some(PlanFailure::Stopped(LeadershipError::NotAdmitted(_))) => {}
            Some(PlanFailure::Stopped(error)) => return Err(error),
            _ => {}
        }
        Ok(report.execution.admissions)
    }

    /// Adds the leader changes of a restore to this election's outcomes.
    fn add_elections(&mut self, execution: &Execution) {
        for change in execution.plan.moves() {
            let leader =
                |cluster: &Cluster| cluster.partition(&change.topic, change.partition)?.leader;
            let new_leader = leader(&execution.after);
            if new_leader != leader(&execution.before) && new_leader == Some(change.original[0]) {
                self.outcomes
                    .insert(topic_partition(&change.id()), Outcome::Changed);
            }
        }
    }
}

/// Whether an election with `options` restores `plan`. That returns all its brokers, so each must
/// qualify.
fn is_restore_due(plan: &Plan, cluster: &Cluster, options: &WaveOptions) -> bool {
    let drained = drained_by_order(cluster, None);
    let may_return = |&broker: &BrokerId| match plan.refusals().get(broker) {
        _ if !cluster.brokers.contains_key(&broker) => false,
        Some(evidence) if evidence.is_accepted(broker, &options.overrides) => true,
        Some(evidence) => evidence.has_only_gaps() && !drained.contains(&broker),
        None => !plan.holds_back(broker),
    };

    !plan.refused_brokers().is_empty() && plan.drained().iter().all(may_return)
}

/// Returns the refused brokers of `plan` whose evidence no override names.
fn unaccepted(plan: &Plan, options: &WaveOptions) -> BTreeSet<BrokerId> {
    let mut brokers = plan.refused_brokers();
    brokers.retain(|&broker| {
        let evidence = plan.refusals().get(broker);
        !evidence.is_some_and(|found| found.is_accepted(broker, &options.overrides))
    });
    brokers
}

/// Returns the selected ones of the partitions that the restore of `plan` would elect, unless all of
/// them are selected.
fn selected_part(
    plan: &Plan,
    cluster: &Cluster,
    selection: &impl Selection,
) -> Option<BTreeSet<PartitionId>> {
    let mut reordered = cluster.clone();
    let mut elected = BTreeSet::new();
    for change in plan.moves() {
        if let Some(partition) = reordered.partition_mut(&change.topic, change.partition)
            && plan.drained().contains(&change.original[0])
            && partition.leader != Some(change.original[0])
        {
            partition.replicas.clone_from(&change.original);
            elected.insert(change.id());
        }
    }

    let selected = selection.partitions(&reordered, ElectionType::Preferred);
    let selected: BTreeSet<_> = selected.into_iter().collect();
    let count = elected.len();
    elected.retain(|id| selected.contains(&topic_partition(id)));
    (elected.len() < count).then_some(elected)
}

/// Whether the `forecast` of a restore proves that gaps of the `brokers` have ended. A denied read
/// would only warn in that restore.
fn shows_end_of_gaps(forecast: &Execution, brokers: &BTreeSet<BrokerId>) -> bool {
    let results: Vec<_> = forecast
        .admissions
        .iter()
        .filter(|result| brokers.contains(&result.broker))
        .collect();
    let is_compared = results.iter().all(|result| result.unverified.is_empty());
    let has_objection = results.iter().any(|result| result.has_objection());

    is_compared && (!has_objection || forecast.outcomes.contains(&Outcome::Changed))
}

/// Says what an earlier run has done because of `evidence`.
fn describe(evidence: &Refusal) -> String {
    let mut reasons: Vec<_> = evidence.settings.iter().map(String::as_str).collect();
    reasons.extend(evidence.may_be_compacted.then_some("a compaction"));
    reasons.extend(evidence.has_gaps.then_some("gaps"));
    format!("put it last because of {}", reasons.join(" and "))
}
