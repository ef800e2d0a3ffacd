//! The loop over waves, which are groups of partitions that are changed together.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::slice::Chunks;
use std::time::Duration;

use klamm_plan::policy::{Overrides, Rules};
use klamm_plan::{Cluster, Obstacle, PartitionId};
use tokio::time::{sleep, sleep_until};

use super::health::{Gate, Stage};
use crate::Admin;
use crate::leadership::admission::{Policy, Terms};
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::read::view::{Focus, Reading};
use crate::leadership::{DrainFiles, Event, LeadershipError};
use crate::raw::Deadline;

/// The options of an [`Election`](crate::leadership::Election) or a
/// [`Recovery`](crate::leadership::Recovery). By default, a preferred election is paced, refuses a
/// harmful broker, and tests one that is not known to work.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WaveOptions {
    /// The most partitions in a wave. There is no limit by default.
    pub batch_size: NonZeroUsize,
    /// The pause between waves.
    pub pause: Duration,
    /// If set, the verified view is read before each wave and after the last. The run fails with
    /// [`LeadershipError::Degraded`] if the cluster stays worse than this snapshot or than at the
    /// previous wave for 15 s, or if the next wave would elect a faulty broker.
    pub baseline: Option<Cluster>,
    /// Whether missing evidence before a wave fails the run with [`LeadershipError::Unverified`].
    /// An election then has the health check even without a baseline.
    pub strict: bool,
    /// Whether to pace preferred elections, as with
    /// [`ExecuteOptions::pace`](crate::leadership::ExecuteOptions::pace). The default is true.
    /// Leaderless partitions do not wait, so neither an unclean election nor a recovery has
    /// anything to pace.
    pub pace: bool,
    /// As [`ExecuteOptions::leader_wait`](crate::leadership::ExecuteOptions::leader_wait).
    pub leader_wait: Option<Duration>,
    /// How long [`Election::select`](crate::leadership::Election::select) waits for the preferred
    /// replicas to be in sync.
    pub wait: Duration,
    /// What an election accepts in a new leader. An unclean election chooses a forced broker even
    /// if another one has a better log, or still serves clients.
    pub overrides: Overrides,
    /// Whether the last check of a strict election covers only its own partitions. By default it
    /// covers all, because a selection of the whole cluster omits those that an earlier run
    /// elected.
    pub checks_only_selected: bool,
    /// The default files of drains, in which earlier commands have recorded compactions and failed
    /// trials. An election without a plan file saves its demotions there.
    pub drain_files: DrainFiles,
    /// The names or patterns of the topics that the caller has excluded. The demotion of a refused
    /// broker changes none of their replica orders.
    pub excluded_topics: Vec<String>,
}

impl WaveOptions {
    pub(super) fn policy(&self) -> Policy {
        let rules = Rules {
            strict: self.strict,
            overrides: self.overrides.clone(),
            is_urgent: false,
        };
        Policy::new(rules, TopicConfigs::AfterProbe)
            .with_files(&self.drain_files)
            .excluding(&self.excluded_topics)
    }
}

impl Default for WaveOptions {
    fn default() -> Self {
        Self {
            batch_size: NonZeroUsize::MAX,
            pause: Duration::ZERO,
            baseline: None,
            strict: false,
            pace: true,
            leader_wait: None,
            wait: Duration::ZERO,
            checks_only_selected: false,
            drain_files: DrainFiles::default(),
            excluded_topics: Vec::new(),
            overrides: Overrides::default(),
        }
    }
}

/// Yields partitions in waves, which are groups that are changed together. Pauses between waves and
/// reports progress.
struct Waves<'a, T, F> {
    remaining: Chunks<'a, T>,
    current: &'a [T],
    pause: Duration,
    notify: F,
}

impl<'a, T, F: FnMut(Event)> Waves<'a, T, F> {
    /// Divides `partitions` into groups of at most `size`. `pause` is the delay between groups, and
    /// `notify` receives progress events.
    fn new(partitions: &'a [T], size: NonZeroUsize, pause: Duration, mut notify: F) -> Self {
        let remaining = partitions.chunks(size.get());
        notify(Event::Scheduled {
            waves: remaining.len(),
            partitions: partitions.len(),
        });
        Self {
            remaining,
            current: &[],
            pause,
            notify,
        }
    }

    /// Returns the next wave (group of partitions), or `None` after the last. Sleeps for the
    /// configured pause before every wave except the first.
    async fn next(&mut self) -> Option<&'a [T]> {
        if !self.current.is_empty() && self.remaining.len() > 0 && !self.pause.is_zero() {
            (self.notify)(Event::Pausing(self.pause));
            sleep(self.pause).await;
        }
        self.current = self.remaining.next()?;
        (self.notify)(Event::WaveStarted);
        Some(self.current)
    }

    /// Reports that the current group of partitions is finished. `failed` counts those that did not
    /// reach the requested state.
    fn finish(&mut self, failed: usize) {
        (self.notify)(Event::WaveFinished {
            partitions: self.current.len(),
            failed,
        });
    }
}

/// The changes that [`run_waves`] makes.
pub(crate) trait Work {
    /// The change to one partition.
    type Change;

    fn admin(&self) -> &Admin;

    fn partition(change: &Self::Change) -> PartitionId;

    /// Reads the view for the health check, or at least the part that is in `focus`.
    async fn observe(&mut self, stage: Stage, focus: &Focus) -> Result<Reading, LeadershipError>;

    /// Returns the obstacle for which `change` should wait according to the last view. Until a
    /// later call finds none, that obstacle is also the change's outcome.
    fn hold(&mut self, _change: &Self::Change, _terms: &Terms) -> Option<Obstacle> {
        None
    }

    /// Makes one wave of changes, and returns how many of them failed.
    async fn apply(&mut self, wave: &[&Self::Change]) -> Result<usize, LeadershipError>;

    /// Like [`Self::apply`], but abandons the wave at its `expiry`, and then returns `None`.
    async fn apply_until(
        &mut self,
        wave: &[&Self::Change],
        expiry: Expiry,
    ) -> Result<Option<usize>, LeadershipError> {
        expiry.race(self.apply(wave)).await.transpose()
    }
}

/// When the view of a wave becomes too old for an election, if it ever does.
#[derive(Clone, Copy)]
pub(crate) struct Expiry(pub(super) Option<Deadline>);

impl Expiry {
    /// Runs `work` until the expiry. After it, `work` does not begin.
    pub(super) async fn race<T>(self, work: impl Future<Output = T>) -> Option<T> {
        let Some(deadline) = self.0 else {
            return Some(work.await);
        };
        if deadline.is_over() {
            return None;
        }

        tokio::select! {
            biased;
            () = sleep_until(deadline.at) => None,
            result = work => Some(result),
        }
    }
}

/// Makes `changes` in waves, each of which passes `gate`. This admits no broker, so it is for
/// partitions that must get another leader at once, and for a caller that cannot read the cluster.
pub(crate) async fn run_waves<W: Work>(
    work: &mut W,
    changes: &[&W::Change],
    (batch_size, pause): (NonZeroUsize, Duration),
    mut gate: Gate,
    terms: &Terms,
    notify: impl FnMut(Event),
) -> Result<(), LeadershipError> {
    let mut waves = Waves::new(changes, batch_size, pause, notify);
    while let Some(wave) = waves.next().await {
        let mut open = wave.to_vec();
        let mut succeeded = 0;
        while !open.is_empty() {
            let ready = if gate.is_open() {
                std::mem::take(&mut open)
            } else {
                let notify = &mut waves.notify;
                let reading = gate.read(work, &open, &BTreeSet::new(), notify).await?;
                gate.take_ready(work, terms, reading, &mut open, notify)
                    .await?
            };
            if ready.is_empty() {
                continue;
            }

            match gate.apply(work, &ready).await? {
                Some(failed) => succeeded += ready.len() - failed,
                // The request has timed out, so these changes need a new view.
                None => open.extend(ready),
            }
        }
        waves.finish(wave.len() - succeeded);
    }

    gate.finish(work, &mut waves.notify).await
}
