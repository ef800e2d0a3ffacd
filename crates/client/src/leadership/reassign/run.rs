//! The rounds of a run, and the pauses between them.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{PartitionId, ReassignmentSchedule, ReassignmentState, UnverifiedSet, View};
use tokio::time::{Instant, sleep};

use super::{CancelOptions, Cancellation, ReassignError, ReassignEvent, Reassigner};
use crate::ClientError;
use crate::leadership::pending;
use crate::leadership::read::view::{Refresher, evidence_timeout, reread_view};
use crate::leadership::{
    AdmissionResult, LeadershipError, Poller, ViewOptions, postcondition, read_view,
    topic_partition,
};
use crate::raw::Deadline;

/// The pause between two rounds while copies keep finishing, or while none is running.
const SHORT_PAUSE: Duration = Duration::from_secs(1);
/// The pause between two rounds during long copies, and after an error.
const LONG_PAUSE: Duration = Duration::from_secs(5);
/// A view lists every replica, so in a large cluster the pause grows with the time of a read.
const PAUSE_PER_READ: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Keeps the download of the list of reassignments near 400 kB/s.
const PAUSE_PER_REASSIGNMENT: Duration = Duration::from_micros(100);
/// How long backing out continues while no partition returns to its original replicas.
const BACK_OUT_TIMEOUT: Duration = Duration::from_secs(30);

impl Reassigner<'_> {
    /// Changes the configs, and starts the first of the prepared reassignments. The
    /// [report](Self::report) has those that the controller rejected.
    ///
    /// After an error, the configs stay changed, because a request that timed out may still take
    /// effect.
    pub async fn start(&mut self) -> Result<(), ReassignError> {
        let mut unverified = self.view.unverified.iter().chain(&self.unverified);
        if self.options.strict
            && let Some(item) = unverified.next()
        {
            return Err(LeadershipError::Unverified(item.clone()).into());
        }

        self.regulator = self.new_regulator();
        let started = self.start_copies(&mut |_| {}).await;

        // A killed run may have left a lowered rate on a broker that sends none of these copies.
        Box::pin(self.raise_rates(BTreeSet::new())).await;
        started
    }

    /// Continues the [started](Self::start) run for up to `timeout`, and restores the configs. A
    /// copy can outlast an outage of the cluster, so failed requests are retried.
    ///
    /// If a broker is refused as a leader, or another tool keeps resetting a config, the unfinished
    /// partitions return to their original replicas before the call fails. It also fails if a
    /// reassigned partition cannot commit, or has a dead coordinator.
    ///
    /// Kafka finishes the copies that outlast the call at the [full](Self::restore_throttle)
    /// throttle, but the moves between log directories are [cancelled](Self::stop_dir_moves).
    pub async fn run(
        &mut self,
        timeout: Duration,
        mut notify: impl FnMut(ReassignEvent),
    ) -> Result<(), ReassignError> {
        // An earlier call has ended its regulator.
        self.regulator = self.regulator.take().or_else(|| self.new_regulator());
        if let Some(regulator) = &mut self.regulator {
            regulator.start();
        }
        let result = self.run_rounds(timeout, &mut notify).await;
        Box::pin(self.restore_throttle()).await;

        let stopped = Box::pin(self.stop_dir_moves()).await;
        if let Err(mut error) = result {
            if let Err(error) = stopped {
                notify(ReassignEvent::Retrying(error));
            }
            if error.causes_back_out() {
                self.abort(&mut notify).await;
            }
            self.demote_refused(&mut error).await;
            return Err(error);
        }
        stopped?;

        self.restore_configs().await?;

        // The journal stores one command. If this run is done, the remaining topics belong to
        // another reassignment file, which that command would not continue.
        let mut journal = self.file.journal().clone();
        let is_done = self.schedule.open_count() == 0;
        if is_done && !journal.pending_topics(&self.view).is_empty() {
            journal.command.clear();
            journal.throttle = None;
            self.save(journal)?;
        }

        Box::pin(self.verify()).await
    }

    /// Backs out of a failed run. Further errors are only passed to `notify`, because the report
    /// shows what remains, and the run's first error explains it.
    async fn abort(&mut self, notify: &mut impl FnMut(ReassignEvent)) {
        notify(ReassignEvent::BackingOut);

        // Copies may have finished during a trial.
        if let Err(error) = self.read().await {
            notify(ReassignEvent::Retrying(error));
        }

        let failed = self
            .admissions
            .iter()
            .filter(|admission| admission.result == AdmissionResult::Failed)
            .map(|admission| admission.broker);
        self.schedule.abort(&self.view, &failed.collect());
        if let Err(error) = self.revert(notify).await {
            notify(ReassignEvent::Retrying(error));
        }
    }

    /// Returns the journal's unfinished partitions that satisfy `is_selected` to their original
    /// replicas, and restores the configs. The [report](Self::report) then lists these partitions,
    /// as completed if they are back. For the reassignments of other tools, see [`Cancellation`].
    pub async fn back_out(
        &mut self,
        is_selected: impl Fn(&PartitionId) -> bool,
        options: CancelOptions,
    ) -> Result<(), ReassignError> {
        self.options.overrides = options.overrides;
        self.options.drain_files = options.drain_files;
        let mut journal = self.file.journal().clone();
        let options = self.schedule_options();

        // A partition that has lost an original replica cannot be reverted, but it must not keep
        // an untested leader. A failure here does not hold up the other partitions.
        let trials = |view: &View| {
            ReassignmentSchedule::interrupted_trials(view, &journal, &is_selected, options)
        };
        let mut take_back_result = Ok(());
        self.schedule = trials(&self.view);
        self.avoid_gaps().await;
        if let Some(hand_over) = self.schedule.hand_over(&self.view) {
            let result = Box::pin(self.hand_over(hand_over, &mut |_| {})).await;
            take_back_result = result.map(|_has_advanced| ());
            self.read().await?;
        }
        let untested = trials(&self.view).states(&self.view);

        self.schedule =
            ReassignmentSchedule::reverting(&self.view, &journal, &is_selected, options);
        journal.forget_hand_overs(|id| is_selected(id) && !untested.contains_key(id));
        journal.forget_pending(&self.view, &is_selected);
        self.save(journal)?;

        self.scheduled_at = Instant::now();
        self.revert(&mut |_| {}).await?;
        take_back_result
    }

    /// Checks the postcondition of a run that has taken all its steps.
    async fn verify(&mut self) -> Result<(), ReassignError> {
        let mut completed = self.schedule.states(&self.view);
        let in_place = self.schedule.in_place();
        completed
            .retain(|id, state| *state == ReassignmentState::Completed && !in_place.contains(id));
        if completed.is_empty() || self.schedule.open_count() > 0 {
            return Ok(());
        }

        let known: UnverifiedSet = self.view.unverified.iter().collect();
        self.read_with_replication().await?;

        let verified = postcondition::verify(self.admin, &self.view, |name, partition| {
            completed.contains_key(&(name.clone(), partition.index))
        });
        self.inconclusive.extend(verified.await?);

        for item in &self.view.unverified {
            if !known.contains(item) {
                self.inconclusive.push(item.clone());
            }
        }
        Ok(())
    }

    /// Runs a schedule that backs out for as long as it makes progress, and restores the configs.
    async fn revert(
        &mut self,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<(), ReassignError> {
        self.avoid_gaps().await;

        let mut open = self.schedule.open_count();
        while open > 0 {
            self.run_rounds(BACK_OUT_TIMEOUT, notify).await?;

            let still_open = self.schedule.open_count();
            if still_open >= open {
                break;
            }
            open = still_open;
        }
        self.restore_configs().await
    }

    /// Returns once no partition needs another step, or `timeout` has expired.
    async fn run_rounds(
        &mut self,
        timeout: Duration,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<(), ReassignError> {
        let deadline = Deadline::after(timeout);
        let mut read_time = Duration::ZERO;
        let mut needs_pause = self.schedule.copying().next().is_some();

        loop {
            if needs_pause {
                self.pause(read_time, deadline).await;
            }
            if deadline.is_over() {
                return Ok(());
            }

            let started = Instant::now();
            let read = self.read_settled().await;
            read_time = started.elapsed();

            let result = match read {
                Ok(()) if self.schedule.open_count() == 0 => return Ok(()),
                Ok(()) => Box::pin(self.take_steps(notify)).await,
                Err(error) => Err(error),
            };
            needs_pause = match result {
                Ok(has_advanced) => !has_advanced,
                Err(error) if error.is_permanent() => return Err(error),
                Err(error) => {
                    notify(ReassignEvent::Retrying(error));
                    sleep(LONG_PAUSE.min(deadline.left())).await;
                    pending::wait_out(self.admin).await;
                    false
                }
            };
        }
    }

    /// Takes the steps that the latest view allows. Returns whether more can follow at once.
    async fn take_steps(
        &mut self,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<bool, ReassignError> {
        let unsafe_moves = self.schedule.dir_cancellations(&self.view);
        if !unsafe_moves.is_empty() {
            Box::pin(self.require_cancelled(&unsafe_moves)).await?;
            return Ok(true);
        }

        let cancellations = self.schedule.cancellations();
        if !cancellations.is_empty() {
            let options = CancelOptions {
                overrides: self.options.overrides.clone(),
                drain_files: self.options.drain_files.clone(),
            };
            let mut cancellation =
                Cancellation::new(self.admin, &mut self.view, &cancellations, &options).await;
            cancellation.run().await?;
            for (id, result) in cancellation.results() {
                if let Some(cause) = result.lasting_failure() {
                    self.schedule.reject(id, cause);
                }
            }
            return Ok(true);
        }

        self.check_cordons().await?;
        self.complete_comparison().await?;
        self.start_copies(notify).await?;
        notify(ReassignEvent::Progress(self.report()));
        self.finish_copies(notify).await
    }

    /// Requests the next replica lists, once the journal and the configs are ready for them.
    async fn start_copies(
        &mut self,
        notify: &mut impl FnMut(ReassignEvent),
    ) -> Result<(), ReassignError> {
        self.adopt_lowered_rates();
        let dir_moves = self.schedule.next_dir_moves(&self.view);
        let mut lists = self.schedule.next_requests(&self.view, self.file.journal());
        Box::pin(self.update_regulator()).await;
        self.update_configs(notify).await?;

        self.request_dir_moves(&dir_moves).await?;
        self.announce(&mut lists).await?;
        self.request(&lists).await
    }

    /// Reads the cluster. A failure that would end the run must last, because the brokers' metadata
    /// can trail the controller's list of reassignments.
    async fn read_settled(&mut self) -> Result<(), ReassignError> {
        // A run ends only on a complete view.
        if self.read_focus(false).await? && self.schedule.open_count() > 0 {
            return Ok(());
        }

        let mut poller = Poller::new(evidence_timeout(self.admin));
        loop {
            self.read().await?;

            let may_end_on_stale_metadata = self.schedule.open_count() == 0
                && self.schedule.has_unconfirmed_failure(&self.view);
            if !may_end_on_stale_metadata || !poller.tick().await {
                return Ok(());
            }
        }
    }

    /// Replaces the view, without measuring replication.
    pub(super) async fn read(&mut self) -> Result<(), ReassignError> {
        let options = ViewOptions {
            replication: false,
            ..Default::default()
        };
        let view = read_view(self.admin, options).await?;
        Ok(self.adopt(view)?)
    }

    /// Replaces the view, with the evidence that reveals hung and slow brokers.
    pub(super) async fn read_with_replication(&mut self) -> Result<(), ReassignError> {
        let options = ViewOptions {
            replication: true,
            ..Default::default()
        };
        let view = match &self.stalled_view {
            Some(previous) => reread_view(self.admin, options, previous).await?,
            None => read_view(self.admin, options).await?,
        };

        self.stalled_view = (!view.stalled_links.is_empty()).then(|| view.clone());
        Ok(self.adopt(view)?)
    }

    /// Passes a new view to the schedule. Fails if the journal belongs to another cluster.
    fn adopt(&mut self, mut view: View) -> Result<(), LeadershipError> {
        let journal = self.file.journal();
        journal
            .require_cluster(&view.cluster)
            .map_err(LeadershipError::Plan)?;
        journal.keep_min_isrs(&self.view.cluster, &mut view.cluster);

        self.refresher = Refresher::after(&view, Instant::now());
        self.view = view;
        self.schedule
            .observe(&self.view, self.scheduled_at.elapsed());
        self.warn_of_suspended_retention();
        Ok(())
    }

    /// Waits until the next round is due, which is sooner once copies have finished, or a rate has
    /// changed.
    async fn pause(&self, read_time: Duration, deadline: Deadline) {
        let copying: BTreeSet<_> = self.schedule.copying().map(topic_partition).collect();
        let for_reads = (PAUSE_PER_READ * read_time).min(MAX_PAUSE);
        let short = Deadline::after(SHORT_PAUSE.max(for_reads));
        if copying.is_empty() {
            return sleep(short.left().min(deadline.left())).await;
        }

        // The first windows are small, and can grow soon.
        let long = deadline.elapsed().clamp(SHORT_PAUSE, LONG_PAUSE);
        let mut poller = Poller::new(long.max(for_reads).min(deadline.left()));
        while poller.tick().await {
            // The next round reports a failure.
            let listed = self
                .admin
                .list_partition_reassignments(None, Default::default());
            let Ok(running) = listed.await else {
                return;
            };
            poller.postpone(PAUSE_PER_REASSIGNMENT.mul_f64(running.len() as f64));

            let finished = copying
                .iter()
                .filter(|partition| !running.contains_key(partition))
                .count();
            let has_news = finished > 0 || self.has_new_rates();
            if finished == copying.len() || (has_news && short.is_over()) {
                return;
            }
        }
    }
}

impl ReassignError {
    /// Whether [`Reassigner::run`] tries to return the unfinished partitions to their original
    /// replicas before it fails with this error.
    pub fn causes_back_out(&self) -> bool {
        use LeadershipError::{NotAdmitted, NotServing};
        matches!(
            self,
            Self::ConfigReset(_)
                | Self::Incompatible(_)
                | Self::KeepsUnfit(_)
                | Self::Leadership(NotAdmitted(_) | NotServing { .. })
        )
    }

    /// Whether another round cannot succeed before an operator has acted.
    fn is_permanent(&self) -> bool {
        use LeadershipError::{Client, Journal, Plan, Stalled, Unverified};
        match self {
            Self::Config(_, error) => !error.code.is_retriable(),
            Self::Leadership(
                Journal(_) | Plan(_) | Unverified(_) | Client(ClientError::NotAuthorized { .. }),
            ) => true,
            // The next round would remove the old replicas of the stalled partition.
            Self::Leadership(Stalled { .. }) => true,
            _ => self.causes_back_out(),
        }
    }
}
