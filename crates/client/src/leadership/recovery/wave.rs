//! The steps of one wave of a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    BrokerStatus, Cluster, PartitionId, RecoveryJournal, RecoveryObstacle, RecoveryPlan,
};
use klamm_protocol::{BrokerId, ErrorCode};
use tokio::time::Instant;

use super::{PartitionRecovery, Recovery, RecoveryOutcome, find_all, topic_partition};
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::health::Stage;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{Focus, Reading};
use crate::leadership::reorder::reorder;
use crate::leadership::request::{Outcome, elect};
use crate::leadership::session::sending_once;
use crate::leadership::{LeadershipError, Poller};
use crate::raw::Route;
use crate::{
    Admin, ClientError, ElectionType, MAX_ELECTIONS_PER_REQUEST, PartitionError, ReplicaOffsetKind,
    TopicPartition, TopicSelection,
};

/// How long a wave waits for every broker's metadata to show its result.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);
/// After a slower reorder, the replicas are read again. The request may have waited for the planned
/// leader itself, and once that broker is fenced, the election would choose a worse replica.
const MAX_PLAN_AGE: Duration = Duration::from_secs(3);

type Orders = BTreeMap<PartitionId, Vec<BrokerId>>;

impl Work for Recovery<'_> {
    type Change = PartitionId;

    fn admin(&self) -> &Admin {
        self.admin
    }

    fn partition(id: &PartitionId) -> PartitionId {
        id.clone()
    }

    async fn observe(&mut self, _: Stage, _: &Focus) -> Result<Reading, LeadershipError> {
        Self::read_view(self.admin).await.map(Reading::complete)
    }

    async fn apply(&mut self, wave: &[&PartitionId]) -> Result<usize, LeadershipError> {
        // The controller's limit on records per operation applies to reassignments as well.
        for batch in wave.chunks(MAX_ELECTIONS_PER_REQUEST) {
            let mut open: Vec<_> = batch.iter().copied().cloned().collect();
            self.check_plans(&mut open).await?;

            let checked_at = Instant::now();
            self.reorder(&mut open).await?;
            if checked_at.elapsed() > MAX_PLAN_AGE && !open.is_empty() {
                self.check_plans(&mut open).await?;
            }

            self.elect(&mut open).await?;
            let with_leader = self.verify_leaders(open).await?;
            self.restore_orders(&with_leader).await?;
        }

        let failures = wave.iter().filter(|&&id| {
            let outcome = &self.partitions[id].outcome;
            !matches!(
                outcome,
                RecoveryOutcome::Recovered(_) | RecoveryOutcome::HasLeader(_)
            )
        });
        Ok(failures.count())
    }
}

impl Recovery<'_> {
    /// Reads the replicas again, because the plan may have waited for a confirmation or for earlier
    /// waves. Like the later steps, this removes from `open` the partitions that cannot proceed.
    async fn check_plans(&mut self, open: &mut Vec<PartitionId>) -> Result<(), LeadershipError> {
        let mut plans = self.plan_again(open).await?;
        if self.strict
            && let Some(item) = self.view.unverified.first()
        {
            return Err(LeadershipError::Unverified(item.clone()));
        }

        open.retain(|id| {
            let partition = self.partition_mut(id);
            let Some(plan) = plans.remove(id) else {
                partition.outcome = RecoveryOutcome::Skipped(RecoveryObstacle::Changed);
                return false;
            };

            match &plan.election {
                // The old plan shows which logs were at stake.
                Err(RecoveryObstacle::HasLeader) => {}
                // The operator has not confirmed this election.
                Ok(_) if !partition.covers(&plan) => {
                    partition.plan = plan;
                    partition.outcome = RecoveryOutcome::Skipped(RecoveryObstacle::Changed);
                }
                _ => *partition = PartitionRecovery::new(plan),
            }
            partition.outcome == RecoveryOutcome::Pending
        });
        Ok(())
    }

    /// Moves each planned leader to the front of its replica list.
    async fn reorder(&mut self, open: &mut Vec<PartitionId>) -> Result<(), LeadershipError> {
        let mut orders = Orders::new();
        for id in self.offline(open) {
            if let Ok(election) = &self.partitions[&id].plan.election
                && let Some(order) = &election.order
            {
                orders.insert(id, order.clone());
            }
        }
        if orders.is_empty() {
            return Ok(());
        }

        let before = self.file.journal().clone();
        self.record(&orders)?;
        let errors = match self.set_orders(&orders).await {
            Err(error @ ClientError::NotAuthorized { .. }) => {
                self.save(before)?;
                return Err(error.into());
            }
            result => result?,
        };
        open.retain(|id| !errors.contains_key(id));

        let mut journal = self.file.journal().clone();
        for (id, error) in errors {
            // After other errors, such as a timeout, the order may have changed.
            if error.code == ErrorCode::INVALID_REPLICA_ASSIGNMENT {
                match before.entries.get(&id) {
                    Some(earlier) => journal.entries.insert(id.clone(), earlier.clone()),
                    None => journal.entries.remove(&id),
                };
            }
            self.partition_mut(&id).outcome = RecoveryOutcome::Failed(error);
        }
        self.save(journal)
    }

    /// Requests an unclean election for the `open` partitions that are still offline.
    async fn elect(&mut self, open: &mut Vec<PartitionId>) -> Result<(), LeadershipError> {
        let offline = self.offline(open);
        if offline.is_empty() {
            return Ok(());
        }

        // This outcome remains if the future is dropped during the request.
        for id in &offline {
            self.partition_mut(id).outcome = RecoveryOutcome::Unknown;
        }

        let partitions: Vec<_> = offline.iter().map(topic_partition).collect();
        let mut outcomes = BTreeMap::new();
        // A request that has timed out is not repeated: the planned leader may have been fenced
        // since, and a worse replica would win.
        let admin = sending_once(self.admin);
        let result = elect(
            &admin,
            ElectionType::Unclean,
            &partitions,
            false,
            &mut outcomes,
        )
        .await;
        for (id, partition) in offline.iter().zip(&partitions) {
            self.partition_mut(id).outcome = match outcomes.remove(partition) {
                Some(Outcome::Failed(error)) => RecoveryOutcome::Failed(error),
                Some(_) => RecoveryOutcome::Unknown,
                None => RecoveryOutcome::Pending,
            };
        }
        open.retain(|id| !matches!(self.partitions[id].outcome, RecoveryOutcome::Failed(_)));
        Ok(result?)
    }

    /// Waits until the metadata shows a leader for each partition, and that broker serves a request
    /// that only a leader serves. Returns the partitions whose metadata showed a leader.
    async fn verify_leaders(
        &mut self,
        mut unverified: Vec<PartitionId>,
    ) -> Result<Vec<PartitionId>, LeadershipError> {
        let timeout = self.admin.deadline(None).total();
        let mut poller = Poller::new(timeout);
        let mut with_leader = BTreeSet::new();

        while !unverified.is_empty() && poller.tick().await {
            let names: BTreeSet<_> = unverified.iter().map(|(name, _)| name.clone()).collect();
            let topics = TopicSelection::named(names);
            let seen = read_metadata(self.admin, Route::Discovery, &topics).await?;

            let mut by_leader: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
            for (id, partition) in find_all(&seen, &unverified) {
                // Stale metadata may still show the leader from before the outage.
                let known = self.view.cluster.partition(&id.0, id.1);
                let is_current =
                    known.is_some_and(|known| known.leader_epoch <= partition.leader_epoch);
                if is_current && let Some(leader) = partition.leader {
                    by_leader
                        .entry(leader)
                        .or_default()
                        .push(topic_partition(id));
                    with_leader.insert(id.clone());
                }
            }

            let mut verified = BTreeSet::new();
            for (leader, partitions) in by_leader {
                verified.extend(self.confirm_leader(leader, &partitions, timeout).await);
            }
            unverified.retain(|id| !verified.contains(id));
        }

        for id in &unverified {
            self.partition_mut(id).outcome = RecoveryOutcome::Unknown;
        }
        Ok(with_leader.into_iter().collect())
    }

    /// Reads the high watermarks of `partitions` from `leader`. Records and returns the partitions
    /// for which it responds as the leader.
    async fn confirm_leader(
        &mut self,
        leader: BrokerId,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> Vec<PartitionId> {
        let kind = ReplicaOffsetKind::HighWatermark;
        let offsets = self
            .admin
            .replica_offsets(leader, partitions, kind, timeout)
            .await;

        let mut confirmed = Vec::new();
        for (id, result) in offsets.unwrap_or_default() {
            let is_leader = match result {
                Ok(_) => true,
                // Below its min ISR, a new leader cannot advance the high watermark.
                Err(error) => error.code == ErrorCode::OFFSET_NOT_AVAILABLE,
            };
            if is_leader {
                let id = (id.topic, id.partition.0);
                self.partition_mut(&id).confirm(leader);
                confirmed.push(id);
            }
        }
        confirmed
    }

    /// Restores the original orders of partitions that have a leader, and then removes them from
    /// the journal.
    async fn restore_orders(&mut self, with_leader: &[PartitionId]) -> Result<(), LeadershipError> {
        let cluster = &self.view.cluster;
        // A broker to remove keeps its replica if it has returned.
        let is_kept =
            |id: &BrokerId| !self.options.remove.contains(id) || cluster.brokers.contains_key(id);
        let mut orders = Orders::new();
        for id in with_leader {
            if let Some(mut order) = self.file.journal().order_to_restore(cluster, id) {
                order.retain(is_kept);
                orders.insert(id.clone(), order);
            }
        }

        self.record(&orders)?;
        let mut errors = self.set_orders(&orders).await?;

        let mut restored = Orders::new();
        for (id, order) in orders {
            let result = errors.remove(&id).map_or(Ok(()), Err);
            if result.is_ok() {
                restored.insert(id.clone(), order);
            }
            self.partition_mut(&id).restore = Some(result);
        }

        // A later run must not mistake a temporary order in stale metadata for the original one.
        if let Some((id, order)) = restored.last_key_value() {
            self.wait_for_propagation(id, order).await;
        } else if let Some(id) = with_leader.last() {
            self.wait_for_propagation(id, &[]).await;
        }

        let mut journal = self.file.journal().clone();
        journal.entries.retain(|id, _| !restored.contains_key(id));
        self.save(journal)
    }

    /// Waits until every broker shows a partition with a leader and with `order`. Brokers apply
    /// changes in order, so they then have the earlier ones too. A timeout is ignored, because the
    /// controller has already committed the changes.
    async fn wait_for_propagation(&self, (name, index): &PartitionId, order: &[BrokerId]) {
        let topic = TopicSelection::named([name.clone()]);
        let is_behind = |seen: Cluster| {
            seen.partition(name, *index).is_some_and(|partition| {
                partition.leader.is_none() || !partition.replicas.starts_with(order)
            })
        };

        let propagated = async {
            for (&broker, state) in &self.view.brokers {
                if state.status != BrokerStatus::Responding {
                    continue;
                }

                let mut poller = Poller::new(PROPAGATION_TIMEOUT);
                while let Ok(seen) = read_metadata(self.admin, Route::Node(broker), &topic).await {
                    if !is_behind(seen) || !poller.tick().await {
                        break;
                    }
                }
            }
        };
        let _ = tokio::time::timeout(PROPAGATION_TIMEOUT, propagated).await;
    }

    /// Sets replica lists, and returns the partitions that the controller rejected.
    async fn set_orders(
        &self,
        orders: &Orders,
    ) -> Result<BTreeMap<PartitionId, PartitionError>, ClientError> {
        if orders.is_empty() {
            return Ok(BTreeMap::new());
        }

        let removes_replica = orders.iter().any(|(id, order)| {
            let partition = self.view.cluster.partition(&id.0, id.1);
            partition.is_some_and(|partition| order.len() < partition.replicas.len())
        });
        let lists = orders
            .iter()
            .map(|(id, order)| (topic_partition(id), Some(order.clone())))
            .collect();
        let mut outcomes = BTreeMap::new();
        reorder(self.admin, &lists, removes_replica, &mut outcomes).await?;

        let mut errors = BTreeMap::new();
        for id in orders.keys() {
            if let Some(Outcome::Failed(error)) = outcomes.remove(&topic_partition(id)) {
                errors.insert(id.clone(), error);
            }
        }
        Ok(errors)
    }

    /// Makes the journal durable with `orders`, which may then be requested.
    fn record(&mut self, orders: &Orders) -> Result<(), LeadershipError> {
        let mut journal = self.file.journal().clone();
        for (id, order) in orders {
            journal.record(&self.view.cluster, id, order);
        }
        self.save(journal)
    }

    fn save(&mut self, journal: RecoveryJournal) -> Result<(), LeadershipError> {
        self.file.save(journal).map_err(LeadershipError::Journal)
    }

    fn offline(&self, ids: &[PartitionId]) -> Vec<PartitionId> {
        find_all(&self.view.cluster, ids)
            .filter(|(_, partition)| partition.is_offline())
            .map(|(id, _)| id.clone())
            .collect()
    }

    fn partition_mut(&mut self, id: &PartitionId) -> &mut PartitionRecovery {
        let partition = self.partitions.get_mut(id);
        partition.expect("a wave holds only planned partitions")
    }
}

impl PartitionRecovery {
    fn planned_leader(&self) -> Option<BrokerId> {
        Some(self.plan.election.as_ref().ok()?.leader)
    }

    /// Whether the confirmation of this plan covers a `later` one: it has the same winner, and no
    /// further broker may still be running.
    fn covers(&self, later: &RecoveryPlan) -> bool {
        let may_be_running = |plan: &RecoveryPlan| -> BTreeSet<BrokerId> {
            plan.replicas
                .iter()
                .filter(|replica| replica.unverified_stop.is_some())
                .map(|replica| replica.broker)
                .collect()
        };
        let later_leader = later.election.as_ref().ok().map(|election| election.leader);

        later_leader == self.planned_leader()
            && may_be_running(later).is_subset(&may_be_running(&self.plan))
    }

    /// Records that `leader` has confirmed its leadership.
    fn confirm(&mut self, leader: BrokerId) {
        let replica = self.plan.replica(leader);
        let is_clean = replica.is_some_and(|replica| replica.is_clean_candidate);
        self.outcome = match self.planned_leader() {
            Some(planned) if planned == leader => RecoveryOutcome::Recovered(leader),
            Some(_) if !is_clean => RecoveryOutcome::OtherLeader(leader),
            _ => RecoveryOutcome::HasLeader(leader),
        };
    }
}
