//! The brokers that an election has refused, in this run or in an earlier one.
//!
//! Their record is the election's plan file, or without one the default files. Every run fails while
//! a record holds a refused broker, so that an alert stays on. A run can end a demotion, but never
//! a drain, because it may be scheduled.

use std::collections::BTreeSet;
use std::path::PathBuf;

use klamm_plan::{Cluster, Move, Obstacle, Plan, View, drained_by_order};

use super::{Election, Selection};
use crate::leadership::admission::{Policy, incoming_of, screen};
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::demotion::{Demoter, Storage, set_orders};
use crate::leadership::moves::paced::PacedWork;
use crate::leadership::{
    Admission, AdmissionResult, DrainFile, LeadershipError, Outcome, PlanFile, ViewOptions,
    WaveOptions, boxed, observe, read_view, topic_partition,
};
use crate::{BrokerId, ElectionType, TopicPartition, TopicSelection};

/// The brokers that the records hold.
#[derive(Default)]
pub(super) struct EarlierRefusals {
    /// Those that must not be elected before their restore.
    pub(super) drained: Vec<Admission>,
    pub(super) demoted: Vec<Admission>,
}

/// A file that may hold refused brokers.
struct Record {
    plan: Plan,
    /// The path of a default file. The election's own file is already open.
    default_path: Option<PathBuf>,
}

impl Election<'_> {
    /// Makes a demoted broker the preferred leader again in the selected partitions where it now
    /// passes its comparison. Returns those partitions, which the caller must add to the run.
    ///
    /// The broker must not [appear drained](drained_by_order), unless `options` accept the evidence
    /// for which it was demoted. A broker that was drained, or has failed a trial, needs a restore.
    pub async fn return_demoted(
        &mut self,
        selection: &impl Selection,
        options: &WaveOptions,
    ) -> Result<Vec<TopicPartition>, LeadershipError> {
        self.still_unfit.clear();
        let mut returned = Vec::new();
        if self.election_type != ElectionType::Preferred {
            return Ok(returned);
        }

        for record in self.read_records(options).await? {
            let demoted = &record.plan.drained() - &record.plan.drained_in_full();
            if demoted.is_empty() {
                continue;
            }

            // A restore that is running has the lock, and makes the same changes.
            let mut default_file = match record.default_path.map(PlanFile::open) {
                Some(Err(_)) => continue,
                opened => opened.and_then(Result::ok),
            };
            for broker in demoted {
                let attempt = self.return_broker(broker, default_file.as_mut(), selection, options);
                returned.extend(Box::pin(attempt).await?);
            }
        }
        Ok(returned)
    }

    /// Returns a refusal for each broker that an earlier run has drained or demoted. This changes
    /// nothing.
    pub async fn earlier_refusals(
        &self,
        options: &WaveOptions,
    ) -> Result<Vec<Admission>, LeadershipError> {
        let EarlierRefusals { drained, demoted } = self.read_refusals(options).await?;
        Ok([drained, demoted].concat())
    }

    pub(super) async fn read_refusals(
        &self,
        options: &WaveOptions,
    ) -> Result<EarlierRefusals, LeadershipError> {
        let mut refusals = EarlierRefusals::default();
        for Record { plan, default_path } in self.read_records(options).await? {
            // A default file can also hold a drain for maintenance, which is no fault.
            let (drained, file) = match self.plan_file.as_ref().filter(|_| default_path.is_none()) {
                Some(own) => (
                    plan.drained_in_full(),
                    DrainFile::Named(own.path().to_owned()),
                ),
                None => (plan.failed_leaders(), DrainFile::Default(plan.drained())),
            };
            let refusal = |broker, result, verb| {
                let detail =
                    format!("an earlier run has {verb} it, and that plan has not been restored");
                let mut refusal = Admission::new(broker, result, detail);
                refusal.saved_in = Some(file.clone());
                refusal
            };

            for broker in &plan.refused_brokers() - &drained {
                // A gap refuses only its replica.
                let result = if plan.is_demoted_for_gaps(broker) {
                    AdmissionResult::Compared
                } else {
                    AdmissionResult::Drained
                };
                refusals.demoted.push(refusal(broker, result, "demoted"));
            }
            for broker in drained {
                let result = AdmissionResult::Drained;
                refusals.drained.push(refusal(broker, result, "drained"));
            }
        }
        Ok(refusals)
    }

    /// Adds the brokers that are still `demoted` to the run's admissions, with the latest evidence.
    pub(super) fn report_demoted(&mut self, demoted: Vec<Admission>) {
        for recorded in demoted {
            let is_same = |other: &Admission| other.broker == recorded.broker;
            if let Some(refusal) = self.admissions.iter_mut().find(|found| is_same(found))
                && !refusal.is_admitted()
            {
                refusal.saved_in = refusal.saved_in.take().or(recorded.saved_in);
                continue;
            }

            let latest = self.still_unfit.iter().find(|found| is_same(found));
            let mut refusal = latest.unwrap_or(&recorded).clone();
            refusal.saved_in = recorded.saved_in;
            refusal.merge_into(&mut self.admissions);
        }
    }

    /// Demotes or drains a broker that the run has just refused.
    pub(super) async fn demote_refused(&mut self, broker: BrokerId) {
        let refused = self
            .outcomes
            .iter()
            .filter(|(_, outcome)| match outcome {
                Outcome::Skipped(Obstacle::NotAdmitted(id) | Obstacle::Gap(id)) => *id == broker,
                _ => false,
            })
            .map(|(name, _)| Self::partition(name))
            .collect();

        let refusals = self.refusals();
        let demoter = Demoter {
            admin: self.admin,
            latest: self.view.as_ref().expect("a refusal has a view"),
            policy: &self.policy,
            refusals: &refusals,
        };
        if let Some(refusal) = self
            .admissions
            .iter_mut()
            .find(|found| found.broker == broker)
        {
            demoter
                .demote(
                    refusal,
                    &refused,
                    self.plan_file
                        .as_mut()
                        .map_or(Storage::DefaultFile, Storage::OwnFile),
                )
                .await;
        }
    }

    /// Returns the drained brokers that still lead a partition which their record lists. Their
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
        if let Some(file) = &self.plan_file {
            policy.files = policy.files.except(file.path());
        }
        policy
    }

    /// Reads the plan file, or else the default files. This sends a request only if one of those
    /// holds a refused broker.
    async fn read_records(&self, options: &WaveOptions) -> Result<Vec<Record>, LeadershipError> {
        if self.plan_file.is_some() {
            let record = |plan: &Plan| Record {
                plan: plan.clone(),
                default_path: None,
            };
            return Ok(self.plan().map(record).into_iter().collect());
        }

        let files = &options.drain_files;
        if self.election_type != ElectionType::Preferred || !files.may_hold_refusals() {
            return Ok(Vec::new());
        }

        let cluster = observe(self.admin, &TopicSelection::All).await?;
        let mut records = Vec::new();
        for (path, plan) in files.list(&cluster) {
            if !plan.has_ended_elsewhere(&cluster) {
                let default_path = Some(path);
                records.push(Record { plan, default_path });
            }
        }
        Ok(records)
    }

    /// Implements [`Self::return_demoted`] for one broker. Without a `default_file`, its record is
    /// the election's own.
    async fn return_broker(
        &mut self,
        broker: BrokerId,
        default_file: Option<&mut PlanFile>,
        selection: &impl Selection,
        options: &WaveOptions,
    ) -> Result<Vec<TopicPartition>, LeadershipError> {
        let is_default = default_file.is_some();
        let file = default_file.or(self.plan_file.as_mut());
        let Some((mut record, file)) = file.and_then(|file| Some((file.plan()?.clone(), file)))
        else {
            return Ok(Vec::new());
        };
        let mut policy = options.policy();
        policy.files = policy.files.except(file.path());

        let mut view = read_view(self.admin, ViewOptions::METADATA)
            .await?
            .for_moves();
        record.verify_cluster(&view.cluster)?;

        let mut refusals = record.refusals().clone();
        let is_accepted = record.is_demotion_accepted(broker, &options.overrides);
        if is_accepted {
            refusals.remove(broker);
        }

        let mut plan = selected_return(&record, broker, &view.cluster, selection);
        let incoming = incoming_of(&plan, &view);
        let results = boxed(screen(self.admin, &view, &incoming, &policy, &mut refusals)).await;

        // Only a complete comparison shows that the recorded evidence has ended.
        let is_compared = results.iter().all(|result| result.unverified.is_empty());
        let appears_drained = drained_by_order(&view.cluster, None).contains(&broker);
        let may_return = is_accepted || (is_compared && !appears_drained);

        let refusal = results.into_iter().find(Admission::has_objection);
        plan.retain_moves(|change| may_return && passes(change, refusal.as_ref(), &view));
        self.still_unfit.extend(refusal);

        let mut returned = Vec::new();
        if !plan.moves().is_empty() {
            let execution = set_orders(self.admin, plan, view, &policy).await?;
            for (change, outcome) in execution.plan.moves().iter().zip(&execution.outcomes) {
                returned
                    .extend((*outcome == Outcome::Changed).then(|| topic_partition(&change.id())));
            }
            view = execution.view;
        }

        // An override that has returned nothing accepts nothing.
        record.settle_demotion(broker, &view.cluster);
        if record.drained().contains(&broker) {
            refusals.add(record.refusals());
        }
        record.set_refusals(refusals);

        let saved = match is_default {
            _ if file.plan() == Some(&record) => Ok(()),
            true => file.save_default(&record),
            false => file.save(&record),
        };
        saved.map_err(LeadershipError::Journal)?;
        Ok(returned)
    }
}

/// Plans the return of the demoted partitions that `selection` would elect after it.
fn selected_return(
    record: &Plan,
    broker: BrokerId,
    cluster: &Cluster,
    selection: &impl Selection,
) -> Plan {
    let mut plan = record.plan_return(broker, cluster);
    let selected = selection.partitions(&plan.forecast(cluster), ElectionType::Preferred);
    let selected: BTreeSet<_> = selected.into_iter().collect();

    // A broker that a failover has elected needs only its place in the list.
    plan.retain_moves(|change| {
        let partition = cluster.partition(&change.topic, change.partition);
        let is_leader = partition.is_some_and(|partition| partition.leader == Some(broker));
        is_leader || selected.contains(&topic_partition(&change.id()))
    });
    plan
}

/// Whether `refusal` has nothing against the partition of `change`. No outage is urgent here,
/// because the partition keeps its other replicas.
fn passes(change: &Move, refusal: Option<&Admission>, view: &View) -> bool {
    let partition = view.cluster.partition(&change.topic, change.partition);
    let has_working_leader = partition.is_some_and(|found| !view.needs_new_leader(found));
    let name = topic_partition(&change.id());
    has_working_leader && refusal.is_none_or(|refusal| refusal.obstacle(view, &name).is_none())
}
