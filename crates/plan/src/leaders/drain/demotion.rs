//! The demotion of a preferred replica whose election was refused.
//!
//! Kafka's rebalancer would elect that replica within five minutes. A demotion therefore puts it
//! last, and the present leader first. It is recorded as a drain of the refused partitions, so a
//! restore undoes it. Unlike a drain, it can also be undone by a later election.
//!
//! It skips a partition that is being reassigned, or that has changed since the comparison.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use crate::policy::Overrides;
use crate::{Cluster, Move, Obstacle, Operation, PartitionId, Plan, State};

/// The record of a broker's demotion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a demotion object")]
pub(crate) struct Demotion {
    /// The keys of the harmful settings. There are none if only its logs were refused.
    settings: BTreeSet<String>,
    /// Whether the plan also has a drain of the broker, which no election may undo.
    drained: bool,
}

impl Plan {
    /// Plans the demotion of `broker` in the `refused` partitions, for the harmful `settings` or
    /// else for its logs. The plan has begun, and elects nothing.
    ///
    /// It omits a partition that does not prefer the broker or is being reassigned, and one whose
    /// list or leader has changed since the broker was `compared`.
    pub fn demotion(
        cluster: &Cluster,
        compared: &Cluster,
        broker: BrokerId,
        refused: &BTreeSet<PartitionId>,
        settings: &[&str],
    ) -> Self {
        let mut moves = Vec::new();
        for (name, index) in refused {
            let (Some(partition), Some(earlier)) = (
                cluster.partition(name, *index),
                compared.partition(name, *index),
            ) else {
                continue;
            };
            let is_unchanged =
                partition.replicas == earlier.replicas && partition.leader == earlier.leader;
            let is_preferred = partition.preferred_leader() == Some(broker);

            if let Some(leader) = partition.leader.filter(|&id| id != broker)
                && is_unchanged
                && is_preferred
                && !partition.reassigning
            {
                let mut change = Move::new(name, &cluster.topics[name], partition);
                change
                    .target
                    .sort_by_key(|&id| (id != leader, id == broker));
                moves.push(change);
            }
        }

        let mut plan = Self::new(cluster, Operation::Drain([broker].into()), moves);
        let demotion = Demotion {
            settings: settings.iter().map(|&key| key.to_owned()).collect(),
            drained: false,
        };
        plan.demotions.insert(broker, demotion);
        plan.state = State::Applying;
        plan
    }

    /// Returns the [drained](Self::drained) brokers that were refused or have failed.
    pub fn refused_brokers(&self) -> BTreeSet<BrokerId> {
        let mut demoted = self.drained();
        demoted.retain(|id| self.demotions.contains_key(id));
        &demoted | &self.failed_leaders()
    }

    /// Returns the [drained](Self::drained) brokers, except those that were only demoted.
    pub fn drained_in_full(&self) -> BTreeSet<BrokerId> {
        let mut drained = self.drained();
        drained.retain(|id| self.demotions.get(id).is_none_or(|record| record.drained));
        drained
    }

    /// Whether `broker` was demoted only for what its logs lack.
    pub fn is_demoted_for_gaps(&self, broker: BrokerId) -> bool {
        let has_no_setting = |record: &Demotion| record.settings.is_empty();
        self.demotions.get(&broker).is_some_and(has_no_setting)
            && !self.refusals.may_be_compacted(broker)
            && !self.failed_leaders().contains(&broker)
    }

    /// Whether `overrides` accept the evidence for which `broker` was demoted. A forced broker must
    /// still pass the comparison of its settings.
    pub fn is_demotion_accepted(&self, broker: BrokerId, overrides: &Overrides) -> bool {
        let Some(Demotion { settings, .. }) = self.demotions.get(&broker) else {
            return false;
        };

        let are_keys_expected =
            !settings.is_empty() && settings.iter().all(|key| overrides.keys.covers_key(key));
        are_keys_expected || overrides.brokers.contains(&broker)
    }

    /// Plans the reorders that make a demoted `broker` preferred again. The plan has begun, and
    /// elects nothing.
    pub fn plan_return(&self, broker: BrokerId, cluster: &Cluster) -> Self {
        let moves = self
            .moves
            .iter()
            .filter_map(|change| self.return_move(change, broker, cluster))
            .collect();

        let mut plan = Self::new(cluster, Operation::Transfer, moves);
        plan.state = State::Applying;
        plan
    }

    /// Forgets the partitions in which `broker` is no longer demoted, and the broker if none is
    /// left. A plan that drains no broker any more is [restored](State::Restored).
    pub fn settle_demotion(&mut self, broker: BrokerId, cluster: &Cluster) {
        let others = &self.drained() - &[broker].into();
        let is_demoted = |change: &Move| {
            // The drain of its successor can look like someone else's choice, so a restore decides.
            let is_blocked = change.locate(cluster) == Err(Obstacle::Reassigning)
                || change
                    .reordered(cluster)
                    .is_some_and(|now| change.needs_restore() && now.replicas[0] != broker);
            (is_blocked && change.original[0] == broker)
                || self.return_move(change, broker, cluster).is_some()
        };
        let is_shared = |change: &Move| change.original.iter().any(|id| others.contains(id));

        let has_ended = !self.moves.iter().any(is_demoted);
        let mut moves = self.moves.clone();
        moves.retain(|change| is_demoted(change) || is_shared(change));
        self.moves = moves;
        if !has_ended {
            return;
        }

        self.demotions.remove(&broker);
        if others.is_empty() {
            self.state = State::Restored;
        } else {
            self.operation = Operation::Drain(others);
        }
    }

    /// Returns the reorder that undoes the demotion of `broker` by `change`, if it is still in
    /// effect, and no other plan or tool has chosen a preferred leader since.
    fn return_move(&self, change: &Move, broker: BrokerId, cluster: &Cluster) -> Option<Move> {
        let partition = change.locate(cluster).ok().or(change.reordered(cluster))?;
        if !change.needs_restore() || partition.replicas[0] == broker {
            return None;
        }

        let is_exact = self.drained().len() == 1 && change.has_set(&partition.replicas);
        let target = if is_exact {
            change.original.clone()
        } else {
            let brokers = [broker].into();
            let yields = change.is_overtaken(&partition.replicas, &brokers);
            change.return_positions(&partition.replicas, &brokers, yields)
        };
        (target[0] == broker).then(|| Move {
            target,
            ..Move::new(&change.topic, &cluster.topics[&change.topic], partition)
        })
    }

    /// Merges the demotions of the plan that this one supersedes. A broker that either plan drains
    /// in full stays drained.
    pub(crate) fn inherit_demotions(&mut self, previous: &Self) {
        // This plan may not have begun yet.
        let drains_in_full = |plan: &Self, id: BrokerId| {
            plan.drains(id) && plan.demotions.get(&id).is_none_or(|record| record.drained)
        };

        let demoted: Vec<_> = self
            .demotions
            .keys()
            .chain(previous.demotions.keys())
            .collect();
        let mut merged = self.demotions.clone();
        for &id in demoted.into_iter().filter(|&&id| self.drains(id)) {
            let record = merged.entry(id).or_default();
            record.drained = drains_in_full(self, id) || drains_in_full(previous, id);
            if let Some(earlier) = previous.demotions.get(&id) {
                record.settings.extend(earlier.settings.iter().cloned());
            }
        }
        self.demotions = merged;
    }
}
