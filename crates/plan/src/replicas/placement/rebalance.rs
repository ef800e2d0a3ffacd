//! Repairs the racks of an existing cluster, and evens out its brokers with few copies.
//!
//! 1. The [search](super::search) repairs the racks, and then levels the brokers.
//! 2. That levelling is discarded if it stays within the tolerance, because copies are expensive.
//! 3. Moves between the [disks](super::disks) of each broker even those out.
//! 4. If the result exceeds the budget, the search starts again within it. The tolerance has judged
//!    the whole plan, so a small budget does not make it empty.
//! 5. `leaders` reorders replicas, so that no broker newly appears to be drained.
//!
//! The levelling exceeds the tolerance if it relieves a broker by 10% of its share and by a third
//! of its largest replica, or corrects a count by 10% and by two. The budget counts the present
//! sizes, and omits the partitions of an interrupted run. The findings describe the whole plan.
//!
//! While a broker that is down, faulty or cordoned rules out the copies, only step 3 remains.
//!
//! A broker that an unfinished reassignment may be retiring gets no replica. Without the journal,
//! those are the leader and the first two replicas of each partition with a surplus replica.

mod leaders;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use self::leaders::Roles;
use super::disks::even_out_only_disks;
use super::fill::{may_gain_space, require_fillable, require_movable};
use super::search::{Model, Search, Terms};
use super::{Assignment, Filling, PlacementObstacle, apply, changes};
use crate::{Partition, PartitionId, View};

/// The least gain for each byte that is worth a copy.
const LOWEST_PRICE: f64 = 0.05;

/// What a [rebalance](crate::ReassignmentGoal::rebalance) achieves, and what it leaves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebalance {
    /// The present usage of the brokers that take part.
    pub before: BTreeMap<BrokerId, BrokerUsage>,
    /// Their usage after the reassignment.
    pub after: BTreeMap<BrokerId, BrokerUsage>,
    /// The number of partitions that are spread better over the racks.
    pub repaired_partitions: usize,
    /// The brokers with a disk that becomes fuller than the fullest one is now. A broker with one
    /// disk must also end more than 5% above its share. Only a repair of the racks leads to that.
    pub overfilled_brokers: BTreeSet<BrokerId>,
    /// What [the limit](crate::ReassignmentGoal::max_bytes) leaves for later runs. The fields about
    /// what stays unrepaired or uneven describe the cluster after those.
    pub remainder: Option<Remainder>,
    /// The brokers that appear to be drained, and therefore become no preferred leader.
    pub drained_brokers: BTreeSet<BrokerId>,
    /// The topics in which a reassignment may be unfinished. They only count towards the usage.
    pub unfinished_topics: BTreeSet<SmallString>,
    /// The brokers that such a reassignment may be retiring. They get no replica.
    pub retiring_brokers: BTreeSet<BrokerId>,
    /// The brokers that the goal excludes. They get no replica, so they may stay below their share.
    pub excluded_brokers: BTreeSet<BrokerId>,
    /// The topics with a partition of unknown size. If there is any, only the racks are repaired.
    pub unmeasured_topics: BTreeSet<SmallString>,
    /// The selected topics that the user may not describe. They only count towards the usage.
    pub hidden_topics: BTreeSet<SmallString>,
    /// The topics with a selected partition that could still be spread better over the racks.
    pub unrepaired_topics: BTreeSet<SmallString>,
    /// The topics whose replica counts stay uneven, although their racks permit a move.
    pub uneven_topics: BTreeSet<SmallString>,
    /// The brokers whose bytes stay more than 10% above or below their share.
    pub uneven_disks: BTreeSet<BrokerId>,
    /// The brokers whose fullest disk stays more than 10% above the mean of their own disks.
    pub uneven_log_dirs: BTreeSet<BrokerId>,
    /// The brokers whose disks are not evened out, because a log directory is offline, or because
    /// a move between them is running.
    pub unsettled_log_dirs: BTreeSet<BrokerId>,
    /// The brokers whose replicas stay more than 10%, and at least two, off their share.
    pub uneven_counts: BTreeSet<BrokerId>,
}

/// The part of a rebalance that exceeds its [limit](crate::ReassignmentGoal::max_bytes).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remainder {
    /// The bytes that an unlimited rebalance would copy in addition. Later runs may need fewer.
    pub bytes: u64,
    /// The smallest limit that admits a move, if this one admits none.
    pub least_limit: Option<u64>,
}

/// What a broker stores, including the partitions that are not selected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerUsage {
    /// The number of replicas.
    pub replicas: usize,
    /// Their size, or `None` if that of one partition is unknown.
    pub bytes: Option<u64>,
    /// The stored and the free bytes, to which its share is proportional. If they are unknown for
    /// any broker, this is `None` for all, and the shares are equal.
    pub capacity: Option<u64>,
}

/// What a rebalance leaves to an unfinished reassignment, or to the operator.
#[derive(Default)]
pub(crate) struct Avoided {
    pub(crate) topics: BTreeSet<SmallString>,
    /// The brokers that may be retiring.
    pub(crate) brokers: BTreeSet<BrokerId>,
    /// The brokers that get no new replica, but whose disks are evened out.
    pub(crate) excluded: BTreeSet<BrokerId>,
}

/// The input of a rebalance.
struct Context<'a> {
    view: &'a View,
    is_selected: &'a dyn Fn(&str, i32) -> bool,
    avoided: &'a Avoided,
    roles: Roles,
}

/// Returns the replica lists that rebalance the selected partitions, or else all partitions that
/// cannot be reassigned, by obstacle. The other partitions and the `avoided` topics only count towards
/// their brokers' usage.
pub(crate) fn rebalance_around(
    view: &View,
    avoided: &Avoided,
    max_bytes: Option<u64>,
    is_selected: impl Fn(&str, i32) -> bool,
) -> Result<Filling, BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>> {
    let context = Context {
        view,
        is_selected: &is_selected,
        avoided,
        roles: Roles::new(&view.cluster),
    };
    let obstacles = context.obstacles();
    if !obstacles.is_empty() {
        return context.only_disks(&obstacles, max_bytes).ok_or(obstacles);
    }

    let mut search = Search::new(context.model());
    let before = search.model.usage();
    let byte_limits = search.model.byte_limits();
    let mut repaired_partitions = search.repair_racks();
    let is_measured = search.model.unmeasured_topics.is_empty();
    let mut is_levelled = false;
    if is_measured {
        let mut levelled = search.clone();
        levelled.level(LOWEST_PRICE);
        is_levelled = levelled.model.improves_on(&search.model);
        if is_levelled {
            search = levelled;
        } else {
            search.model.keep_refusals_of(&levelled.model);
        }
    }
    let finish = |search: &mut Search<'_>| {
        search.model.repack_disks();
        if is_measured {
            search.even_out_disks();
        }
    };
    finish(&mut search);
    let disk_ceiling = search.disk_ceiling;
    let whole = search.model;

    let mut limited = None;
    if let Some(budget) = max_bytes.filter(|&budget| budget < whole.copied_bytes()) {
        let search = limited.insert(Search::new(context.model()).with_budget(budget));
        repaired_partitions = search.repair_racks();
        if is_levelled {
            search.level_within_budget(LOWEST_PRICE);
        }
        finish(search);
    }
    let model = limited.as_ref().map_or(&whole, |search| &search.model);

    let (unrepaired_topics, needed_brokers) = whole.unrepaired();
    let short_of_space = &whole.short_of_space() | &needed_brokers;
    let mut filling = Filling {
        assignments: context.assignments(model),
        bloated_brokers: whole.bloated_brokers(),
        has_unequal_disks: whole.has_unequal_disks(),
        ..Filling::default()
    };
    filling.may_gain_space = may_gain_space(view, &filling.assignments, &short_of_space);
    filling.short_of_space = short_of_space;
    model.describe_disks(&mut filling);
    filling.list_moved_partitions(view);

    let is_empty = filling.assignments.is_empty();
    let remainder = limited.as_ref().map(|search| {
        let whole_bytes = whole.copied_bytes();
        let least_limit = search.least_budget().unwrap_or(whole_bytes);
        Remainder {
            bytes: whole_bytes - model.copied_bytes(),
            least_limit: is_empty.then(|| least_limit.min(whole_bytes)),
        }
    });

    let with_overfilled_disk = model.with_disks(|disks| disks.fullest_receiver() > disk_ceiling);
    let mut report = Rebalance {
        before,
        after: model.usage(),
        repaired_partitions,
        overfilled_brokers: &model.overfilled(&byte_limits) | &with_overfilled_disk,
        remainder,
        drained_brokers: context.roles.drained.clone(),
        unmeasured_topics: whole.unmeasured_topics.clone(),
        hidden_topics: context.hidden_topics(),
        unfinished_topics: avoided.topics.clone(),
        retiring_brokers: avoided.brokers.clone(),
        excluded_brokers: avoided.excluded.clone(),
        unrepaired_topics,
        unsettled_log_dirs: whole.with_disks(|disks| !disks.permit_moves()),
        ..Rebalance::default()
    };
    if is_measured {
        report.uneven_topics = whole.uneven_topics();
        report.uneven_disks = whole.uneven_disks();
        report.uneven_log_dirs = whole.with_disks(|disks| disks.are_uneven());
        report.uneven_counts = whole.uneven_counts();
    }

    filling.rebalance = Some(report);
    Ok(filling)
}

impl<'a> Context<'a> {
    fn model(&self) -> Model<'a> {
        let mut brokers: BTreeSet<_> = self.view.brokers.keys().copied().collect();
        brokers.retain(|&id| require_fillable(self.view, id).is_ok());

        // An excluded broker that is empty must not lower the shares of the others.
        let excluded = &self.avoided.excluded;
        let has_replica = |id| {
            let mut partitions = self.view.cluster.partitions();
            partitions.any(|(.., partition)| partition.replicas.contains(&id))
        };
        brokers.retain(|&id| !excluded.contains(&id) || has_replica(id));

        let terms = Terms {
            takers: &(&brokers - &self.avoided.brokers) - excluded,
            retiring: self.avoided.brokers.clone(),
            brokers,
            drained: self.roles.drained.clone(),
            new: &self.roles.new - excluded,
            is_fill: false,
            is_counted: &|_, _| true,
            is_movable: &|name, partition| self.is_movable(name, partition),
        };
        Model::new(self.view, &terms)
    }

    /// Returns the replica lists of `model`, and the reorders that they need.
    fn assignments(&self, model: &Model<'_>) -> Vec<Assignment> {
        let moves = model.assignments();
        if moves.is_empty() {
            return moves;
        }

        let mut cluster = self.view.cluster.clone();
        apply(&mut cluster, moves);
        leaders::assign(self, &mut cluster);
        changes(&self.view.cluster, &cluster)
    }

    /// Returns the selected partitions that cannot move, or that have a replica on a broker that
    /// could only give replicas away. A passing fault would otherwise empty such a broker.
    fn obstacles(&self) -> BTreeMap<PlacementObstacle, BTreeSet<PartitionId>> {
        let view = self.view;
        let unfit: BTreeMap<_, _> = view
            .brokers
            .keys()
            .filter_map(|&id| Some((id, require_fillable(view, id).err()?)))
            .collect();

        let mut obstacles: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (name, _, partition) in view.cluster.partitions() {
            if !self.is_movable(name, partition) {
                continue;
            }
            let of_broker = partition.replicas.iter().find_map(|id| unfit.get(id));
            let of_partition = require_movable(view, partition).err();
            if let Some(obstacle) = of_partition.or(of_broker.copied()) {
                let blocked = obstacles.entry(obstacle).or_default();
                blocked.insert((name.clone(), partition.index));
            }
        }
        obstacles
    }

    /// Returns the moves between each broker's disks, if there are any. The `obstacles` of other
    /// brokers do not affect those, but a running reassignment changes what a disk stores.
    fn only_disks(
        &self,
        obstacles: &BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>,
        max_bytes: Option<u64>,
    ) -> Option<Filling> {
        if obstacles.contains_key(&PlacementObstacle::Reassigning) {
            return None;
        }

        let view = self.view;
        let mut brokers: BTreeSet<_> = view.brokers.keys().copied().collect();
        brokers.retain(|&id| view.accepts_replicas(id) && !self.avoided.brokers.contains(&id));
        let is_movable = |(name, index): &PartitionId, broker| {
            view.cluster.partition(name, *index).is_some_and(|now| {
                self.is_movable(name, now) && !now.reassigning && now.replicas.contains(&broker)
            })
        };

        let budget = max_bytes.unwrap_or(u64::MAX);
        let mut filling = even_out_only_disks(view, &brokers, budget, is_movable);
        filling.copy_obstacles.extend(obstacles.keys());
        (!filling.assignments.is_empty()).then_some(filling)
    }

    fn hidden_topics(&self) -> BTreeSet<SmallString> {
        let hidden = self.view.brokers.values().flat_map(|broker| &broker.hidden);
        hidden
            .filter(|(name, index)| (self.is_selected)(name, *index))
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn is_movable(&self, name: &SmallString, partition: &Partition) -> bool {
        (self.is_selected)(name, partition.index) && !self.avoided.topics.contains(name)
    }
}
