//! Executes a plan of leadership changes in waves. A *wave* is a group of at most
//! [`ExecuteOptions::batch_size`] partitions that are changed together. For each wave, the executor
//! reads the cluster's metadata, reorders replicas, elects leaders and confirms the result.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{Cluster, Move, Obstacle, Plan, Step};
use tokio::task::JoinSet;

use super::execute::{Outcome, WaveOptions, Work, elect, run_waves};
use super::observe::read_metadata;
use super::{Event, LeadershipError, Poller, read_cluster};
use crate::client::Route;
use crate::{
    Admin, AlterReassignmentsOptions, ClientError, ElectionType, MAX_ELECTIONS_PER_REQUEST,
    TopicPartition, TopicSelection,
};

/// How long the executor waits, after its last change, for every broker's metadata to show the
/// changes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of [`Executor::run`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ExecuteOptions {
    /// The number of partitions that are changed together, in one wave. The default is 1,000.
    pub batch_size: NonZeroUsize,
    /// The pause after each group of `batch_size` partitions, before the next group is changed.
    pub pause: Duration,
    /// How long to wait for replicas to join the ISR before the first partitions are changed.
    pub wait: Duration,
}

impl Default for ExecuteOptions {
    fn default() -> Self {
        Self {
            batch_size: NonZeroUsize::new(1_000).expect("not zero"),
            pause: Duration::ZERO,
            wait: Duration::ZERO,
        }
    }
}

/// The result of executing a plan, completely or in part.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Execution {
    /// The executed plan, updated to record which changes have finished.
    pub plan: Plan,
    /// The cluster before the execution.
    pub before: Cluster,
    /// The cluster as it was last observed.
    pub after: Cluster,
    /// One outcome for each of [`Plan::moves`].
    pub outcomes: Vec<Outcome>,
}

/// Executes a [`Plan`] of leadership changes against a cluster. The caller must first call either
/// `Plan::begin_apply` to apply the plan, or `Plan::begin_restore` to revert it.
#[derive(Debug)]
pub struct Executor<'a> {
    admin: &'a Admin,
    plan: Arc<Plan>,
    before: Cluster,
    current: Cluster,
    /// Whether the cluster state in `current` has passed [`Self::verify`]. The plan's progress is
    /// updated only from a verified state.
    is_verified: bool,
    /// The controller's response for each partition whose change has been requested.
    requested: BTreeMap<TopicPartition, Outcome>,
}

impl<'a> Executor<'a> {
    /// Creates an executor. `cluster` must be the same cluster state that the caller passed to
    /// `Plan::begin_apply` or `Plan::begin_restore`.
    pub fn new(admin: &'a Admin, plan: Plan, cluster: Cluster) -> Self {
        Self {
            admin,
            plan: Arc::new(plan),
            before: cluster.clone(),
            current: cluster,
            is_verified: false,
            requested: BTreeMap::new(),
        }
    }

    /// Predicts the result of executing the plan, without sending any request.
    pub fn forecast(&self) -> Execution {
        self.execution(self.plan.forecast(&self.current))
    }

    /// Reorders replicas and elects leaders as planned. Per-partition errors do not stop the run;
    /// [`Executor::finish`] reports them. Dropping the future cancels the run, and a later run
    /// makes the remaining changes.
    pub async fn run(
        &mut self,
        options: ExecuteOptions,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        self.verify(&self.current).await?;
        self.is_verified = true;
        self.wait_for_replicas(options.wait, &mut notify).await?;
        let plan = Arc::clone(&self.plan);
        let mut open: Vec<_> = plan.moves().iter().collect();
        open.retain(|change| matches!(self.step(change), Step::Change { .. }));

        let mut waves = WaveOptions {
            batch_size: options.batch_size,
            pause: options.pause,
            baseline: Some(self.current.clone()),
        };
        run_waves(self, &open, &mut waves, notify).await?;
        // Elections are the last records of a wave, so prefer one as the marker.
        let baseline = waves.baseline.as_ref().unwrap_or(&self.current);
        let is_election = |change| {
            matches!(
                plan.step(change, baseline),
                Step::Change { elect: true, .. }
            )
        };
        let done = open
            .into_iter()
            .filter(|change| self.step(change) == Step::Done);
        let last = done.max_by_key(|&change| is_election(change));
        if let Some(last) = last {
            self.wait_for_propagation(last).await;
        }
        Ok(())
    }

    /// Consumes the executor and returns the result, even if the run is incomplete. The caller
    /// should save the returned plan, which records the completed partition changes. Without that
    /// record, a later run could repeat those changes or undo newer changes made by other plans.
    pub fn finish(self) -> Execution {
        self.execution(self.current.clone())
    }

    fn execution(&self, after: Cluster) -> Execution {
        let outcome = |change| match (
            self.plan.step(change, &after),
            self.requested.get(&id(change)),
        ) {
            (Step::Done, _) if self.plan.step(change, &self.before) == Step::Done => {
                Outcome::NotNeeded
            }
            (Step::Done, _) => Outcome::Changed,
            (Step::Blocked(obstacle), _) => Outcome::Skipped(obstacle),
            (Step::Change { .. }, Some(Outcome::Failed(error))) => Outcome::Failed(error.clone()),
            (Step::Change { .. }, Some(_)) => Outcome::Unknown,
            (Step::Change { .. }, None) => Outcome::Pending,
        };
        let outcomes = self.plan.moves().iter().map(outcome).collect();
        let mut plan = Plan::clone(&self.plan);
        if self.is_verified {
            plan.record(&after);
        }
        Execution {
            plan,
            before: self.before.clone(),
            after,
            outcomes,
        }
    }

    fn step(&self, change: &Move) -> Step {
        self.plan.step(change, &self.current)
    }

    fn was_accepted(&self, id: &TopicPartition) -> bool {
        !matches!(self.requested.get(id), None | Some(Outcome::Failed(_)))
    }

    /// Checks that the plan was made for `cluster`. If a topic in the plan is missing from
    /// `cluster`, also checks that the topic was really deleted.
    ///
    /// A listing of all topics silently omits unauthorized topics. The missing topics are therefore
    /// requested by name, which returns an authorization error if access is denied.
    async fn verify(&self, cluster: &Cluster) -> Result<(), LeadershipError> {
        self.plan.verify_cluster(cluster)?;
        let names = self.plan.moves().iter().map(|change| &change.topic);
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

    async fn refresh(&mut self) -> Result<(), LeadershipError> {
        let cluster = read_cluster(self.admin).await?;
        self.verify(&cluster).await?;
        self.current = cluster;
        Ok(())
    }

    async fn wait_for_replicas(
        &mut self,
        timeout: Duration,
        notify: &mut impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let mut poller = Poller::new(timeout);
        loop {
            // Use the forecast, because a drain can reorder a partition that it cannot yet move.
            let expected = self.plan.forecast(&self.current);
            let lags = |change: &&Move| {
                matches!(
                    self.plan.step(change, &expected),
                    Step::Blocked(Obstacle::NotInSync(_))
                )
            };
            let lagging = self.plan.moves().iter().filter(lags).count();
            if lagging == 0 || !poller.tick().await {
                return Ok(());
            }
            notify(Event::Waiting(lagging));
            self.refresh().await?;
        }
    }

    async fn execute(&mut self, batch: &[&Move]) -> Result<(), LeadershipError> {
        let (mut orders, mut elections) = (BTreeMap::new(), BTreeSet::new());
        for change in batch {
            if let Step::Change { reorder, elect } = self.step(change) {
                self.requested.insert(id(change), Outcome::Unknown);
                orders.extend(reorder.then(|| (id(change), Some(self.plan.goal(change).to_vec()))));
                elections.extend(elect.then(|| id(change)));
            }
        }
        if !orders.is_empty() {
            // Where the controller supports it, this rejects a stale list of a different length.
            let guarded = AlterReassignmentsOptions {
                allow_replication_factor_change: false,
                ..Default::default()
            };
            let results = match self
                .admin
                .alter_partition_reassignments(&orders, guarded)
                .await
            {
                Err(ClientError::Unsupported { .. }) => {
                    self.admin
                        .alter_partition_reassignments(&orders, Default::default())
                        .await?
                }
                result => result?,
            };
            let outcomes = results
                .into_iter()
                .map(|(id, result)| (id, Outcome::of(result)));
            self.requested.extend(outcomes);
        }
        // After a failed reorder, an election would choose the old preferred replica.
        elections.retain(|id| self.was_accepted(id));
        if !elections.is_empty() {
            let partitions = Vec::from_iter(elections.iter().cloned());
            elect(
                self.admin,
                ElectionType::Preferred,
                &partitions,
                false,
                &mut self.requested,
            )
            .await?;
        }
        self.confirm(batch, &elections).await
    }

    /// Waits until a broker's metadata shows the accepted changes.
    async fn confirm(
        &mut self,
        batch: &[&Move],
        elections: &BTreeSet<TopicPartition>,
    ) -> Result<(), LeadershipError> {
        let timeout = self.admin.deadline(None).total();
        let mut poller = Poller::new(timeout);
        let mut unconfirmed = batch.to_vec();
        unconfirmed.retain(|change| self.was_accepted(&id(change)));
        while !unconfirmed.is_empty() {
            if !poller.tick().await {
                return Err(LeadershipError::Unconfirmed(timeout));
            }
            let names: BTreeSet<_> = unconfirmed
                .iter()
                .map(|change| change.topic.clone())
                .collect();
            let seen =
                read_metadata(self.admin, Route::Discovery, &TopicSelection::named(names)).await?;
            unconfirmed.retain(|change| {
                if let Some(new) = seen.partition(&change.topic, change.partition)
                    && let Some(old) = self.current.partition_mut(&change.topic, change.partition)
                {
                    old.clone_from(new);
                }
                match self.plan.step(change, &seen) {
                    Step::Change { reorder, .. } => reorder || elections.contains(&id(change)),
                    _ => false,
                }
            });
        }
        Ok(())
    }

    /// Waits until every broker's metadata shows the plan's last change. Brokers apply changes in
    /// order, so they then have the earlier ones too. This keeps the next command from planning
    /// with stale metadata.
    ///
    /// A timeout is ignored, because the controller has already committed the changes.
    async fn wait_for_propagation(&self, last: &Move) {
        let mut brokers = JoinSet::new();
        for &broker in self.current.brokers.keys() {
            let (admin, plan, last) = (self.admin.clone(), Arc::clone(&self.plan), last.clone());
            brokers.spawn(async move {
                let topic = TopicSelection::named([last.topic.clone()]);
                let mut poller = Poller::new(PROPAGATION_TIMEOUT);
                while let Ok(seen) = read_metadata(&admin, Route::Node(broker), &topic).await
                    && plan.step(&last, &seen) != Step::Done
                    && poller.tick().await
                {}
            });
        }
        let _ = tokio::time::timeout(PROPAGATION_TIMEOUT, brokers.join_all()).await;
    }
}

impl Work for Executor<'_> {
    type Change = Move;

    async fn observe(&mut self) -> Result<Cluster, LeadershipError> {
        self.refresh().await?;
        Ok(self.current.clone())
    }

    async fn apply(&mut self, wave: &[&Move]) -> Result<usize, LeadershipError> {
        // The controller's limit on records per operation applies to reassignments as well.
        for batch in wave.chunks(MAX_ELECTIONS_PER_REQUEST) {
            self.execute(batch).await?;
        }
        Ok(wave
            .iter()
            .filter(|change| self.step(change) != Step::Done)
            .count())
    }
}

fn id(change: &Move) -> TopicPartition {
    TopicPartition::new(change.topic.clone(), change.partition)
}
