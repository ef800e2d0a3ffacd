//! The loop of every preferred election and plan.
//!
//! A paced run elects in *rounds*, whose size [`klamm_plan::pacing`] decides. It starts the next
//! round only when each new leader serves its partitions, which keeps the stall of applications
//! independent of the number of partitions. Without pacing, each wave is one round, and nothing else
//! differs.
//!
//! Rounds are grouped into waves, which share one read of the cluster. A plan reorders the replicas
//! of a whole wave just after that read, because a replica list that was sent later could revert
//! another tool's reassignment. A wave ends early if a round shows that the view is outdated.
//!
//! A large move first samples the logs (`quiet`). Written and quiet partitions then have waves and
//! rounds of their own (`schedule`). The quiet ones move while the broker that gains or loses them
//! all leads nothing that applications wait for: last in a drain, and otherwise first.
//!
//! Every new leader is screened, and one that is not known to work as a leader must also be
//! admitted (`admit`). A drain first elects the successors that need no trial. The caller ends the
//! run with the [`postcondition`].

mod admit;
mod elected;
mod pacer;
mod probe;
mod queue;
mod quiet;
mod schedule;
mod trial;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::{Partition, View};
use klamm_protocol::SmallString;
use tokio::time::{Instant, sleep};

pub(super) use self::pacer::Pacer;
use self::queue::Queue;
use self::schedule::Schedule;
pub use self::schedule::estimate_paced_time;
use self::work::leader_changes;
pub(super) use self::work::{PacedWork, name_of};
use super::health::Gate;
use super::screening::Retries;
use crate::BrokerId;
use crate::leadership::admission::{Replicas, Terms, TrafficWatch};
use crate::leadership::read::view::Reading;
use crate::leadership::{Event, LeadershipError, postcondition};

/// How fast a run moves leaders.
#[derive(Clone, Copy)]
pub(super) struct Speed {
    pub(super) is_paced: bool,
    /// The most changes in a wave.
    pub(super) batch_size: NonZeroUsize,
    /// The pause between two waves.
    pub(super) pause: Duration,
}

/// Like [`run_waves`](super::batched::run_waves), but admits and paces the changes that replace a
/// working leader. The other changes are made first, except that those which reorder only
/// followers come last. The view is read even without a health check.
///
/// The numbers are those of "The path of one election" in ARCHITECTURE.md. A wave stays in
/// the queue until step 6, so an earlier step can always start again with a new view.
pub(super) async fn run_paced<W: PacedWork>(
    work: &mut W,
    changes: &[&W::Change],
    speed: Speed,
    gate: Gate,
    terms: &mut Terms,
    notify: impl FnMut(Event),
) -> Result<(), LeadershipError> {
    let mut run = PacedRun {
        queue: Queue::new(work, changes, speed.batch_size),
        work,
        changes,
        batch_size: speed.batch_size,
        waves: 0,
        is_prepared: false,
        retries: Retries::new(&gate),
        gate,
        pacer: Pacer::new(speed.is_paced),
        terms,
        traffic: BTreeMap::new(),
        interrupted: BTreeSet::new(),
        excused: Replicas::new(),
        notify,
    };
    run.note_outages();

    loop {
        // 1. Read a view. This also follows the last wave, because a leader that responds to
        // ListOffsets can still fail to replicate.
        let reading = run.read_view().await?;

        // 2. Check the cluster's health, and form a wave of the partitions that are ready.
        run.check_elected(&reading.view).await?;
        run.form_wave(reading).await?;
        run.forget_ended_outages();
        if run.queue.is_empty() {
            break;
        }
        if run.queue.wave().is_empty() {
            continue;
        }

        // 3. Screen the settings and the logs of the wave's new leaders.
        let may_proceed = run.screen_wave().await?;
        run.note_outages();
        if !may_proceed {
            continue;
        }

        // 4. Admit a new leader that is not known to work.
        if let Some(broker) = run.find_untested() {
            Box::pin(run.admit(broker)).await?;
            (run.notify)(Event::TrialEnded);
            continue;
        }

        // 5. In a large move, find the quiet partitions. The view is then too old for a wave.
        if run.replaces_working_leaders() && run.pacer.schedule.needs_sample() {
            run.sample_traffic().await;
            continue;
        }

        // 6. Elect the wave.
        run.elect_wave().await?;
        if !run.queue.is_empty() && !speed.pause.is_zero() {
            (run.notify)(Event::Pausing(speed.pause));
            sleep(speed.pause).await;
        }
    }

    // 7. Check the whole cluster. The caller tests the postcondition on this last view.
    run.gate.finish(run.work, &mut run.notify).await
}

/// The state of [`run_paced`]. Its steps 3 and 4 are in [`admit`].
struct PacedRun<'r, 'c, W: PacedWork, N> {
    work: &'r mut W,
    /// All changes of the run, in the caller's order.
    changes: &'r [&'c W::Change],
    queue: Queue<'c, W::Change>,
    batch_size: NonZeroUsize,
    /// The number of waves that an unpaced run has reported.
    waves: usize,
    /// Whether [`Self::prepare`] has run.
    is_prepared: bool,
    gate: Gate,
    pacer: Pacer,
    terms: &'r mut Terms,
    retries: Retries,
    /// The traffic of the brokers that await their admission.
    traffic: BTreeMap<BrokerId, TrafficWatch>,
    /// The brokers whose admission has been interrupted. It is repeated only once.
    interrupted: BTreeSet<BrokerId>,
    /// The replicas that were screened while their partition had no working leader. Their gaps and
    /// failed reads have only caused warnings.
    excused: Replicas,
    notify: N,
}

impl<W: PacedWork, N: FnMut(Event)> PacedRun<'_, '_, W, N> {
    /// Reads at least what the next wave depends on. The previous view predicts that wave.
    async fn read_view(&mut self) -> Result<Reading, LeadershipError> {
        self.queue
            .predict_wave(self.work, &self.pacer, &self.terms.admitted);

        let started = Instant::now();
        let leaders = &self.pacer.elected.leaders;
        let reading = self
            .gate
            .read(self.work, self.queue.wave(), leaders, &mut self.notify)
            .await?;
        if !self.is_prepared {
            Box::pin(self.prepare()).await;
        }

        self.pacer.adapt(&reading.view, started.elapsed());
        Ok(reading)
    }

    /// Does the work that needs the first view.
    async fn prepare(&mut self) {
        self.is_prepared = true;
        self.work.complete_drains().await;
        admit::admit_proven(self.work, self.changes, self.terms, &mut self.traffic).await;

        if self.pacer.is_paced {
            let paced = self
                .changes
                .iter()
                .filter(|change| self.work.must_wait(change));
            self.pacer.schedule = Schedule::new(paced.count());
        }
    }

    /// Fails if `view` shows that an earlier election of this run has done harm.
    async fn check_elected(&mut self, view: &View) -> Result<(), LeadershipError> {
        self.pacer.elected.require_working_leaders(view)?;

        // Without a health check, nothing else would keep the next waves from stalling too.
        if !self.gate.checks_health() {
            let elected = &self.pacer.elected;
            let is_elected =
                |topic: &SmallString, partition: &Partition| elected.contains(topic, partition);
            postcondition::require_commits(self.work.admin(), view, is_elected).await?;
        }
        Ok(())
    }

    /// Passes the changes that `reading` covers through the gate. The wave is empty if all of them
    /// must wait for another view.
    async fn form_wave(&mut self, reading: Reading) -> Result<(), LeadershipError> {
        let mut open = self.queue.take_covered(&reading);
        let ready = self
            .gate
            .take_ready(self.work, self.terms, reading, &mut open, &mut self.notify)
            .await?;
        let admitted = &self.terms.admitted;
        self.queue
            .form_wave(self.work, &self.pacer, admitted, ready, open);
        Ok(())
    }

    /// Either all changes of the wave replace working leaders, or none.
    fn replaces_working_leaders(&self) -> bool {
        self.work.must_wait(self.queue.wave()[0])
    }

    async fn sample_traffic(&mut self) {
        let open = leader_changes(self.work, self.queue.all());
        let schedule = &mut self.pacer.schedule;
        schedule
            .sample(self.work.admin(), self.work.view(), &open)
            .await;
    }

    /// Makes the changes of the wave. If it ends early, the rest stays at the front of the queue.
    async fn elect_wave(&mut self) -> Result<(), LeadershipError> {
        let wave = self.queue.wave();
        self.gate.begin::<W>(wave);

        // A paced run reports its rounds instead.
        let reports_waves = !self.pacer.is_paced;
        if reports_waves {
            self.waves += 1;
            let later_waves = (self.queue.len() - wave.len()).div_ceil(self.batch_size.get());
            (self.notify)(Event::Scheduled {
                waves: self.waves + later_waves,
                partitions: self.changes.len(),
            });
            (self.notify)(Event::WaveStarted);
        }

        let mut unfinished = Vec::new();
        if self.replaces_working_leaders() {
            self.pacer.begin_wave(self.work, &self.queue);
            self.pacer.report(&mut self.notify);
            unfinished = self
                .work
                .apply_paced(wave, &mut self.pacer, &mut self.notify)
                .await?;
        } else {
            self.work.apply(wave).await?;
        }

        if reports_waves {
            let failed = wave.iter().filter(|change| self.work.has_failed(change));
            (self.notify)(Event::WaveFinished {
                partitions: wave.len() - unfinished.len(),
                failed: failed.count(),
            });
        }
        self.queue.finish_wave(unfinished);
        Ok(())
    }
}
