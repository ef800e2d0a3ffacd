//! The options of a plan's execution.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_plan::policy::{Overrides, Rules};

use crate::BrokerId;
use crate::leadership::DrainFiles;
use crate::leadership::admission::Policy;
use crate::leadership::moves::health::RECOVERY_WAIT;
use crate::leadership::read::retention::TopicConfigs;

/// Options of [`Executor::run`](super::Executor::run). By default, a run is paced, refuses a
/// harmful broker, and tests one that is not known to work.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExecuteOptions {
    /// The most partitions that are changed together, in one wave. The default is 1,000.
    pub batch_size: NonZeroUsize,
    /// The pause between two waves.
    pub pause: Duration,
    /// How long to wait for replicas to join the ISR, and for faulty brokers to recover, before the
    /// first partitions are changed.
    pub wait: Duration,
    /// Whether missing evidence fails the run with
    /// [`LeadershipError::Unverified`](crate::leadership::LeadershipError::Unverified).
    pub strict: bool,
    /// What the run accepts in a new leader.
    pub overrides: Overrides,
    /// The brokers that have copied their replicas again after a
    /// [recorded compaction](klamm_plan::Refusals::may_be_compacted). No offset shows that.
    pub recopied: BTreeSet<BrokerId>,
    /// Whether to elect in rounds, whose size [`Pacing`](crate::leadership::Pacing) decides and
    /// `batch_size` limits. The run takes longer, but applications stall less. A partition without
    /// a working leader does not wait. The default is true. This sets only the speed: an unpaced
    /// run makes the same checks.
    pub pace: bool,
    /// How long to wait in total for new leaders that lag or have a broken address, before their
    /// partitions are skipped; see [`View::may_lead`](klamm_plan::View::may_lead). A run also
    /// repeats a comparison without a result for this long. Without a value, it waits for 30 s.
    pub leader_wait: Option<Duration>,
    /// How long a cluster that has got worse may take to recover, before the run fails with
    /// [`LeadershipError::Degraded`](crate::leadership::LeadershipError::Degraded). The default is
    /// 15 s.
    pub recovery_wait: Duration,
    /// The default files of drains, in which earlier commands have recorded compactions and failed
    /// trials. The run saves the demotion of a refused broker there.
    pub drain_files: DrainFiles,
    /// The names or patterns of the topics that the caller has excluded. The demotion of a refused
    /// broker changes none of their replica orders.
    pub excluded_topics: Vec<String>,
}

impl ExecuteOptions {
    pub(crate) fn policy(&self) -> Policy {
        let rules = Rules {
            strict: self.strict,
            overrides: self.overrides.clone(),
            is_urgent: false,
        };
        let files = self.drain_files.clone().with_recopied(&self.recopied);
        Policy::new(rules, TopicConfigs::Always)
            .with_files(&files)
            .excluding(&self.excluded_topics)
    }
}

impl Default for ExecuteOptions {
    fn default() -> Self {
        Self {
            batch_size: NonZeroUsize::new(1_000).expect("not zero"),
            pause: Duration::ZERO,
            wait: Duration::ZERO,
            strict: false,
            overrides: Overrides::default(),
            recopied: BTreeSet::new(),
            pace: true,
            leader_wait: None,
            recovery_wait: RECOVERY_WAIT,
            drain_files: DrainFiles::default(),
            excluded_topics: Vec::new(),
        }
    }
}
