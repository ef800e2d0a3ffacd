//! The whole run of a plan, in *passes*.
//!
//! A drain and its restore make a few further passes over the partitions that someone else has
//! changed, which `rivals` finds. Every other plan makes one pass, and skips those partitions. A drain
//! fails if its last read shows that its broker still leads a partition.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{ExecuteOptions, Executor, Purpose};
use crate::BrokerId;
use crate::leadership::admission::Terms;
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::health::Stage;
use crate::leadership::read::view::Scope;
use crate::leadership::{AdmissionResult, Event, LeadershipError, PlanFile};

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

    /// Like [`Self::run`], but saves the plan in `file` before it demotes a broker that it restores.
    pub(crate) async fn run_saving_demotions(
        &mut self,
        options: ExecuteOptions,
        mut file: Option<&mut PlanFile>,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        self.admissions.clear();

        let result = Box::pin(self.run_passes(&options, &mut None, &mut notify)).await;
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
        if self.rivals.drain().is_some_and(|drain| drain.has_timed_out) {
            self.read_at = None;
            Box::pin(self.observe(Stage::BeforeWave, &Scope::Everything.into())).await?;
            Box::pin(self.plan_again(options, Vec::new())).await?;
        }

        let mut options = options.clone();
        for pass in 1..=MAX_PASSES {
            let purpose = match self.rivals.drain() {
                Some(_) => Purpose::Drain(options.policy()),
                None => Purpose::Move(options.policy()),
            };
            let terms = Terms {
                admitted: self.tested(),
                ..Default::default()
            };
            let start = Box::pin(self.begin(purpose, options.clone(), terms, notify)).await?;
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
}
