//! Places replicas, to change a replication factor, to replace brokers, to fill new ones, to
//! rebalance a cluster, or to empty a log directory.

mod disks;
mod fill;
mod leaderships;
mod rebalance;
mod search;
mod space;
mod spread;
mod trim;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};
use thiserror::Error;

pub(crate) use self::disks::empty_log_dirs;
pub use self::disks::{FullestDisk, LogDirError};
pub(crate) use self::fill::fill_around;
pub use self::fill::{Filling, fill_brokers};
pub(crate) use self::rebalance::{Avoided, rebalance_around};
pub use self::rebalance::{BrokerUsage, Rebalance, Remainder};
pub use self::space::DiskSpace;
pub(crate) use self::space::volumes_by_figures;
use self::spread::{Draft, Spreader};
use self::trim::Trimmer;
use crate::replicas::reassignment::{require_min_isr, require_successors};
use crate::{BrokerStatus, Cluster, Partition, PartitionId, View};

/// The goal of [`place_replicas`]. The default changes nothing.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PlacementOptions {
    /// The minimum number of replicas. By default, a partition that has more keeps its number.
    pub replication_factor: usize,
    /// The brokers whose replicas are replaced.
    pub remove: BTreeSet<BrokerId>,
    /// The brokers that get no new replica.
    pub exclude: BTreeSet<BrokerId>,
    /// Whether a partition with more replicas than a nonzero factor loses the others. The view must
    /// then have the min ISRs.
    ///
    /// In order of priority, the partition keeps its leader, working in-sync replicas, its racks
    /// and its preferred leader. The brokers with the most replicas of the topic lose theirs first.
    pub allow_lower: bool,
}

/// A partition's new replica list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assignment {
    /// The partition.
    pub partition: PartitionId,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas that are new.
    pub adding: Vec<BrokerId>,
}

/// Why a partition cannot get new replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
#[non_exhaustive]
pub enum PlacementObstacle {
    /// The partition is offline, or its leader is hung or silent.
    #[error("no working leader to copy from")]
    NoLeader,
    /// The partition is being reassigned to replicas that do not meet the goal.
    #[error("another reassignment is running")]
    Reassigning,
    /// A remaining replica's broker is not listed as live. `kafka-reassign-partitions.sh` rejects
    /// such a list.
    #[error("a replica would remain on broker {0}, which is down or lacks this listener")]
    AbsentReplica(BrokerId),
    /// A remaining replica's broker is cordoned. Apache Kafka's controller rejects such a list.
    #[error("a replica would remain on broker {0}, which is cordoned")]
    CordonedReplica(BrokerId),
    /// Too few brokers [accept replicas](View::accepts_replicas) for this replication factor.
    #[error("too few usable brokers for {0} replicas")]
    TooFewBrokers(usize),
    /// The user may not describe the partition, so its replicas are unknown.
    #[error("this user may not describe the topic")]
    Hidden,
    /// The metadata lacks a requested partition.
    #[error("the partition does not exist, or this user may not describe it")]
    UnknownPartition,
    /// A requested replica list is empty, or repeats a broker.
    #[error("the replica list must have at least one broker, and each only once")]
    InvalidReplicas,
    /// A requested new replica's broker is not listed as live.
    #[error("broker {0} is unknown or down")]
    UnknownBroker(BrokerId),
    /// A requested new replica's broker does not [accept replicas](View::accepts_replicas), or a
    /// faulty broker would have to take over from a removed replica.
    #[error("broker {0} is faulty, unreachable or cordoned")]
    UnusableBroker(BrokerId),
    /// A requested replica list lowers the replication factor below the min ISR.
    #[error("fewer replicas than min.insync.replicas would remain")]
    TooFewReplicas,
    /// A requested replica list lowers the replication factor, but keeps a replica outside the ISR.
    #[error("the replication factor would fall while replica {0} is not in sync")]
    OutOfSyncReplica(BrokerId),
    /// The topic needs a lower min ISR during the copy, but this partition is offline or under its
    /// min ISR. Kafka clears a topic's eligible leader replicas whenever its min ISR changes.
    #[error(
        "the copy needs a lower min ISR, which would clear the eligible leader replicas of a \
         partition that is under its min ISR"
    )]
    UnderMinIsr,
    /// A broker that the goal needs has no rack, although others do. Its replicas could end up in
    /// any rack.
    #[error("broker {0} has no broker.rack, although other brokers do")]
    MissingRack(BrokerId),
    /// The partition has more replicas than another of its topic, and the goal does not state its
    /// factor. An interrupted run leaves such lists.
    #[error("more replicas than other partitions of the topic, as after an interrupted move")]
    ExtraReplicas,
    /// A replica must leave its log directory, but would take any other disk of its broker to 90%.
    #[error("the other disks of broker {0} would reach 90%")]
    NoDiskSpace(BrokerId),
}

/// A replica list in which `None` stands for a replica that has yet to be placed.
type Slots = Vec<Option<BrokerId>>;

/// The remaining brokers that accept replicas.
struct Candidates {
    usable: BTreeSet<BrokerId>,
    /// Those that get none, because they [lack a rack](rackless_brokers).
    rackless: BTreeSet<BrokerId>,
}

/// Returns the new replica lists of the selected partitions that do not meet the goal, or else all
/// partitions that cannot meet it, by obstacle.
///
/// It adds as few replicas as possible, and keeps the others in their positions. A new replica goes
/// to the rack with the fewest replicas of its partition. Further criteria are, in order:
///
/// 1. a broker whose [disks](DiskSpace) stay below 90%, or else the least full one;
/// 2. the fewest replicas of the topic;
/// 3. for a new preferred leader, the fewest preferred leaderships;
/// 4. the fewest replicas in all;
/// 5. the fewest bytes.
///
/// A broker without a rack gets no replica if another of the remaining brokers has one.
pub fn place_replicas(
    view: &View,
    options: &PlacementOptions,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Result<Vec<Assignment>, BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>> {
    let candidates = Candidates::new(view, options);
    let mut spreader = Spreader::new(view, &candidates.usable);
    let mut trimmer = options.lowers().then(|| Trimmer::new(view));

    let mut obstacles: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let mut reject = |obstacle, id| obstacles.entry(obstacle).or_default().insert(id);
    for id in options.hidden(view) {
        if is_selected(&id.0, id.1) {
            reject(PlacementObstacle::Hidden, id.clone());
        }
    }

    let mut assignments = Vec::new();
    for (name, topic) in &view.cluster.topics {
        let mut changed = Vec::new();
        let mut drafts = Vec::new();
        if let Some(trimmer) = &mut trimmer {
            trimmer.begin_topic(topic);
        }
        for partition in &topic.partitions {
            if !is_selected(name, partition.index) || options.is_met(view, name, partition) {
                continue;
            }
            match options.slots(view, name, partition, &candidates, trimmer.as_mut()) {
                Ok(slots) => {
                    changed.push(partition);
                    // The execution checks the free space again, and waits for an unknown size.
                    let size = view.partition_size(&(name.clone(), partition.index));
                    drafts.push(Draft::new(slots, size.lower_bound()));
                }
                Err(obstacle) => {
                    reject(obstacle, (name.clone(), partition.index));
                }
            }
        }

        spreader.fill(topic, &mut drafts);
        for (partition, draft) in changed.into_iter().zip(drafts) {
            let id = (name.clone(), partition.index);
            let replicas = draft.slots.into_iter().flatten().collect();
            assignments.push(Assignment::replacing(id, partition, replicas));
        }
    }

    if !obstacles.is_empty() {
        return Err(obstacles);
    }
    Ok(assignments)
}

/// Returns the brokers that have no rack although another does, apart from the `removed` ones.
pub(crate) fn rackless_brokers(view: &View, removed: &BTreeSet<BrokerId>) -> BTreeSet<BrokerId> {
    let brokers = view.cluster.brokers.iter();
    let remaining = brokers.filter(|(id, _)| !removed.contains(id));
    let has_racks = remaining.clone().any(|(_, rack)| rack.is_some());

    remaining
        .filter(|(_, rack)| has_racks && rack.is_none())
        .map(|(&id, _)| id)
        .collect()
}

impl Candidates {
    fn new(view: &View, options: &PlacementOptions) -> Self {
        let lacking = rackless_brokers(view, &options.remove);
        let left_out = &options.remove | &options.exclude;
        let (rackless, usable) = view
            .brokers
            .keys()
            .filter(|&id| view.accepts_replicas(*id) && !left_out.contains(id))
            .partition(|&id| lacking.contains(id));
        Self { usable, rackless }
    }

    /// Fails unless there are enough brokers to give `slots` this many replicas.
    fn require(&self, view: &View, slots: &Slots, factor: usize) -> Result<(), PlacementObstacle> {
        // A broker that accepts no new replica can still keep its present one.
        let mut available = self.usable.len();
        for &id in slots.iter().flatten() {
            if !self.usable.contains(&id) {
                view.require_keeps_replica(id)?;
                available += 1;
            }
        }
        if available >= factor {
            return Ok(());
        }

        let mut spare = self
            .rackless
            .iter()
            .filter(|&&id| !slots.contains(&Some(id)));
        match spare.next() {
            Some(&id) if available + 1 + spare.count() >= factor => {
                Err(PlacementObstacle::MissingRack(id))
            }
            _ => Err(PlacementObstacle::TooFewBrokers(factor)),
        }
    }
}

impl Assignment {
    fn replacing(partition: PartitionId, now: &Partition, replicas: Vec<BrokerId>) -> Self {
        let mut adding = replicas.clone();
        adding.retain(|id| !now.replicas.contains(id));
        Self {
            partition,
            replicas,
            adding,
        }
    }
}

impl View {
    /// Whether a broker may get new replicas: it responds, has no fault, and is not cordoned.
    pub fn accepts_replicas(&self, id: BrokerId) -> bool {
        self.status(id) == Some(BrokerStatus::Responding) && !self.is_cordoned(id)
    }

    /// Fails if a new replica list must not keep a replica on this broker.
    pub(crate) fn require_keeps_replica(&self, id: BrokerId) -> Result<(), PlacementObstacle> {
        match self.status(id) {
            None => Err(PlacementObstacle::AbsentReplica(id)),
            Some(_) if self.is_cordoned(id) => Err(PlacementObstacle::CordonedReplica(id)),
            Some(_) => Ok(()),
        }
    }
}

/// Gives `cluster` the state after `assignments`, in which the new replicas are in sync.
fn apply(cluster: &mut Cluster, assignments: Vec<Assignment>) {
    for assignment in assignments {
        let (name, index) = &assignment.partition;
        if let Some(partition) = cluster.partition_mut(name, *index) {
            partition.isr.extend(assignment.adding);
            partition.replicas = assignment.replicas;
        }
    }
}

/// Returns the replica lists that differ between two states of the same partitions.
fn changes(before: &Cluster, after: &Cluster) -> Vec<Assignment> {
    before
        .partitions()
        .zip(after.partitions())
        .filter(|((.., old), (.., new))| old.replicas != new.replicas)
        .map(|((name, _, old), (.., new))| {
            Assignment::replacing((name.clone(), old.index), old, new.replicas.clone())
        })
        .collect()
}

/// Fails if a new reassignment could not copy from the partition.
pub(crate) fn require_source(view: &View, partition: &Partition) -> Result<(), PlacementObstacle> {
    let leader = partition.leader.and_then(|id| view.status(id));
    if partition.is_offline() || matches!(leader, Some(BrokerStatus::Hung | BrokerStatus::Silent)) {
        return Err(PlacementObstacle::NoLeader);
    }
    if partition.reassigning {
        return Err(PlacementObstacle::Reassigning);
    }
    Ok(())
}

impl PlacementOptions {
    fn lowers(&self) -> bool {
        self.allow_lower && self.replication_factor > 0
    }

    /// Whether a partition meets the goal, or will once its running reassignment completes.
    fn is_met(&self, view: &View, name: &SmallString, partition: &Partition) -> bool {
        let running = view.reassignments.get(&(name.clone(), partition.index));
        let remains = |id: &&BrokerId| running.is_none_or(|running| !running.removing.contains(id));
        let mut target = partition.replicas.iter().filter(remains);

        let count = target.clone().count();
        let has_factor = if self.lowers() {
            count == self.replication_factor
        } else {
            count >= self.replication_factor
        };
        has_factor && !target.any(|id| self.remove.contains(id))
    }

    /// Returns the replicas that a partition keeps, with an empty slot for each new one.
    fn slots(
        &self,
        view: &View,
        name: &str,
        partition: &Partition,
        candidates: &Candidates,
        trimmer: Option<&mut Trimmer<'_>>,
    ) -> Result<Slots, PlacementObstacle> {
        require_source(view, partition)?;
        let keep = |&id| (!self.remove.contains(&id)).then_some(id);
        let mut slots: Slots = partition.replicas.iter().map(keep).collect();

        if let Some(trimmer) = trimmer
            && slots.len() > self.replication_factor
        {
            trimmer.trim(name, partition, &mut slots, self.replication_factor);
            let kept: Vec<_> = slots.iter().flatten().copied().collect();
            require_successors(view, partition, &kept)?;
            let leaders = if kept.is_empty() {
                &partition.replicas
            } else {
                &kept
            };
            require_min_isr(&view.cluster, name, partition, slots.len(), leaders)?;
        }

        let factor = slots.len().max(self.replication_factor);
        candidates.require(view, &slots, factor)?;
        slots.resize(factor, None);
        Ok(slots)
    }

    /// Iterates over the hidden partitions that may not meet the goal.
    fn hidden<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a PartitionId> {
        // A broker that did not list its replicas may host any of them.
        let is_unread = |id| {
            view.brokers
                .get(id)
                .is_none_or(|broker| broker.log_dirs.is_none())
        };
        let may_affect_any =
            self.replication_factor > 1 || self.lowers() || self.remove.iter().any(is_unread);

        view.brokers
            .iter()
            .filter(move |(id, _)| may_affect_any || self.remove.contains(id))
            .flat_map(|(_, broker)| &broker.hidden)
    }
}
