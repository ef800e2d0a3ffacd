//! Validates the targets of a reassignment file, and judges how far each partition has come.
//!
//! No reassignment starts either if, for any partition:
//!
//! - it is listed twice, or one of its log directories has a [`DirObstacle`](crate::DirObstacle);
//! - it has no working leader, or is being reassigned to other replicas;
//! - a broker in its list is repeated, unknown, down or cordoned, or a new replica's broker is
//!   faulty or lacks the disk space;
//! - the file lowers its replication factor below `min.insync.replicas`, or while a remaining
//!   replica is faulty or not in sync;
//! - the file removes its leader while a remaining ISR member is faulty, and could be elected.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_protocol::{BrokerId, SmallString};

use super::relocation::{is_same_set, overruled, without};
use crate::replicas::placement::require_source;
use crate::{Assignment, Cluster, DirMove, Partition, PartitionId, PlacementObstacle, View};

/// The reassignments that give partitions their target replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReassignmentPlan {
    /// The reassignments to start.
    pub pending: Vec<Assignment>,
    /// The reassignments that are already running, or have completed.
    pub started: Vec<Assignment>,
    /// The moves between log directories to start or to continue.
    pub dir_moves: Vec<DirMove>,
    /// The running moves that the run cancels first, because they contradict its targets.
    pub cancelled_dir_moves: Vec<DirMove>,
    /// The min ISR during the copy, for the topics that would otherwise reject writes.
    ///
    /// Kafka caps the min ISR at the number of assigned replicas, including those that are being
    /// added. A single replica with `min.insync.replicas=2` therefore accepts writes with
    /// `acks=all`, but rejects them from the start of a reassignment until a new replica is in
    /// sync.
    pub min_isrs: BTreeMap<SmallString, usize>,
}

/// How far a partition has come towards its [`Assignment`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReassignmentState {
    /// The reassignment is running.
    Running,
    /// The reassignment is running, but cannot finish for this reason.
    Stuck(WaitCause),
    /// The partition has the target replicas, all in sync, and a working leader.
    Completed,
    /// The reassignment is neither running nor complete, for this reason.
    Failed(String),
    /// The reassignment waits for its turn.
    Waiting,
    /// The partition's topic has been deleted, so nothing is left to do.
    Deleted,
}

/// Why a reassignment is [stuck](ReassignmentState::Stuck).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitCause {
    /// This new leader cannot be tested until an old replica returns. If those replicas are lost,
    /// only a run that forces the broker can finish.
    OldReplicasDown(BrokerId),
    /// This successor cannot be tested until the present leader works. A run that forces the broker
    /// does not wait.
    UntestedSuccessor(BrokerId),
    /// The copy cannot be checked against the free space of this broker until its size is known,
    /// and that of the running copies. A run that forces the broker does not wait.
    UnknownSize {
        /// The broker that is to receive the copy.
        broker: BrokerId,
        /// A running copy to the same volume whose size is unknown, if there is one.
        running: Option<PartitionId>,
    },
    /// A cause on which no decision depends.
    Other(String),
}

impl From<String> for WaitCause {
    fn from(text: String) -> Self {
        Self::Other(text)
    }
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OldReplicasDown(id) => {
                write!(f, "broker {id} is untested, and the old replicas are down")
            }
            Self::UntestedSuccessor(id) => {
                write!(f, "the leader is faulty, and broker {id} is untested")
            }
            Self::UnknownSize { broker, running } => match running {
                Some((name, index)) => write!(
                    f,
                    "the running copy of {name}-{index} has an unknown size, and could fill \
                     broker {broker}"
                ),
                None => write!(f, "a copy of unknown size could fill broker {broker}"),
            },
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl ReassignmentPlan {
    /// Plans the reassignments to `targets`, or else returns all partitions that cannot be
    /// reassigned, by obstacle. `view` must have the min ISRs of the topics.
    pub fn new(
        view: &View,
        targets: &BTreeMap<PartitionId, Vec<BrokerId>>,
    ) -> Result<Self, BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>> {
        let mut plan = Self::default();
        let mut obstacles: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (id, target) in targets {
            if let Err(obstacle) = plan.add(view, id, target) {
                obstacles.entry(obstacle).or_default().insert(id.clone());
            }
        }

        // A new min ISR affects every partition of its topic, not only the reassigned ones.
        for (name, _, partition) in view.cluster.partitions() {
            if plan.min_isrs.contains_key(name) && !is_writable(&view.cluster, name, partition) {
                let unwritable = obstacles.entry(PlacementObstacle::UnderMinIsr).or_default();
                unwritable.insert((name.clone(), partition.index));
            }
        }

        if !obstacles.is_empty() {
            return Err(obstacles);
        }
        Ok(plan)
    }

    /// Iterates over the pending and the started reassignments.
    pub fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.pending.iter().chain(&self.started)
    }

    fn add(
        &mut self,
        view: &View,
        id: &PartitionId,
        target: &[BrokerId],
    ) -> Result<(), PlacementObstacle> {
        let (name, index) = id;
        let cluster = &view.cluster;
        let now = cluster.partition(name, *index);
        let now = now.ok_or(PlacementObstacle::UnknownPartition)?;
        let assignment = |adding| Assignment {
            partition: id.clone(),
            replicas: target.to_vec(),
            adding,
        };

        let is_started = view
            .target_replicas(id)
            .is_some_and(|replicas| replicas == target);
        if is_started {
            let adding = view
                .reassignments
                .get(id)
                .map(|running| running.adding.clone());
            self.started.push(assignment(adding.unwrap_or_default()));
            return Ok(());
        }

        validate(view, now, target)?;
        require_successors(view, now, target)?;
        require_min_isr(cluster, name, now, target.len(), target)?;

        // The new replicas can raise the effective min ISR before they are in sync.
        let adding = without(target, &now.replicas);
        let mut copying = now.clone();
        copying.replicas.extend(&adding);
        if is_writable(cluster, name, now) && !is_writable(cluster, name, &copying) {
            let lowest = self.min_isrs.entry(name.clone()).or_insert(usize::MAX);
            *lowest = now.replicas.len().min(*lowest);
        }

        self.pending.push(assignment(adding));
        Ok(())
    }
}

impl Assignment {
    /// Judges a reassignment that was started before `view` was read.
    ///
    /// The brokers' metadata can trail the controller's list of reassignments, so a
    /// [failure](ReassignmentState::Failed) is certain only if it lasts.
    pub fn state(&self, view: &View) -> ReassignmentState {
        let id = &self.partition;
        let now = view.cluster.partition(&id.0, id.1);
        let Some((now, target)) = now.zip(view.target_replicas(id)) else {
            return ReassignmentState::Failed("the partition no longer exists".to_owned());
        };

        // A drain may have reordered the replicas since.
        if !is_same_set(&target, &self.replicas) {
            return ReassignmentState::Failed(overruled(&now.replicas));
        }
        if let Some(running) = view.reassignments.get(id) {
            let obstacle = running.obstacle(view, id).map(WaitCause::Other);
            return obstacle.map_or(ReassignmentState::Running, ReassignmentState::Stuck);
        }

        if !now.leader.is_some_and(|id| view.is_usable(id)) {
            return ReassignmentState::Failed("the partition has no working leader".into());
        }
        // The controller awaits only the new replicas, and a repeated run does not know them.
        match target.iter().find(|id| !now.reported_isr.contains(id)) {
            Some(id) => ReassignmentState::Failed(format!("replica {id} is not in sync")),
            None => ReassignmentState::Completed,
        }
    }

    /// Says how this reassignment endangers its partition while it runs, and what to do, if so.
    pub fn hazard(&self, view: &View) -> Option<String> {
        let (name, index) = &self.partition;
        let now = view.cluster.partition(name, *index)?;
        let removes_leader = now.leader.is_some_and(|id| !self.replicas.contains(&id));

        self.replicas.iter().find_map(|id| {
            let is_in_sync = now.reported_isr.contains(id);
            if removes_leader && is_in_sync && !view.is_usable(*id) {
                Some(format!(
                    "broker {id} is faulty and may become the leader, so repair it or cancel"
                ))
            } else if !is_in_sync && !self.adding.contains(id) {
                Some(format!(
                    "existing replica {id} is not in sync, which can block writes; once its \
                     broker runs, raise the throttle so that it can catch up"
                ))
            } else {
                None
            }
        })
    }
}

impl View {
    /// Returns the replicas that a partition will have once any running reassignment completes.
    pub(super) fn target_replicas(&self, id: &PartitionId) -> Option<Vec<BrokerId>> {
        let mut replicas = self.cluster.partition(&id.0, id.1)?.replicas.clone();
        if let Some(running) = self.reassignments.get(id) {
            // The metadata may not show the new replicas yet.
            replicas.extend(without(&running.adding, &replicas));
            replicas.retain(|id| !running.removing.contains(id));
        }
        Some(replicas)
    }

    /// Returns the replicas that a partition had before any running reassignment.
    pub(crate) fn original_replicas(&self, id: &PartitionId) -> Option<Vec<BrokerId>> {
        let replicas = &self.cluster.partition(&id.0, id.1)?.replicas;
        match self.reassignments.get(id) {
            Some(running) => Some(without(replicas, &running.adding)),
            None => Some(replicas.clone()),
        }
    }

    /// Whether the metadata may lack a partition for another reason than its deletion.
    pub(super) fn hides(&self, id: &PartitionId) -> bool {
        self.cluster.topic_errors.contains_key(&id.0)
            || self
                .brokers
                .values()
                .any(|broker| broker.hidden.contains(id))
    }

    /// Returns a broker because of which Kafka 4.4 would reject a replica list.
    pub(super) fn first_cordoned(&self, replicas: &[BrokerId]) -> Option<BrokerId> {
        replicas.iter().copied().find(|&id| self.is_cordoned(id))
    }
}

/// Fails if `target` is no valid replica list, or one of its brokers cannot host the partition.
pub(super) fn validate(
    view: &View,
    now: &Partition,
    target: &[BrokerId],
) -> Result<(), PlacementObstacle> {
    let distinct: BTreeSet<_> = target.iter().collect();
    if target.is_empty() || distinct.len() < target.len() {
        return Err(PlacementObstacle::InvalidReplicas);
    }
    require_source(view, now)?;
    for &id in target {
        if now.replicas.contains(&id) {
            view.require_keeps_replica(id)?;
        } else if view.status(id).is_none() {
            return Err(PlacementObstacle::UnknownBroker(id));
        } else if !view.accepts_replicas(id) {
            return Err(PlacementObstacle::UnusableBroker(id));
        }
    }
    Ok(())
}

/// Fails if `factor` lowers a partition's replicas below its min ISR under one of the `leaders`.
pub(crate) fn require_min_isr(
    cluster: &Cluster,
    topic: &str,
    now: &Partition,
    factor: usize,
    leaders: &[BrokerId],
) -> Result<(), PlacementObstacle> {
    let min_isr = |&id| cluster.min_isr(&cluster.topics[topic], now, Some(id));
    if factor < now.replicas.len() && leaders.iter().any(|id| factor < min_isr(id)) {
        return Err(PlacementObstacle::TooFewReplicas);
    }
    Ok(())
}

/// Fails if the replicas that remain could not take over from those that are removed.
///
/// The controller may elect any ISR member, even a hung one, and then deletes the old replicas. Not
/// every release waits for the remaining replicas before it lowers a replication factor.
pub(crate) fn require_successors(
    view: &View,
    now: &Partition,
    target: &[BrokerId],
) -> Result<(), PlacementObstacle> {
    let shrinks = target.len() < now.replicas.len();
    let removes_leader = now.leader.is_some_and(|id| !target.contains(&id));

    for &id in target.iter().filter(|id| now.replicas.contains(id)) {
        let is_in_sync = now.reported_isr.contains(&id);
        if shrinks && !is_in_sync {
            return Err(PlacementObstacle::OutOfSyncReplica(id));
        }
        if (shrinks || removes_leader) && is_in_sync && !view.is_usable(id) {
            return Err(PlacementObstacle::UnusableBroker(id));
        }
    }
    Ok(())
}

/// Whether a partition accepts writes with `acks=all`.
pub(super) fn is_writable(cluster: &Cluster, topic: &str, partition: &Partition) -> bool {
    let min_isr = cluster.min_isr(&cluster.topics[topic], partition, partition.leader);
    !partition.is_offline() && partition.reported_isr.len() >= min_isr
}
