//! Recovers offline partitions from their best surviving replicas.
//!
//! For each wave, a recovery reads the replicas again, journals and changes their order, runs an
//! unclean election, verifies the winner and restores the order. An order is restored only once its
//! partition has a leader: a delayed election request must still find the best replica first.

mod aftermath;
mod fenced;
mod groups;
mod isr;
mod logs;
mod wave;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    Cluster, Partition, PartitionId, PlanError, RecoveryJournal, RecoveryObstacle, RecoveryOptions,
    RecoveryPlan, UnreadCause, Unverified, View, plan_recovery,
};
use klamm_protocol::{BrokerId, Offset};

pub use aftermath::{Aftermath, PartitionAftermath};
pub use groups::GroupsBeyondEnd;
pub(crate) use isr::wait_for_min_isrs;

use self::fenced::{FencedBrokers, MinIsrs};
use super::admission::Terms;
use super::moves::batched::{WaveOptions, run_waves};
use super::moves::health::{Gate, HealthCheck, RECOVERY_WAIT, without_evidence};
use super::read::view::{find_starting, retry_find_starting};
use super::reorder::Rejections;
use super::{
    Event, JournalFile, LeadershipError, Poller, ViewOptions, boxed, observe_with_elr, read_view,
    topic_partition,
};
use crate::{Admin, PartitionError, TopicSelection};

/// The recovery of a set of offline partitions.
///
/// ```no_run
/// use klamm_client::Admin;
/// use klamm_client::leadership::{JournalFile, Recovery, WaveOptions};
///
/// # async fn recover(admin: &Admin) -> Result<(), Box<dyn std::error::Error>> {
/// let view = Recovery::read_view(admin).await?;
/// let journal = JournalFile::open("recover.json")?;
/// let orders = |topic: &str, _partition| topic == "orders";
/// let mut recovery = Recovery::plan(admin, view, orders, Default::default(), journal).await?;
///
/// // Refuse the elections while any possible leader may still be running.
/// let mut options = WaveOptions::default();
/// options.strict = true;
/// let forecast = recovery.forecast_aftermath().await;
/// recovery.run(options, |event| println!("{event:?}")).await?;
///
/// // A partition that stays offline does not fail the run.
/// let aftermath = recovery.aftermath(&forecast).await;
/// let unfinished = recovery.unfinished(orders, &aftermath);
/// if !unfinished.is_empty() {
///     return Err(format!("the recovery is incomplete for {unfinished:?}").into());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Recovery<'a> {
    admin: &'a Admin,
    options: RecoveryOptions,
    file: JournalFile,
    view: View,
    fenced: FencedBrokers,
    rejections: Rejections,
    /// Whether missing evidence fails the run.
    strict: bool,
    partitions: BTreeMap<PartitionId, PartitionRecovery>,
}

/// The plan for one partition, and what came of it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionRecovery {
    /// The replicas and the election.
    pub plan: RecoveryPlan,
    /// The result so far.
    pub outcome: RecoveryOutcome,
    /// The result of restoring the replica order, if that was requested.
    pub restore: Option<Result<(), PartitionError>>,
}

/// The result of a recovery for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecoveryOutcome {
    /// No request was sent for this partition.
    Pending,
    /// The planned replica was elected, and has confirmed that it leads.
    Recovered(BrokerId),
    /// The partition needed no election any more, and this broker has confirmed that it leads.
    HasLeader(BrokerId),
    /// Another replica than the planned one won an unclean election, and may have lost records.
    OtherLeader(BrokerId),
    /// The partition was left offline.
    Skipped(RecoveryObstacle),
    /// The controller rejected the new order or the election.
    Failed(PartitionError),
    /// A request was sent, but no broker has confirmed that it leads.
    Unknown,
}

impl<'a> Recovery<'a> {
    /// Reads the view that [`Self::plan`] needs.
    pub async fn read_view(admin: &Admin) -> Result<View, LeadershipError> {
        let options = ViewOptions {
            replication: false,
            ..ViewOptions::default()
        };
        let mut view = read_view(admin, options).await?;
        let is_read = find_starting(admin, &mut view).await
            || boxed(retry_find_starting(admin, &mut view)).await;
        view.may_miss_starting = !is_read;
        Ok(view)
    }

    /// Compares the replicas of the offline partitions for whose topic and index `select` returns
    /// true, without changing the cluster. Also covers the selected partitions in `journal`, whose
    /// order an interrupted recovery has not restored.
    pub async fn plan(
        admin: &'a Admin,
        mut view: View,
        select: impl Fn(&str, i32) -> bool,
        options: RecoveryOptions,
        journal: JournalFile,
    ) -> Result<Self, LeadershipError> {
        let cluster = &view.cluster;
        let stored = journal.journal();
        if !stored.entries.is_empty() && stored.cluster_id != cluster.id {
            return Err(LeadershipError::Plan(PlanError::ForeignCluster {
                planned: stored.cluster_id.clone(),
                actual: cluster.id.clone(),
            }));
        }

        let mut selected = Vec::new();
        for (name, _, partition) in cluster.partitions() {
            let id = (name.clone(), partition.index);
            let needs_recovery = partition.is_offline() || stored.entry(cluster, &id).is_some();
            if needs_recovery && select(name, partition.index) {
                selected.push(id);
            }
        }

        read_elr(admin, &mut view.cluster).await?;
        let fenced = FencedBrokers::probe(admin, &view.cluster, &selected).await;
        let min_isrs = fenced.read_min_isrs(admin, &view, &selected).await;
        let mut plans = plan_all(admin, &view, &selected, &fenced, &options, stored).await;
        judge_stops(&mut view, &mut plans, &fenced, &min_isrs, &options.stopped);
        let rejections = read_rejections(admin, &view).await;

        Ok(Self {
            admin,
            options,
            file: journal,
            view,
            fenced,
            rejections,
            strict: false,
            partitions: plans
                .into_iter()
                .map(|(id, plan)| (id, PartitionRecovery::new(plan)))
                .collect(),
        })
    }

    /// Plans again until each partition has a leader or all its replicas have been read, for at
    /// most `timeout`.
    pub async fn wait(
        &mut self,
        timeout: Duration,
        mut notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let ids: Vec<_> = self.partitions.keys().cloned().collect();
        let mut poller = Poller::new(timeout);
        loop {
            let incomplete = self
                .partitions
                .values()
                .filter(|partition| self.awaits_replica(&partition.plan))
                .count();
            if incomplete == 0 || timeout.is_zero() {
                return Ok(());
            }

            notify(Event::Waiting(incomplete));
            if !poller.tick().await {
                return Ok(());
            }

            let plans = self.plan_again(&ids).await?;
            self.partitions = plans
                .into_iter()
                .map(|(id, plan)| (id, PartitionRecovery::new(plan)))
                .collect();
            self.rejections = read_rejections(self.admin, &self.view).await;
        }
    }

    /// Whether a partition is offline, and a replica that it keeps is unread or shutting down.
    fn awaits_replica(&self, plan: &RecoveryPlan) -> bool {
        match plan.election {
            Err(RecoveryObstacle::HasLeader) => return false,
            Err(RecoveryObstacle::ShuttingDown(_)) => return true,
            _ => {}
        }
        plan.replicas
            .iter()
            .filter(|replica| !self.options.remove.contains(&replica.broker))
            .any(|replica| replica.state.position().is_none())
    }

    /// Returns the error with which the controller is expected to reject a partition's new order,
    /// because it has an unregistered or cordoned broker. A run tries nevertheless.
    pub fn predicted_error(&self, id: &PartitionId) -> Option<PartitionError> {
        let election = self.partitions.get(id)?.plan.election.as_ref().ok()?;
        self.rejections.predict(election.order.as_ref()?)
    }

    /// Returns the fenced brokers that may still acknowledge writes, which the elections discard.
    /// Unless the operator has [confirmed](RecoveryOptions::stopped) their stops, they fail a
    /// strict run, and the [view](Self::view) lists those of the latest wave too.
    pub fn unverified_stops(&self) -> Vec<Unverified> {
        let unclean = self
            .partitions
            .values()
            .filter(|partition| !matches!(partition.outcome, RecoveryOutcome::HasLeader(_)))
            .map(|partition| &partition.plan);
        unverified_stops(unclean)
    }

    /// Returns the brokers whose stops must be [confirmed](RecoveryOptions::stopped) before their
    /// partitions are recovered.
    pub fn unconfirmed_stops(&self) -> BTreeSet<BrokerId> {
        self.partitions
            .values()
            .flat_map(|partition| &partition.plan.replicas)
            .filter(|replica| replica.may_acknowledge)
            .map(|replica| replica.broker)
            .collect()
    }

    /// Finds the consumer groups whose committed offsets lie beyond the logs of the planned
    /// leaders.
    pub async fn groups_beyond_end(&self) -> GroupsBeyondEnd {
        let mut ends = BTreeMap::new();
        for (id, partition) in &self.partitions {
            if let Some((_, end)) = partition.unclean_leader() {
                ends.insert(id.clone(), end);
            }
        }
        groups::groups_beyond(self.admin, &self.view, &ends).await
    }

    /// Runs the planned elections. A partition whose best replica has changed since the plan is
    /// skipped, and per-partition errors do not stop the run. Dropping the future cancels it; a
    /// later recovery with the same journal then completes it.
    pub async fn run(
        &mut self,
        options: WaveOptions,
        notify: impl FnMut(Event),
    ) -> Result<(), LeadershipError> {
        let pending: Vec<_> = self
            .partitions
            .iter()
            .filter(|(_, partition)| partition.outcome == RecoveryOutcome::Pending)
            .map(|(id, _)| id.clone())
            .collect();
        let pending: Vec<_> = pending.iter().collect();

        self.strict = options.strict;
        let health = options.baseline.map(|cluster| HealthCheck {
            baseline: without_evidence(cluster),
            ignored: BTreeSet::new(),
            strict: options.strict,
            recovery_wait: RECOVERY_WAIT,
        });
        let waves = (options.batch_size, options.pause);
        let gate = Gate::new(health, None);
        run_waves(self, &pending, waves, gate, &Terms::default(), notify).await
    }

    /// Each partition's plan and outcome.
    pub fn partitions(&self) -> &BTreeMap<PartitionId, PartitionRecovery> {
        &self.partitions
    }

    /// The cluster as it was last read.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the selected partitions that the plan lacks, but that may need a recovery according
    /// to the last view: they have gone offline since, or their leader does not work. Only once
    /// that broker is fenced does the metadata show whether they have another leader. A recovery is
    /// incomplete while there are any.
    pub fn unplanned(&self, select: impl Fn(&str, i32) -> bool) -> Vec<PartitionId> {
        let partitions = self.view.cluster.partitions();
        partitions
            .filter(|(.., partition)| !self.view.has_working_leader(partition))
            .map(|(name, _, partition)| (name.clone(), partition.index))
            .filter(|id| select(&id.0, id.1) && !self.partitions.contains_key(id))
            .collect()
    }

    /// Returns the selected partitions that keep a run from being complete. They lack their planned
    /// leader or their original order, are below their min ISR in the `aftermath`, or are
    /// [unplanned](Self::unplanned).
    pub fn unfinished(
        &self,
        select: impl Fn(&str, i32) -> bool,
        aftermath: &Aftermath,
    ) -> Vec<PartitionId> {
        let mut unfinished = Vec::new();
        for (id, partition) in &self.partitions {
            let is_led = matches!(
                partition.outcome,
                RecoveryOutcome::Recovered(_) | RecoveryOutcome::HasLeader(_)
            );
            let state = aftermath.partitions.get(id);
            let is_below_min_isr = state.is_some_and(PartitionAftermath::is_below_min_isr);

            if !is_led || is_below_min_isr || self.unrestored_order(id).is_some() {
                unfinished.push(id.clone());
            }
        }

        unfinished.extend(self.unplanned(select));
        unfinished
    }

    /// Returns the order that a partition must still get back, if a recovery has changed it.
    pub fn unrestored_order(&self, id: &PartitionId) -> Option<&[BrokerId]> {
        let entry = self.file.journal().entry(&self.view.cluster, id)?;
        Some(&entry.original)
    }

    async fn plan_again(
        &mut self,
        ids: &[PartitionId],
    ) -> Result<BTreeMap<PartitionId, RecoveryPlan>, LeadershipError> {
        // These can take seconds, so they precede the view on which an election depends.
        let fenced = FencedBrokers::probe(self.admin, &self.view.cluster, ids).await;
        let min_isrs = fenced.read_min_isrs(self.admin, &self.view, ids).await;
        let mut view = Self::read_view(self.admin).await?;
        if view.cluster.id != self.view.cluster.id {
            return Err(LeadershipError::Plan(PlanError::ForeignCluster {
                planned: self.view.cluster.id.clone(),
                actual: view.cluster.id,
            }));
        }

        read_elr(self.admin, &mut view.cluster).await?;
        self.fenced.update(fenced, &view.cluster);
        self.view = view;

        let journal = self.file.journal();
        let mut plans = plan_all(
            self.admin,
            &self.view,
            ids,
            &self.fenced,
            &self.options,
            journal,
        )
        .await;
        let confirmed = &self.options.stopped;
        judge_stops(
            &mut self.view,
            &mut plans,
            &self.fenced,
            &min_isrs,
            confirmed,
        );
        Ok(plans)
    }
}

impl PartitionRecovery {
    /// Returns the replica that has won or would win an unclean election, and its end offset.
    fn unclean_leader(&self) -> Option<(BrokerId, Offset)> {
        let leader = match self.outcome {
            RecoveryOutcome::HasLeader(_) => return None,
            RecoveryOutcome::Recovered(leader) | RecoveryOutcome::OtherLeader(leader) => leader,
            _ => self.plan.election.as_ref().ok()?.leader,
        };
        Some((leader, self.plan.replica(leader)?.state.position()?.end))
    }

    fn new(plan: RecoveryPlan) -> Self {
        let outcome = match &plan.election {
            Ok(_) | Err(RecoveryObstacle::HasLeader) => RecoveryOutcome::Pending,
            Err(obstacle) => RecoveryOutcome::Skipped(obstacle.clone()),
        };
        Self {
            plan,
            outcome,
            restore: None,
        }
    }
}

/// Compares the replicas of those of `partitions` that are offline in `view`, and returns what a
/// [`Recovery`] would do once the operator has confirmed the `stopped` brokers. This only reads.
pub async fn compare_replicas(
    admin: &Admin,
    view: &View,
    partitions: &[PartitionId],
    stopped: &BTreeSet<BrokerId>,
) -> BTreeMap<PartitionId, RecoveryPlan> {
    let mut options = RecoveryOptions::default();
    options.stopped.clone_from(stopped);
    let journal = RecoveryJournal::default();
    let fenced = FencedBrokers::probe(admin, &view.cluster, partitions).await;
    let min_isrs = fenced.read_min_isrs(admin, view, partitions).await;

    let mut plans = plan_all(admin, view, partitions, &fenced, &options, &journal).await;
    for ((topic, _), plan) in &mut plans {
        // An unclean election can replace the old leader even where a recovery would not.
        fenced.mark_unverified_stops(view, plan);
        fenced.require_confirmation(view, plan, min_isrs.get(topic).copied(), &options.stopped);
    }
    plans
}

/// Reads the replicas of `ids`, and plans each recovery. Omits the partitions that no longer exist.
async fn plan_all(
    admin: &Admin,
    view: &View,
    ids: &[PartitionId],
    fenced: &FencedBrokers,
    options: &RecoveryOptions,
    journal: &RecoveryJournal,
) -> BTreeMap<PartitionId, RecoveryPlan> {
    let offline: Vec<_> = find_all(&view.cluster, ids)
        .filter(|(_, partition)| partition.is_offline())
        .collect();
    let mut logs = logs::read_logs(admin, view, &offline, fenced).await;

    let mut plans = BTreeMap::new();
    for (id, partition) in find_all(&view.cluster, ids) {
        let logs = logs.remove(id).unwrap_or_default();
        let entry = journal.entry(&view.cluster, id);
        let mut plan = plan_recovery(view, partition, &logs, options, entry);

        // The confirmation of its stop also ends the wait for a paused broker's log.
        let mut causes = plan.replicas.iter().map(|replica| replica.unread_cause);
        if plan.election.is_ok() || causes.any(|cause| cause == Some(UnreadCause::Paused)) {
            fenced.mark_unverified_stops(view, &mut plan);
        }
        plans.insert(id.clone(), plan);
    }
    plans
}

/// Rules out the elections that need the confirmation of a stop, and adds the unverified stops that
/// are not `confirmed` to `view`.
fn judge_stops(
    view: &mut View,
    plans: &mut BTreeMap<PartitionId, RecoveryPlan>,
    fenced: &FencedBrokers,
    min_isrs: &MinIsrs,
    confirmed: &BTreeSet<BrokerId>,
) {
    for ((topic, _), plan) in plans.iter_mut() {
        fenced.require_confirmation(view, plan, min_isrs.get(topic).copied(), confirmed);
    }

    // A strict run believes no confirmation that the broker's own response contradicts.
    let is_confirmed = |id| confirmed.contains(&id) && !fenced.is_serving(id);
    let mut stops = unverified_stops(plans.values());
    stops.retain(|stop| !stop.broker.is_some_and(is_confirmed));
    view.unverified.extend(stops);
}

/// Returns one item for each fenced broker that may still act as a leader.
fn unverified_stops<'a>(plans: impl Iterator<Item = &'a RecoveryPlan>) -> Vec<Unverified> {
    let mut stops = BTreeMap::new();
    for replica in plans.flat_map(|plan| &plan.replicas) {
        if let Some(stop) = &replica.unverified_stop {
            stops.insert(replica.broker, stop);
        }
    }
    stops.into_values().cloned().collect()
}

async fn read_rejections(admin: &Admin, view: &View) -> Rejections {
    let mut rejections = Rejections::new(view);
    rejections.read_registrations(admin, &view.cluster).await;
    rejections
}

/// Adds the eligible leader replicas, which Metadata lacks. They matter only if the ISR is empty.
/// Unselected partitions count too, because they decide in which order their brokers may start.
pub(crate) async fn read_elr(admin: &Admin, cluster: &mut Cluster) -> Result<(), LeadershipError> {
    let topics: BTreeSet<_> = cluster
        .partitions()
        .filter(|(.., partition)| partition.reported_isr.is_empty())
        .map(|(name, ..)| name.clone())
        .collect();
    if topics.is_empty() {
        return Ok(());
    }

    let described = observe_with_elr(admin, &TopicSelection::named(topics)).await?;
    for (name, _, new) in described.partitions() {
        if let Some(partition) = cluster.partition_mut(name, new.index)
            && partition.leader_epoch == new.leader_epoch
        {
            partition.elr.clone_from(&new.elr);
            partition.last_known_elr.clone_from(&new.last_known_elr);
        }
    }
    Ok(())
}

fn find_all<'a>(
    cluster: &'a Cluster,
    ids: &'a [PartitionId],
) -> impl Iterator<Item = (&'a PartitionId, &'a Partition)> {
    ids.iter()
        .filter_map(|id| Some((id, cluster.partition(&id.0, id.1)?)))
}
