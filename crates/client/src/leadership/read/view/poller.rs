//! Polls the view during a wait.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{Cluster, PartitionId, View};
use klamm_protocol::BrokerId;

use super::refresh::{Coverage, Focus, Refresher};
use super::scope::{Scope, partitions_where};
use super::{Query, ViewOptions};
use crate::Admin;
use crate::leadership::LeadershipError;

/// Repeats [`read_view`](super::read_view) for a caller that waits for a cluster to recover.
///
/// On a large cluster, most polls read only the brokers, the under-replicated partitions and those
/// of the watched brokers. The other topics keep their earlier state. A verdict therefore needs the
/// view that [`Self::confirm`] returns.
#[derive(Debug)]
pub struct ViewPoller {
    pub(crate) options: ViewOptions,
    refresher: Refresher,
    view: Option<View>,
    /// The view before a reset, if it had stalled links. They need no second wait.
    stalled: Option<View>,
    is_partial: bool,
}

impl ViewPoller {
    /// Creates a poller whose first poll reads everything.
    pub fn new(options: ViewOptions) -> Self {
        Self {
            options,
            refresher: Refresher::default(),
            view: None,
            stalled: None,
            is_partial: false,
        }
    }

    /// Updates the view, including every partition with a replica on a `watched` broker. A complete
    /// read of a large cluster takes long, so those partitions are read again at its end.
    pub async fn poll(
        &mut self,
        admin: &Admin,
        watched: &BTreeSet<BrokerId>,
    ) -> Result<&View, LeadershipError> {
        self.poll_query(admin, self.options.into(), watched).await
    }

    /// Makes the last poll fit for a verdict about the `watched` brokers, and must directly follow
    /// it.
    ///
    /// If that poll was partial, this reads everything. If it read all of a large cluster, its
    /// first evidence is old, so this reads the watched partitions again. Otherwise, it sends no
    /// request.
    pub async fn confirm(
        &mut self,
        admin: &Admin,
        watched: &BTreeSet<BrokerId>,
    ) -> Result<&View, LeadershipError> {
        self.confirm_query(admin, self.options.into(), watched)
            .await
    }

    pub(crate) async fn confirm_query(
        &mut self,
        admin: &Admin,
        query: Query<'_>,
        watched: &BTreeSet<BrokerId>,
    ) -> Result<&View, LeadershipError> {
        if self.is_partial || self.view.is_none() {
            self.reset();
            return self.poll_query(admin, query, watched).await;
        }

        if self.is_large() && !watched.is_empty() {
            return self.poll_query(admin, query, watched).await;
        }

        Ok(self.view.as_ref().expect("a read has succeeded"))
    }

    pub(crate) async fn poll_query(
        &mut self,
        admin: &Admin,
        query: Query<'_>,
        watched: &BTreeSet<BrokerId>,
    ) -> Result<&View, LeadershipError> {
        let coverage = self.read(admin, query, watched).await?;
        self.is_partial = coverage == Coverage::Partial;

        // The evidence from the start of a lengthy read is old by now.
        if coverage == Coverage::Lengthy && !watched.is_empty() {
            self.read(admin, query, watched).await?;
        }

        Ok(self.view.as_ref().expect("a read has succeeded"))
    }

    async fn read(
        &mut self,
        admin: &Admin,
        mut query: Query<'_>,
        watched: &BTreeSet<BrokerId>,
    ) -> Result<Coverage, LeadershipError> {
        query.options.is_polled = true;

        let previous = self.view.as_ref().or(self.stalled.as_ref());
        let focus = match previous {
            Some(view) => Focus {
                scope: Scope::Partitions(unhealthy_partitions(view)),
                watched: watched.clone(),
                retested: view.brokers.keys().copied().collect(),
            },
            None => Scope::Everything.into(),
        };

        let reading = self.refresher.read(admin, query, previous, &focus).await?;
        let coverage = reading.coverage;

        let view = self.view.get_or_insert_with(|| View::new(Cluster::new("")));
        reading.apply_to(view);
        Ok(coverage)
    }

    /// Whether the last poll left out any topics.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    pub(crate) fn is_large(&self) -> bool {
        self.refresher.is_large()
    }

    /// The result of the last poll.
    pub(crate) fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    /// Makes the next poll read everything.
    pub fn reset(&mut self) {
        let stalled = self
            .view
            .take()
            .filter(|view| !view.stalled_links.is_empty());
        *self = Self {
            stalled,
            ..Self::new(self.options)
        };
    }

    /// The pause before the next poll that keeps the download below about 1 MB/s.
    pub fn pause(&self) -> Duration {
        self.refresher.pause
    }
}

/// Returns the partitions that are under-replicated or offline, or whose min ISR is unknown.
fn unhealthy_partitions(view: &View) -> BTreeSet<PartitionId> {
    partitions_where(&view.cluster, |name, partition| {
        partition.isr.len() < partition.replicas.len()
            || partition.leader.is_none()
            || view.min_isr_errors.contains_key(name)
    })
}

/// Removes the followers that have joined since `before` from the ISRs of `after`. A read waits for
/// such a replica, so a caller that needs a stable cluster would otherwise never see an ISR flap.
///
/// The followers stay in the reported ISRs, where [`View::check_stop`] finds them.
pub(super) fn keep_out_of_sync(before: &Cluster, after: &mut Cluster) {
    for (name, _, old) in before.partitions() {
        let was_under_replicated = old.reported_isr.len() < old.replicas.len();

        if was_under_replicated
            && let Some(new) = after.partition_mut(name, old.index)
            && new.leader == old.leader
            && new.replicas == old.replicas
        {
            new.isr.retain(|id| old.reported_isr.contains(id));
        }
    }
}
