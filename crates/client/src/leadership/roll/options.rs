//! The options of a roll, and the plan that they select.
//!
//! A run that continues a plan applies its own options. If they do not accept a finished node's
//! risky change or missing listener, it checks that node again before it restarts another.
//! `RollPart::Before` does not.
//!
//! That part fails while another node is unfinished. If its own node has failed, only a restart in
//! progress prevents it, so that two failed nodes do not block each other.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use crate::leadership::DrainFiles;
use klamm_plan::{Expectations, PlanError, RollPlan, View};
use klamm_protocol::BrokerId;

/// Options of [`Roll::plan`](super::Roll::plan).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RollOptions {
    /// The nodes to restart. If empty, all brokers are restarted.
    pub nodes: BTreeSet<BrokerId>,
    /// Whether to restart all voters of the controller quorum too.
    pub controllers: bool,
    /// The most brokers of one rack to restart together, once one broker has passed its checks.
    /// The default is 1.
    pub parallel: NonZeroUsize,
    /// The limit of each wait: for a safe stop, for the restart, for the node to be in sync, and
    /// for its verification. Elections do not count towards it. The default is 30 minutes.
    pub wait: Duration,
    /// How long the cluster must be stable after a restart, after leadership has returned, and
    /// after a failed check. The default is 10 seconds. A shorter time also replaces the wait for
    /// clients to forget a broker's old address, and for an idle partition's ISR to hold. It
    /// omits the test for [rejected writes](super::StopCause::NotWritten).
    pub settle: Duration,
    /// Whether evidence that a permission, a version or the network rules out keeps a node from
    /// being stopped, or from finishing.
    pub strict: bool,
    /// Whether to [pace](crate::leadership::ExecuteOptions::pace) the elections. The default is
    /// true.
    pub pace: bool,
    /// The nodes of the stored plan to [restart again](RollPlan::repeat). If they are the only
    /// selected nodes, the run is a revert, which verifies no node before the last has restarted.
    pub again: BTreeSet<BrokerId>,
    /// Whether the run is a correction, even if it selects only the nodes of [`Self::again`].
    pub verify_each: bool,
    /// The brokers that have copied their
    /// [compacted replicas](crate::leadership::Admission::compacted) again, which no offset shows.
    pub recopied: BTreeSet<BrokerId>,
    /// The part of the roll to run. Half a step replaces the selection of nodes.
    pub part: RollPart,
    /// The names of the listeners whose faults, changes and removal are accepted.
    pub excluded_listeners: BTreeSet<String>,
    /// The brokers that may receive leadership despite a gap, a lag, a stalled link or a failing
    /// read, and without a trial. A broker that the roll restarts must still pass its own checks.
    pub forced_brokers: BTreeSet<BrokerId>,
    /// Whether to drain each broker before its restart, and restore it afterwards. The default is
    /// true. Otherwise, Kafka's automatic rebalancer can elect a broker before its comparison.
    pub drain: bool,
    /// The declared change. If there is one, a node that lacks it or has any other fails before it
    /// leads. Otherwise, only a node with a [risky change](klamm_plan::Hazard) does.
    pub expect: Expectations,
    /// The default files of drains, in which earlier commands have recorded compactions and failed
    /// trials.
    pub drain_files: DrainFiles,
}

/// Splits a step at the restart, for a caller that restarts nodes itself. Neither half calls the
/// restart function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RollPart {
    /// All remaining steps.
    Whole,
    /// Everything before the restart of this node. After a success, the caller must restart it.
    Before(BrokerId),
    /// Everything after that restart.
    After(BrokerId),
}

impl Default for RollOptions {
    fn default() -> Self {
        Self {
            nodes: BTreeSet::new(),
            controllers: false,
            parallel: NonZeroUsize::MIN,
            wait: Duration::from_secs(30 * 60),
            settle: Duration::from_secs(10),
            strict: false,
            pace: true,
            again: BTreeSet::new(),
            verify_each: false,
            recopied: BTreeSet::new(),
            part: RollPart::Whole,
            excluded_listeners: BTreeSet::new(),
            forced_brokers: BTreeSet::new(),
            drain: true,
            drain_files: DrainFiles::default(),
            expect: Expectations::default(),
        }
    }
}

impl RollOptions {
    /// Creates a plan, or adapts the `stored` one to these options.
    pub(super) fn plan(
        &self,
        view: &View,
        stored: Option<&RollPlan>,
    ) -> Result<RollPlan, PlanError> {
        let with_node = |id| RollPlan::new(view, &[id].into(), false, stored);
        match self.part {
            RollPart::Whole => {
                let mut stored = stored.cloned();
                for &id in &self.again {
                    let stored = stored.as_mut().ok_or(PlanError::NotRestarted(id))?;
                    if self.is_revert() {
                        stored.revert(id)?;
                    } else {
                        stored.repeat(id)?;
                    }
                }

                RollPlan::new(view, &self.nodes, self.controllers, stored.as_ref())
            }
            RollPart::Before(id) => {
                let mut plan = with_node(id)?;
                plan.begin_external_restart(id)?;
                Ok(plan)
            }
            RollPart::After(id) => {
                let mut plan = with_node(id)?;
                plan.end_external_restart(id)?;
                Ok(plan)
            }
        }
    }

    pub(super) fn is_revert(&self) -> bool {
        self.nodes == self.again && !self.controllers && !self.verify_each
    }

    /// Whether the caller has chosen a settling time below the default.
    pub(super) fn is_hurried(&self) -> bool {
        self.settle < Self::default().settle
    }

    /// Returns `wait`, or the settling time of a [hurried](Self::is_hurried) roll.
    pub(super) fn shorten(&self, wait: Duration) -> Duration {
        if self.is_hurried() { self.settle } else { wait }
    }
}
