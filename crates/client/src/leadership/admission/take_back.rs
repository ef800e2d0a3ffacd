//! Takes the partition of a trial back from the candidate.
//!
//! A new view of a large cluster could outlast the partition's ISR, so this reads only its topic.
//!
//! If a command is killed during a trial, the next run of a reassignment takes those partitions
//! back. That of a roll does so only from a broker that it has restarted. Neither can once the
//! followers have left the ISR.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use klamm_plan::{Cluster, DrainReason, Partition};

use super::trial::{Trial, TrialResult};
use super::{Command, Progress, find};
use crate::leadership::read::metadata::read_metadata;
use crate::leadership::read::view::{evidence_timeout, forwarder};
use crate::leadership::reorder::reorder;
use crate::leadership::request::{Outcome, elect};
use crate::leadership::session::avoiding;
use crate::leadership::{LeadershipError, Poller};
use crate::raw::Route;
use crate::{Admin, BrokerId, ClientError, ElectionType, TopicPartition, TopicSelection};

type Failure = Box<dyn Error + Send + Sync>;

/// The reason why a replica order cannot be set. A repeated request would fail too.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejection(String);

/// The result of [`take_back`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TakeBack {
    /// This broker leads the partition, which has its replica order from before the trial.
    Moved(BrokerId),
    /// The candidate does not lead the partition, or did so before the trial.
    Unnecessary,
    Deleted,
    /// No follower that responds [may lead](klamm_plan::View::may_lead).
    NoSuccessor,
    /// The partition is unchanged, because it cannot be reordered for this reason.
    Rejected(String),
    /// The candidate may still lead the partition, for this reason.
    Failed(String),
}

/// Moves the partition of `trial`, which has ended with `result`, to a follower that works. If that
/// takes a temporary replica order, the command records it as a drain for `reason`.
pub(super) async fn take_back(
    admin: &Admin,
    command: &mut impl Command,
    trial: &Trial,
    result: &TrialResult,
    reason: DrainReason,
) -> TakeBack {
    let admin = avoiding(&forwarder(admin), [trial.broker()].into());
    let mut successors = trial.successors().await;
    if let TrialResult::PartlyStalled(stalled, _) = result {
        successors.retain(|id| !stalled.contains(id));
    }

    let attempt = move_to_successor(&admin, command, trial, &successors, reason);
    match attempt.await {
        Ok(take_back) => take_back,
        Err(_) if successors.is_empty() => TakeBack::NoSuccessor,
        Err(cause) if is_rejection(&cause) => TakeBack::Rejected(cause.to_string()),
        Err(cause) => TakeBack::Failed(cause.to_string()),
    }
}

fn is_rejection(cause: &Failure) -> bool {
    let is_denied = matches!(
        cause.downcast_ref(),
        Some(ClientError::Unsupported { .. } | ClientError::NotAuthorized { .. })
    );
    is_denied || cause.is::<Rejection>()
}

/// Elects the first of `successors` that is still in the ISR.
async fn move_to_successor(
    admin: &Admin,
    command: &mut impl Command,
    trial: &Trial,
    successors: &[BrokerId],
    reason: DrainReason,
) -> Result<TakeBack, Failure> {
    let source = successors.iter().copied().find(|&id| trial.reaches(id));
    let topic = read_topic(admin, trial, source).await?;
    let Some(latest) = find(&topic, &trial.name) else {
        return Ok(TakeBack::Deleted);
    };
    if latest.leader != Some(trial.broker()) {
        return Ok(TakeBack::Unnecessary);
    }

    // Another tool's replica order stands, because it may be the drain of the previous leader.
    let mut restored = trial.before.clone();
    let mut successors = successors.to_vec();
    if trial.is_reordered(latest) {
        restored.replicas.clone_from(&latest.replicas);
        successors.sort_by_key(|id| latest.replicas.iter().position(|replica| replica == id));
    }
    let Some(&successor) = successors.iter().find(|id| latest.isr.contains(id)) else {
        return Ok(TakeBack::NoSuccessor);
    };

    // A preferred election can choose only the first replica.
    let mut order = restored.replicas.clone();
    if order[0] != successor {
        order.sort_by_key(|&id| id != successor);
        order = record_order(command, trial, &topic, successor, reason)?.unwrap_or(order);
    }
    require_same_replicas(admin, trial, latest).await?;

    // After a cancellation, the command's change must not count as done.
    command.report(Progress::TakingBack(&trial.name, &restored));
    if let Err(cause) = elect_first(admin, trial, &order, &restored.replicas).await {
        // The reorder may have taken effect all the same.
        restored.leader = latest.leader;
        command.report(Progress::TakingBack(&trial.name, &restored));
        return Err(cause);
    }
    Ok(TakeBack::Moved(successor))
}

/// Records a drain of the trial's partition, and returns its replica order. A command without a
/// plan file returns none.
fn record_order(
    command: &mut impl Command,
    trial: &Trial,
    topic: &Cluster,
    successor: BrokerId,
    reason: DrainReason,
) -> Result<Option<Vec<BrokerId>>, Failure> {
    let broker = trial.broker();
    let name = &trial.name;

    // The earlier drains in the file have other topics too.
    let mut cluster = command.view().cluster.clone();
    let Some(mut record) = command.drains() else {
        return Ok(None);
    };
    cluster.topics.extend(topic.topics.clone());

    // With this ISR, the planner can choose no other successor.
    if let Some(partition) = cluster.partition_mut(&name.topic, name.partition.0) {
        partition.isr = vec![broker, successor];
    }

    let drain = record.begin_for_trials(broker, &[name], reason, &cluster)?;
    match drain.moves() {
        [change] if change.target[0] == successor => Ok(Some(change.target.clone())),
        _ => Err(format!("broker {successor} cannot become its preferred leader").into()),
    }
}

async fn require_same_replicas(
    admin: &Admin,
    trial: &Trial,
    latest: &Partition,
) -> Result<(), Failure> {
    let names = Some(std::slice::from_ref(&trial.name));
    let running = admin
        .list_partition_reassignments(names, Default::default())
        .await?;

    let replicas = |partition: &Partition| -> BTreeSet<BrokerId> {
        partition.replicas.iter().copied().collect()
    };
    let was_reassigned = replicas(latest) != replicas(&trial.before);
    if !running.is_empty() || was_reassigned {
        let cause = "a new replica order would replace its reassignment";
        return Err(Rejection(cause.to_owned()).into());
    }
    Ok(())
}

/// Elects the first replica of `order`, and then gives the partition its `previous` order.
async fn elect_first(
    admin: &Admin,
    trial: &Trial,
    order: &[BrokerId],
    previous: &[BrokerId],
) -> Result<(), Failure> {
    let name = &trial.name;
    set_order(admin, name, order).await?;
    let names = std::slice::from_ref(name);
    let outcomes = &mut BTreeMap::new();
    let elected = elect(admin, ElectionType::Preferred, names, false, outcomes).await;

    // The previous order returns even if the election has failed.
    if order != previous {
        let restored = set_order(admin, name, previous).await;
        restored.map_err(|cause| format!("its replica order was not put back: {cause}"))?;
    }
    elected?;
    if let Some(Outcome::Failed(error)) = outcomes.remove(name) {
        return Err(format!("the election failed with {error}").into());
    }

    let is_done = |partition: &Partition| {
        partition.leader != Some(trial.broker()) && partition.replicas == previous
    };
    let source = trial.reaches(order[0]).then_some(order[0]);
    let mut poller = Poller::new(evidence_timeout(admin));
    loop {
        let topic = read_topic(admin, trial, source).await?;
        if find(&topic, name).is_none_or(is_done) {
            return Ok(());
        }
        if !poller.tick().await {
            return Err("the metadata does not show the new leader".into());
        }
    }
}

async fn set_order(
    admin: &Admin,
    name: &TopicPartition,
    order: &[BrokerId],
) -> Result<(), Failure> {
    let orders = [(name.clone(), Some(order.to_vec()))].into();
    let outcomes = &mut BTreeMap::new();
    reorder(admin, &orders, false, outcomes).await?;
    match outcomes.remove(name) {
        Some(Outcome::Failed(error)) => {
            Err(Rejection(format!("reordering it failed with {error}")).into())
        }
        _ => Ok(()),
    }
}

/// Reads the topic of a trial from `follower`, or else from the candidate. Any other broker may
/// have metadata from before the trial, and is the last resort.
async fn read_topic(
    admin: &Admin,
    trial: &Trial,
    follower: Option<BrokerId>,
) -> Result<Cluster, LeadershipError> {
    let topic = TopicSelection::named([trial.name.topic.clone()]);
    let source = follower.unwrap_or(trial.broker());
    match read_metadata(admin, Route::Node(source), &topic).await {
        Ok(cluster) => Ok(cluster),
        Err(_) => read_metadata(admin, Route::Avoiding(source), &topic).await,
    }
}
