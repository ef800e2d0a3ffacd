//! Restarts the nodes of a cluster in steps, with a function that the caller supplies.
//!
//! Start reading at `phases`, which has the whole algorithm, and says how an interrupted roll
//! continues. Each of its actions has a module, `run` has the waiting that they share, and
//! `failure` the one rule for a node that fails.

mod addresses;
mod advice;
mod baseline;
mod compare;
mod coordinators;
mod event;
mod execute;
mod exit_proof;
mod failure;
mod leaders;
mod listeners;
mod lost_plan;
mod monitor;
mod old_process;
mod options;
mod phases;
mod restart;
mod rivals;
mod run;
mod safe_stop;
mod screening;
mod start;
mod trial;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroUsize;

use klamm_plan::{
    Cluster, Controllers, Gap, Partition, RollNode, RollPhase, RollPlan, RollState, View,
};
use klamm_protocol::BrokerId;

pub use self::advice::{RollAdvice, RollChoice, Waiver};
pub use self::event::{RollEvent, RollWait, StopCause, WaitReason};
pub use self::options::{RollOptions, RollPart};
use self::run::Run;
use super::{
    Admission, LeadershipError, PlanFileError, RollFile, ViewOptions, ViewPoller, observe_with_elr,
    read_view, require_alter,
};
use crate::{Admin, ServerAddress, TopicSelection};

/// Why a restart did not succeed. Either kind ends the roll.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RestartError {
    /// The restart failed. A later run requests it again.
    #[error("{0}")]
    Failed(String),
    /// The connection to the node's host was lost, as in a reboot. If the node stops within a
    /// minute, a later run does not request the restart again.
    #[error("{0}")]
    Disconnected(String),
}

/// A rolling restart. By default, it drains each broker before its restart, and stops at a risky
/// change, such as a shorter retention. This example also requires one new value, and stops at any
/// other change.
///
/// ```no_run
/// use klamm_client::Admin;
/// use klamm_client::leadership::plan::Expectations;
/// use klamm_client::leadership::{Roll, RollFile, RollOptions};
///
/// # async fn restart(host: Option<String>) -> Result<(), String> { Ok(()) }
/// # async fn roll(admin: &Admin) -> Result<(), Box<dyn std::error::Error>> {
/// let mut options = RollOptions::default();
/// options.expect = Expectations::from_iter(["num.io.threads=16".parse()?]);
///
/// let mut file = RollFile::open("roll.json")?;
/// let mut roll = Roll::plan(admin, options, |_topic| true, file.plan()).await?;
/// let notify = |event| println!("{event:?}");
/// roll.run(&mut file, |node| restart(node.host.clone()), notify).await?;
/// # Ok(())
/// # }
/// ```
pub struct Roll<'a> {
    admin: &'a Admin,
    options: RollOptions,
    is_checked: Box<dyn Fn(&str) -> bool + Send + Sync + 'a>,
    plan: RollPlan,
    /// Whether there was no stored plan, and no run has reached the first step.
    is_new: bool,
    /// See [`Self::newly_lost`].
    newly_lost: BTreeSet<BrokerId>,
    /// The view that the plan was made with.
    view: View,
    /// Reads the later views.
    views: ViewPoller,
    /// The ELRs of the unwritable partitions whose leaders await a repeated restart.
    with_elr: Cluster,
    active_controller: Option<BrokerId>,
    /// The last known address of each node.
    addresses: BTreeMap<BrokerId, ServerAddress>,
    new_keys: Vec<String>,
    stop_cause: Option<StopCause>,
    /// The waiver of the wait that has expired.
    expired_waiver: Option<Waiver>,
    /// See [`Self::gaps`].
    gaps: Vec<Gap>,
    refused: Vec<Admission>,
    /// The nodes whose restart an earlier run has begun, and has not verified.
    resumed: BTreeSet<BrokerId>,
    /// See [`RollAdvice::not_restarted`].
    not_restarted: BTreeSet<BrokerId>,
}

/// The topics that a phase of a step considers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Topics {
    /// Those that must stay available.
    Checked,
    /// Also the others that were in sync at first: their outage must not outlast a restart.
    Awaited,
}

impl<'a> Roll<'a> {
    /// Plans a roll, or the continuation of a `stored` one, without changing the cluster. The
    /// topics for which `is_checked` returns false may become unavailable.
    pub async fn plan(
        admin: &'a Admin,
        options: RollOptions,
        is_checked: impl Fn(&str) -> bool + Send + Sync + 'a,
        stored: Option<&RollPlan>,
    ) -> Result<Self, LeadershipError> {
        let mut view = read_view(admin, ViewOptions::HEALTH).await?;
        recall_roles(&mut view, stored);

        if let Controllers::Unavailable(error) = &view.controllers {
            return Err(LeadershipError::unreadable("the controller quorum", error));
        }
        if options.controllers && matches!(view.controllers, Controllers::Denied(_)) {
            let cause = "DescribeQuorum is denied, so only brokers can be restarted";
            return Err(LeadershipError::unreadable("the controller quorum", cause));
        }

        let mut plan = options.plan(&view, stored)?;
        for &id in &options.recopied {
            plan.refusals.confirm_copy(id);
        }

        let mut checked = view.clone();
        checked.retain_topics(&is_checked);
        plan.verify_feasible(&checked)?;

        let earlier_lost = stored.map(RollPlan::lost_brokers).unwrap_or_default();
        let mut roll = Self {
            newly_lost: &plan.lost_brokers() - &earlier_lost,
            admin,
            options,
            is_checked: Box::new(is_checked),
            plan,
            is_new: stored.is_none(),
            with_elr: Cluster::new(&view.cluster.id),
            view,
            views: ViewPoller::new(ViewOptions::HEALTH),
            active_controller: None,
            addresses: BTreeMap::new(),
            new_keys: Vec::new(),
            stop_cause: None,
            expired_waiver: None,
            gaps: Vec::new(),
            refused: Vec::new(),
            resumed: BTreeSet::new(),
            not_restarted: BTreeSet::new(),
        };

        roll.resumed = roll.select(|node| node.is_touched() && node.phase() != RollPhase::Verified);
        roll.locate_nodes(&checked).await?;
        roll.record_listeners(&checked, |_| true).await;
        roll.record_voter_listeners(|_| true).await?;
        roll.record_baselines().await?;
        roll.infer_baselines(&checked).await;
        roll.plan.record_forecast(&roll.forecast());
        Ok(roll)
    }

    /// The plan, with the progress and the missing evidence of all runs.
    pub fn current_plan(&self) -> &RollPlan {
        &self.plan
    }

    /// The nodes and their progress.
    pub fn nodes(&self) -> &[RollNode] {
        &self.plan.nodes
    }

    /// When the roll finished, in Unix milliseconds, if it has. A run then restarts nothing.
    pub fn finished_at_ms(&self) -> Option<u64> {
        // If only a lost broker was unfinished, a run has yet to record the end of the roll.
        self.plan
            .finished_at_ms()
            .filter(|_| self.newly_lost.is_empty())
    }

    /// The [lost brokers](RollPlan::lost_brokers) that were still nodes of the stored plan.
    pub fn newly_lost(&self) -> &BTreeSet<BrokerId> {
        &self.newly_lost
    }

    /// The names of the listeners that the nodes advertised before their restarts.
    pub fn listeners(&self) -> BTreeSet<&str> {
        let baselines = [&self.plan.listeners, &self.plan.voter_listeners];

        let mut names = BTreeSet::new();
        for node in self.nodes() {
            for listeners in baselines.iter().filter_map(|baseline| baseline.of(node.id)) {
                names.extend(listeners.keys().map(String::as_str));
            }
        }
        names
    }

    /// The names of the listeners that a broker lacks since its restart.
    pub fn removed_listeners(&self) -> BTreeSet<&str> {
        self.plan.listeners.removed()
    }

    /// The expected keys that no node has yet. They may be misspelt, or be added by the restart.
    pub fn new_keys(&self) -> &[String] {
        &self.new_keys
    }

    /// The brokers that the roll has drained. A later run restores them.
    pub fn drained(&self) -> BTreeSet<BrokerId> {
        self.plan.drained()
    }

    /// The gaps that have kept the latest run from a stop or would block a later one, or that have
    /// kept it from returning a partition. They are grouped by broker, and sorted by partition.
    pub fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// The cause of the [`LeadershipError::Roll`] that the latest run has returned.
    pub fn stop_cause(&self) -> Option<&StopCause> {
        self.stop_cause.as_ref()
    }

    /// The view that the plan was made with, including the topics that are not checked.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Predicts the remaining steps. A run chooses each step from the cluster's state at that time.
    pub fn forecast(&self) -> Vec<BTreeSet<BrokerId>> {
        self.forecast_with(self.options.parallel)
    }

    /// Like [`Self::forecast`], with another value of [`RollOptions::parallel`].
    pub fn forecast_with(&self, parallel: NonZeroUsize) -> Vec<BTreeSet<BrokerId>> {
        match self.options.part {
            RollPart::Whole => {}
            RollPart::Before(id) => return vec![[id].into()],
            RollPart::After(_) => return Vec::new(),
        }

        let mut view = self.view.clone();
        view.retain_topics(&self.is_checked);
        self.plan
            .forecast(&view, &self.view.cluster, self.active_controller, parallel)
    }

    /// Ends the compactions of the [recopied](RollOptions::recopied) brokers in the default files
    /// of drains. Call this before a run, once the operator has confirmed the roll.
    pub fn confirm_copies(&self) -> Result<(), PlanFileError> {
        let files = self.options.drain_files.clone();
        files
            .with_recopied(&self.options.recopied)
            .confirm_copies(&self.view.cluster)
    }

    /// Restarts the remaining nodes. `restart` may return before the node has stopped, and its
    /// error ends the roll. Dropping the future cancels the run; a later roll with the same `file`
    /// then continues it.
    ///
    /// A broker that fails a check is drained, until a later run has checked it again.
    /// [`Self::advice`] lists the ways to continue.
    pub async fn run<F>(
        &mut self,
        file: &mut RollFile,
        mut restart: impl FnMut(&RollNode) -> F,
        notify: impl FnMut(RollEvent),
    ) -> Result<(), LeadershipError>
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let restart = |node: &RollNode| {
            let command = restart(node);
            async { command.await.map_err(RestartError::Failed) }
        };
        self.run_verified(file, restart, |_| std::future::ready(Ok(())), notify)
            .await
    }

    /// Like [`Self::run`], but calls `verify` for each node once it has its leadership back and
    /// the cluster has settled. An error ends the roll, and a later run verifies the node again.
    pub async fn run_verified<F, V>(
        &mut self,
        file: &mut RollFile,
        mut restart: impl FnMut(&RollNode) -> F,
        mut verify: impl FnMut(&RollNode) -> V,
        notify: impl FnMut(RollEvent),
    ) -> Result<(), LeadershipError>
    where
        F: Future<Output = Result<(), RestartError>> + Send + 'static,
        V: Future<Output = Result<(), String>>,
    {
        self.stop_cause = None;
        self.expired_waiver = None;
        self.gaps.clear();
        self.refused.clear();
        self.not_restarted.clear();

        // A user that may not return leadership must not find that out after a restart.
        let has_unfinished_broker = self
            .nodes()
            .iter()
            .any(|node| node.is_broker && node.state != RollState::Finished);
        if has_unfinished_broker {
            require_alter(self.admin).await?;
        }

        let mut run = Run::new(self, file, notify);
        let mut result = run.run_phases(&mut restart, &mut verify).await;

        if let Err(LeadershipError::Roll { node, cause }) = &mut result
            && let Some(outcome) = run.drain_failed(*node).await
        {
            *cause = format!("{cause}; {outcome}");
        }
        run.demote_refused().await;

        let doubts = std::mem::take(&mut run.monitor).close().await;
        if doubts.is_empty() {
            return result;
        }

        // The plan records each doubt, even if the run has failed.
        for doubt in doubts {
            run.emit(RollEvent::Inconclusive(doubt));
        }
        let saved = run.save();

        result.and(saved)
    }

    /// On a large cluster, this may read little more than the partitions of the `watched` brokers.
    async fn read(
        &mut self,
        topics: Topics,
        watched: &BTreeSet<BrokerId>,
    ) -> Result<View, LeadershipError> {
        let view = self.views.poll(self.admin, watched).await?.clone();
        self.select_topics(view, topics).await
    }

    /// Reduces a new `view` to the `topics`, and reads the ELRs that a repeated restart depends on.
    async fn select_topics(
        &mut self,
        mut view: View,
        topics: Topics,
    ) -> Result<View, LeadershipError> {
        recall_roles(&mut view, Some(&self.plan));
        self.plan.verify_cluster(&view)?;

        let left_down = self.left_down();
        view.retain_topics(|name| {
            (self.is_checked)(name)
                || (topics == Topics::Awaited && self.was_in_sync(name, &left_down))
        });

        let unwritable_topics: BTreeSet<_> = self
            .nodes()
            .iter()
            .filter(|node| node.is_repeat_pending())
            .flat_map(|node| node.unwritable(&view))
            .map(|(name, _)| name)
            .collect();
        if !unwritable_topics.is_empty() {
            let selection = TopicSelection::named(unwritable_topics);
            self.with_elr = observe_with_elr(self.admin, &selection).await?;
        }

        Ok(view)
    }

    /// Returns the nodes that may be missing from the first view's ISRs because an earlier run, or
    /// the caller, has restarted them.
    fn left_down(&self) -> BTreeSet<BrokerId> {
        self.select(|node| {
            // A replica that lags on a running node may be why its topic is excluded, so only an
            // absent node counts.
            let is_absent_after_restart = node.is_touched() && node.absence(&self.view).is_some();
            is_absent_after_restart || self.options.part == RollPart::After(node.id)
        })
    }

    /// Whether topic `name` was served and in sync in the first view, except on `ignored` nodes.
    fn was_in_sync(&self, name: &str, ignored: &BTreeSet<BrokerId>) -> bool {
        let Some(topic) = self.view.cluster.topics.get(name) else {
            return false;
        };

        let is_in_sync = |partition: &Partition| {
            let mut replicas = partition.replicas.iter().filter(|id| !ignored.contains(id));
            replicas.all(|id| partition.leader.is_some() && partition.isr.contains(id))
        };
        let mut unserved = self
            .view
            .brokers
            .values()
            .flat_map(|broker| &broker.unserved);

        topic.partitions.iter().all(is_in_sync) && unserved.all(|partition| *partition.0 != *name)
    }

    /// Returns the ids of the nodes that satisfy `keep`.
    fn select(&self, keep: impl Fn(&RollNode) -> bool) -> BTreeSet<BrokerId> {
        self.nodes()
            .iter()
            .filter(|node| keep(node))
            .map(|node| node.id)
            .collect()
    }

    /// The latest view, including the topics that are not checked.
    fn latest_view(&self) -> &View {
        self.views.view().unwrap_or(&self.view)
    }

    fn is_touched(&self, id: BrokerId) -> bool {
        self.plan.node(id).is_some_and(RollNode::is_touched)
    }

    /// Whether the roll has requested a restart of node `id`, which has not reached `phase` since.
    fn is_restarted_before(&self, id: BrokerId, phase: RollPhase) -> bool {
        let node = self.plan.node(id);
        node.is_some_and(|node| node.is_touched() && node.phase() < phase)
    }

    fn brokers_in(&self, nodes: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
        self.select(|node| node.is_broker && nodes.contains(&node.id))
    }
}

impl fmt::Debug for Roll<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Roll")
            .field("options", &self.options)
            .field("plan", &self.plan)
            .finish_non_exhaustive()
    }
}

/// Adds the restarted nodes that are known to be only brokers to a `view` that could not describe
/// the quorum. A bad change can keep a broker from reporting its roles again.
fn recall_roles(view: &mut View, plan: Option<&RollPlan>) {
    let (Controllers::Denied(brokers), Some(plan)) = (&mut view.controllers, plan) else {
        return;
    };

    let known = plan
        .nodes
        .iter()
        .filter(|node| node.is_touched() && !node.is_controller);
    brokers.extend(known.map(|node| node.id));
}
