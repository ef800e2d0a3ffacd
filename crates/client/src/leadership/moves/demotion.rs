//! Keeps Kafka's rebalancer and its next failover from electing a broker that a run has refused.
//!
//! A broker that has failed its trial is drained. One that a comparison has refused is
//! [demoted](Plan::demotion) in the refused partitions. Either is saved first, in the run's own file
//! if it takes drains, and otherwise in the broker's default file. A restore needs neither for the
//! broker that its plan has drained.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{DrainReason, Obstacle, Partition, PartitionId, Plan, Refusals, View};
use tokio::time::Instant;

use super::evacuation::Evacuation;
use super::find;
use crate::leadership::admission::{DrainRecord, Policy, Terms};
use crate::leadership::{
    Admission, AdmissionResult, BoxFuture, DrainFile, ExecuteOptions, Execution, Executor,
    LeadershipError, Outcome, PlanFile, ViewOptions, boxed, read_view,
};
use crate::{Admin, BrokerId};

/// What a run knows when it refuses a broker.
pub(crate) struct Demoter<'a> {
    pub(crate) admin: &'a Admin,
    /// The view with which the broker was refused.
    pub(crate) latest: &'a View,
    pub(crate) policy: &'a Policy,
    /// The compactions that the run has recorded.
    pub(crate) refusals: &'a Refusals,
}

/// Where a demotion is saved.
pub(super) enum Storage<'a> {
    DefaultFile,
    OwnFile(&'a mut PlanFile),
    /// The run restores the broker's drain. Its plan undoes a demotion in these partitions too.
    Restore(&'a BTreeSet<PartitionId>),
}

impl Demoter<'_> {
    /// Drains or demotes the broker of `refusal` if its evidence lasts, and notes the result there.
    /// `refused` are the partitions for which it was not elected.
    pub(super) fn demote<'f>(
        &'f self,
        refusal: &'f mut Admission,
        refused: &'f BTreeSet<PartitionId>,
        storage: Storage<'f>,
    ) -> BoxFuture<'f, ()> {
        boxed(async move {
            if let Err(cause) = self.try_demote(refusal, refused, storage).await {
                let broker = refusal.broker;
                let warning = format!(
                    "Kafka's rebalancer can still elect broker {broker}, because klamm failed to \
                     put it last: {cause}"
                );
                if !refusal.warnings.contains(&warning) {
                    refusal.warnings.push(warning);
                }
            }
        })
    }

    async fn try_demote(
        &self,
        refusal: &mut Admission,
        refused: &BTreeSet<PartitionId>,
        storage: Storage<'_>,
    ) -> Result<(), String> {
        let broker = refusal.broker;
        let is_drained = matches!(
            refusal.result,
            AdmissionResult::Failed | AdmissionResult::Drained
        );
        let is_preferred = |(topic, index): &PartitionId| {
            let partition = self.latest.cluster.partition(topic, *index);
            partition.and_then(Partition::preferred_leader) == Some(broker)
        };
        let needs_demotion = !refusal.unfit.is_empty() && refused.iter().any(is_preferred);
        if !is_drained && !needs_demotion {
            return Ok(());
        }

        let mut default_file;
        let mut scope = None;
        let (saved_in, record) = match storage {
            Storage::OwnFile(file) => {
                let name = DrainFile::Named(file.path().to_owned());
                (Some(name), DrainRecord::Election(file))
            }
            Storage::DefaultFile => {
                let opened = self.policy.files.open(&self.latest.cluster, broker);
                default_file = opened
                    .map_err(|error| format!("failed to open its default file: {error}"))?
                    .ok_or("there is no file in which to save the replica orders")?;
                let name = DrainFile::Default([broker].into());
                (Some(name), DrainRecord::Election(&mut default_file))
            }
            Storage::Restore(partitions) => {
                scope = Some(partitions);
                (refusal.saved_in.clone(), DrainRecord::Restore)
            }
        };

        let execution = if is_drained {
            self.drain(refusal.result, broker, record, scope).await
        } else {
            self.reorder(broker, refused, &refusal.settings, record)
                .await
        };

        let Some(execution) = execution.map_err(|error| error.to_string())? else {
            return Ok(());
        };
        if let Some(cause) =
            first_omission(&execution).or_else(|| still_stranded(&execution, refusal))
        {
            return Err(cause);
        }
        refusal.stranded = None;
        refusal.saved_in = saved_in;
        Ok(())
    }

    /// Drains a broker that has failed its trial, in this run or in an earlier one. A `scope` limits
    /// that to some partitions.
    async fn drain(
        &self,
        result: AdmissionResult,
        broker: BrokerId,
        record: DrainRecord<'_>,
        scope: Option<&BTreeSet<PartitionId>>,
    ) -> Result<Option<Execution>, LeadershipError> {
        let has_just_failed = result == AdmissionResult::Failed;
        let listed = record.listed();
        let is_selected = |topic: &str, partition: &Partition| {
            let id = (topic.into(), partition.index);
            if scope.is_some_and(|scope| !scope.contains(&id)) {
                return false;
            }
            if has_just_failed || partition.leader != Some(broker) {
                return true;
            }

            // This run completes an interrupted drain, and the broker may have been repaired since.
            // It loses only the leaderships that the file lists already.
            listed.contains(&id)
        };

        let evacuation = Evacuation {
            brokers: [broker].into(),
            // The file keeps the more serious reason of an earlier run.
            reason: if has_just_failed {
                DrainReason::FailedTrial
            } else {
                DrainReason::Maintenance
            },
            is_urgent: true,
            lagging: BTreeSet::new(),
            unverified: BTreeSet::new(),
            policy: self.policy.clone(),
        };
        evacuation
            .run(self.admin, record, self.latest, is_selected)
            .await
    }

    /// Demotes `broker` in the `refused` partitions. Returns `None` if none of them needs that.
    pub(crate) async fn reorder(
        &self,
        broker: BrokerId,
        refused: &BTreeSet<PartitionId>,
        settings: &[&str],
        mut record: DrainRecord<'_>,
    ) -> Result<Option<Execution>, LeadershipError> {
        let view = read_view(self.admin, ViewOptions::METADATA)
            .await?
            .for_moves();
        let compared = &self.latest.cluster;
        let mut plan = Plan::demotion(&view.cluster, compared, broker, refused, settings);
        plan.verify_cluster(compared)?;

        let mut refusals = Refusals::default();
        if self.refusals.may_be_compacted(broker) {
            refusals.record_compaction(broker);
        } else if plan.moves().is_empty() {
            return Ok(None);
        }
        plan.set_refusals(refusals);

        record.begin(&mut plan, DrainReason::Maintenance, &view.cluster)?;
        set_orders(self.admin, plan, view, self.policy)
            .await
            .map(Some)
    }
}

/// Executes a `plan` that elects nothing, on a `view` that has just been read. It puts the other
/// unfit replicas last too.
pub(super) fn set_orders<'a>(
    admin: &'a Admin,
    plan: Plan,
    view: View,
    policy: &Policy,
) -> BoxFuture<'a, Result<Execution, LeadershipError>> {
    let options = ExecuteOptions {
        leader_wait: Some(Duration::ZERO),
        recovery_wait: Duration::ZERO,
        ..Default::default()
    };
    let mut policy = policy.clone();
    policy.rules.strict = false;
    let terms = Terms {
        policy: Some(policy),
        checks_result: false,
        ..Default::default()
    };

    boxed(async move {
        let mut executor = Executor::with_view(admin, plan, view, Instant::now().into_std());
        let start = executor.begin_run(options, terms, &mut drop).await?;
        executor.continue_unchecked(start, drop).await?;
        Ok(executor.finish())
    })
}

/// Describes a partition that a drain should have changed, but has not.
fn first_omission(execution: &Execution) -> Option<String> {
    for (change, outcome) in execution.plan.moves().iter().zip(&execution.outcomes) {
        // A partition with one replica needs no follower.
        let is_excused = *outcome == Outcome::Skipped(Obstacle::NoOtherReplica);
        if !is_excused && !execution.is_settled(change, outcome) {
            return Some(Execution::describe_omission(change, outcome));
        }
    }
    None
}

/// Describes the partition of the trial if the broker still leads it. A drain leaves out a
/// partition whose only successor is unfit.
fn still_stranded(execution: &Execution, refusal: &Admission) -> Option<String> {
    let name = refusal.stranded.as_ref()?;
    let leader = find(&execution.after, name)?.leader?;
    (leader == refusal.broker).then(|| format!("{name}: no other replica may lead it"))
}
