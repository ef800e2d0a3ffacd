//! Plans a *handover*: the drain with a deadline, for a broker that will stop anyway.
//!
//! It moves the leaders as Kafka's controlled shutdown would, and leaves every replica list as it
//! found it. A successor then leads without being preferred, so the handover of that broker leaves
//! the list alone, and any number of hosts can stop at once.
//!
//! Its moves record the partitions whose restore is an election, and the [`TemporaryOrder`]s of the
//! running wave. A file can hold them beside the moves of an ordinary drain of the same brokers,
//! such as the demotion that its last restore has made.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::plan::MoveKind;
use super::planners::prefer;
use crate::policy::Evidence;
use crate::{
    Cluster, Move, Obstacle, Operation, Partition, PartitionId, Plan, PlanError, State, Topic,
    Unfit, drained_by_order, staying_behind,
};

/// A replica list during the election of a successor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TemporaryOrder {
    /// The list that the partition must get back.
    pub original: Vec<BrokerId>,
    /// The same list, with the successor first.
    pub temporary: Vec<BrokerId>,
}

/// What a handover knows about the replicas that could take over.
#[derive(Clone, Debug, Default)]
pub struct Successors {
    /// The replicas whose settings and logs have passed their comparison.
    pub fit: BTreeSet<(PartitionId, BrokerId)>,
    /// The replicas that lasting evidence refuses.
    pub unfit: Unfit,
    /// The brokers that have not served a partition after its election.
    pub failed: BTreeSet<BrokerId>,
    /// The brokers that take over only as a last resort.
    pub avoided: BTreeSet<BrokerId>,
    /// The brokers that may lead despite an [overridable](Obstacle::is_overridable) obstacle.
    pub forced: BTreeSet<BrokerId>,
    drained: BTreeSet<BrokerId>,
    /// The brokers that another host may have refused, for evidence that no comparison can find.
    doubtful: BTreeSet<BrokerId>,
}

/// The result of [`Successors::choose`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// This broker's replica has passed its comparison.
    Fit(BrokerId),
    /// Nothing is known against this broker's replica, or any better one.
    Uncompared(BrokerId),
    /// No replica may take over.
    None(Obstacle),
}

impl TemporaryOrder {
    /// Puts `successor` first in the `original` list.
    pub fn new(original: &[BrokerId], successor: BrokerId) -> Self {
        let mut temporary = original.to_vec();
        temporary.sort_by_key(|&id| id != successor);
        Self {
            original: original.to_vec(),
            temporary,
        }
    }
}

impl Successors {
    /// Begins without any comparison. `cluster` must have all topics, and no change of this
    /// handover of the `drained` brokers.
    pub fn new(cluster: &Cluster, drained: &BTreeSet<BrokerId>) -> Self {
        let mut doubtful = &drained_by_order(cluster, None) | &staying_behind(cluster);
        for (id, leaders) in cluster.leader_counts() {
            doubtful.extend((leaders == 0).then_some(id));
        }

        Self {
            drained: drained.clone(),
            doubtful,
            ..Self::default()
        }
    }

    /// Chooses the first in-sync replica of the list that is not unfit. If that one is not compared
    /// yet, or must wait, it yields to a later one that is fit, and is not a doubtful broker.
    /// `cluster` must be a [view for moves](crate::View::for_moves).
    pub fn choose(&self, cluster: &Cluster, topic: &SmallString, found: &Partition) -> Successor {
        let mut followers = found.replicas.clone();
        followers.retain(|id| !self.drained.contains(id));

        // A lag ends soon. It must not pass the partition to a broker that Kafka would not elect.
        let obstacle = |id| self.obstacle(cluster, topic, found, id);
        let mut candidates = followers.clone();
        candidates.retain(|&id| obstacle(id).is_none_or(Obstacle::is_overridable));
        prefer(&mut candidates, |id| !self.avoided.contains(id));

        let Some((&first, later)) = candidates.split_first() else {
            prefer(&mut followers, |id| found.isr.contains(id));
            let cause = followers.first().and_then(|&id| obstacle(id));
            return Successor::None(cause.unwrap_or(Obstacle::NoOtherReplica));
        };

        let is_fit = |id| {
            let replica = ((topic.clone(), found.index), id);
            self.fit.contains(&replica) && obstacle(id).is_none()
        };
        if is_fit(first) {
            return Successor::Fit(first);
        }
        if let Some(&id) = later
            .iter()
            .find(|&&id| is_fit(id) && !self.doubtful.contains(&id))
        {
            return Successor::Fit(id);
        }
        obstacle(first).map_or(Successor::Uncompared(first), Successor::None)
    }

    fn obstacle(
        &self,
        cluster: &Cluster,
        topic: &SmallString,
        partition: &Partition,
        id: BrokerId,
    ) -> Option<Obstacle> {
        match self.unfit.evidence(topic, partition.index, id) {
            Some(Evidence::Gap) => return Some(Obstacle::Gap(id)),
            Some(_) => return Some(Obstacle::NotAdmitted(id)),
            None if self.failed.contains(&id) => return Some(Obstacle::NotAdmitted(id)),
            None => {}
        }

        let is_drained = |other| self.drained.contains(&other);
        let evidence = cluster.evidence();
        let obstacle = evidence
            .may_succeed(topic, partition, id, is_drained)
            .err()?;
        let is_accepted = obstacle.is_overridable() && self.forced.contains(&id);
        (!is_accepted).then_some(obstacle)
    }
}

impl Plan {
    /// Selects the partitions that `brokers` lead and are preferred for, among those whose topic
    /// name and index satisfy `is_selected`. A new order would replace a running reassignment, so
    /// such a partition remains for Kafka.
    pub fn handover(
        cluster: &Cluster,
        brokers: &BTreeSet<BrokerId>,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Result<Self, PlanError> {
        cluster.require_brokers(brokers)?;

        let is_drained = |id: BrokerId| brokers.contains(&id);
        let mut moves = Vec::new();
        for (name, topic, partition) in cluster.partitions() {
            let is_own = partition.preferred_leader().is_some_and(is_drained)
                && cluster.possible_leaders(partition).any(is_drained);
            if is_own && !partition.reassigning && is_selected(name, partition.index) {
                moves.push(Move::elect_only(name, topic, partition));
            }
        }

        let mut plan = Self::new(cluster, Operation::Drain(brokers.clone()), moves);
        plan.state = State::Applied;
        plan.is_handover = true;
        Ok(plan)
    }

    /// Whether a [handover](Self::handover) has made this plan, or has last added to it.
    pub fn is_handover(&self) -> bool {
        self.is_handover
    }

    /// Returns one plan that restores both this handover and the `stored` plan. Fails if that has
    /// not been restored, and is no drain of the same brokers.
    pub fn handover_after(&self, stored: &Self, cluster: &Cluster) -> Result<Self, PlanError> {
        if stored.drained() != self.drained() {
            let mut record = self.clone();
            record.supersede(stored, cluster)?;
            return Ok(record);
        }
        stored.verify_cluster(cluster)?;

        let selected: BTreeSet<_> = self.moves.iter().map(Move::id).collect();
        let still_prefers_broker = |change: &Move| {
            let partition = change.with_same_replicas(cluster);
            partition.is_some_and(|found| self.drains(found.replicas[0]))
        };

        let mut record = stored.clone();
        record.is_handover = true;
        record.moves.retain(|change| {
            let is_due = !change.restored && still_prefers_broker(change);
            !change.only_elects() || (is_due && !selected.contains(&change.id()))
        });
        record.forget_moves(|change| selected.contains(&change.id()));
        record.moves.extend_from_slice(&self.moves);
        record.moves.sort_by_key(Move::id);
        Ok(record)
    }

    /// Returns the lists that an interrupted wave has left in `cluster`.
    pub fn temporary_orders(&self, cluster: &Cluster) -> BTreeMap<PartitionId, TemporaryOrder> {
        let mut orders = BTreeMap::new();
        for change in self.moves.iter().filter(|change| !change.restored) {
            if let Some(partition) = change.with_same_replicas(cluster)
                && change.is_temporary(&partition.replicas)
            {
                let order = TemporaryOrder::new(&change.original, partition.replicas[0]);
                orders.insert(change.id(), order);
            }
        }
        orders
    }

    /// Records the lists that a wave may set, in place of those of the previous one.
    pub fn set_temporary_orders(&mut self, orders: &BTreeMap<PartitionId, TemporaryOrder>) {
        for change in self.moves.iter_mut().filter(|change| change.only_elects()) {
            change.earlier_targets.clear();
            if let Some(order) = orders.get(&change.id()) {
                change.earlier_targets.push(order.temporary.clone());
            }
        }
    }

    /// Adds the `demotion` of a broker that this restore has refused. A restore returns its brokers
    /// from any order, so it lacks only the partitions whose lists it has not recorded.
    pub fn add_demotion(&mut self, demotion: &Self, cluster: &Cluster) {
        let has_only_handovers = self.is_handover && self.reorderings().next().is_none();

        // The list of an interrupted wave is not the one to return to.
        let interrupted = self.temporary_orders(cluster);
        let mut moves = demotion.moves.clone();
        for change in &mut moves {
            if let Some(order) = interrupted.get(&change.id()) {
                change.earlier_targets.push(order.temporary.clone());
                change.original.clone_from(&order.original);
            }
        }

        self.add_moves(moves);
        self.refusals.add(&demotion.refusals);
        if has_only_handovers {
            self.topics.clone_from(&demotion.topics);
            self.unselected_leaders = self.count_unselected_leaders(cluster);
        }
    }

    /// Lets a repeated restore of a drain elect again where an earlier run has restored the list, but
    /// the broker has since lost the leadership, as in the restart for its repair.
    pub fn reopen_elections(&mut self, cluster: &Cluster) {
        let drained = self.drained();
        let mut elections = Vec::new();
        for change in self.reorderings().filter(|change| change.restored) {
            if let Some(partition) = change.with_same_replicas(cluster)
                && drained.contains(&partition.replicas[0])
                && !partition.is_led_by_preferred()
            {
                let topic = &cluster.topics[&change.topic];
                elections.push(Move::elect_only(&change.topic, topic, partition));
            }
        }

        let reopened: BTreeSet<_> = elections.iter().map(Move::id).collect();
        self.forget_moves(|change| reopened.contains(&change.id()));
        self.moves.append(&mut elections);
        self.moves.sort_by_key(Move::id);
    }

    /// Whether this plan has only handed partitions over, and its brokers lead them all again.
    pub(crate) fn is_handed_back(&self, cluster: &Cluster) -> bool {
        let is_back = |change: &Move| {
            let partition = change.with_same_replicas(cluster);
            change.only_elects()
                && partition.is_some_and(|found| {
                    found.is_led_by_preferred() && self.drains(found.replicas[0])
                })
        };
        !self.moves.is_empty() && self.refusals.is_empty() && self.moves.iter().all(is_back)
    }

    /// Iterates over the moves that change a replica list until their restore.
    pub(crate) fn reorderings(&self) -> impl Iterator<Item = &Move> {
        self.moves.iter().filter(|change| !change.only_elects())
    }
}

impl Move {
    fn elect_only(name: &SmallString, topic: &Topic, partition: &Partition) -> Self {
        Self {
            elect: true,
            kind: MoveKind::ElectOnly,
            ..Self::new(name, topic, partition)
        }
    }

    /// Returns the [goal](Plan::goal) of the restore of a move that only elects.
    pub(super) fn kept_order(&self, cluster: &Cluster) -> Vec<BrokerId> {
        match self.with_same_replicas(cluster) {
            Some(found) if !self.is_temporary(&found.replicas) => found.replicas.clone(),
            _ => self.original.clone(),
        }
    }

    fn is_temporary(&self, replicas: &[BrokerId]) -> bool {
        self.only_elects() && self.earlier_targets.iter().any(|order| order == replicas)
    }
}
