//! The one workflow for plans. The commands `drain`, `restore`, `transfer`, `balance` and `apply`
//! are [`PlanRun`] with flags, a prompt and a report.
//!
//! `planner` reads the cluster, and gets the plan from `drain`, `balance`, `transfer` or `stored`.
//! `lasting` executes that plan, or `deadline` runs a handover. `store` decides where the plan is
//! saved, and `report` whether the run has succeeded.

mod balance;
mod deadline;
mod drain;
mod error;
mod lasting;
mod notice;
mod options;
mod planner;
mod report;
mod request;
mod scope;
mod store;
mod stored;
mod transfer;

use std::collections::BTreeSet;

use klamm_plan::{PartitionId, Plan};
use tokio::time::{Instant, timeout_at};

use self::deadline::DeadlineDrain;
pub use self::drain::brokers_in_rack;
pub use self::error::{LogDirError, PlanFailure, PlanRunError, StoreError};
use self::lasting::{Lasting, Saving};
pub use self::notice::{Activity, Notice};
pub use self::options::PlanOptions;
use self::planner::Planner;
use self::report::Criteria;
pub use self::report::PlanReport;
pub use self::request::{
    BalanceRequest, BalanceWeight, DrainRequest, PlanRequest, TopicFilter, TransferRequest,
};
pub use self::store::PlanStore;
use super::{ExecuteOptions, Executor, LeadershipError, Pacing, boxed, read_view};
use crate::Admin;

/// A drain, a restore, a transfer, a balance or the execution of a saved plan, from the first read
/// of the cluster to the last update of the plan file. The `klamm` commands run exactly this code.
///
/// 1. [`Self::prepare`] reads the cluster, opens the plan file, and plans.
/// 2. [`Self::forecast`] is optional. It predicts the result, for example for a prompt.
/// 3. [`Self::execute`] saves the plan, and changes the cluster.
///
/// Each step passes its warnings and its progress to a closure, as [`Notice`]s.
///
/// ```no_run
/// use klamm_client::leadership::{
///     DrainFile, DrainFiles, DrainRequest, PlanOptions, PlanRequest, PlanRun, PlanStore,
/// };
/// use klamm_client::{Admin, BrokerId};
///
/// # type Error = Box<dyn std::error::Error>;
/// async fn run(admin: &Admin, request: PlanRequest) -> Result<(), Error> {
///     let mut store = PlanStore::new(DrainFiles::new("/var/lib/my-operator".into()));
///     let options = PlanOptions::default();
///
///     let mut run = PlanRun::prepare(admin, request, &mut store, options, |_notice| {}).await?;
///     let report = run.execute(|notice| println!("{notice:?}")).await?;
///     report.into_result()?;
///     Ok(())
/// }
///
/// # async fn maintain(admin: &Admin) -> Result<(), Error> {
/// let brokers = [BrokerId(1)];
/// run(admin, PlanRequest::Drain(DrainRequest::new(brokers))).await?;
/// // Restart broker 1 here.
/// run(admin, PlanRequest::Restore(DrainFile::Default(brokers.into()))).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Cancellation
///
/// Dropping the future of [`Self::execute`] stops the run. The caller should then call
/// [`Self::put_back`] and [`Self::finish_cancelled`]. If the process is killed instead, a new run of
/// the same request continues the saved plan. A transfer or a balance saves its plan only if the
/// request has a file.
#[derive(Debug)]
pub struct PlanRun<'a> {
    engine: Engine<'a>,
    is_dry_run: bool,
}

#[derive(Debug)]
enum Engine<'a> {
    Lasting(Box<Lasting<'a>>),
    Deadline(Box<DeadlineDrain<'a>>),
}

impl<'a> PlanRun<'a> {
    /// Reads the cluster and plans `request`. This changes nothing in the cluster.
    ///
    /// It locks an existing plan file in `store`. A new file is locked at its first save. A dry run
    /// saves its plan if the request names a file.
    ///
    /// It also closes the saved drains that someone else has restored. [`PlanRequest::Apply`] closes
    /// none, and a drain with a deadline closes only the one in its own file.
    pub async fn prepare(
        admin: &'a Admin,
        request: PlanRequest,
        store: &'a mut PlanStore,
        options: PlanOptions,
        notify: impl FnMut(Notice<'_>),
    ) -> Result<Self, PlanRunError> {
        let is_dry_run = options.dry_run;
        store.open(&request)?;
        store.set_dry_run(is_dry_run);

        let deadline = request.deadline();
        let options = options.for_request(&request);
        let planning = Box::pin(async {
            let planner = Planner::read(admin, store, options, notify).await?;
            planner.plan(request).await
        });
        let engine = match deadline {
            Some(deadline) => timeout_at(deadline.end(), planning)
                .await
                .unwrap_or(Err(PlanRunError::DeadlinePassed))?,
            None => planning.await?,
        };
        Ok(Self { engine, is_dry_run })
    }

    /// Prepares the restore of the `plan` in `store` as a step of an election. If the election has
    /// selected only a `part` of the plan's partitions, the others stay as they are.
    ///
    /// The election has closed the stale files, and elects its preferred leaders after this call.
    pub(super) async fn restore_for_election(
        admin: &'a Admin,
        mut plan: Plan,
        part: Option<BTreeSet<PartitionId>>,
        store: &'a mut PlanStore,
        options: ExecuteOptions,
    ) -> Result<Self, LeadershipError> {
        let view = boxed(read_view(admin, Default::default())).await?;
        plan.begin_restore(&view.cluster)?;

        let read_at = Instant::now().into_std();
        let mut executor = Executor::with_view(admin, plan.clone(), view, read_at);
        if let Some(part) = part {
            executor.select(part);
        }

        store.set_default_files(options.drain_files.clone());
        let run = Lasting {
            executor,
            plan,
            store,
            saving: Saving::OnlyResult,
            options,
            criteria: Criteria::default(),
        };
        Ok(Self {
            engine: Engine::Lasting(Box::new(run)),
            is_dry_run: false,
        })
    }

    /// Compares the new leaders with the present ones, and predicts the result. This changes nothing
    /// in the cluster.
    ///
    /// It records any compaction that it finds, because the operator may correct the broker's
    /// setting before a run has refused that broker.
    pub async fn forecast(
        &mut self,
        mut notify: impl FnMut(Notice<'_>),
    ) -> Result<PlanReport, PlanRunError> {
        match &mut self.engine {
            Engine::Lasting(run) => Ok(Box::pin(run.forecast(&mut notify)).await?),
            Engine::Deadline(run) => Ok(Box::pin(run.forecast(&mut notify)).await),
        }
    }

    /// Returns the pacing that the brokers' settings give this run. There is none if the run is not
    /// paced, has nothing to change, or has a deadline. This sends no request.
    pub fn expected_pacing(&self) -> Option<Pacing> {
        match &self.engine {
            Engine::Lasting(run) => run.expected_pacing(),
            Engine::Deadline(_) => None,
        }
    }

    /// Saves the plan, makes its changes, and updates the file. A complete restore deletes its
    /// default file. A [dry run](PlanOptions::dry_run) only returns the [forecast](Self::forecast).
    ///
    /// An error means that the cluster is unchanged. **`Ok` does not mean success:** a run that has
    /// begun always returns a report, which [has its failure](PlanReport::into_result).
    pub async fn execute(
        &mut self,
        mut notify: impl FnMut(Notice<'_>),
    ) -> Result<PlanReport, PlanRunError> {
        if self.is_dry_run {
            return self.forecast(notify).await;
        }

        match &mut self.engine {
            Engine::Lasting(run) => Ok(Box::pin(run.execute(&mut notify)).await?),
            Engine::Deadline(run) => Ok(Box::pin(run.execute(&mut notify)).await),
        }
    }

    /// Undoes the temporary replica orders of a cancelled drain with a deadline. Other runs have
    /// none. The report shows any list that stays changed.
    pub async fn put_back(&mut self) {
        if let Engine::Deadline(run) = &mut self.engine {
            Box::pin(run.put_back()).await;
        }
    }

    /// Saves the progress of a run whose [execution](Self::execute) was cancelled, and reports it.
    pub fn finish_cancelled(&mut self) -> PlanReport {
        let failure = Some(PlanFailure::Cancelled);
        match &mut self.engine {
            Engine::Lasting(run) => run.finish(failure),
            Engine::Deadline(run) => run.finish(failure),
        }
    }
}
