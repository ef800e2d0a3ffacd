//! Decides which replicas a balance may choose as a partition's leader.
//!
//! A preferred replica that may not lead loses its place, with a warning, in a partition whose
//! leader must change. A drained broker takes over only from an excluded or
//! faulty leader that has no other in-sync replica.
//!
//! Otherwise, one that lags or may not lead yet keeps its place. If its partition has any load, a
//! weighted balance then makes only the required moves. So it does if that broker is down, unless
//! the broker is excluded.
//!
//! Metadata omits the rack of a broker that is down. While one is, it therefore suffices that one
//! of several preferred racks has a live broker.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, SmallString};

use super::BalanceOptions;
use crate::leaders::planners::{prefer, prefer_eligible, require_other_broker};
use crate::{Cluster, Obstacle, Partition, PlanError};

/// The options of a balance, resolved against a cluster.
pub(super) struct Rules<'a> {
    cluster: &'a Cluster,
    excluded: &'a BTreeSet<BrokerId>,
    fixed_topics: &'a BTreeSet<SmallString>,
    /// The drained brokers that are to gain no leadership.
    kept_drains: &'a BTreeSet<BrokerId>,
    in_preferred_rack: BTreeSet<BrokerId>,
    /// Whether a partition also waits for a preferred replica that is down. A balance by counts
    /// evens out the remaining brokers instead.
    waits_for_any: bool,
    /// The preferred racks that have no live broker.
    pub(super) missing_racks: Vec<String>,
}

impl<'a> Rules<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        options: &'a BalanceOptions,
        kept_drains: &'a BTreeSet<BrokerId>,
        is_weighted: bool,
    ) -> Result<Self, PlanError> {
        require_other_broker(cluster, &options.excluded)?;

        let mut in_preferred_rack = BTreeSet::new();
        let mut missing_racks = Vec::new();
        for rack in &options.preferred_racks {
            let members: Vec<_> = cluster
                .brokers
                .iter()
                .filter(|(_, broker_rack)| broker_rack.as_deref() == Some(rack))
                .map(|(&id, _)| id)
                .collect();
            if members.is_empty() {
                missing_racks.push(rack.clone());
            }
            in_preferred_rack.extend(members);
        }

        // Metadata omits the rack of a broker that is down. If none is down, the name is wrong.
        if let Some(rack) = missing_racks.first() {
            let are_all_live = cluster.broker_ids().len() == cluster.brokers.len();
            if are_all_live || in_preferred_rack.is_empty() {
                return Err(PlanError::UnknownRack(rack.clone()));
            }
        }

        Ok(Self {
            cluster,
            excluded: &options.excluded,
            fixed_topics: &options.fixed_topics,
            kept_drains,
            in_preferred_rack,
            waits_for_any: is_weighted,
            missing_racks,
        })
    }

    /// Lists the replicas that may lead a partition. If the partition should instead wait for its
    /// preferred replica, returns that broker and the reason why it cannot lead yet.
    pub(super) fn list_candidates(
        &self,
        topic: &SmallString,
        partition: &Partition,
        candidates: &mut Vec<BrokerId>,
    ) -> Option<(BrokerId, Obstacle)> {
        if self.fixed_topics.contains(topic) {
            return None;
        }

        // The strongest preference comes first.
        candidates.extend(partition.in_sync().filter(|id| !self.excluded.contains(id)));
        let is_fit = |&id: &BrokerId| !self.cluster.unfit.contains(topic, partition.index, id);
        prefer(candidates, is_fit);
        prefer(candidates, |&id| {
            partition.leader == Some(id) || !self.kept_drains.contains(&id)
        });
        prefer_eligible(candidates, self.cluster, topic, partition);
        prefer(candidates, |id| self.in_preferred_rack.contains(id));

        let leader = partition.leader?;
        let preferred = partition.preferred_leader()?;
        if preferred == leader || !self.is_unready(partition, preferred, candidates) {
            return None;
        }

        // A gap can last for a whole retention, and Kafka's rebalancer would not wait for its end.
        if !is_fit(&preferred) {
            return None;
        }

        let evidence = self.cluster.evidence();
        let obstacle = evidence.may_lead(topic, partition, preferred).err();
        if candidates.is_empty() || candidates.contains(&leader) {
            return Some((preferred, obstacle.unwrap_or(Obstacle::Lagging(preferred))));
        }

        // The leader must change now. A replica that lags only on other partitions can take over.
        let is_caught_up = evidence.lag(topic, partition, preferred).is_none();
        if obstacle.is_none() && is_caught_up && !evidence.has_bad_address(preferred) {
            *candidates = vec![preferred];
        }
        None
    }

    /// Whether a leader that stays may become the preferred one. A drained broker neither gains nor
    /// loses that place.
    pub(super) fn may_pin(&self, topic: &SmallString, partition: &Partition) -> bool {
        let affects_drain = [partition.leader, partition.preferred_leader()]
            .iter()
            .flatten()
            .any(|id| self.kept_drains.contains(id));
        self.may_change(topic, partition) && !affects_drain
    }

    /// Returns the followers that the balance could choose if they did not lag.
    pub(super) fn lagging_followers(&self) -> BTreeSet<BrokerId> {
        let is_follower = |id: BrokerId| {
            self.cluster.partitions().any(|(name, _, partition)| {
                let follows = partition.leader != Some(id) && partition.replicas.contains(&id);
                follows && self.may_change(name, partition)
            })
        };
        let lagging = self.cluster.lagging.iter().copied();
        lagging
            .filter(|&id| self.may_gain(id) && is_follower(id))
            .collect()
    }

    fn may_change(&self, topic: &SmallString, partition: &Partition) -> bool {
        !partition.reassigning && !self.fixed_topics.contains(topic)
    }

    fn may_gain(&self, id: BrokerId) -> bool {
        !self.excluded.contains(&id) && !self.kept_drains.contains(&id)
    }

    /// Whether a replica is worth waiting for, and only its present state rules it out.
    fn is_unready(&self, partition: &Partition, id: BrokerId, candidates: &[BrokerId]) -> bool {
        let is_running =
            self.cluster.evidence.contains_key(&id) && self.cluster.is_online(partition, id);
        let is_in_rack = |id: &BrokerId| self.in_preferred_rack.contains(id);
        let is_in_wrong_rack = !is_in_rack(&id) && candidates.iter().any(is_in_rack);
        let is_awaited = is_running || self.waits_for_any;

        is_awaited && !candidates.contains(&id) && self.may_gain(id) && !is_in_wrong_rack
    }
}
