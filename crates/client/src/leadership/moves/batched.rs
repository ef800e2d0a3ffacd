//! The loop over waves, which are groups of partitions that are changed together.

use std::num::NonZeroUsize;
use std::slice::Chunks;
use std::time::Duration;

use klamm_plan::{Cluster, View};
use tokio::time::sleep;

use super::health::{HealthCheck, Stage};
use crate::leadership::{Event, LeadershipError};

/// How changes are divided into waves. The default is a single wave, without a health check.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WaveOptions {
    /// The number of partitions in a wave.
    pub batch_size: NonZeroUsize,
    /// The pause between waves.
    pub pause: Duration,
    /// If set, the verified view is read before each wave and after the last. The run fails with
    /// [`LeadershipError::Degraded`] if the cluster is worse than this snapshot or than at the
    /// previous wave, or if the next wave would elect a faulty broker.
    pub baseline: Option<Cluster>,
    /// Whether missing evidence before a wave fails the run with [`LeadershipError::Unverified`].
    /// An election then has the health check even without a baseline.
    pub strict: bool,
    /// Whether to pace preferred elections, as with
    /// [`ExecuteOptions::pace`](crate::leadership::ExecuteOptions::pace). This reads the brokers' metadata, and
    /// never elects a faulty broker. Leaderless partitions do not wait, so neither an unclean
    /// election nor a recovery has anything to pace.
    pub pace: bool,
}

impl Default for WaveOptions {
    fn default() -> Self {
        Self {
            batch_size: NonZeroUsize::MAX,
            pause: Duration::ZERO,
            baseline: None,
            strict: false,
            pace: false,
        }
    }
}

/// Yields partitions in waves, which are groups that are changed together. Pauses between waves and
/// reports progress.
#[derive(Debug)]
pub struct Waves<'a, T, F> {
    remaining: Chunks<'a, T>,
    current: &'a [T],
    pause: Duration,
    notify: F,
}

impl<'a, T, F: FnMut(Event)> Waves<'a, T, F> {
    /// Divides `partitions` into groups of at most `size`. `pause` is the delay between groups, and
    /// `notify` receives progress events.
    pub fn new(partitions: &'a [T], size: NonZeroUsize, pause: Duration, mut notify: F) -> Self {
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
    pub async fn next(&mut self) -> Option<&'a [T]> {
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
    pub fn finish(&mut self, failed: usize) {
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

    /// Reads the view for the health check.
    async fn observe(&mut self, stage: Stage) -> Result<View, LeadershipError>;

    /// Makes one wave of changes, and returns how many of them failed.
    async fn apply(&mut self, wave: &[&Self::Change]) -> Result<usize, LeadershipError>;
}

/// Makes `changes` in waves, with the `health` check before each wave and after the last.
pub(crate) async fn run_waves<W: Work>(
    work: &mut W,
    changes: &[&W::Change],
    (batch_size, pause): (NonZeroUsize, Duration),
    mut health: Option<HealthCheck>,
    notify: impl FnMut(Event),
) -> Result<(), LeadershipError> {
    let mut waves = Waves::new(changes, batch_size, pause, notify);
    while let Some(wave) = waves.next().await {
        if let Some(health) = &mut health {
            health.run(work, Stage::BeforeWave).await?;
        }
        let failed = work.apply(wave).await?;
        waves.finish(failed);
    }
    match &mut health {
        Some(health) => health.run(work, Stage::Final).await,
        None => Ok(()),
    }
}
