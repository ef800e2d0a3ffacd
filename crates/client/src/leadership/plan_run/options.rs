//! The options that all plan commands share.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::policy::Overrides;

use super::PlanRequest;
use crate::BrokerId;
use crate::leadership::ExecuteOptions;

/// A restore often follows a restart, after which the broker must catch up.
const DEFAULT_RESTORE_WAIT: Duration = Duration::from_secs(300);

/// Options of a [`PlanRun`](super::PlanRun). The defaults are those of the `klamm` commands: a run
/// is paced, refuses a harmful broker, and tests one that is not known to work.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PlanOptions {
    /// Whether the run only predicts its result.
    pub dry_run: bool,
    /// How long to wait for the new leaders to be in sync before the first change. Without a value,
    /// a restore waits for 5 minutes, and other runs do not wait.
    ///
    /// A wait also replaces the default of [`ExecuteOptions::leader_wait`].
    pub wait: Option<Duration>,
    /// The most partitions that are changed together, in one wave. The default is 1,000.
    pub batch_size: NonZeroUsize,
    /// The pause between two waves.
    pub pause: Duration,
    /// Whether to [elect in rounds](ExecuteOptions::pace), so that applications stall less.
    pub pace: bool,
    /// Whether missing evidence fails the run, instead of causing a warning.
    pub strict: bool,
    /// What the run accepts in a new leader.
    pub overrides: Overrides,
    /// The brokers that have copied their replicas again. The run ends their recorded compactions,
    /// in its own file and in the default files. A drain with a deadline ends none.
    pub recopied: BTreeSet<BrokerId>,
}

impl PlanOptions {
    /// Returns the [wait](Self::wait) of a run of `request`, including the default of a restore.
    pub fn wait_of(&self, request: &PlanRequest) -> Option<Duration> {
        let is_restore = matches!(request, PlanRequest::Restore(_));
        self.wait.or(is_restore.then_some(DEFAULT_RESTORE_WAIT))
    }

    /// Returns the executor's options, apart from the default files, which the store decides.
    pub(super) fn for_request(self, request: &PlanRequest) -> ExecuteOptions {
        let wait = self.wait_of(request);
        ExecuteOptions {
            batch_size: self.batch_size,
            pause: self.pause,
            wait: wait.unwrap_or_default(),
            leader_wait: wait,
            strict: self.strict,
            overrides: self.overrides,
            recopied: self.recopied,
            pace: self.pace,
            excluded_topics: request.excluded_topics().to_vec(),
            ..Default::default()
        }
    }
}

impl Default for PlanOptions {
    fn default() -> Self {
        let defaults = ExecuteOptions::default();
        Self {
            dry_run: false,
            wait: None,
            batch_size: defaults.batch_size,
            pause: defaults.pause,
            pace: defaults.pace,
            strict: defaults.strict,
            overrides: defaults.overrides,
            recopied: defaults.recopied,
        }
    }
}
