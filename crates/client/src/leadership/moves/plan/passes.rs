//! The whole run of a plan, in *passes*.
//!
//! A drain and its restore make a few further passes over the partitions that someone else has
//! changed, which `rivals` finds. Every other plan makes one pass, and skips those partitions. A drain
//! fails if its last read shows that its broker still leads a partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::Move;

use super::{ExecuteOptions, Executor};
use crate::BrokerId;
use crate::leadership::admission::Terms;
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::health::Stage;
use crate::leadership::read::view::Scope;
use crate::leadership::{AdmissionResult, Event, LeadershipError, PlanFile, boxed};

const MAX_PASSES: usize = 4;

impl Executor<'_> {
    /// Like [`Self::run`], but saves the plan in `file` before the first change, and whenever the
    /// run has planned further ones.
    pub async fn run_saving(
        &mut self,
        options: ExecuteOptions,
        mut file: Option<&mut PlanFile>,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        self.admissions.clear();

        let result = Box::pin(self.run_passes(&options, &mut file, &mut notify)).await;
        Box::pin(self.demote_all(&options, &mut file, &mut notify)).await;
        result
    }

    async fn run_passes(
        &mut self,
        options: &ExecuteOptions,
        file: &mut Option<&mut PlanFile>,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        // The next comparison would wait for a hung leader again, instead of replacing it.
        if self.drain.as_ref().is_some_and(|drain| drain.has_timed_out) {
            self.read_at = None;
            Box::pin(self.observe(Stage::BeforeWave, &Scope::Everything.into())).await?;
            Box::pin(self.plan_again(options, Vec::new())).await?;
        }

        let mut options = options.clone();
        for pass in 1..=MAX_PASSES {
            let terms = Terms {
                policy: Some(options.policy()),
                admitted: self.tested(),
                is_sorted: self.drain.is_some(),
                ..Default::default()
            };
            let start = Box::pin(self.begin_run(options.clone(), terms, notify)).await?;
            self.save(file)?;
            self.make_changes(start, &mut *notify).await?;

            if pass == MAX_PASSES {
                break;
            }
            let repeats_trial = self.forget_disturbed_trials();
            let mut repairs = Vec::new();
            if !repeats_trial && !self.is_overtaken() {
                repairs = Box::pin(self.wait_for_rivals()).await?;
                if repairs.is_empty() {
                    break;
                }
            }
            Box::pin(self.plan_again(&options, repairs)).await?;
            options.wait = Duration::ZERO;
        }
        self.conclude(options.strict).await
    }

    /// Returns the brokers that this run has admitted after a trial, or without the need for one.
    fn tested(&self) -> BTreeSet<BrokerId> {
        let is_tested =
            |result| matches!(result, AdmissionResult::Passed | AdmissionResult::Untested);
        self.admissions
            .iter()
            .filter(|admission| is_tested(admission.result))
            .map(|admission| admission.broker)
            .collect()
    }

    pub(super) fn save(&self, file: &mut Option<&mut PlanFile>) -> Result<(), LeadershipError> {
        let Some(file) = file else {
            return Ok(());
        };

        if file.plan() == Some(&self.plan) {
            return Ok(());
        }
        file.save(&self.plan).map_err(LeadershipError::Journal)
    }

    /// Plans a drain again from the present lists, and adds the `repairs`. A restore derives its
    /// changes from those lists anyway.
    async fn plan_again(
        &mut self,
        options: &ExecuteOptions,
        repairs: Vec<Move>,
    ) -> Result<(), LeadershipError> {
        let previous = self.drain.as_ref().map(|_| self.previous_plan());
        let Some((drain, previous)) = self.drain.as_mut().zip(previous.transpose()?) else {
            return Ok(());
        };

        let refusals = self
            .admissions
            .iter()
            .filter(|admission| !admission.is_admitted());
        drain.avoided.extend(refusals.map(|refusal| refusal.broker));
        drain.avoided.extend(&self.rivals);

        let refusals = self.plan.refusals().clone();
        let policy = options.policy();
        let planning = drain.plan_with(self.admin, &self.view, Some(&previous), policy, refusals);
        let mut plan = boxed(planning).await?;
        plan.add_moves(repairs);

        self.followers = drain.followers().to_vec();
        plan.supersede(&previous, &self.view.cluster)?;
        plan.begin_apply(&self.view.cluster)?;
        self.plan = Arc::new(plan);
        Ok(())
    }
}
