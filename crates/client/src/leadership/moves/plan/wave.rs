//! Sends the requests of one wave, and waits until the brokers show its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_plan::{BrokerStatus, Cluster, Move, Operation, Partition, Step};
use tokio::task::JoinSet;

use super::Executor;
use crate::leadership::moves::name_of;
use crate::leadership::moves::paced::PacedWork;
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::reorder::reorder;
use crate::leadership::request::{Outcome, elect};
use crate::leadership::session::avoiding;
use crate::leadership::{LeadershipError, Poller};
use crate::raw::Route;
use crate::{
    BrokerId, ElectLeadersError, ElectionType, PartitionError, TopicPartition, TopicSelection,
};

/// How long the executor waits for every broker's metadata to show a wave's changes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

impl Executor<'_> {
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
    pub(super) async fn reorder(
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
            self.requested.remove(&name_of(change));
            if reorder {
                let goal = self.plan.goal(change, &self.view.cluster);
                orders.insert(name_of(change), Some(goal.into_owned()));
            }
            if elect {
                elections.insert(name_of(change));
            }
        }

        if !orders.is_empty() {
            self.rivals.note_reordered(orders.keys().cloned());
            let admin = avoiding(self.admin, self.drained());
            reorder(&admin, &orders, false, &mut self.requested).await?;
        }

        // After a failed reorder, an election would choose the old preferred replica.
        elections.retain(|id| !orders.contains_key(id) || self.was_accepted(id));
        for change in batch
            .iter()
            .filter(|change| elections.contains(&name_of(change)))
        {
            self.lagging_leaders.extend(self.lagging_leader(change));
            if self.must_wait(change) {
                self.admitted_elections.insert(name_of(change));
            }
        }
        Ok(elections)
    }

    /// Makes the `elections` of a reordered `batch`, and waits until the brokers show its changes.
    pub(super) async fn complete(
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
        if let Some(last) = done.max_by_key(|change| elections.contains(&name_of(change))) {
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
    pub(super) async fn confirm(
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
        unconfirmed.retain(|change| self.was_accepted(&name_of(change)));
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
                    Step::Change { .. } => elections.contains(&name_of(change)),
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
