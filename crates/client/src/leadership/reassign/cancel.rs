//! Cancels running reassignments, unless that could lose records or availability.
//!
//! A partition is skipped if:
//!
//! - no original replica is in sync. With unclean elections enabled, Kafka would cancel it and lose
//!   records;
//! - it is offline, so that a new replica may have the best surviving log;
//! - the cancellation would elect a faulty broker, or leave only faulty brokers in the ISR;
//! - the leader or the preferred leader would become an unfit replica, or one that cannot be read;
//! - it needs a new replica to reach its min ISR. If that cannot be read, this is not verified;
//! - the user may not describe the topic, so that its ISR is unknown.
//!
//! An execution that still runs finishes the partitions that were not cancelled, and starts no
//! others. The cancellation fails if that execution has copied a selected partition, or has no copy
//! to cancel at that moment.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::policy::{Overrides, Rules};
use klamm_plan::{DirMove, Partition, PartitionId, Unverified, View};

use super::alter_dirs;
use super::originals::{Originals, compare_originals, describe};
use super::prepare::read_min_isrs;
use crate::leadership::admission::Policy;
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{Admission, DrainFiles, LeadershipError, Poller, observe, topic_partition};
use crate::{
    Admin, BrokerId, ClientError, ErrorCode, MAX_ELECTIONS_PER_REQUEST, PartitionError,
    TopicSelection,
};

/// Cancels running reassignments, whichever tool has started them. Requires ALTER on the cluster.
///
/// Kafka deletes the new replicas, and does not restore the order of the original ones. For the
/// partitions and the configs of a journal, see
/// [`Reassigner::back_out`](super::Reassigner::back_out).
#[derive(Debug)]
pub struct Cancellation {
    admin: Admin,
    results: BTreeMap<PartitionId, CancelResult>,
    /// The replicas that each partition keeps.
    originals: BTreeMap<PartitionId, BTreeSet<BrokerId>>,
    /// The moves between log directories of the replicas that are deleted, and their view.
    dir_moves: Option<(Vec<DirMove>, View)>,
}

/// Options of a [`Cancellation`], and of [`Reassigner::back_out`](super::Reassigner::back_out).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CancelOptions {
    /// What may be accepted about the original replicas.
    pub overrides: Overrides,
    /// The default files of drains, in which earlier commands have recorded compactions and failed
    /// trials.
    pub drain_files: DrainFiles,
}

/// The result of cancelling one reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CancelResult {
    /// Cancelling is safe, but has not been requested.
    Pending,
    /// Cancelling is unsafe, for this reason.
    Skipped(String),
    /// The controller rejected the request.
    Failed(PartitionError),
    /// A partition that had finished its copy has not returned to its original replicas, for this
    /// reason. Only a [`CancelRun`](super::CancelRun) has this result.
    NotReverted(String),
    /// The request was sent, but its effect was not observed.
    Unknown,
    /// The controller accepted the request, and the metadata shows the original replicas.
    Cancelled,
}

impl Cancellation {
    /// Decides which of the running reassignments of `partitions` can be cancelled safely, and
    /// changes nothing. `view` records the evidence that matters and cannot be read as unverified.
    pub async fn new(
        admin: &Admin,
        view: &mut View,
        partitions: &BTreeSet<PartitionId>,
        options: &CancelOptions,
    ) -> Self {
        let shrinking_topics: BTreeSet<_> = partitions
            .iter()
            .filter(|id| shrinks_isr(view, id))
            .map(|(name, _)| name)
            .collect();
        if !shrinking_topics.is_empty()
            && let Err(error) = read_min_isrs(admin, view, &shrinking_topics).await
        {
            let subject = "that cancelling leaves enough replicas in sync";
            view.unverified.push(Unverified::new(None, subject, error));
        }

        let mut harmful = harmful_successors(admin, view, partitions, options).await;
        let mut results = BTreeMap::new();
        let mut originals = BTreeMap::new();
        for (id, running) in &view.reassignments {
            if !partitions.contains(id) {
                continue;
            }

            let hazard = running.cancellation_hazard(view, id);
            let result = match hazard.or_else(|| harmful.remove(id)) {
                Some(hazard) => CancelResult::Skipped(hazard),
                None => CancelResult::Pending,
            };
            results.insert(id.clone(), result);

            let kept = view
                .cluster
                .partition(&id.0, id.1)
                .iter()
                .flat_map(|partition| &partition.replicas)
                .copied()
                .filter(|broker| !running.adding.contains(broker))
                .collect();
            originals.insert(id.clone(), kept);
        }

        let dir_moves = view.dir_moves_cancelled_with(partitions);
        Self {
            admin: admin.clone(),
            results,
            originals,
            dir_moves: (!dir_moves.is_empty()).then(|| (dir_moves, view.clone())),
        }
    }

    /// Returns the result for each partition. It is up to date even if [`Self::run`] has failed, or
    /// its future was dropped.
    pub fn results(&self) -> &BTreeMap<PartitionId, CancelResult> {
        &self.results
    }

    /// Cancels the pending reassignments, and waits until the metadata shows their original
    /// replicas.
    pub async fn run(&mut self) -> Result<(), LeadershipError> {
        self.cancel_dir_moves().await;

        let pending = self.having(&CancelResult::Pending);
        // The controller's limit on records per operation applies to reassignments as well.
        for batch in pending.chunks(MAX_ELECTIONS_PER_REQUEST) {
            self.request(batch).await?;
            self.confirm().await?;
        }
        Ok(())
    }

    /// Skips the partitions whose new replicas keep moving. A broker that loses a moving replica
    /// applies no retention to that partition if it gets it again.
    async fn cancel_dir_moves(&mut self) {
        let Some((mut moves, view)) = self.dir_moves.take() else {
            return;
        };
        moves.retain(|dir_move| {
            self.results.get(&dir_move.partition) == Some(&CancelResult::Pending)
        });

        for ((id, broker), result) in alter_dirs::cancel(&self.admin, &view, &moves).await {
            if let Some(cause) = result.unended_move() {
                let cause = format!("the replica on broker {broker} is still moving: {cause}");
                self.results.insert(id, CancelResult::Skipped(cause));
            }
        }
    }

    async fn request(&mut self, batch: &[PartitionId]) -> Result<(), ClientError> {
        // This result remains if the request times out, or the future is dropped.
        self.record(batch, &CancelResult::Unknown);

        let cancellations = batch.iter().map(|id| (topic_partition(id), None)).collect();
        let results = self
            .admin
            .alter_partition_reassignments(&cancellations, Default::default())
            .await;
        if let Err(ClientError::NotAuthorized { code, .. }) = results {
            let error = PartitionError {
                code,
                message: None,
            };
            self.record(batch, &CancelResult::Failed(error));
        }

        for (id, result) in results? {
            if let Err(error) = result
                && let Some(recorded) = self.results.get_mut(&(id.topic, id.partition.0))
            {
                *recorded = CancelResult::Failed(error);
            }
        }
        Ok(())
    }

    /// Waits until each requested cancellation has left its partition with the original replicas.
    async fn confirm(&mut self) -> Result<(), LeadershipError> {
        let timeout = self.admin.deadline(None).total();
        let mut poller = Poller::new(timeout);
        loop {
            let mut open = self.having(&CancelResult::Unknown);
            if open.is_empty() {
                return Ok(());
            }
            if !poller.tick().await {
                return Err(LeadershipError::Unconfirmed(timeout));
            }

            let running = self
                .admin
                .list_partition_reassignments(None, Default::default())
                .await?;
            let names: BTreeSet<_> = open.iter().map(|(name, _)| name.clone()).collect();
            let cluster = observe(&self.admin, &TopicSelection::named(names)).await?;

            // A reassignment that has completed is not listed either, so compare the replicas.
            open.retain(|id| {
                let Some(partition) = cluster.partition(&id.0, id.1) else {
                    return false;
                };
                let replicas: BTreeSet<_> = partition.replicas.iter().copied().collect();
                !running.contains_key(&topic_partition(id)) && replicas == self.originals[id]
            });
            self.record(&open, &CancelResult::Cancelled);
        }
    }

    fn having(&self, result: &CancelResult) -> Vec<PartitionId> {
        self.results
            .iter()
            .filter(|(_, recorded)| *recorded == result)
            .map(|(id, _)| id.clone())
            .collect()
    }

    fn record(&mut self, partitions: &[PartitionId], result: &CancelResult) {
        for id in partitions {
            self.results.insert(id.clone(), result.clone());
        }
    }
}

impl CancelResult {
    /// Says why a move between log directories may still be running, if so.
    pub(super) fn unended_move(&self) -> Option<String> {
        match self {
            Self::Failed(error) if error.code != ErrorCode::NO_REASSIGNMENT_IN_PROGRESS => {
                Some(error.to_string())
            }
            Self::Unknown => Some("the broker has not confirmed it".to_owned()),
            _ => None,
        }
    }

    /// Says why the reassignment keeps running, if it does.
    pub(super) fn lasting_failure(&self) -> Option<String> {
        let cause = match self {
            Self::Skipped(cause) => cause.clone(),
            Self::Failed(error) if error.code != ErrorCode::NO_REASSIGNMENT_IN_PROGRESS => {
                error.to_string()
            }
            _ => return None,
        };
        Some(format!("the reassignment was not cancelled: {cause}"))
    }
}

/// Finds those of `partitions` whose cancellation would promote a replica that deletes records, or
/// one that cannot be read. `view` records the other comparisons that have no result.
async fn harmful_successors(
    admin: &Admin,
    view: &mut View,
    partitions: &BTreeSet<PartitionId>,
    options: &CancelOptions,
) -> BTreeMap<PartitionId, String> {
    let mut promotions = Vec::new();
    let mut originals = Originals::new();
    for (id, running) in &view.reassignments {
        let partition = view.cluster.partition(&id.0, id.1);
        let Some(now) = partition.filter(|_| partitions.contains(id)) else {
            continue;
        };

        let mut kept = now.replicas.to_vec();
        kept.retain(|broker| !running.adding.contains(broker));
        for broker in successors(now, &kept) {
            promotions.push((id.clone(), broker));
            originals.insert(id.clone(), kept.clone());
        }
    }

    let rules = Rules {
        overrides: options.overrides.clone(),
        ..Rules::default()
    };
    let policy = Policy::new(rules, TopicConfigs::AfterProbe).with_files(&options.drain_files);
    let results = compare_originals(admin, view, &originals, &policy).await;
    for item in results.iter().flat_map(|result| &result.unverified) {
        if !view.unverified.contains(item) {
            view.unverified.push(item.clone());
        }
    }

    let mut hazards = BTreeMap::new();
    for (id, broker) in promotions {
        let is_refused = |result: &&Admission| {
            let is_unreadable = result.broker == broker && result.may_pass_later();
            is_unreadable || result.unfit.contains(&id.0, id.1, broker)
        };
        if let Some(result) = results.iter().find(is_refused) {
            let effect = "would become the leader or the preferred leader";
            hazards.insert(
                id,
                format!("broker {broker} {effect}: {}", describe(result)),
            );
        }
    }
    hazards
}

/// Returns the `originals` that a cancellation promotes. Kafka replaces a leader that is being
/// added with the first original replica that is in sync, and a preferred one with the first
/// original replica, which its rebalancer then elects.
fn successors(partition: &Partition, originals: &[BrokerId]) -> Vec<BrokerId> {
    let is_new = |broker: BrokerId| !originals.contains(&broker);

    let mut successors = Vec::new();
    if partition.preferred_leader().is_some_and(is_new) {
        successors.extend(originals.first());
    }
    if partition.leader.is_some_and(is_new) {
        let is_in_sync = |broker: &&BrokerId| partition.reported_isr.contains(broker);
        successors.extend(originals.iter().find(is_in_sync));
    }
    successors
}

/// Whether one of a partition's new replicas is in sync.
fn shrinks_isr(view: &View, id: &PartitionId) -> bool {
    let Some(partition) = view.cluster.partition(&id.0, id.1) else {
        return false;
    };
    let Some(running) = view.reassignments.get(id) else {
        return false;
    };
    running
        .adding
        .iter()
        .any(|broker| partition.reported_isr.contains(broker))
}
