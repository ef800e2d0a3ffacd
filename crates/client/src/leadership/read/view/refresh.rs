//! Keeps the view of a large cluster current, at a cost that follows the work instead of the
//! cluster.
//!
//! A *partial* read asks every broker for its state, but reads only the partitions that the next
//! step depends on. Two rules bound what it can miss:
//!
//! - If it shows anything new about a broker or a link, it is repeated for the whole cluster,
//!   because a few partitions can put the blame on the wrong broker.
//! - Everything is read again after a time that grows with the cluster. A small cluster is always
//!   read completely.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::{PartitionId, UnverifiedSet, View};
use klamm_protocol::{BrokerId, ErrorCode};
use tokio::time::Instant;

use super::scope::{Scope, partitions_where};
use super::{Query, read_scope};
use crate::Admin;
use crate::leadership::LeadershipError;
use crate::leadership::simulation;

/// The number of partitions up to which every read is complete.
const SMALL_CLUSTER: usize = 2_000;
/// The time between two complete reads for each partition, of which they download about 300 bytes.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(1);
/// The download rate of the partial reads during a wait.
const WAITING_BYTES_PER_SECOND: f64 = 400_000.0;

/// What a step depends on.
pub(crate) struct Focus {
    pub(crate) scope: Scope,
    /// The brokers whose replicas are all read, so that their state may change in a partial read.
    pub(crate) watched: BTreeSet<BrokerId>,
    /// The brokers whose earlier faults are tested again. The others keep their status, so that a
    /// run of many waves waits for each of them only once.
    pub(crate) retested: BTreeSet<BrokerId>,
}

impl From<Scope> for Focus {
    fn from(scope: Scope) -> Self {
        Self {
            scope,
            watched: BTreeSet::new(),
            retested: BTreeSet::new(),
        }
    }
}

/// The result of a read.
#[derive(Clone)]
pub(crate) struct Reading {
    pub(crate) view: View,
    pub(crate) coverage: Coverage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coverage {
    Complete,
    /// All of a large or slow cluster. Its first evidence is old by the end of the read, so another
    /// read must precede a change.
    Lengthy,
    /// Only the topics that were in focus.
    Partial,
}

impl Reading {
    pub(crate) fn complete(view: View) -> Self {
        Self {
            view,
            coverage: Coverage::Complete,
        }
    }

    pub(crate) fn is_partial(&self) -> bool {
        self.coverage == Coverage::Partial
    }

    /// Replaces `view`, apart from the topics that were not read.
    pub(crate) fn apply_to(self, view: &mut View) {
        let mut old = std::mem::replace(view, self.view);
        if self.coverage != Coverage::Partial {
            return;
        }

        let new = &mut view.cluster;
        for name in new.topics.keys().chain(new.topic_errors.keys()) {
            old.cluster.topics.remove(name);
            old.cluster.topic_errors.remove(name);
            old.min_isr_errors.remove(name);
        }

        // The few topics that were read are inserted among the many others, not the reverse.
        let read_topics = std::mem::replace(&mut new.topics, old.cluster.topics);
        new.topics.extend(read_topics);
        new.topic_errors.extend(old.cluster.topic_errors);
        view.min_isr_errors.extend(old.min_isr_errors);
    }
}

/// Decides whether a read is partial. By default, the first one is complete.
#[derive(Debug, Default)]
pub(crate) struct Refresher {
    partial_until: Option<Instant>,
    /// How long a waiting caller should pause after the last read.
    pub(crate) pause: Duration,
}

impl Refresher {
    /// Begins with a complete `view`.
    pub(crate) fn after(view: &View, read_at: Instant) -> Self {
        let partitions = view.cluster.partitions().count() * simulation::scale();
        let interval = INTERVAL_PER_PARTITION.mul_f64(partitions as f64);
        Self {
            partial_until: (partitions > SMALL_CLUSTER).then(|| read_at + interval),
            pause: Duration::ZERO,
        }
    }

    pub(crate) fn is_large(&self) -> bool {
        self.partial_until.is_some()
    }

    pub(crate) fn allows_partial_read(&self) -> bool {
        self.partial_until > Some(Instant::now())
    }

    pub(crate) async fn read(
        &mut self,
        admin: &Admin,
        query: impl Into<Query<'_>>,
        previous: Option<&View>,
        focus: &Focus,
    ) -> Result<Reading, LeadershipError> {
        let query = query.into();

        if self.allows_partial_read()
            && let Some(previous) = previous
            && let Some(view) = self.read_partial(admin, query, previous, focus).await?
        {
            return Ok(Reading {
                view,
                coverage: Coverage::Partial,
            });
        }

        let view = read_scope(admin, query, &Scope::Everything, previous, &focus.retested).await?;
        *self = Self::after(&view, Instant::now());

        let coverage = if self.is_large() {
            Coverage::Lengthy
        } else {
            Coverage::Complete
        };
        Ok(Reading { view, coverage })
    }

    /// Returns `None` if everything must be read.
    pub(crate) async fn read_partial(
        &mut self,
        admin: &Admin,
        mut query: Query<'_>,
        previous: &View,
        focus: &Focus,
    ) -> Result<Option<View>, LeadershipError> {
        let Scope::Partitions(focused) = &focus.scope else {
            return Ok(None);
        };

        // A faulty broker that is tested again may change its status.
        let mut watched = focus.watched.clone();
        for (id, _) in previous.faulty_brokers() {
            if focus.retested.contains(&id) {
                watched.insert(id);
            }
        }

        let scope = Scope::Partitions(partitions_to_read(previous, focused, &watched));
        query.options.only_failed_log_dirs = true;
        let received_before = admin.client.pool().received_bytes();

        // Kafka denies access to a topic that was deleted together with its ACLs. A listing of all
        // topics omits it instead.
        let is_deleted = |&code: &ErrorCode| code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let view = match read_scope(admin, query, &scope, Some(previous), &focus.retested).await {
            Ok(view) if view.cluster.topic_errors.values().all(is_deleted) => view,
            Ok(_) | Err(LeadershipError::Unreadable { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };

        let received = admin
            .client
            .pool()
            .received_bytes()
            .saturating_sub(received_before);
        self.pause = Duration::from_secs_f64(received as f64 / WAITING_BYTES_PER_SECOND);

        // A few partitions can put the blame on the wrong broker. Only a watched broker had all of
        // its replicas read.
        let has_unwatched_change = !changed_brokers(previous, &view).is_subset(&watched);
        let has_unwatched_stall = view
            .new_stalled_links(previous)
            .any(|link| !link.ends().any(|id| watched.contains(&id)));
        if has_unwatched_change || has_unwatched_stall {
            return Ok(None);
        }

        Ok(Some(view))
    }
}

/// Returns the `focused` partitions, those of the `watched` brokers, and those that can confirm or
/// end the findings of the `previous` view.
fn partitions_to_read(
    previous: &View,
    focused: &BTreeSet<PartitionId>,
    watched: &BTreeSet<BrokerId>,
) -> BTreeSet<PartitionId> {
    let mut partitions = focused.clone();

    // One partition that a broker leads can prove its identity.
    let mut leaders = BTreeSet::new();
    partitions.extend(partitions_where(&previous.cluster, |_, partition| {
        let is_first_of_leader = leaders.insert(partition.leader);
        is_first_of_leader || partition.replicas.iter().any(|id| watched.contains(id))
    }));

    for broker in previous.brokers.values() {
        partitions.extend(broker.lagging_replicas.keys().cloned());
        partitions.extend(broker.unserved.iter().cloned());
    }
    partitions.extend(previous.partitions_to_resample());

    // A request by name would fail for a topic that is hidden from this user.
    partitions.retain(|(name, _)| previous.cluster.topics.contains_key(name));
    partitions
}

/// Returns the brokers that have another status, or less evidence, than `before`.
fn changed_brokers(before: &View, after: &View) -> BTreeSet<BrokerId> {
    let mut changed: BTreeSet<_> = before
        .brokers
        .keys()
        .chain(after.brokers.keys())
        .copied()
        .filter(|&id| before.status(id) != after.status(id))
        .collect();

    let known: UnverifiedSet = before.unverified.iter().collect();
    for item in &after.unverified {
        if !known.contains(item) {
            changed.extend(item.broker);
        }
    }

    changed
}
