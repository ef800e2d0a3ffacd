//! Executes a plan of leadership changes in waves. A *wave* is a group of at most
//! [`ExecuteOptions::batch_size`] partitions that are changed together. For each wave, the executor
//! reads the verified view, reorders replicas, elects leaders and confirms the result.

mod deadline;
mod options;
mod passes;
mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{
    BrokerStatus, Cluster, Effect, Move, Obstacle, Operation, Partition, PartitionId, Plan,
    Refusals, State, Step, View,
};
use klamm_protocol::SmallString;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::options::ExecuteOptions;
use self::start::Start;
use super::batched::{Expiry, Work, run_waves};
use super::health::{Stage, keep_unverified};
use super::paced::{PacedWork, Pacer, Speed, run_paced};
use super::screening::{
    missing_successor, objections_of, require_admitted, ruled_out, skip_changes,
};
use crate::leadership::admission::{Terms, incoming_of, screen};
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{Focus, Reading, Refresher};
use crate::leadership::reorder::{Rejections, reorder};
use crate::leadership::request::{Outcome, elect};
use crate::leadership::session::avoiding;
use crate::leadership::{
    Admission, Drain, Event, Execution, LeadershipError, Poller, ViewOptions, postcondition,
};
use crate::raw::{Deadline, Route};
use crate::{
    Admin, BrokerId, ElectLeadersError, ElectionType, MAX_ELECTIONS_PER_REQUEST, PartitionError,
    TopicPartition, TopicSelection,
};

/// How long the executor waits for every broker's metadata to show a wave's changes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The age up to which the view that a plan was made with also serves its first wave.
const MAX_VIEW_AGE: Duration = Duration::from_millis(500);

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
    /// Whether a run has begun, and has not passed its last check. A take-back has none.
    awaits_postcondition: bool,
    /// The controller's response for each partition whose change has been requested, and the
    /// obstacle of each that was skipped.
    requested: BTreeMap<TopicPartition, Outcome>,
    lagging_leaders: BTreeSet<BrokerId>,
    /// [`Terms::firewalled`] of the current run.
    firewalled: BTreeSet<BrokerId>,
    /// [`Terms::forced`] of the current run.
    forced: BTreeSet<BrokerId>,
    /// [`Terms::is_take_back`] of the current run.
    is_take_back: bool,
    /// Replaces the refusals of `plan` in the result.
    refusals: Refusals,
    admissions: Vec<Admission>,
    /// See [`Execution::followers`].
    followers: Vec<Admission>,
    /// The request from which the plan was made, if the run may plan it again.
    drain: Option<Drain<'a>>,
    /// The brokers that someone else has put last during the run, because they are being drained.
    rivals: BTreeSet<BrokerId>,
    /// The brokers that were known to work as leaders before the run.
    proven: BTreeSet<BrokerId>,
}

impl<'a> Executor<'a> {
    /// Creates an executor. `view` must have the cluster state that the caller passed to
    /// `Plan::begin_apply` or `Plan::begin_restore`.
    ///
    /// `read_at` is when [`read_view`](crate::leadership::read_view) returned it: a run that starts
    /// at once needs no new one.
    pub fn with_view(
        admin: &'a Admin,
        plan: Plan,
        view: View,
        read_at: std::time::Instant,
    ) -> Self {
        let view = view.for_moves();
        Self {
            admin,
            refusals: plan.refusals().clone(),
            plan: Arc::new(plan),
            before: view.cluster.clone(),
            rejections: Rejections::new(&view),
            proven: view.proven_leaders(|_, _| true),
            refresher: Refresher::after(&view, read_at.into()),
            view,
            read_at: Some(Instant::from_std(read_at)),
            is_verified: false,
            awaits_postcondition: false,
            requested: BTreeMap::new(),
            lagging_leaders: BTreeSet::new(),
            firewalled: BTreeSet::new(),
            forced: BTreeSet::new(),
            is_take_back: false,
            admissions: Vec::new(),
            followers: Vec::new(),
            drain: None,
            rivals: BTreeSet::new(),
        }
    }

    /// Adds the `drain` that has made the plan. A run then plans a partition again if someone else
    /// changes it, and keeps the drain's [deadline](Drain::deadline).
    #[must_use]
    pub fn with_drain(mut self, drain: Drain<'a>) -> Self {
        self.followers = drain.followers().to_vec();
        self.drain = Some(drain);
        self
    }

    /// Predicts the result of a run with `options`, without sending any request. The partitions for
    /// which that run would wait are shown as skipped.
    pub fn forecast(&self, options: &ExecuteOptions) -> Execution {
        let objections = objections_of(&self.admissions);

        let cluster = &self.view.cluster;
        let mut after = self.view.clone();
        after.cluster = self.plan.forecast(cluster);

        let mut unchanged = BTreeMap::new();
        let mut lagging_leaders = BTreeSet::new();
        for change in self.plan.moves() {
            let Step::Change { reorder, elect } = self.step(change) else {
                continue;
            };
            let failure = missing_successor(self, change)
                .or_else(|| ruled_out(self, &objections, change))
                .map(Outcome::Skipped)
                .or_else(|| self.predict_failure(change, reorder, options));
            if let Some(outcome) = failure
                && let Some(old) = cluster.partition(&change.topic, change.partition)
                && let Some(new) = after.cluster.partition_mut(&change.topic, change.partition)
            {
                new.clone_from(old);
                unchanged.insert(id(change), outcome);
            } else if elect {
                lagging_leaders.extend(self.lagging_leader(change));
            }
        }
        Execution {
            lagging_leaders,
            ..self.execution(after, &unchanged)
        }
    }

    /// Returns the outcome of `change` if it would wait in vain, or the controller reject it.
    fn predict_failure(
        &self,
        change: &Move,
        reorders: bool,
        options: &ExecuteOptions,
    ) -> Option<Outcome> {
        if !options.overrides.brokers.contains(&self.preferred(change))
            && let Some(obstacle) = self.plan.reason_to_wait(change, &self.view.cluster)
        {
            return Some(Outcome::Skipped(obstacle));
        }

        if !reorders {
            return None;
        }
        self.rejections
            .predict(&self.plan.goal(change, &self.view.cluster))
            .map(Outcome::Failed)
    }

    /// Looks for unregistered brokers in the replica lists, so that the forecast shows the changes
    /// that the controller will reject. Sends a request only if a replica's broker is not live.
    pub async fn read_registrations(&mut self) {
        self.rejections
            .read_registrations(self.admin, &self.view.cluster)
            .await;
    }

    /// Compares the new leaders with the present ones, so that the forecast has the refusals and
    /// warnings of a run with `options` in its [`Execution::admissions`]. This changes nothing in
    /// the cluster.
    pub async fn compare_leaders(&mut self, options: &ExecuteOptions) {
        let mut recopied = options.recopied.clone();
        recopied.retain(|&broker| self.refusals.may_be_compacted(broker));
        for &broker in &recopied {
            self.refusals.remove(broker);
        }

        let mut policy = options.policy();
        policy.until = self.deadline().map(|deadline| deadline.half);
        if self.drain.is_none() {
            Box::pin(self.sort_unfit(&policy)).await;
        }

        let refusals = &mut self.refusals;
        let incoming = incoming_of(&self.plan, &self.view);
        self.admissions = screen(self.admin, &self.view, &incoming, &policy, refusals).await;

        // Only a run ends the record of a compaction.
        for broker in recopied {
            self.refusals.record_compaction(broker);
        }
    }

    /// Reorders replicas and elects leaders as planned. Per-partition errors do not stop the run;
    /// [`Executor::finish`] reports them. Dropping the future cancels the run, and a later run
    /// makes the remaining changes.
    ///
    /// The run first compares every broker that it makes a leader or a preferred leader. If it
    /// refuses one, a drain or an election skips the partitions of that broker, and any other plan
    /// moves only those that have no working leader. A [gap](Obstacle::Gap) skips only its own
    /// partition. The [unfit](klamm_plan::Unfit) followers go last in every list.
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

    /// Like [`Self::run`], for a caller that has its own `terms`.
    pub(crate) async fn run_with(
        &mut self,
        options: ExecuteOptions,
        terms: Terms,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let start = Box::pin(self.begin_run(options, terms, &mut notify)).await?;
        self.continue_run(start, notify).await
    }

    /// Makes the changes of a run that [has begun](Self::begin_run).
    pub(crate) async fn continue_run(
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
        let open: Vec<_> = open.iter().collect();
        terms.failed.extend(self.plan.failed_leaders());

        self.awaits_postcondition = !self.is_take_back;
        let speed = Speed {
            is_paced: options.pace,
            batch_size: options.batch_size,
            pause: options.pause,
        };
        Box::pin(run_paced(self, &open, speed, gate, terms, notify)).await?;

        // The other replicas have now adopted the log of a forced leader, even a compacted one.
        for change in open {
            let leader = self.preferred(change);
            if self.forced.contains(&leader) && self.has_new_leader(change) {
                self.refusals.remove(leader);
            }
        }
        Ok(())
    }

    /// Ends a run that has made its changes.
    async fn conclude(&mut self, is_strict: bool) -> Result<(), LeadershipError> {
        require_admitted(&self.admissions)?;

        if self.is_take_back {
            return Ok(());
        }
        self.verify_result(is_strict).await
    }

    /// Like [`Self::continue_run`], but without an admission, pacing or a postcondition. That suits
    /// the drain of a failed broker, and an election that the caller tests itself.
    pub(crate) async fn continue_unchecked(
        &mut self,
        start: Start,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let mut open: Vec<_> = start.open.iter().collect();
        skip_changes(self, &mut open, missing_successor);

        let waves = (start.options.batch_size, start.options.pause);
        run_waves(self, &open, waves, start.gate, notify).await
    }

    fn has_new_leader(&self, change: &Move) -> bool {
        let leader = |cluster: &Cluster| cluster.partition(&change.topic, change.partition)?.leader;
        leader(&self.before) != leader(&self.view.cluster)
    }

    /// Tests the postcondition on the partitions whose leader the plan has changed. A strict run
    /// counts all partitions of its plan.
    async fn verify_result(&mut self, is_strict: bool) -> Result<(), LeadershipError> {
        let mut counted = self.plan.elected(&self.view.cluster);
        for change in self.plan.moves() {
            if is_strict || self.has_new_leader(change) {
                counted.insert(Self::partition(change));
            }
        }

        // The plan of a repeated balance is empty, so a strict balance counts the whole cluster.
        let counts_all = is_strict && *self.plan.operation() == Operation::Balance;
        let counts = |topic: &SmallString, partition: &Partition| {
            counts_all || counted.contains(&(topic.clone(), partition.index))
        };
        let warnings = postcondition::verify(self.admin, &self.view, counts).await?;

        self.view.unverified.extend(warnings);
        self.awaits_postcondition = false;
        Ok(())
    }

    /// Consumes the executor and returns the result, even if the run is incomplete. The caller
    /// should save the returned plan, which records the completed partition changes. Without that
    /// record, a later run could repeat those changes or undo newer changes made by other plans.
    pub fn finish(self) -> Execution {
        self.execution(self.view.clone(), &self.requested)
    }

    fn execution(&self, view: View, requested: &BTreeMap<TopicPartition, Outcome>) -> Execution {
        let after = view.cluster.clone();
        let outcomes = self
            .plan
            .moves()
            .iter()
            .map(|change| self.outcome(change, &after, requested.get(&id(change))))
            .collect();

        let mut plan = Plan::clone(&self.plan);
        if self.is_verified {
            plan.record(&after);
        }

        // The repetition of a finished plan does not verify all of its elections, and so could
        // succeed during the outage.
        if self.awaits_postcondition {
            match plan.state() {
                State::Restored => plan = Plan::clone(&self.plan),
                State::Applied => plan
                    .begin_apply(&after)
                    .expect("the run has verified the cluster id"),
                _ => {}
            }
        }
        plan.set_refusals(self.refusals());

        Execution {
            plan,
            before: self.before.clone(),
            after,
            outcomes,
            view,
            lagging_leaders: self.lagging_leaders.clone(),
            admissions: self.admissions.clone(),
            followers: self.followers.clone(),
        }
    }

    /// The state of the cluster `after` the run decides. The `requested` outcome only explains a
    /// change that has not happened.
    fn outcome(&self, change: &Move, after: &Cluster, requested: Option<&Outcome>) -> Outcome {
        let was_done = || {
            requested != Some(&Outcome::Changed)
                && self.plan.step(change, &self.before) == Step::Done
        };
        match self.plan.step(change, after) {
            Step::Done if was_done() => Outcome::NotNeeded,
            Step::Done => Outcome::Changed,
            Step::Blocked(obstacle) => Outcome::Skipped(obstacle),
            Step::Change { .. } => match requested {
                Some(known @ (Outcome::Failed(_) | Outcome::Skipped(_))) => known.clone(),
                Some(_) => Outcome::Unknown,
                None => Outcome::Pending,
            },
        }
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
        match self.step(change) {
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

    /// A view lists the reassignments after it has read the metadata. One that completed in between
    /// leaves its interim replicas in the view, not all in sync, and a reorder would add them back.
    async fn reread_replicas(&mut self, batch: &[&Move]) -> Result<(), LeadershipError> {
        let mut doubtful = batch.to_vec();
        doubtful.retain(|change| {
            let partition = self.view.cluster.partition(&change.topic, change.partition);
            let has_replica_out_of_sync =
                partition.is_some_and(|state| state.reported_isr.len() < state.replicas.len());
            has_replica_out_of_sync
                && matches!(self.step(change), Step::Change { reorder: true, .. })
        });
        if doubtful.is_empty() {
            return Ok(());
        }

        let seen = self.read_topics(&doubtful).await?;
        let replicas = |partition: &Partition| -> BTreeSet<BrokerId> {
            partition.replicas.iter().copied().collect()
        };
        for change in doubtful {
            if let Some(new) = seen.partition(&change.topic, change.partition)
                && let Some(old) = self
                    .view
                    .cluster
                    .partition_mut(&change.topic, change.partition)
                && replicas(old) != replicas(new)
            {
                old.clone_from(new);
            }
        }
        Ok(())
    }

    /// Reads one broker's metadata of the topics that `changes` concern.
    async fn read_topics(&self, changes: &[&Move]) -> Result<Cluster, LeadershipError> {
        // A broker is often drained because it is slow.
        let route = self
            .drained()
            .pop_first()
            .map_or(Route::Discovery, Route::Avoiding);
        let names: BTreeSet<_> = changes.iter().map(|change| change.topic.clone()).collect();
        read_metadata(self.admin, route, &TopicSelection::named(names)).await
    }

    /// Reorders the replicas of `batch`, and returns the partitions that then need an election.
    async fn reorder(
        &mut self,
        batch: &[&Move],
    ) -> Result<BTreeSet<TopicPartition>, LeadershipError> {
        self.reread_replicas(batch).await?;

        let mut orders = BTreeMap::new();
        let mut elections = BTreeSet::new();
        for change in batch {
            let Some((reorder, elect)) = self.next_change(change) else {
                continue;
            };
            self.requested.remove(&id(change));
            if reorder {
                let goal = self.plan.goal(change, &self.view.cluster);
                orders.insert(id(change), Some(goal.into_owned()));
            }
            if elect {
                elections.insert(id(change));
            }
        }

        if !orders.is_empty() {
            let admin = avoiding(self.admin, self.drained());
            reorder(&admin, &orders, false, &mut self.requested).await?;
        }

        // After a failed reorder, an election would choose the old preferred replica.
        elections.retain(|id| !orders.contains_key(id) || self.was_accepted(id));
        for change in batch
            .iter()
            .filter(|change| elections.contains(&id(change)))
        {
            self.lagging_leaders.extend(self.lagging_leader(change));
        }
        Ok(elections)
    }

    /// Makes the `elections` of a reordered `batch`, and waits until the brokers show its changes.
    async fn complete(
        &mut self,
        batch: &[&Move],
        elections: &BTreeSet<TopicPartition>,
    ) -> Result<(), LeadershipError> {
        if !elections.is_empty() {
            self.elect_unpaced(elections).await?;
        }
        self.confirm(batch, elections).await?;

        // Elections are the last records of a wave, so prefer one as the marker.
        let done = batch
            .iter()
            .filter(|change| self.step(change) == Step::Done);
        if let Some(last) = done.max_by_key(|change| elections.contains(&id(change))) {
            self.wait_for_propagation(last).await;
        }
        Ok(())
    }

    async fn elect_unpaced(
        &mut self,
        elections: &BTreeSet<TopicPartition>,
    ) -> Result<(), ElectLeadersError> {
        let partitions: Vec<_> = elections.iter().cloned().collect();
        let outcomes = &mut self.requested;
        let result = elect(
            self.admin,
            ElectionType::Preferred,
            &partitions,
            false,
            outcomes,
        )
        .await;

        if let Err(ElectLeadersError::NotAuthorized { code, .. }) = result {
            let denied = Outcome::Failed(PartitionError {
                code,
                message: None,
            });
            outcomes.extend(partitions.into_iter().map(|id| (id, denied.clone())));
        }
        result
    }

    /// Waits until a broker's metadata shows the accepted changes.
    async fn confirm(
        &mut self,
        batch: &[&Move],
        elections: &BTreeSet<TopicPartition>,
    ) -> Result<(), LeadershipError> {
        let timeout = self.admin.deadline(None).total();
        let mut poller = Poller::new(timeout);

        // A stale broker can show one of the plan's own orders. A further pass repeats that change.
        let can_repeat =
            matches!(self.plan.operation(), Operation::Drain(_)) && self.plan.is_restore();

        let mut unconfirmed = batch.to_vec();
        unconfirmed.retain(|change| self.was_accepted(&id(change)));
        while !unconfirmed.is_empty() {
            if !poller.tick().await {
                return Err(LeadershipError::Unconfirmed(timeout));
            }
            let seen = self.read_topics(&unconfirmed).await?;
            unconfirmed.retain(|change| {
                let mut has_new_order = false;
                if let Some(new) = seen.partition(&change.topic, change.partition)
                    && let Some(old) = self
                        .view
                        .cluster
                        .partition_mut(&change.topic, change.partition)
                {
                    has_new_order = old.replicas != new.replicas;
                    old.clone_from(new);
                }

                match self.plan.step(change, &seen) {
                    // A new order that is not the goal has overwritten the accepted one.
                    Step::Change { reorder: true, .. } => {
                        !has_new_order || !(can_repeat || change.reordered(&seen).is_some())
                    }
                    Step::Change { .. } => elections.contains(&id(change)),
                    _ => false,
                }
            });
        }

        self.note_foreign_orders();
        Ok(())
    }

    /// Waits until the metadata of every responding broker shows a wave's last change. Brokers
    /// apply changes in order, so they then have the earlier ones too. This keeps the next view
    /// from mistaking a busy broker for a stale one.
    ///
    /// A timeout is ignored, because the controller has already committed the changes.
    async fn wait_for_propagation(&self, last: &Move) {
        let mut brokers = JoinSet::new();
        let is_responding =
            |id: &&BrokerId| self.view.status(**id) == Some(BrokerStatus::Responding);
        for &broker in self.view.brokers.keys().filter(is_responding) {
            let admin = self.admin.clone();
            let plan = Arc::clone(&self.plan);
            let last = last.clone();
            brokers.spawn(async move {
                let topic = TopicSelection::named([last.topic.clone()]);
                let mut poller = Poller::new(PROPAGATION_TIMEOUT);
                while let Ok(seen) = read_metadata(&admin, Route::Node(broker), &topic).await {
                    if plan.step(&last, &seen) == Step::Done || !poller.tick().await {
                        break;
                    }
                }
            });
        }
        let _ = tokio::time::timeout(PROPAGATION_TIMEOUT, brokers.join_all()).await;
    }
}

impl Work for Executor<'_> {
    type Change = Move;

    fn admin(&self) -> &Admin {
        self.admin
    }

    fn partition(change: &Move) -> PartitionId {
        (change.topic.clone(), change.partition)
    }

    async fn observe(&mut self, stage: Stage, focus: &Focus) -> Result<Reading, LeadershipError> {
        let is_fresh = self
            .read_at
            .take()
            .is_some_and(|read_at| read_at.elapsed() < MAX_VIEW_AGE);
        // In a large cluster, the metadata is old by the time that all offsets have been read.
        let took_long = self.refresher.is_large()
            && self
                .view
                .brokers
                .values()
                .any(|broker| broker.lag.is_some());
        if stage == Stage::BeforeWave && is_fresh && !took_long {
            return Ok(Reading::complete(self.view.clone()));
        }

        let options = ViewOptions {
            // In the end, only the goal of a drain depends on them: they show hidden partitions.
            log_dirs: stage == Stage::BeforeWave || !self.drained().is_empty(),
            replication: stage == Stage::BeforeWave,
            only_failed_log_dirs: stage == Stage::BeforeWave,
            ..Default::default()
        };
        let mut reading = self
            .refresher
            .read(self.admin, options, Some(&self.view), focus)
            .await?;
        keep_unverified(&mut reading.view, &self.view);
        self.adopt(reading).await
    }

    fn hold(&mut self, change: &Move) -> Option<Obstacle> {
        let is_forced = self.forced.contains(&self.preferred(change));
        let applies = |obstacle: &Obstacle| match obstacle {
            _ if is_forced => false,
            Obstacle::BadAddress(id)
                if self.is_take_back && self.view.brokers[id].is_timing_out =>
            {
                false
            }
            // A firewall explains a failed connection, but not a response from another server.
            Obstacle::BadAddress(id) if self.firewalled.contains(id) => {
                self.view.brokers[id].is_misdirected
            }
            Obstacle::LinkStalled { .. } => !self.is_take_back,
            _ => true,
        };
        let Some(obstacle) = self
            .plan
            .reason_to_wait(change, &self.view.cluster)
            .filter(applies)
        else {
            self.requested.remove(&id(change));
            return None;
        };

        self.skip(change, obstacle);
        Some(obstacle)
    }

    async fn apply(&mut self, wave: &[&Move]) -> Result<usize, LeadershipError> {
        let failed = self.apply_until(wave, Expiry(None)).await?;
        Ok(failed.expect("the wave has no expiry"))
    }

    async fn apply_until(
        &mut self,
        wave: &[&Move],
        expiry: Expiry,
    ) -> Result<Option<usize>, LeadershipError> {
        // The controller's limit on records per operation applies to reassignments as well.
        for batch in wave.chunks(MAX_ELECTIONS_PER_REQUEST) {
            // A reorder is never abandoned, because the next attempt would repeat it.
            let elections = self.reorder(batch).await?;
            match expiry.race(self.complete(batch, &elections)).await {
                Some(result) => result?,
                None => return Ok(None),
            }
        }

        let failed = wave
            .iter()
            .filter(|change| self.step(change) != Step::Done)
            .filter(|change| !self.plan.is_unrelated(change, &self.view.cluster));
        Ok(Some(failed.count()))
    }
}

impl PacedWork for Executor<'_> {
    fn view(&self) -> &View {
        &self.view
    }

    fn view_mut(&mut self) -> &mut View {
        &mut self.view
    }

    fn admissions(&mut self) -> &mut Vec<Admission> {
        &mut self.admissions
    }

    fn skip(&mut self, change: &Move, obstacle: Obstacle) {
        self.requested
            .insert(id(change), Outcome::Skipped(obstacle));
    }

    fn has_failed(&self, change: &Move) -> bool {
        let outcome = self.requested.get(&id(change));
        matches!(outcome, Some(Outcome::Failed(_) | Outcome::Skipped(_)))
            && !self.plan.is_unrelated(change, &self.view.cluster)
    }

    fn refusals(&self) -> Refusals {
        self.refusals.clone()
    }

    fn save_refusals(&mut self, refusals: Refusals) -> Result<(), LeadershipError> {
        self.refusals = refusals;
        Ok(())
    }

    fn is_drain(&self) -> bool {
        !self.drained().is_empty()
    }

    fn is_refused_as_whole(&self) -> bool {
        *self.plan.operation() != Operation::Elect && !self.is_drain()
    }

    fn effect(&self, change: &Move) -> Option<Effect> {
        self.plan.effect(change, &self.view.cluster)
    }

    fn must_wait(&self, change: &Move) -> bool {
        let partition = self.view.cluster.partition(&change.topic, change.partition);
        self.elects(change)
            && partition.is_some_and(|state| !self.view.needs_new_leader(state))
            && !self.plan.drains_failed_leader(change, &self.view.cluster)
    }

    fn elects(&self, change: &Move) -> bool {
        matches!(self.step(change), Step::Change { elect: true, .. })
    }

    fn new_leader(&self, change: &Move) -> Option<BrokerId> {
        Some(self.preferred(change))
    }

    async fn apply_paced<'c>(
        &mut self,
        wave: &[&'c Move],
        pacer: &mut Pacer,
        notify: &mut impl FnMut(Event),
    ) -> Result<Vec<&'c Move>, LeadershipError> {
        let timeout = Deadline::after(self.admin.client.config().request_timeout);
        let elections = self.reorder(wave).await?;
        let is_view_outdated = timeout.is_over();

        // The pacer finds the new preferred leaders in the view.
        self.confirm(wave, &BTreeSet::new()).await?;

        let mut wave = wave.to_vec();
        wave.retain(|change| {
            // If someone else has overwritten the order, an election would choose their replica.
            elections.contains(&id(change))
                && self
                    .next_change(change)
                    .is_some_and(|(reorder, _)| !reorder)
        });
        let partitions: Vec<_> = wave.iter().copied().map(id).collect();
        for id in &partitions {
            // Until its turn, a partition is pending rather than unknown.
            self.requested.remove(id);
        }
        if is_view_outdated {
            return Ok(wave);
        }

        let view = &mut self.view;
        let outcomes = &mut self.requested;
        let open = pacer
            .elect(self.admin, view, partitions, outcomes, notify)
            .await?;

        // Only the metadata can confirm the leaders that could not be probed.
        let mut unprobed = wave.clone();
        unprobed.retain(|change| {
            self.requested.get(&id(change)) == Some(&Outcome::Changed)
                && self.step(change) != Step::Done
        });
        self.confirm(&unprobed, &elections).await?;

        wave.retain(|change| open.contains(&id(change)));
        Ok(wave)
    }
}

fn id(change: &Move) -> TopicPartition {
    TopicPartition::new(change.topic.clone(), change.partition)
}
