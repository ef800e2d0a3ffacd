//! What a reassignment is meant to achieve. Its file lists only the partitions that existed when it
//! was generated, so a run is also judged by its goal.
//!
//! A deleted topic is skipped. Only the first run of a file that klamm has not written refuses it,
//! as a possible misspelling. A recreated topic is skipped too, if the file has its old id. If such
//! changes leave a share or a factor unmet, the run warns. It fails if a broker to fill stays
//! empty.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use klamm_protocol::{BrokerId, SmallString};

use super::relocation::{Relocation, without};
use crate::advice::ReassignmentTraces;
use crate::replicas::placement::{
    Avoided, empty_log_dirs, fill_around, rackless_brokers, rebalance_around,
};
use crate::{
    Filling, PartitionId, PlacementObstacle, PlacementOptions, ReassignmentJournal, View,
    matches_glob, place_replicas,
};

type Obstacles = BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>;
type Underway = BTreeMap<PartitionId, Relocation>;

/// The goal of a reassignment, and the partitions to which it applies. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReassignmentGoal {
    /// The brokers that must keep no replica.
    pub remove_brokers: BTreeSet<BrokerId>,
    /// The brokers that get [their share](crate::fill_brokers). A goal that has any must neither
    /// remove brokers nor state a factor.
    pub add_brokers: BTreeSet<BrokerId>,
    /// The brokers that get no new replica. None of them may be a broker to add.
    pub excluded_brokers: BTreeSet<BrokerId>,
    /// The log directories, by broker and path, whose replicas move to their broker's other disks.
    /// A goal that has any must only select partitions, and must pass [`Self::require_log_dirs`].
    pub remove_log_dirs: BTreeSet<(BrokerId, String)>,
    /// Whether to repair the racks and even out the brokers. Such a goal must neither name brokers
    /// nor state a factor.
    ///
    /// Racks come first. The disks, the replicas and each topic are then evened out together, unless
    /// that gains less than 10%. Moves between each broker's disks follow. [`Filling::rebalance`]
    /// has the effect.
    pub rebalance: bool,
    /// The most bytes that a rebalance may copy, apart from the partitions that are already
    /// underway. It then makes only its most useful moves. Other goals must not have a limit.
    pub max_bytes: Option<u64>,
    /// The minimum number of replicas.
    pub replication_factor: Option<usize>,
    /// Whether a partition with more replicas than that
    /// [loses them](PlacementOptions::allow_lower).
    pub allow_lower: bool,
    /// The selected topics, as names or patterns with `*` and `?`. An empty list selects all.
    pub topics: Vec<String>,
    /// The names or patterns of the topics to leave out.
    pub excluded_topics: Vec<String>,
    /// The selected partitions of each topic. An empty set selects all.
    pub partitions: BTreeSet<i32>,
}

impl ReassignmentGoal {
    /// Whether the goal applies to a partition.
    pub fn selects(&self, topic: &str, index: i32) -> bool {
        let matches =
            |patterns: &[String]| patterns.iter().any(|pattern| matches_glob(pattern, topic));
        (self.topics.is_empty() || matches(&self.topics))
            && !matches(&self.excluded_topics)
            && (self.partitions.is_empty() || self.partitions.contains(&index))
    }

    /// Returns the replica lists that reach the goal, or else all partitions that cannot reach it,
    /// by obstacle.
    ///
    /// An interrupted run leaves partitions with their old and their new replicas. Those that
    /// `journal` records keep their targets, and are part of the result. Any other partition with
    /// [extra replicas](PlacementObstacle::ExtraReplicas) moves only if the goal states its factor.
    pub fn place(&self, view: &View, journal: &ReassignmentJournal) -> Result<Filling, Obstacles> {
        let underway: Underway = journal
            .relocations(view)
            .filter(Relocation::is_underway)
            .map(|relocation| (relocation.id.clone(), relocation))
            .collect();
        let finished = with_targets(view, &underway);
        let (mut result, mut obstacles) = match self.place_around(&finished, &underway) {
            Ok(result) => (result, Obstacles::new()),
            Err(obstacles) => (Filling::default(), obstacles),
        };

        let moved: BTreeSet<_> = result
            .assignments
            .iter()
            .map(|assignment| &assignment.partition)
            .collect();
        let in_place = result.in_place(&finished);
        let mut extra = self.with_extra_replicas(&finished, &moved);
        extra.retain(|id| !underway.contains_key(id) && !in_place.contains(id));
        // The extra replicas may be the only reason why the brokers are too few.
        for (obstacle, blocked) in &mut obstacles {
            if let PlacementObstacle::TooFewBrokers(_) = obstacle {
                blocked.retain(|id| !extra.contains(id));
            }
        }
        obstacles.insert(PlacementObstacle::ExtraReplicas, extra);

        // A partition that is underway must keep its recorded target.
        let diverted = underway.keys().filter(|id| moved.contains(id)).cloned();
        obstacles
            .entry(PlacementObstacle::Reassigning)
            .or_default()
            .extend(diverted);

        obstacles.retain(|_, blocked| !blocked.is_empty());
        if !obstacles.is_empty() {
            return Err(obstacles);
        }

        for ((name, index), relocation) in &underway {
            if self.selects(name, *index) {
                result.assignments.push(relocation.assignment(view));
            }
        }
        Ok(result)
    }

    /// Returns the selected partitions that each of the brokers to remove still hosts, including
    /// hidden ones, and those that each broker still has in a directory to empty.
    pub fn remaining_replicas(&self, view: &View) -> BTreeMap<BrokerId, BTreeSet<PartitionId>> {
        let mut remaining: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for &id in &self.remove_brokers {
            let mut hosted: BTreeSet<_> = view
                .cluster
                .partitions()
                .filter(|(.., partition)| partition.replicas.contains(&id))
                .map(|(name, _, partition)| (name.clone(), partition.index))
                .collect();
            if let Some(broker) = view.brokers.get(&id) {
                hosted.extend(broker.hidden.iter().cloned());
            }

            hosted.retain(|(name, index)| self.selects(name, *index));
            if !hosted.is_empty() {
                remaining.insert(id, hosted);
            }
        }

        for (id, _, dir) in self.removed_log_dirs(view) {
            let logs = dir
                .into_iter()
                .flat_map(|dir| dir.replicas.keys().chain(dir.future_replicas.keys()));
            for log in logs.filter(|(name, index)| self.selects(name, *index)) {
                remaining.entry(id).or_default().insert(log.clone());
            }
        }
        remaining
    }

    /// Returns the brokers that get no replica because they have no rack, although others do.
    pub fn rackless_brokers(&self, view: &View) -> BTreeSet<BrokerId> {
        rackless_brokers(view, &self.remove_brokers)
    }

    fn place_around(&self, view: &View, underway: &Underway) -> Result<Filling, Obstacles> {
        let is_selected = |name: &str, index| self.selects(name, index);
        if !self.remove_log_dirs.is_empty() {
            return empty_log_dirs(view, self);
        }
        if self.rebalance {
            let mut avoided = avoided(view, underway);
            avoided.excluded.clone_from(&self.excluded_brokers);
            return rebalance_around(view, &avoided, self.max_bytes, is_selected);
        }
        if !self.add_brokers.is_empty() {
            let pinned = underway.keys().cloned().collect();
            return fill_around(view, &self.add_brokers, &pinned, is_selected);
        }

        let options = PlacementOptions {
            replication_factor: self.replication_factor.unwrap_or_default(),
            remove: self.remove_brokers.clone(),
            exclude: self.excluded_brokers.clone(),
            allow_lower: self.allow_lower,
        };
        Ok(Filling {
            assignments: place_replicas(view, &options, is_selected)?,
            ..Filling::default()
        })
    }

    /// Returns the partitions that would keep more replicas than others of their topic, and that
    /// are `moved` or have a broker of this goal.
    fn with_extra_replicas(
        &self,
        view: &View,
        moved: &BTreeSet<&PartitionId>,
    ) -> BTreeSet<PartitionId> {
        let brokers = &self.remove_brokers | &self.add_brokers;
        let mut extra = BTreeSet::new();
        for (name, counts) in view.uneven_topics() {
            for partition in &view.cluster.topics[name].partitions {
                let count = partition.replicas.len();
                let has_extra_replicas = count > *counts.start() && !partition.reassigning;
                if !has_extra_replicas {
                    continue;
                }

                let id = (name.clone(), partition.index);
                let is_factor_stated = self
                    .replication_factor
                    .is_some_and(|factor| self.allow_lower || factor >= count);
                let is_affected = moved.contains(&id)
                    || partition
                        .replicas
                        .iter()
                        .any(|broker| brokers.contains(broker));
                if !is_factor_stated && is_affected && self.selects(name, partition.index) {
                    extra.insert(id);
                }
            }
        }
        extra
    }
}

impl View {
    /// Iterates over the topics whose partitions have different numbers of replicas, each with the
    /// lowest and the highest number. Partitions that Kafka is reassigning do not count.
    pub fn uneven_topics(&self) -> impl Iterator<Item = (&SmallString, RangeInclusive<usize>)> {
        self.cluster.topics.iter().filter_map(|(name, topic)| {
            let settled = topic
                .partitions
                .iter()
                .filter(|partition| !partition.reassigning);
            let counts = settled.map(|partition| partition.replicas.len());
            let (lowest, highest) = counts.clone().min().zip(counts.max())?;
            (lowest < highest).then_some((name, lowest..=highest))
        })
    }
}

/// Returns what a rebalance must not use. In `view`, the partitions that are `underway` have their
/// targets, so any traces are those of a run with another journal.
fn avoided(view: &View, underway: &Underway) -> Avoided {
    let mut avoided = Avoided::default();
    if let Some(traces) = ReassignmentTraces::find(view) {
        avoided.topics.extend(traces.topics);
        avoided.brokers = ReassignmentTraces::retiring_brokers(view);
    }

    for running in view.reassignments.values() {
        avoided.brokers.extend(&running.removing);
    }
    for ((name, _), relocation) in underway {
        avoided.topics.insert(name.clone());
        let removed = without(&relocation.original, &relocation.target);
        avoided.brokers.extend(removed);
    }
    avoided
}

/// Returns `view` with the replica lists that the partitions will have once they have finished.
fn with_targets<'v>(view: &'v View, underway: &Underway) -> Cow<'v, View> {
    let mut view = Cow::Borrowed(view);
    for ((name, index), relocation) in underway {
        if let Some(partition) = view.to_mut().cluster.partition_mut(name, *index) {
            partition.replicas.clone_from(&relocation.target);
            partition.reassigning = false;
        }
    }
    view
}
