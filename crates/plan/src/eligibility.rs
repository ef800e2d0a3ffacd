//! What the evidence in a [`View`] means for moves: which brokers may become leaders, when a run
//! must stop, and whether a drain has reached its goal.
//!
//! A drained broker that has stopped fetching counts against a new leader only if it is the only
//! follower. `drain` and `balance` choose a lagging broker, or one with a bad address, only as a
//! last resort.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use crate::check::regression_except;
use crate::verdict::faulty;
use crate::{
    BrokerState, BrokerStatus, Cluster, Finding, FindingKind, Obstacle, Partition, PartitionId,
    StalledLink, View,
};

/// A partition that a broker leads, or may lead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The partition.
    pub partition: PartitionId,
    /// The broker.
    pub broker: BrokerId,
    /// Whether the user may not describe the partition, so that its leader is unknown.
    pub is_hidden: bool,
}

impl View {
    /// Decides whether `broker` may become the leader of a partition of `topic`.
    ///
    /// The broker must be in the ISR, online and not faulty. To replace a
    /// [working leader](Self::has_working_leader), it must also be at most a second behind on this
    /// partition. If the leader responds, or has only let a request time out, the broker must have
    /// no [bad address](BrokerState::has_bad_address).
    /// The election must not put an in-sync replica behind a [stalled link](Self::stalled_links).
    /// An urgent move may [override](Obstacle::is_overridable) these three conditions.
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

    pub(crate) fn evidence(&self) -> Evidence<'_> {
        Evidence {
            brokers: &self.brokers,
            links: [&self.stalled_links, &self.unverified_links],
        }
    }

    /// Replaces [`Self::cluster`] with the [usable cluster](Self::usable_cluster). Planners then
    /// avoid the faulty brokers, and [`Plan::step`](crate::Plan::step) blocks the moves to them.
    #[must_use]
    pub fn for_moves(mut self) -> Self {
        let links = self.evidence().links().cloned().collect();
        self.cluster.apply_evidence(&self.brokers, links);
        self
    }

    /// Describes a broker's fault, if it is listed as live but is not usable.
    pub fn fault(&self, broker: BrokerId) -> Option<Finding> {
        faulty(broker, self.brokers.get(&broker)?).map(|(_, finding)| finding)
    }

    /// Describes a broker's failure since `before`, while the metadata still lists it as live.
    fn new_fault(&self, before: &Self, id: BrokerId) -> Option<Finding> {
        if before.is_usable(id)
            && let Some(fault) = self.fault(id)
        {
            return Some(fault);
        }
        self.newly_unreachable(before, id)
    }

    /// Describes an unreachable broker that responded in `before`, which rules out a firewall.
    pub(crate) fn newly_unreachable(&self, before: &Self, id: BrokerId) -> Option<Finding> {
        let now = self.brokers.get(&id)?;
        let change = (before.status(id)?, now.status);
        (change == (BrokerStatus::Responding, BrokerStatus::Unreachable)).then(|| {
            let detail = format!("broker {id} no longer responds: {}", now.reason);
            Finding::general(FindingKind::BrokerSilent, detail)
        })
    }

    /// Like [`regression`](crate::regression), but also returns a broker that has become faulty or
    /// unreachable, or an in-sync follower that has stalled.
    ///
    /// The loss of a broker, or of its place in an ISR, does not count if the broker is in
    /// `ignored` or was faulty before: that is often the reason for moving leadership away from it.
    pub fn regression(&self, before: &Self, ignored: &BTreeSet<BrokerId>) -> Option<Finding> {
        let mut watched = self.brokers.keys().filter(|id| !ignored.contains(id));
        watched
            .find_map(|&id| self.new_fault(before, id))
            .or_else(|| {
                let is_watched = |id| before.is_usable(id) && !ignored.contains(&id);
                let mut links = self.new_stalled_links(before);
                let link = links.find(|it| it.is_in_sync && it.ends().all(is_watched));
                link.map(StalledLink::finding)
            })
            .or_else(|| {
                let failed = before.faulty_brokers().chain(self.faulty_brokers());
                let mut ignored = ignored.clone();
                ignored.extend(failed.map(|(id, _)| id));
                let leaving = before.stalled_links.iter().filter(|it| it.is_in_sync);
                ignored.extend(leaving.filter_map(|it| it.follower));
                regression_except(&before.cluster, &self.cluster, &ignored)
            })
    }

    /// Lists the partitions that `brokers` lead, and the hidden ones that they may lead.
    pub fn leaderships(&self, brokers: &BTreeSet<BrokerId>) -> Vec<Leadership> {
        let mut found = Vec::new();
        for (name, _, partition) in self.cluster.partitions() {
            let mut leaders = self.cluster.possible_leaders(partition);
            found.extend(
                leaders
                    .find(|id| brokers.contains(id))
                    .map(|broker| Leadership {
                        partition: (name.clone(), partition.index),
                        broker,
                        is_hidden: false,
                    }),
            );
        }
        for (&broker, state) in self.brokers.iter().filter(|(id, _)| brokers.contains(id)) {
            // A broker that did not list its replicas may host any partition that is hidden.
            let hidden: BTreeSet<_> = match state.log_dirs {
                Some(_) => state.hidden.iter().collect(),
                None => self.brokers.values().flat_map(|b| &b.hidden).collect(),
            };
            found.extend(hidden.into_iter().map(|partition| Leadership {
                partition: partition.clone(),
                broker,
                is_hidden: true,
            }));
        }
        found
    }

    /// Whether every log directory of a broker is cordoned. Apache Kafka 4.4 then rejects each
    /// replica list that contains the broker, even if only the order changes.
    pub fn is_cordoned(&self, broker: BrokerId) -> bool {
        let dirs = self.brokers.get(&broker).and_then(|b| b.log_dirs.as_ref());
        let mut online = dirs.into_iter().flatten().filter(|dir| dir.error.is_none());
        online.clone().next().is_some() && online.all(|dir| dir.is_cordoned)
    }
}

impl Cluster {
    pub(crate) fn evidence(&self) -> Evidence<'_> {
        Evidence {
            brokers: &self.evidence,
            links: [&self.stalled_links, &[]],
        }
    }

    /// Yields a partition's leader. If the leader is [unlisted](Partition::has_unlisted_leader),
    /// yields every in-sync replica whose broker is unlisted, because one of them is the leader.
    pub fn possible_leaders<'a>(
        &'a self,
        partition: &'a Partition,
    ) -> impl Iterator<Item = BrokerId> + 'a {
        let is_unlisted = partition.leader.is_none() && partition.has_unlisted_leader();
        let isr = partition.reported_isr.iter().copied();
        let unlisted = isr.filter(move |id| is_unlisted && !self.brokers.contains_key(id));
        partition.leader.into_iter().chain(unlisted)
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
    /// The exception is the only follower of a partition, which its min ISR may need.
    pub(crate) fn may_succeed(
        self,
        topic: &SmallString,
        partition: &Partition,
        broker: BrokerId,
        is_drained: impl Fn(BrokerId) -> bool,
    ) -> Result<(), Obstacle> {
        if let Some(status) = self.status(broker).filter(|it| !it.is_usable()) {
            return Err(Obstacle::Faulty(broker, status));
        }
        if !partition.isr.contains(&broker) {
            return Err(Obstacle::NotInSync(broker));
        }
        if partition.leader == Some(broker) {
            return Ok(());
        }
        // A client that reaches only a bootstrap address has no evidence against any broker.
        let is_reached = partition
            .leader
            .is_some_and(|id| self.is_reached(id) && !partition.offline.contains(&id));
        if self.has_bad_address(broker) && is_reached {
            return Err(Obstacle::BadAddress(broker));
        }
        let mut links = self.links().filter(|link| {
            let is_only_link = link.leader == broker && partition.reported_isr.len() == 2;
            is_only_link || !link.ends().any(&is_drained)
        });
        if let Some(link) = links.find(|it| self.would_stall(it, partition, broker)) {
            return Err(link.obstacle());
        }
        match self.lag(topic, partition, broker) {
            Some(_) if self.has_working_leader(partition) => Err(Obstacle::Lagging(broker)),
            _ => Ok(()),
        }
    }

    /// Whether `link` would stall a replica that works under the present leader.
    fn would_stall(self, link: &StalledLink, partition: &Partition, successor: BrokerId) -> bool {
        let Some(leader) = partition.leader else {
            return false;
        };
        let is_hung = |id| self.status(id) == Some(BrokerStatus::Hung);
        if !self.has_working_leader(partition) {
            // A broker that is hung only as a follower may still commit as a leader.
            let may_commit = is_hung(leader) && !self.brokers[&leader].serves_no_follower;
            return may_commit && link.leader == successor && link.follower == Some(leader);
        }
        let works = |id| !is_hung(id) && !self.is_stalled(leader, id);
        link.is_losing(successor) && !is_hung(link.leader)
            || (partition.reported_isr.iter()).any(|&id| link.separates(successor, id) && works(id))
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

    pub(crate) fn has_working_leader(self, partition: &Partition) -> bool {
        let works = |id| {
            !matches!(
                self.status(id),
                Some(BrokerStatus::Hung | BrokerStatus::Silent)
            ) && !partition.offline.contains(&id)
        };
        partition.leader.is_some_and(works) || partition.has_unlisted_leader()
    }

    /// Whether a leader's address works. One unanswered request does not disprove that, because its
    /// connection may have been lost.
    fn is_reached(self, leader: BrokerId) -> bool {
        let has_timed_out = |it: &BrokerState| it.status == BrokerStatus::Hung && it.is_unconfirmed;
        self.status(leader).is_some_and(BrokerStatus::responds)
            || self.brokers.get(&leader).is_some_and(has_timed_out)
    }

    fn status(self, broker: BrokerId) -> Option<BrokerStatus> {
        self.brokers.get(&broker).map(|it| it.status)
    }
}
