//! Drains a broker that has failed its trial, so that neither the next election nor Kafka's
//! automatic rebalancer gives it a leadership.

use std::collections::BTreeSet;
use std::error::Error;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{Cluster, Obstacle, Plan, View, drain_selected};
use tokio::time::Instant;

use crate::leadership::admission::Trial;
use crate::leadership::{
    Admission, AdmissionResult, ExecuteOptions, Executor, LeadershipError, Outcome, PlanFile,
    ViewOptions, read_view,
};
use crate::{Admin, BrokerId};

/// The plan file of an election. All its drains share one plan, which is saved before each change.
#[derive(Debug)]
pub(super) struct DrainFile {
    file: PlanFile,
    /// The file's content before the current trial's partition was recorded, if it was.
    replaced: Option<Option<Plan>>,
}

impl DrainFile {
    pub(super) fn new(file: PlanFile) -> Self {
        Self {
            file,
            replaced: None,
        }
    }

    pub(super) fn drained(&self) -> BTreeSet<BrokerId> {
        self.file.plan().map(Plan::drained).unwrap_or_default()
    }

    /// Records a drain of the trial's partition, and returns its new replica order.
    pub(super) fn begin_take_back(
        &mut self,
        cluster: &Cluster,
        trial: &Trial,
    ) -> Result<Vec<BrokerId>, LeadershipError> {
        let (name, replaced) = (&trial.name, self.file.plan().cloned());
        let is_selected = |topic: &str, index| topic == &*name.topic && index == name.partition.0;
        let plan = self.record(cluster, trial.broker(), is_selected)?;
        self.replaced = Some(replaced);
        let change = plan
            .moves()
            .first()
            .expect("the broker leads the partition");
        Ok(change.target.clone())
    }

    /// Removes that record if the partition has its original order again.
    pub(super) fn end_take_back(
        &mut self,
        cluster: &Cluster,
        admission: &Admission,
    ) -> Result<(), LeadershipError> {
        let plan = match self.replaced.take() {
            Some(_) if admission.stranded.is_some() => return Ok(()),
            Some(Some(replaced)) => replaced,
            Some(None) => klamm_plan::elect(cluster, [])?,
            None => return Ok(()),
        };
        self.file.save(&plan).map_err(LeadershipError::Journal)
    }

    /// Drains a refused broker without pacing. The brokers keep their faults from the `previous`
    /// view.
    ///
    /// A later run completes an interrupted drain. The broker may have been repaired by then, so
    /// that run takes no leadership from it.
    pub(super) async fn drain(
        &mut self,
        admin: &Admin,
        previous: &View,
        refusal: &Admission,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let broker = refusal.broker;
        let has_just_failed = refusal.result == AdmissionResult::Failed;
        self.replaced = None;
        let mut view = read_view(admin, ViewOptions::METADATA).await?;
        for (id, fault) in previous.faulty_brokers() {
            view.brokers.entry(id).and_modify(|it| it.clone_from(fault));
        }
        let view = view.for_moves();
        let is_selected = |topic: &str, index| {
            let leader = view
                .cluster
                .partition(topic, index)
                .and_then(|it| it.leader);
            has_just_failed || leader != Some(broker)
        };
        let plan = self.record(&view.cluster, broker, is_selected)?;
        let mut executor = Executor::with_view(admin, plan, view, Instant::now().into_std());
        let options = ExecuteOptions {
            batch_size: NonZeroUsize::MAX,
            recovery_wait: Duration::ZERO,
            ..Default::default()
        };
        executor.run(options, |_| {}).await?;
        let execution = executor.finish();
        for (change, outcome) in execution.plan.moves().iter().zip(&execution.outcomes) {
            let cause = match outcome {
                _ if execution.is_settled(change, outcome) => continue,
                // Such a partition needs no follower.
                Outcome::Skipped(Obstacle::NoOtherReplica) => continue,
                Outcome::Skipped(obstacle) => obstacle.to_string(),
                Outcome::Failed(error) => error.to_string(),
                _ => "the change was not observed".to_owned(),
            };
            return Err(format!("{}-{}: {cause}", change.topic, change.partition).into());
        }
        Ok(())
    }

    /// Plans a drain of the selected partitions, and adds it to the file.
    fn record(
        &mut self,
        cluster: &Cluster,
        broker: BrokerId,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Result<Plan, LeadershipError> {
        let (brokers, stored) = ([broker].into(), self.file.plan());
        let others = &(&self.drained() - &brokers) & &cluster.broker_ids();
        let mut plan = drain_selected(cluster, &brokers, &others, stored, is_selected)?;
        plan.begin_apply(cluster)?;
        let merged = plan.merged_with(stored, cluster)?;
        self.file.save(&merged).map_err(LeadershipError::Journal)?;
        Ok(plan)
    }
}
