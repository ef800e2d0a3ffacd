//! Decides which brokers may become leaders, from the evidence in a [`View`]. `regression` decides
//! when a run of moves must stop, and `leadership` whether a drain has reached its goal.
//!
//! A drained broker that has stopped fetching counts against a new leader only if it is the only
//! follower. `drain` and `balance` choose a lagging broker, or one with a bad address, only as a
//! last resort.
//!
//! If all followers of a partition lag, the leader may be the cause. A sole follower counts only if
//! another broker lags behind that leader too, or if the leader has no other follower.

mod leadership;
mod regression;

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

pub use self::leadership::Leadership;
use crate::view::hang::Hang;
use crate::{
    BrokerState, BrokerStatus, Cluster, Obstacle, Partition, PartitionId, StalledLink, View,
};

impl View {
    /// Decides whether `broker` may become the leader of a partition of `topic`.
    ///
    /// The broker must be in the ISR, online and not faulty. Unless the partition
    /// [needs a new leader](Self::needs_new_leader), it must also be at most a second behind on
    /// this partition. If the leader responds, or has only let a request time out, the broker must
    /// have no [broken address](Self::has_broken_address).
    /// The election must not put an in-sync replica behind a [stalled link](Self::stalled_links).
    /// The operator may [override](Obstacle::is_overridable) these three conditions.
    pub fn may_lead(
        &self,
        topic: &SmallString,
        partition: &Partition,
        broker: BrokerId,
    ) -> Result<(), Obstacle> {
        self.evidence().may_lead(topic, partition, broker)
    }

    /// Whether a partition has a leader that may be serving clients. If not, delaying an election
    /// would only prolong its outage.
    pub fn has_working_leader(&self, partition: &Partition) -> bool {
        self.evidence().has_working_leader(partition)
    }

    /// Whether the leader of a partition is down, hung, silent or stale, or refuses connections
    /// while most other brokers accept them. Its successor then needs no trial and no pacing, and
    /// only a harmful setting refuses it.
    pub fn needs_new_leader(&self, partition: &Partition) -> bool {
        self.evidence().needs_new_leader(partition)
    }

    /// Whether the advertised address of `broker` leads to another server, or refuses connections
    /// while those of most other brokers work. Behind one forwarded port, most of them refuse. An
    /// address that times out is broken [on stricter terms](Self::judge_timeouts).
    pub fn has_broken_address(&self, broker: BrokerId) -> bool {
        self.evidence().has_broken_address(broker)
    }

    /// Decides which of the addresses that [time out](BrokerState::is_timing_out) are broken. The
    /// view must have a partition of each broker that leads one.
    ///
    /// A firewall in front of this client causes timeouts too. They therefore count only if at least
    /// two other brokers, and most of them, respond. They never count against a leader, which
    /// applications may be using.
    pub fn judge_timeouts(&mut self) {
        let states = self.brokers.values();
        let responding = states.filter(|state| state.status.responds()).count();
        let others = self.brokers.len().saturating_sub(1);
        let has_working_network = responding >= 2 && 2 * responding > others;

        for (&id, state) in &mut self.brokers {
            let leads_nothing = || {
                let mut partitions = self.cluster.partitions();
                partitions.all(|(.., partition)| partition.leader != Some(id))
            };
            let is_suspect = state.is_timing_out && state.status == BrokerStatus::Unreachable;
            state.is_blamed_for_timeouts = is_suspect && has_working_network && leads_nothing();
        }
    }

    pub(crate) fn evidence(&self) -> Evidence<'_> {
        Evidence {
            brokers: &self.brokers,
            links: [&self.stalled_links, &self.unverified_links],
        }
    }

    /// Removes the faulty brokers from every ISR in [`Self::cluster`]. Planners then avoid them, and
    /// [`Plan::step`](crate::Plan::step) blocks the moves to them.
    #[must_use]
    pub fn for_moves(mut self) -> Self {
        let links = self.evidence().links().cloned().collect();
        self.cluster.apply_evidence(&self.brokers, links);
        self
    }

    /// Whether every log directory of a broker is cordoned. Apache Kafka 4.4 then rejects each
    /// replica list that contains the broker, even if only the order changes.
    pub fn is_cordoned(&self, broker: BrokerId) -> bool {
        let Some(state) = self.brokers.get(&broker) else {
            return false;
        };

        let online_dirs = || {
            state
                .log_dirs
                .iter()
                .flatten()
                .filter(|dir| dir.error.is_none())
        };
        online_dirs().next().is_some() && online_dirs().all(|dir| dir.is_cordoned)
    }
}

impl Cluster {
    pub(crate) fn evidence(&self) -> Evidence<'_> {
        Evidence {
            brokers: &self.evidence,
            links: [&self.stalled_links, &[]],
        }
    }

    /// Whether all in-sync followers of a partition lag, and its leader may be the cause. A single
    /// follower is the likelier cause itself, if the leader has others and none of them lags. The
    /// `slow_followers` were found to be so before the leader lost its other partitions.
    pub(crate) fn is_lag_of_leader(
        &self,
        topic: &SmallString,
        partition: &Partition,
        slow_followers: &BTreeSet<BrokerId>,
    ) -> bool {
        let leader = partition.leader;
        let lags = |&id: &BrokerId| self.evidence().lag(topic, partition, id).is_some();
        let followers: Vec<_> = partition
            .in_sync()
            .filter(|&id| Some(id) != leader)
            .collect();
        if !followers.iter().all(lags) {
            return false;
        }
        let [only] = followers[..] else {
            return true;
        };

        let is_other = |id: BrokerId| id != only && Some(id) != leader;
        let is_led = |(topic, index): &PartitionId| {
            let partition = self.partition(topic, *index);
            partition.is_some_and(|partition| partition.leader == leader)
        };
        let mut others = self.evidence.iter().filter(|&(&id, _)| is_other(id));
        if others.any(|(_, state)| state.lagging_replicas.keys().any(is_led)) {
            return true;
        }

        let has_other_follower = self
            .partitions()
            .any(|(.., other)| other.leader == leader && other.in_sync().any(is_other));
        !has_other_follower && !slow_followers.contains(&only)
    }
}

/// The state of each broker, from a [`View`] or from the [`Cluster`] that planners receive.
#[derive(Clone, Copy)]
pub(crate) struct Evidence<'a> {
    brokers: &'a BTreeMap<BrokerId, BrokerState>,
    /// The stalled links, and those that may be.
    links: [&'a [StalledLink]; 2],
}

impl<'a> Evidence<'a> {
    /// See [`View::may_lead`].
    pub(crate) fn may_lead(
        self,
        topic: &SmallString,
        partition: &Partition,
        broker: BrokerId,
    ) -> Result<(), Obstacle> {
        self.may_succeed(topic, partition, broker, |_| false)
    }

    /// Like [`Self::may_lead`], but the links of the brokers that are being drained do not count.
    pub(crate) fn may_succeed(
        self,
        topic: &SmallString,
        partition: &Partition,
        broker: BrokerId,
        is_drained: impl Fn(BrokerId) -> bool,
    ) -> Result<(), Obstacle> {
        if let Some(status) = self.status(broker)
            && !status.is_usable()
        {
            return Err(Obstacle::Faulty(broker, status));
        }
        if !partition.isr.contains(&broker) {
            return Err(Obstacle::NotInSync(broker));
        }

        // The remaining rules are about the harm that a change of leader would do.
        if partition.leader == Some(broker) {
            return Ok(());
        }

        // A client that reaches only a bootstrap address has no evidence against any broker.
        let is_leader_reached = partition
            .leader
            .is_some_and(|id| self.is_reached(id) && !partition.offline.contains(&id));
        // Timeouts are too weak a sign to keep a leader that does not work.
        let is_excused = self.is_blamed_for_timeouts(broker) && self.needs_new_leader(partition);
        if self.has_broken_address(broker) && is_leader_reached && !is_excused {
            return Err(Obstacle::BadAddress(broker));
        }

        for link in self.links() {
            // The min ISR may need a partition's only follower, even if that one is being drained.
            let may_be_only_follower = link.leader == broker && partition.reported_isr.len() == 2;
            let is_relevant = may_be_only_follower || !link.ends().any(&is_drained);

            if is_relevant && self.would_stall(link, partition, broker) {
                return Err(link.obstacle());
            }
        }

        // The election would lose the latest records that were written with `acks=1`.
        let is_lagging = self.lag(topic, partition, broker).is_some();
        if is_lagging && !self.needs_new_leader(partition) {
            return Err(Obstacle::Lagging(broker));
        }

        Ok(())
    }

    /// Whether electing `successor` would put a replica behind `link` that works under the present
    /// leader.
    fn would_stall(self, link: &StalledLink, partition: &Partition, successor: BrokerId) -> bool {
        // Without a known leader, no replica is known to work now.
        let Some(leader) = partition.leader else {
            return false;
        };

        if !self.has_working_leader(partition) {
            return match self.hang(leader) {
                // This broker may still commit as the leader, but could not follow the successor.
                Some(Hang::Unresponsive | Hang::AsFollower) => {
                    link.leader == successor && link.follower == Some(leader)
                }
                // The leader has failed, so a delay would only prolong the outage.
                Some(Hang::AsLeader) | None => false,
            };
        }

        // The successor's disk may have hung, unless a hung leader explains its stall.
        if link.is_dropping(successor) && self.hang(link.leader).is_none() {
            return true;
        }

        // A replica that does not replicate now loses nothing by the election.
        let replicates_now = |id| self.hang(id).is_none() && !self.is_stalled(leader, id);
        partition
            .reported_isr
            .iter()
            .any(|&id| link.separates(successor, id) && replicates_now(id))
    }

    pub(crate) fn links(self) -> impl Iterator<Item = &'a StalledLink> {
        self.links.into_iter().flatten()
    }

    pub(crate) fn is_stalled(self, leader: BrokerId, follower: BrokerId) -> bool {
        self.links().any(|link| link.separates(leader, follower))
    }

    /// Returns the number of offsets that a replica lacks, if it is more than a second behind.
    pub(crate) fn lag(
        self,
        topic: &SmallString,
        partition: &Partition,
        broker: BrokerId,
    ) -> Option<u64> {
        let replicas = &self.brokers.get(&broker)?.lagging_replicas;
        replicas.get(&(topic.clone(), partition.index)).copied()
    }

    pub(crate) fn has_bad_address(self, broker: BrokerId) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(BrokerState::has_bad_address)
    }

    fn has_broken_address(self, broker: BrokerId) -> bool {
        let Some(state) = self.brokers.get(&broker) else {
            return false;
        };
        state.is_misdirected
            || state.is_blamed_for_timeouts
            || (state.is_refusing && self.reaches_most_others(broker))
    }

    fn is_blamed_for_timeouts(self, broker: BrokerId) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|state| state.is_blamed_for_timeouts)
    }

    fn reaches_most_others(self, broker: BrokerId) -> bool {
        let others = self.brokers.keys().filter(|&&id| id != broker);
        let reached = others.clone().filter(|&&id| self.is_reached(id));
        2 * reached.count() > others.count()
    }

    pub(crate) fn needs_new_leader(self, partition: &Partition) -> bool {
        let fails_clients = |leader| {
            let is_refusing = self
                .brokers
                .get(&leader)
                .is_some_and(|state| state.is_refusing);
            self.status(leader) == Some(BrokerStatus::Stale)
                || (is_refusing && self.reaches_most_others(leader))
        };
        !self.has_working_leader(partition) || partition.leader.is_some_and(fails_clients)
    }

    pub(crate) fn has_working_leader(self, partition: &Partition) -> bool {
        if partition.has_unlisted_leader() {
            return true;
        }
        let Some(leader) = partition.leader else {
            return false;
        };

        let has_failed = matches!(
            self.status(leader),
            Some(BrokerStatus::Hung | BrokerStatus::Silent)
        );
        !has_failed && !partition.offline.contains(&leader)
    }

    /// Whether a leader's address works. One request that timed out does not disprove that, because
    /// its connection may have been lost.
    fn is_reached(self, leader: BrokerId) -> bool {
        self.status(leader).is_some_and(BrokerStatus::responds)
            || self.hang(leader) == Some(Hang::Unresponsive)
    }

    fn status(self, broker: BrokerId) -> Option<BrokerStatus> {
        self.brokers.get(&broker).map(|state| state.status)
    }

    fn hang(self, broker: BrokerId) -> Option<Hang> {
        self.brokers.get(&broker)?.hang()
    }
}
