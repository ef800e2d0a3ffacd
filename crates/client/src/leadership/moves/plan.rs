//! Executes a plan of leadership changes in waves. A *wave* is a group of at most
//! [`ExecuteOptions::batch_size`] partitions that are changed together. For each wave, the executor
//! reads the verified view, reorders replicas, elects leaders and confirms the result.
//!
//! Rolls, reassignments and demotions use the executor too. Their [`Purpose`] decides which checks a
//! run makes, and their [`Terms`] say what they already know about the brokers.

mod forecast;
mod options;
mod passes;
mod purpose;
mod refused;
mod restore_rules;
mod result;
mod rivals;
mod start;
mod wait;
mod wave;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_plan::{Cluster, Move, Obstacle, Operation, PartitionId, Plan, Refusals, Step, View};
use tokio::time::Instant;

pub use self::options::ExecuteOptions;
use self::purpose::Procedure;
pub(crate) use self::purpose::Purpose;
use self::restore_rules::RestoreRules;
use self::rivals::Rivals;
use self::start::Start;
use super::batched::run_waves;
use super::paced::{PacedWork, Speed, run_paced};
use super::screening::{missing_successor, skip_changes};
use crate::leadership::admission::Terms;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{Reading, Refresher};
use crate::leadership::reorder::Rejections;
use crate::leadership::request::Outcome;
use crate::leadership::{Admission, Drain, Event, LeadershipError};
use crate::raw::Route;
use crate::{Admin, BrokerId, TopicPartition, TopicSelection};

/// Executes a [`Plan`] of leadership changes against a cluster. The caller must first call either
/// `Plan::begin_apply` to apply the plan, or `Plan::begin_restore` to revert it.
///
/// Each wave acts on a new [`View`], and skips the moves to a faulty broker.
#[derive(Debug)]
pub struct Executor<'a> {
    admin: &'a Admin,
    plan: Arc<Plan>,
    before: Cluster,
    view: View,
    /// When `view` was read, unless a wave has used it.
    read_at: Option<Instant>,
    refresher: Refresher,
    rejections: Rejections,
    /// Whether the cluster state in `view` has passed [`Self::verify`]. The plan's progress is
    /// updated only from a verified state.
    is_verified: bool,
    /// Whether a run has begun, and has not passed its postcondition.
    awaits_postcondition: bool,
    /// The controller's response for each partition whose change has been requested, and the
    /// obstacle of each that was skipped.
    requested: BTreeMap<TopicPartition, Outcome>,
    lagging_leaders: BTreeSet<BrokerId>,
    /// The partitions that this run has elected in a trial, or after an admission.
    admitted_elections: BTreeSet<TopicPartition>,
    /// Follows from the [`Purpose`] of the current run.
    procedure: Procedure,
    restore_rules: RestoreRules,
    /// The only partitions that the run may change, if it is part of a narrower command.
    selected: Option<BTreeSet<PartitionId>>,
    /// See [`Self::saved`].
    is_all_or_nothing: bool,
    admissions: Vec<Admission>,
    /// See [`Execution::followers`].
    followers: Vec<Admission>,
    rivals: Rivals<'a>,
}

impl<'a> Executor<'a> {
    /// Creates an executor. `view` must have the cluster state that the caller passed to
    /// `Plan::begin_apply` or `Plan::begin_restore`.
    ///
    /// `read_at` is when [`read_view`](crate::leadership::read_view) returned it: a run that starts
    /// at once needs no new one.
    pub fn with_view(
        admin: &'a Admin,
        mut plan: Plan,
        view: View,
        read_at: std::time::Instant,
    ) -> Self {
        let view = view.for_moves();
        plan.note_slow_followers(plan.find_slow_followers(&view.cluster));

        Self {
            admin,
            restore_rules: RestoreRules::of(&plan),
            plan: Arc::new(plan),
            before: view.cluster.clone(),
            rejections: Rejections::new(&view),
            refresher: Refresher::after(&view, read_at.into()),
            view,
            read_at: Some(Instant::from_std(read_at)),
            is_verified: false,
            awaits_postcondition: false,
            requested: BTreeMap::new(),
            lagging_leaders: BTreeSet::new(),
            admitted_elections: BTreeSet::new(),
            procedure: Procedure::default(),
            selected: None,
            is_all_or_nothing: false,
            admissions: Vec::new(),
            followers: Vec::new(),
            rivals: Rivals::default(),
        }
    }

    /// Adds the `drain` that has made the plan. A run then plans a partition again if someone else
    /// changes it.
    #[must_use]
    pub fn with_drain(mut self, drain: Drain<'a>) -> Self {
        self.followers = drain.followers().to_vec();
        self.rivals = Rivals::of(drain);
        self
    }

    /// Skips all moves except those of the `selected` partitions.
    pub(crate) fn select(&mut self, selected: BTreeSet<PartitionId>) {
        self.selected = Some(selected);
    }

    /// Reorders replicas and elects leaders as planned. Per-partition errors do not stop the run;
    /// [`Executor::finish`] reports them. Dropping the future cancels the run, and a later run
    /// makes the remaining changes.
    ///
    /// The run first compares every broker that it makes a leader or a preferred leader. It skips
    /// what a refused replica would lead, and in the end puts the broker last if the evidence
    /// [lasts](Admission::is_lasting). The [unfit](klamm_plan::Unfit) followers go last in every
    /// list.
    ///
    /// A broker that is not known to work as a leader is tested with one partition; see
    /// [`Admission`]. The run fails with [`LeadershipError::NotServing`] if a new leader fails.
    pub async fn run(
        &mut self,
        options: ExecuteOptions,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        self.run_saving(options, None, notify).await
    }

    /// Makes one pass over the plan, with the checks that its `purpose` calls for. This is the entry
    /// for every other command. One that must act between the screening and the first change calls
    /// the two halves itself.
    pub(crate) async fn execute(
        &mut self,
        purpose: Purpose,
        options: ExecuteOptions,
        terms: Terms,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let start = Box::pin(self.begin(purpose, options, terms, &mut notify)).await?;
        self.proceed(start, notify).await
    }

    /// The second half of [`Self::execute`], after [`Self::begin`].
    pub(crate) async fn proceed(
        &mut self,
        start: Start,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let is_strict = start.options.strict;
        self.make_changes(start, notify).await?;
        self.conclude(is_strict).await
    }

    async fn make_changes(
        &mut self,
        start: Start,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let Start {
            options,
            mut terms,
            gate,
            open,
        } = start;
        let mut open: Vec<_> = open.iter().collect();
        self.awaits_postcondition = self.procedure.verifies;

        if !self.procedure.admits {
            skip_changes(self, &mut open, missing_successor);
            let waves = (options.batch_size, options.pause);
            return Box::pin(run_waves(self, &open, waves, gate, &terms, notify)).await;
        }

        terms.failed.extend(self.plan.failed_leaders());
        let speed = Speed {
            is_paced: options.pace,
            batch_size: options.batch_size,
            pause: options.pause,
        };
        Box::pin(run_paced(self, &open, speed, gate, &mut terms, notify)).await?;

        // The other replicas have now adopted the log of a forced leader, even a compacted one.
        for change in open {
            let leader = self.preferred(change);
            if terms.forced.contains(&leader) && self.has_new_leader(change) {
                self.refusals_mut().confirm_copy(leader);
            }
        }
        Ok(())
    }

    fn refusals_mut(&mut self) -> &mut Refusals {
        Arc::make_mut(&mut self.plan).refusals_mut()
    }

    fn step(&self, change: &Move) -> Step {
        self.plan.step(change, &self.view.cluster)
    }

    fn preferred(&self, change: &Move) -> BrokerId {
        self.plan.preferred(change, &self.view.cluster)
    }

    /// Returns whether a partition needs a reorder and whether it needs an election, if it needs
    /// either and is not blocked. An obstacle is recorded, because it may be gone in the final
    /// view.
    fn next_change(&mut self, change: &Move) -> Option<(bool, bool)> {
        let is_left_out = |selected: &BTreeSet<_>| !selected.contains(&change.id());
        match self.step(change) {
            Step::Change { .. } if self.selected.as_ref().is_some_and(is_left_out) => {
                self.skip(change, Obstacle::NotAdmitted(self.preferred(change)));
                None
            }
            // The next pass chooses another successor.
            Step::Change { .. } if self.promotes_rival(change) => {
                self.skip(change, Obstacle::Reordered);
                None
            }
            Step::Change { reorder, elect } => Some((reorder, elect)),
            Step::Blocked(obstacle) => {
                self.skip(change, obstacle);
                None
            }
            Step::Done => None,
        }
    }

    /// Returns the broker that `change` elects, if its replica lags.
    fn lagging_leader(&self, change: &Move) -> Option<BrokerId> {
        let partition = self
            .view
            .cluster
            .partition(&change.topic, change.partition)?;
        let leader = self.preferred(change);
        let eligibility = self.view.may_lead(&change.topic, partition, leader);
        (eligibility == Err(Obstacle::Lagging(leader))).then_some(leader)
    }

    /// The brokers that this run drains.
    fn drained(&self) -> BTreeSet<BrokerId> {
        match self.plan.operation() {
            Operation::Drain(brokers) if !self.plan.is_restore() => brokers.clone(),
            _ => BTreeSet::new(),
        }
    }

    fn was_accepted(&self, id: &TopicPartition) -> bool {
        !matches!(
            self.requested.get(id),
            None | Some(Outcome::Failed(_) | Outcome::Skipped(_))
        )
    }

    /// Checks that the plan was made for `cluster`. If a topic in the plan is missing from
    /// `cluster`, also checks that the topic was really deleted.
    ///
    /// A listing of all topics silently omits unauthorized topics. The missing topics are therefore
    /// requested by name, which returns an authorization error if access is denied.
    async fn verify(&self, cluster: &Cluster) -> Result<(), LeadershipError> {
        self.plan.verify_cluster(cluster)?;

        let topics = self.plan.moves().chunk_by(|a, b| a.topic == b.topic);
        let names = topics.map(|moves| &moves[0].topic);
        let missing: BTreeSet<_> = names
            .filter(|name| !cluster.topics.contains_key(*name))
            .cloned()
            .collect();
        if !missing.is_empty() {
            read_metadata(
                self.admin,
                Route::Discovery,
                &TopicSelection::named(missing),
            )
            .await?;
        }
        Ok(())
    }

    /// Updates the view, and returns `reading` as it is used for moves.
    async fn adopt(&mut self, mut reading: Reading) -> Result<Reading, LeadershipError> {
        reading.view = reading.view.for_moves();
        if reading.is_partial() {
            // Its topics were requested by name.
            self.plan.verify_cluster(&reading.view.cluster)?;
        } else {
            self.verify(&reading.view.cluster).await?;
        }

        reading.clone().apply_to(&mut self.view);
        self.note_foreign_orders();

        let slow_followers = self.plan.find_slow_followers(&self.view.cluster);
        if !slow_followers.is_empty() {
            Arc::make_mut(&mut self.plan).note_slow_followers(slow_followers);
        }
        Ok(reading)
    }
}
