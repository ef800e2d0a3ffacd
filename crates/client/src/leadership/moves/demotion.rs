//! The one reaction to lasting evidence: the refused broker goes last, so that neither Kafka's
//! rebalancer nor the next failover elects it.
//!
//! | Evidence | The broker goes last in | Its leaders |
//! | --- | --- | --- |
//! | A gap, or a harmful setting | The lists that it affects | Stay |
//! | A compaction | All lists | Stay |
//! | A failed trial | All lists | Move |
//!
//! That includes the topics which the command has not selected, but not those that it excludes. The
//! change and the evidence are saved first, in the command's own file if that takes drains, and
//! otherwise in the broker's default file. A restore needs no file, so a failed save only warns.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::policy::Evidence;
use klamm_plan::{DrainReason, Obstacle, Partition, Plan, Refusal, View};
use tokio::time::Instant;

use super::evacuation::Evacuation;
use super::find;
use super::plan::Purpose;
use crate::leadership::admission::followers::{MAX_DELAY, compare_followers, followers, unfit_of};
use crate::leadership::admission::{DrainRecord, Policy, Terms};
use crate::leadership::{
    Admission, AdmissionResult, BoxFuture, DrainFile, ExecuteOptions, Execution, Executor,
    LeadershipError, Outcome, ViewOptions, boxed, read_view,
};
use crate::{Admin, BrokerId};

/// How long the comparison of a broker's other replicas may delay its demotion. Kafka's rebalancer
/// runs every five minutes by default.
const MAX_COMPARISON_TIME: Duration = Duration::from_secs(60);

/// The demotion of one broker.
struct Demotion<'a> {
    admin: &'a Admin,
    /// The view with which the broker was refused.
    latest: &'a View,
    policy: Policy,
    refusal: &'a mut Admission,
    /// `None` if no file can be opened.
    record: Option<DrainRecord<'a>>,
}

/// Demotes the broker of `refusal` if its evidence lasts, and notes the result there. `own` is the
/// command's file, if the demotion belongs in it.
pub(crate) fn demote<'a>(
    admin: &'a Admin,
    latest: &'a View,
    policy: &'a Policy,
    refusal: &'a mut Admission,
    own: Option<DrainRecord<'a>>,
) -> BoxFuture<'a, ()> {
    boxed(async move {
        let broker = refusal.broker;
        let mut partitions = latest.cluster.partitions();
        let can_be_elected = partitions.any(|(.., found)| found.replicas.contains(&broker));
        if !refusal.is_lasting() || !can_be_elected {
            return;
        }

        let mut default_file = None;
        if own.is_none() {
            match policy.files.open(&latest.cluster, broker) {
                Ok(file) => default_file = Some(file),
                Err(error) => refusal.warn(describe_lost_record(broker, error)),
            }
        }

        let mut policy = policy.clone();
        if let Some(file) = &default_file {
            policy.files = policy.files.except(file.path());
        }
        let mut demotion = Demotion {
            admin,
            latest,
            policy,
            refusal,
            record: own.or(default_file.as_mut().map(DrainRecord::File)),
        };

        if let Err(cause) = demotion.run().await {
            demotion.refusal.saved_in = None;
            demotion.refusal.warn(format!(
                "Kafka's rebalancer can still elect broker {broker}, because klamm failed to put it \
                 last: {cause}"
            ));
        }
    })
}

impl Demotion<'_> {
    async fn run(&mut self) -> Result<(), String> {
        let execution = match self.refusal.result {
            AdmissionResult::Failed | AdmissionResult::Drained => self.drain().await,
            _ => self.reorder().await,
        };
        let Some(execution) = execution.map_err(|error| error.to_string())? else {
            return Ok(());
        };

        if let Some(record) = &mut self.record
            && let Err(error) = record.finish(&execution.after)
        {
            self.refusal
                .warn(describe_lost_record(self.refusal.broker, error));
        }
        self.policy.files.note_demoted(&execution.after);

        if let Some(cause) =
            first_omission(&execution).or_else(|| still_stranded(&execution, self.refusal))
        {
            return Err(cause);
        }

        let own_name = self.record.as_ref().and_then(|record| {
            let (path, plan) = record.path().zip(record.plan())?;
            Some(self.policy.files.name_of(path, plan))
        });
        let by_id = || DrainFile::Default([self.refusal.broker].into());
        self.refusal.saved_in = Some(own_name.unwrap_or_else(by_id));
        self.refusal.stranded = None;
        Ok(())
    }

    /// Drains a broker that has failed its trial, in this run or in an earlier one.
    async fn drain(&mut self) -> Result<Option<Execution>, LeadershipError> {
        let broker = self.refusal.broker;
        let has_just_failed = self.refusal.result == AdmissionResult::Failed;
        let listed = self.record.as_ref().map(DrainRecord::listed);
        let policy = &self.policy;

        let is_selected = |topic: &str, partition: &Partition| {
            // This run completes an interrupted drain, and the broker may have been repaired since.
            // It loses only the leaderships that the file lists already.
            let id = (topic.into(), partition.index);
            let is_listed = listed.as_ref().is_some_and(|listed| listed.contains(&id));
            let may_move = has_just_failed || partition.leader != Some(broker) || is_listed;
            may_move && !policy.excludes(topic)
        };
        let evacuation = Evacuation {
            brokers: [broker].into(),
            has_stalled: has_just_failed,
            is_urgent: true,
            lagging: BTreeSet::new(),
            unverified: BTreeSet::new(),
            policy: policy.clone(),
        };

        let record = self.record.as_ref();
        let planning = evacuation.plan(self.admin, record, self.latest, is_selected);
        let Some((mut plan, view)) = planning.await? else {
            return Ok(None);
        };

        plan.begin_apply(&view.cluster)?;
        self.save(&mut plan, &self.refusal.evidence(), &view);
        evacuation.execute(self.admin, plan, view).await.map(Some)
    }

    /// Puts the broker last wherever its evidence applies. The refusal has compared only the replicas
    /// that were to lead, so this first compares the others.
    async fn reorder(&mut self) -> Result<Option<Execution>, LeadershipError> {
        let broker = self.refusal.broker;
        let compared = self.read_view().await?;
        let is_hosted = |topic: &str, partition: &Partition| {
            partition.replicas.contains(&broker) && !self.policy.excludes(topic)
        };
        let replicas = followers(&compared, |topic, partition| is_hosted(topic, partition));

        // Such a setting shows the affected lists, and only the other followers need lookups.
        let mut policy = self.policy.clone();
        policy.limit_to(if self.refusal.deletes_as_follower() {
            MAX_DELAY
        } else {
            MAX_COMPARISON_TIME
        });
        let known = self.record.as_ref().map(DrainRecord::refusals);
        let known = &mut known.unwrap_or_default();
        let results = compare_followers(self.admin, &compared, &replicas, &policy, known).await;

        let mut unfit = unfit_of(&results);
        unfit.add(&self.refusal.unfit);
        let mut evidence = self.refusal.evidence();
        for result in results.iter().filter(|result| result.broker == broker) {
            evidence.add(&result.evidence());
        }

        let view = self.read_view().await?;
        if evidence.covers_all_lists() {
            for (topic, _, partition) in view.cluster.partitions() {
                let id = (topic.clone(), partition.index);
                unfit.insert(id, broker, Evidence::RecordedCompaction);
            }
        }
        let mut plan = Plan::demotion(&view.cluster, broker, |topic, index| {
            unfit.contains(topic, index, broker) && !self.policy.excludes(topic)
        });
        plan.verify_cluster(&self.latest.cluster)?;
        plan.sort_unfit(&unfit, &view.cluster);

        let is_drained = |plan: &Plan| plan.drained().contains(&broker);
        let recorded = self.record.as_ref().and_then(DrainRecord::plan);
        if plan.moves().is_empty() && !recorded.is_some_and(is_drained) {
            return Ok(None);
        }

        // A failed trial stays in the file that has recorded it.
        evidence.failed_trial = false;
        self.save(&mut plan, &evidence, &view);
        set_orders(self.admin, plan, view, &self.policy)
            .await
            .map(Some)
    }

    async fn read_view(&self) -> Result<View, LeadershipError> {
        let view = read_view(self.admin, ViewOptions::METADATA).await?;
        Ok(view.for_moves())
    }

    /// Records `plan` and the `evidence` against its broker, before the first change.
    fn save(&mut self, plan: &mut Plan, evidence: &Refusal, view: &View) {
        let broker = self.refusal.broker;
        if *evidence != Refusal::default() {
            plan.refusals_mut().record(broker, evidence);
        }

        if let Some(record) = &mut self.record
            && let Err(error) = record.begin(plan, DrainReason::Maintenance, &view.cluster)
        {
            self.refusal.warn(describe_lost_record(broker, error));
            self.record = None;
        }
    }
}

/// Executes a `plan` that elects nothing, on a `view` that has just been read.
fn set_orders<'a>(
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

    boxed(async move {
        let mut executor = Executor::with_view(admin, plan, view, Instant::now().into_std());
        let run = executor.execute(Purpose::Reorder(policy), options, Terms::default(), drop);
        run.await?;
        Ok(executor.finish())
    })
}

fn describe_lost_record(broker: BrokerId, error: impl ToString) -> String {
    format!(
        "failed to save the refusal of broker {broker}, so only the replica orders will show it: {}",
        error.to_string()
    )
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
