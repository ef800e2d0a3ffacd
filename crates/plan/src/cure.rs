//! Chooses the step that ends an outage behind a stalled link, a stuck ISR or a dead coordinator.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use crate::{BrokerStatus, Cause, Controllers, Finding, Partition, PartitionId, View};

/// What an operator can do about a [`Cause`], other than repairing it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cure {
    /// Nothing else is known to be safe.
    Repair,
    /// Only a stop would replace this leader, and it would cause this problem elsewhere.
    KeepRunning(Finding),
    /// Elect these brokers.
    Transfer(BTreeMap<PartitionId, BrokerId>),
    /// Drain this leader, and check again.
    Drain(BrokerId),
    /// Stop this leader gracefully. Another member of the ISR or ELR then takes each of its
    /// partitions, without the latest records that were written with `acks=1`.
    Stop(BrokerId),
    /// Restart this leader gracefully. Some partitions that it leads are unavailable meanwhile.
    Restart(BrokerId),
}

#[doc(hidden)]
impl View {
    /// Returns the cure for a fault of replication or of a coordinator. The view must have the min
    /// ISRs, and the ELRs of the [stranded partitions](Self::stranded_partitions).
    pub fn cure(&self, cause: &Cause) -> Cure {
        if matches!(self.controllers, Controllers::Unavailable(_)) {
            return Cure::Repair;
        }
        let cure = match *cause {
            Cause::BrokerFaulty(id, BrokerStatus::Hung) | Cause::IsrStuck(id) => {
                self.fails_as_leader(id).then(|| self.replace_leader(id))
            }
            Cause::ReplicationStalled { leader, follower } => self.bypass_link(leader, follower),
            Cause::CoordinatorDead(id) => self.replace_coordinator(id),
            _ => None,
        };
        cure.unwrap_or(Cure::Repair)
    }

    /// Iterates over the partitions that no drain can take from a failing leader, because it is
    /// their only in-sync replica.
    pub fn stranded_partitions(&self) -> impl Iterator<Item = (&SmallString, &Partition)> {
        let partitions = self.cluster.partitions().map(|(name, _, it)| (name, it));
        partitions.filter(|(_, it)| {
            it.replicas.len() > 1 && matches!(it.isr[..], [id] if self.fails_as_leader(id))
        })
    }

    fn fails_as_leader(&self, id: BrokerId) -> bool {
        // A follower that several leaders leave out points to itself, or to the controller.
        let links = || self.left_out.keys();
        let is_only_here = |follower| links().all(|&(by, it)| it != follower || by == id);
        self.brokers
            .get(&id)
            .is_some_and(|it| it.serves_no_follower)
            || links().any(|&(_, follower)| is_only_here(follower))
    }

    fn replace_leader(&self, id: BrokerId) -> Cure {
        // These ISRs could shrink to the leader between this view and a stop.
        let needs_drain = self.cluster.partitions().any(|(name, _, it)| {
            let mut links = self.stalled_links.iter();
            it.leader == Some(id)
                && it.in_sync().any(|it| it != id && self.is_usable(it))
                && links.any(|link| link.partitions.contains(&(name.clone(), it.index)))
        });
        let mut stranded = self.stranded_partitions();
        if needs_drain || !stranded.any(|(_, it)| it.leader == Some(id)) {
            return Cure::Drain(id);
        }
        let mut cure = Cure::Stop(id);
        for finding in self.stop_problems(id) {
            let led = finding.partition.as_ref().and_then(|(name, index)| {
                let partition = self.cluster.partition(name, *index)?;
                (partition.leader == Some(id)).then_some((name, partition))
            });
            match led {
                None => return Cure::KeepRunning(finding),
                Some((name, partition)) if self.recovers_without_leader(name, partition) => {}
                Some(_) => cure = Cure::Restart(id),
            }
        }
        cure
    }

    /// Iterates over the problems with stopping a faulty broker, apart from its own fault.
    pub fn stop_problems(&self, id: BrokerId) -> impl Iterator<Item = Finding> {
        let problems = self.check_stop(&[id].into()).problems.into_iter();
        problems.filter_map(move |(cause, finding)| {
            let is_own = cause == Cause::BrokerFaulty(id, BrokerStatus::Hung);
            (!is_own || finding.partition.is_some()).then_some(finding)
        })
    }

    /// Whether the controller would elect a working replica, which enough others can follow. It
    /// takes the first running member of the ISR, or else of the ELR.
    fn recovers_without_leader(&self, name: &str, partition: &Partition) -> bool {
        let others = || {
            let others =
                (partition.replicas.iter().copied()).filter(|&id| Some(id) != partition.leader);
            others.filter(|&id| self.cluster.is_online(partition, id))
        };
        let first_of = |ids: &[BrokerId]| others().find(|id| ids.contains(id));
        let successor = first_of(&partition.isr).or_else(|| first_of(partition.elr.as_ref()?));
        let (topic, evidence) = (&self.cluster.topics[name], self.evidence());
        successor.is_some_and(|leader| {
            let isr = others().filter(|&id| self.is_usable(id) && !evidence.is_stalled(leader, id));
            self.is_usable(leader)
                && !evidence.has_bad_address(leader)
                && isr.count() >= self.cluster.min_isr(topic, partition, successor)
        })
    }

    /// A third broker also bypasses a corrupt record in the leader's log. The partitions still
    /// commit, so only a proven leader is worth the risk.
    fn bypass_link(&self, leader: BrokerId, follower: BrokerId) -> Option<Cure> {
        let link = (self.stalled_links.iter()).find(|it| it.ends().eq([leader, follower]))?;
        let mut proven = self.proven_leaders(|_, _| true);
        proven.retain(|&id| self.evidence().links().all(|it| it.leader != id));
        let partitions = link.partitions.iter().cloned();
        self.transfer(partitions, &proven)
            .filter(|_| !link.is_in_sync)
    }

    /// Prefers a proven leader, because any other broker may have been drained for a reason.
    fn replace_coordinator(&self, id: BrokerId) -> Option<Cure> {
        let name = "__consumer_offsets";
        let leader = |index| self.cluster.partition(name, index)?.leader;
        let dead = (self.dead_coordinators.iter()).filter(|&&it| leader(it) == Some(id));
        let dead = dead.map(|&index| (name.into(), index));
        (self.transfer(dead.clone(), &self.proven_leaders(|_, _| true)))
            .or_else(|| self.transfer(dead, &self.cluster.broker_ids()))
    }

    /// Moves those `partitions` that one of `brokers` may lead, if there are any.
    fn transfer(
        &self,
        partitions: impl Iterator<Item = PartitionId>,
        brokers: &BTreeSet<BrokerId>,
    ) -> Option<Cure> {
        let moves = BTreeMap::from_iter(partitions.filter_map(|(name, index)| {
            let partition = (self.cluster.partition(&name, index)).filter(|it| !it.reassigning)?;
            let successor = partition.in_sync().find(|&id| {
                Some(id) != partition.leader
                    && brokers.contains(&id)
                    && self.may_lead(&name, partition, id).is_ok()
            })?;
            Some(((name, index), successor))
        }));
        (!moves.is_empty()).then_some(Cure::Transfer(moves))
    }
}
