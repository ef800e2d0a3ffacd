//! Chooses the copies to start, and the configs that the running ones need.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_protocol::{BrokerId, SmallString};

use super::focus::is_current;
use super::{Lists, ReassignmentSchedule};
use crate::TemporaryConfig::{Cordon, DirRate, FollowerRate, FollowerReplicas, LeaderRate};
use crate::replicas::reassignment::execution::{
    WaitCause, is_writable, require_successors, validate,
};
use crate::replicas::reassignment::meter::{Meter, is_internal};
use crate::replicas::reassignment::mover::Mover;
use crate::replicas::reassignment::relocation::{Relocation, Stage};
use crate::replicas::reassignment::window::Demand;
use crate::{
    Assignment, ConfigValues, Partition, PartitionId, PlacementObstacle, ReassignmentJournal,
    ReassignmentPlan, TemporaryConfig, View,
};

/// The most characters that the copies add to a topic's list of throttled replicas. Kafka allows
/// 32,767, and the list can still have the items of the previous copies.
const MAX_LIST_LENGTH: usize = 16_000;
/// How long the space of a removed replica may take to become free: twice Kafka's default
/// `file.delete.delay.ms`.
const DELETION_TIME: Duration = Duration::from_secs(120);

/// What the running copies leave of the limits that apply even without pacing.
struct Capacity {
    batch_size: usize,
    copies: BTreeMap<BrokerId, usize>,
    list_lengths: BTreeMap<SmallString, usize>,
}

impl ReassignmentSchedule {
    /// Returns the replica lists to request next: the copies that fit, and the changes of order.
    /// The caller must first [update](Self::update_journal) the journal, and apply
    /// [`Self::configs`].
    pub fn next_requests(&mut self, view: &View, journal: &ReassignmentJournal) -> Lists {
        if self.is_overruled() {
            return Lists::new();
        }

        // A new order needs no copy. An untested preferred leader gets a hand-over instead.
        let untested = self.untested_promotions(view);
        let mut requests: Lists = self
            .in_stage(&Stage::Misordered)
            .filter(|relocation| !untested.contains(&relocation.id))
            .map(|relocation| (relocation.id.clone(), relocation.target.clone()))
            .collect();

        let mut rooms = self.rooms(view);
        for (broker, mover) in &self.movers {
            if let Some(room) = rooms.get_mut(broker) {
                mover.charge_growth(view, room);
            }
        }
        let mut capacity = Capacity::new(self.options.batch_size);
        for relocation in self.in_stage(&Stage::Copying) {
            capacity.add(view, relocation, &self.meter.demand(view, relocation));
        }
        let unwritable_topics: BTreeSet<_> = self
            .min_isrs
            .keys()
            .filter(|name| !may_lower_min_isr(view, journal, name))
            .collect();

        let direct = self.direct_successors(view);

        let mut waiting: Vec<_> = self
            .relocations
            .values_mut()
            .filter(|relocation| relocation.stage == Stage::Waiting)
            .collect();
        waiting
            .sort_by_cached_key(|relocation| start_rank(view, relocation, &untested, &self.meter));

        let is_paced = self.options.pace;
        let mut is_queued = false;
        let mut short_of_space = Vec::new();
        // The brokers of the queued partitions that reject writes. Smaller copies would otherwise
        // keep their windows too full for those.
        let mut reserved = BTreeSet::new();
        for relocation in waiting {
            if !is_current(self.focus.as_ref(), &relocation.id) {
                is_queued = true;
                continue;
            }
            let Some(now) = relocation.partition(view) else {
                continue;
            };

            let is_direct = direct.contains(&relocation.target[0]);
            relocation.obstacle =
                start_obstacle(view, relocation, now, is_direct, &unwritable_topics)
                    .map(WaitCause::Other);
            if relocation.obstacle.is_some() {
                continue;
            }

            let demand = self.meter.demand(view, relocation);
            let chosen = self
                .landings
                .choose(&rooms, &self.movers, &relocation.id, &demand);
            let dirs = match chosen {
                Ok(dirs) => dirs,
                Err((broker, cause)) => {
                    // A size may become known at any time, so the run does not give up on it.
                    if !matches!(cause, WaitCause::UnknownSize { .. }) {
                        short_of_space.push((relocation.id.clone(), broker));
                    }
                    relocation.obstacle = Some(cause);
                    continue;
                }
            };

            let rejects_writes = spare_replicas(view, relocation) < 0;
            let must_yield = !rejects_writes && brokers(&demand).any(|id| reserved.contains(&id));

            // `try_add` reserves room in the windows, so it must be the last condition.
            let fits = !must_yield
                && capacity.allows(view, relocation, &demand)
                && (!is_paced || self.windows.try_add(&demand));
            if !fits {
                is_queued = true;
                if rejects_writes {
                    reserved.extend(brokers(&demand));
                }
                continue;
            }

            capacity.add(view, relocation, &demand);
            self.landings.record(&mut rooms, &relocation.id, dirs);
            self.meter
                .record_remaining(&relocation.id, demand.remaining_bytes());

            let list = if is_paced || !is_direct {
                first_list(view, relocation, now, untested.contains(&relocation.id))
            } else {
                relocation.target.clone()
            };
            relocation.stage = Stage::Copying;
            relocation.record_request(&list);
            requests.insert(relocation.id.clone(), list);
            self.gained_at = self.now;
        }

        // Any other partition may still free space by removing its old replicas.
        let is_busy = is_queued
            || self.relocations.values().any(Relocation::is_underway)
            || self.movers.values().any(Mover::is_busy);
        if !is_busy {
            self.give_up_on_space(view, short_of_space);
        }
        requests
    }

    /// Returns the waiting partitions that could start if all running copies ended.
    pub(super) fn next_copies(&self, view: &View) -> BTreeSet<PartitionId> {
        let untested = self.untested_promotions(view);
        let mut waiting: Vec<_> = self
            .in_stage(&Stage::Waiting)
            .filter(|relocation| relocation.obstacle.is_none())
            .collect();
        waiting
            .sort_by_cached_key(|relocation| start_rank(view, relocation, &untested, &self.meter));

        let mut capacity = Capacity::new(self.options.batch_size);
        let mut windows = self.windows.emptied();
        let mut next = BTreeSet::new();
        for relocation in waiting {
            let demand = self.meter.demand(view, relocation);
            if capacity.allows(view, relocation, &demand) && windows.try_add(&demand) {
                capacity.add(view, relocation, &demand);
                next.insert(relocation.id.clone());
            }
        }
        next
    }

    /// Returns the throttles and the min ISRs that the copies need.
    ///
    /// A follower applies its own throttle while its lag is unknown, as after a new leader epoch,
    /// even if it is in the ISR. A paced run therefore throttles only the leaders, where it can.
    pub fn configs(&self, view: &View) -> ConfigValues {
        let mut configs = self.configs_of(view, self.throttled(view).collect());

        // The sender of a finishing copy needs a rate too, so that the run can lower it.
        for (name, index) in self.finishing(view) {
            let partition = view.cluster.partition(&name, index);
            let leader = partition.and_then(|partition| partition.leader);
            if let Some(id) = leader.filter(|&id| view.is_configurable(id)) {
                configs.insert(LeaderRate(id.0), self.options.throttle.to_string());
            }
        }

        configs.extend(self.dir_rates(view, Mover::is_moving));
        configs
    }

    /// Returns the written partitions whose copies are about to finish, and must not be throttled.
    ///
    /// A leader's high watermark waits for a follower that has caught up once, but the throttle
    /// delays that follower until it is in the ISR. The windows still limit the average rate.
    pub fn finishing(&self, view: &View) -> BTreeSet<PartitionId> {
        if self.throttles_followers {
            return BTreeSet::new();
        }

        let mut candidates = Vec::new();
        for relocation in self.in_stage(&Stage::Copying) {
            let id = &relocation.id;
            // Without the journal, only the list of throttled replicas reveals a lowered min ISR.
            if relocation.obstacle.is_some() || self.min_isrs.contains_key(&id.0) {
                continue;
            }

            let demand = self.meter.demand(view, relocation);
            let is_written = demand.write_rate > 0;
            if is_written && self.windows.fits_into_burst(&demand) {
                candidates.push((demand.remaining_bytes(), demand.leader, id));
            }
        }

        // These copies run at the speed of the link, which a lowered sender cannot spare for long.
        candidates.sort_unstable();
        let mut bursts = self.windows.lowered_bursts();
        let mut finishing = BTreeSet::new();
        for (bytes, leader, id) in candidates {
            match leader.and_then(|leader| bursts.get_mut(&leader)) {
                Some(burst) if bytes > *burst => continue,
                Some(burst) => *burst -= bytes,
                None => {}
            }
            finishing.insert(id.clone());
        }
        finishing
    }

    /// Returns the part of [`Self::configs`] that the copies need which Kafka already lists.
    pub fn configs_in_use(&self, view: &View) -> ConfigValues {
        let is_listed =
            |assignment: &Assignment| view.reassignments.contains_key(&assignment.partition);
        let mut configs = self.configs_of(view, self.throttled(view).filter(is_listed).collect());
        configs.extend(self.dir_rates(view, Mover::is_moving));
        configs
    }

    /// Returns every config that the run may set. Each list has only one item, to keep it valid.
    pub fn sample_configs(&self, view: &View) -> ConfigValues {
        let assignments = self
            .in_stage(&Stage::Waiting)
            .chain(self.in_stage(&Stage::Copying))
            .map(|relocation| relocation.assignment(view))
            .collect();

        let mut configs = self.configs_of(view, assignments);
        for value in configs.values_mut() {
            value.truncate(value.find(',').unwrap_or(value.len()));
        }
        configs.extend(self.dir_rates(view, Mover::is_open));
        configs
    }

    /// Whether a config should stay for a copy that has yet to start.
    pub fn will_need(&self, config: &TemporaryConfig) -> bool {
        let mut waiting = self.in_stage(&Stage::Waiting);
        match config {
            TemporaryConfig::MinIsr(name) => {
                self.min_isrs.contains_key(name.as_str())
                    && waiting.any(|relocation| *relocation.id.0 == **name)
            }
            DirRate(id) => {
                let mover = self.movers.get(&BrokerId(*id));
                mover.is_some_and(|mover| mover.is_open() || mover.is_deleting())
            }
            Cordon(_) => false,
            _ => config.broker().is_some() && waiting.next().is_some(),
        }
    }

    pub(super) fn update_windows(&mut self, view: &View, elapsed: Duration) {
        let mut running = Vec::new();
        for relocation in self.relocations.values() {
            // A copy that waits for a broken broker must not hold up the others.
            if relocation.stage != Stage::Copying || relocation.obstacle.is_some() {
                continue;
            }

            let demand = self.meter.demand(view, relocation);
            let remaining = demand.remaining_bytes();
            let has_gained = self.meter.record_remaining(&relocation.id, remaining);
            // A lowered rate explains a pause, and a higher throttle would not end it.
            if has_gained || self.windows.is_lowered(&demand) {
                self.gained_at = self.now;
            }
            running.push((demand, has_gained || remaining == 0));
        }
        self.windows.update(elapsed, running.into_iter());
    }

    fn throttled(&self, view: &View) -> impl Iterator<Item = Assignment> {
        let finishing = self.finishing(view);
        self.in_stage(&Stage::Copying)
            .filter(move |relocation| !finishing.contains(&relocation.id))
            .map(|relocation| relocation.assignment(view))
    }

    fn configs_of(&self, view: &View, assignments: Vec<Assignment>) -> ConfigValues {
        let mut plan = ReassignmentPlan::default();
        for Assignment { partition, .. } in &assignments {
            if let Some((name, &min_isr)) = self.min_isrs.get_key_value(&partition.0) {
                plan.min_isrs.insert(name.clone(), min_isr);
            }
        }
        plan.started = assignments;

        let mut configs = plan.configs(view, self.options.throttle);
        if self.throttles_followers {
            return configs;
        }

        // Only the copies whose leader cannot be throttled get a list of throttled followers.
        let is_for_followers =
            |config: &TemporaryConfig| matches!(config, FollowerRate(_) | FollowerReplicas(_));
        configs.retain(|config, _| match config {
            FollowerRate(id) => self.limited_followers.contains(&BrokerId(*id)),
            _ => !is_for_followers(config),
        });
        plan.started.retain(|assignment| {
            let (name, index) = &assignment.partition;
            let leader = view
                .cluster
                .partition(name, *index)
                .and_then(|now| now.leader);
            leader.is_none_or(|id| !view.is_configurable(id))
        });
        let fallback = plan.configs(view, self.options.throttle).into_iter();
        configs.extend(fallback.filter(|(config, _)| is_for_followers(config)));
        configs
    }

    /// Fails the partitions whose brokers will get no more space from this run.
    fn give_up_on_space(&mut self, view: &View, short_of_space: Vec<(PartitionId, BrokerId)>) {
        // These brokers may still be deleting the replicas that this run has removed.
        let mut freed = BTreeSet::<BrokerId>::new();
        if self.now < self.active_at + DELETION_TIME {
            for relocation in self.in_stage(&Stage::Finished) {
                let removed = relocation.original.iter();
                freed.extend(removed.filter(|id| !relocation.target.contains(id)));
            }
        }

        for (broker, mover) in &mut self.movers {
            if !freed.contains(broker) {
                mover.give_up_blocked(view);
            }
        }
        for (id, broker) in short_of_space {
            if !freed.contains(&broker)
                && let Some(relocation) = self.relocations.get_mut(&id)
                && let Some(cause) = relocation.obstacle.take()
            {
                relocation.stage = Stage::Failed(cause.to_string());
            }
        }
    }
}

/// The most endangered partitions go first. Among equals, those that allow a trial go first, and
/// the coordinators last.
fn start_rank(
    view: &View,
    relocation: &Relocation,
    untested: &BTreeSet<PartitionId>,
    meter: &Meter,
) -> (isize, bool, bool) {
    let id = &relocation.id;
    let allows_trial = untested.contains(id) && meter.is_written(id);
    (
        spare_replicas(view, relocation),
        is_internal(id),
        !allows_trial,
    )
}

/// Counts the in-sync replicas above the min ISR. A partition with fewer than none rejects writes.
pub(super) fn spare_replicas(view: &View, relocation: &Relocation) -> isize {
    let Some(now) = relocation.partition(view) else {
        return isize::MAX;
    };
    let topic = &view.cluster.topics[&relocation.id.0];
    let min_isr = view.cluster.min_isr(topic, now, now.leader);
    now.reported_isr.len().cast_signed() - min_isr.cast_signed()
}

/// Explains why a waiting partition must not start its copy, whatever room there is for it.
fn start_obstacle(
    view: &View,
    relocation: &Relocation,
    now: &Partition,
    is_direct: bool,
    unwritable_topics: &BTreeSet<&SmallString>,
) -> Option<String> {
    // The cluster may have changed since the plan was validated.
    let target = &relocation.target;
    if let Err(obstacle) = validate(view, now, target).and(require_successors(view, now, target)) {
        return Some(obstacle.to_string());
    }

    if !is_direct && let Some(id) = relocation.awaited_stand_in(view, now) {
        return Some(format!("replica {id} is not in sync"));
    }
    if unwritable_topics.contains(&relocation.id.0) {
        return Some(PlacementObstacle::UnderMinIsr.to_string());
    }
    None
}

/// Returns the list that starts a copy, for a preferred leader that may be untested.
fn first_list(
    view: &View,
    relocation: &Relocation,
    now: &Partition,
    is_untested: bool,
) -> Vec<BrokerId> {
    let Some(list) = relocation.copy_list(view, now) else {
        return relocation.target.clone();
    };

    let replaces_lost_leader = now.preferred_leader().is_some_and(|id| !list.contains(&id));
    if relocation.needs_hand_over(now) || (is_untested && replaces_lost_leader) {
        list
    } else {
        relocation.target.clone()
    }
}

/// A new min ISR clears the eligible leader replicas, which a partition under its min ISR needs.
fn may_lower_min_isr(view: &View, journal: &ReassignmentJournal, name: &str) -> bool {
    let is_already_lowered = journal.lowered_min_isr(name).is_some();
    if is_already_lowered {
        return true;
    }

    view.cluster.topics.get(name).is_none_or(|topic| {
        topic
            .partitions
            .iter()
            .all(|partition| is_writable(&view.cluster, name, partition))
    })
}

impl Capacity {
    fn new(batch_size: Option<NonZeroUsize>) -> Self {
        Self {
            batch_size: batch_size.map_or(usize::MAX, NonZeroUsize::get),
            copies: BTreeMap::new(),
            list_lengths: BTreeMap::new(),
        }
    }

    fn allows(&self, view: &View, relocation: &Relocation, demand: &Demand) -> bool {
        let length = self.list_lengths.get(&relocation.id.0).unwrap_or(&0);
        brokers(demand).all(|id| *self.copies.get(&id).unwrap_or(&0) < self.batch_size)
            && length + list_length(view, relocation) <= MAX_LIST_LENGTH
    }

    fn add(&mut self, view: &View, relocation: &Relocation, demand: &Demand) {
        for id in brokers(demand) {
            *self.copies.entry(id).or_default() += 1;
        }
        let length = self.list_lengths.entry(relocation.id.0.clone());
        *length.or_default() += list_length(view, relocation);
    }
}

fn brokers(demand: &Demand) -> impl Iterator<Item = BrokerId> {
    let receivers = demand.remaining.iter().map(|&(id, _)| id);
    receivers.chain(demand.leader)
}

/// Returns the characters that a copy adds to the longer one of its topic's lists.
fn list_length(view: &View, relocation: &Relocation) -> usize {
    let digits = |number: i32| number.checked_ilog10().unwrap_or(0) as usize + 1;
    let item = |id: &BrokerId| digits(relocation.id.1) + digits(id.0) + ":,".len();
    let length = |list: &[BrokerId]| list.iter().map(item).sum::<usize>();
    length(&relocation.original).max(length(&relocation.adding(view)))
}
