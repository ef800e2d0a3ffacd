//! The steps of one wave of a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_plan::{
    BrokerStatus, Cluster, PartitionId, RecoveryJournal, RecoveryObstacle, RecoveryPlan,
};
use klamm_protocol::{BrokerId, ErrorCode};
use tokio::time::Instant;

use super::{PartitionRecovery, Recovery, RecoveryOutcome, find_all, topic_partition};
use crate::client::Route;
use crate::leadership::moves::batched::Work;
use crate::leadership::moves::health::Stage;
use crate::leadership::moves::reorder::reorder;
use crate::leadership::moves::request::{Outcome, elect, without_late_retries};
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{Focus, Reading};
use crate::leadership::{LeadershipError, Poller};
use crate::{
    Admin, ClientError, ElectionType, MAX_ELECTIONS_PER_REQUEST, PartitionError, ReplicaOffsetKind,
    TopicSelection,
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
            let led = self.verify_leaders(open).await?;
            self.restore_orders(&led).await?;
        }
        let outcomes = wave.iter().map(|&id| &self.partitions[id].outcome);
        let is_failure = |it: &&_| {
            !matches!(
                it,
                RecoveryOutcome::Recovered(_) | RecoveryOutcome::HasLeader(_)
            )
        };
        Ok(outcomes.filter(is_failure).count())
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

    async fn reorder(&mut self, open: &mut Vec<PartitionId>) -> Result<(), LeadershipError> {
        let orders = self.offline(open).into_iter().filter_map(|id| {
            let election = self.partitions[&id].plan.election.as_ref().ok()?;
            Some((id, election.order.clone()?))
        });
        let orders: Orders = orders.collect();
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
                journal.entries.remove(&id);
                let earlier = before.entries.get(&id).cloned();
                journal.entries.extend(earlier.map(|it| (id.clone(), it)));
            }
            self.partition_mut(&id).outcome = RecoveryOutcome::Failed(error);
        }
        self.save(journal)
    }

    async fn elect(&mut self, open: &mut Vec<PartitionId>) -> Result<(), LeadershipError> {
        let offline = self.offline(open);
        if offline.is_empty() {
            return Ok(());
        }
        for id in &offline {
            self.partition_mut(id).outcome = RecoveryOutcome::Unknown;
        }
        let partitions: Vec<_> = offline.iter().map(topic_partition).collect();
        let (unclean, mut outcomes) = (ElectionType::Unclean, BTreeMap::new());
        // A request that has timed out is not repeated: the planned leader may have been fenced
        // since, and a worse replica would win.
        let admin = without_late_retries(self.admin);
        let result = elect(&admin, unclean, &partitions, false, &mut outcomes).await;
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
        let mut led = BTreeSet::new();
        while !unverified.is_empty() && poller.tick().await {
            let topics = BTreeSet::from_iter(unverified.iter().map(|id| id.0.clone()));
            let topics = TopicSelection::named(topics);
            let seen = read_metadata(self.admin, Route::Discovery, &topics).await?;
            let mut claims: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
            for (id, partition) in find_all(&seen, &unverified) {
                let known = self.view.cluster.partition(&id.0, id.1);
                if let Some(leader) = partition.leader
                    && known.is_some_and(|known| known.leader_epoch <= partition.leader_epoch)
                {
                    claims.entry(leader).or_default().push(topic_partition(id));
                    led.insert(id.clone());
                }
            }
            let mut verified = BTreeSet::new();
            for (leader, partitions) in claims {
                let kind = ReplicaOffsetKind::HighWatermark;
                let offsets = self
                    .admin
                    .replica_offsets(leader, &partitions, kind, timeout);
                for (id, result) in offsets.await.unwrap_or_default() {
                    // Below its min ISR, a new leader cannot advance the high watermark.
                    let error = result.err().map(|error| error.code);
                    if error.is_none_or(|code| code == ErrorCode::OFFSET_NOT_AVAILABLE) {
                        let id = (id.topic, id.partition.0);
                        self.partition_mut(&id).confirm(leader);
                        verified.insert(id);
                    }
                }
            }
            unverified.retain(|id| !verified.contains(id));
        }
        for id in &unverified {
            self.partition_mut(id).outcome = RecoveryOutcome::Unknown;
        }
        Ok(led.into_iter().collect())
    }

    async fn restore_orders(&mut self, led: &[PartitionId]) -> Result<(), LeadershipError> {
        let is_kept = |id: &BrokerId| {
            !self.options.remove.contains(id) || self.view.cluster.brokers.contains_key(id)
        };
        let orders = led.iter().filter_map(|id| {
            let order = (self.file.journal()).order_to_restore(&self.view.cluster, id)?;
            Some((id.clone(), order.into_iter().filter(is_kept).collect()))
        });
        let mut orders: Orders = orders.collect();
        self.record(&orders)?;
        let mut errors = self.set_orders(&orders).await?;
        orders.retain(|id, _| {
            let result = errors.remove(id).map_or(Ok(()), Err);
            self.partition_mut(id).restore.insert(result).is_ok()
        });
        // A later run must not mistake a temporary order in stale metadata for the original one.
        match (orders.last_key_value(), led.last()) {
            (Some((id, order)), _) => self.wait_for_propagation(id, order).await,
            (None, Some(id)) => self.wait_for_propagation(id, &[]).await,
            (None, None) => {}
        }
        let mut journal = self.file.journal().clone();
        journal.entries.retain(|id, _| !orders.contains_key(id));
        self.save(journal)
    }

    /// Waits until every broker shows a partition with a leader and with `order`. Brokers apply
    /// changes in order, so they then have the earlier ones too. A timeout is ignored, because the
    /// controller has already committed the changes.
    async fn wait_for_propagation(&self, (name, index): &PartitionId, order: &[BrokerId]) {
        let topic = TopicSelection::named([name.clone()]);
        let is_behind = |seen: Cluster| {
            let partition = seen.partition(name, *index);
            partition.is_some_and(|it| it.leader.is_none() || !it.replicas.starts_with(order))
        };
        let propagated = async {
            for (&broker, state) in &self.view.brokers {
                let mut poller = Poller::new(PROPAGATION_TIMEOUT);
                while state.status == BrokerStatus::Responding
                    && (read_metadata(self.admin, Route::Node(broker), &topic).await)
                        .is_ok_and(is_behind)
                    && poller.tick().await
                {}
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
        let removes = orders.iter().any(|(id, order)| {
            let partition = self.view.cluster.partition(&id.0, id.1);
            partition.is_some_and(|partition| order.len() < partition.replicas.len())
        });
        let lists = orders.iter();
        let lists = lists.map(|(id, order)| (topic_partition(id), Some(order.clone())));
        let mut outcomes = BTreeMap::new();
        reorder(self.admin, &lists.collect(), removes, &mut outcomes).await?;
        let errors = orders
            .keys()
            .filter_map(|id| match outcomes.remove(&topic_partition(id)) {
                Some(Outcome::Failed(error)) => Some((id.clone(), error)),
                _ => None,
            });
        Ok(errors.collect())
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
        let partitions = find_all(&self.view.cluster, ids);
        let offline = partitions.filter(|(_, partition)| partition.is_offline());
        offline.map(|(id, _)| id.clone()).collect()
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
        let unverified = |plan: &RecoveryPlan| {
            let replicas = plan
                .replicas
                .iter()
                .filter(|it| it.unverified_stop.is_some());
            BTreeSet::from_iter(replicas.map(|it| it.broker))
        };
        later.election.as_ref().ok().map(|it| it.leader) == self.planned_leader()
            && unverified(later).is_subset(&unverified(&self.plan))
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
