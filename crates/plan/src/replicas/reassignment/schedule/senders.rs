//! Describes the copies to the adaptive throttle, and adopts its rates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_protocol::BrokerId;

use super::ReassignmentSchedule;
use super::copies::spare_replicas;
use crate::TemporaryConfig::LeaderReplicas;
use crate::replicas::reassignment::journal::items;
use crate::replicas::reassignment::relocation::{Relocation, Stage};
use crate::{ConfigUpdates, PartitionId, TemporaryConfig, View};

/// A copy that is running, or is about to be requested.
#[derive(Clone, Debug)]
pub(crate) struct RunningCopy {
    pub(crate) sender: BrokerId,
    pub(crate) receivers: Vec<BrokerId>,
    /// The bytes that the receivers lack, if the size of the log is known.
    pub(crate) remaining: Option<u64>,
    /// The bytes per second that all followers need to keep up with the producers.
    pub(crate) traffic: u64,
    /// Whether the partition is in its topic's list of throttled leaders.
    pub(crate) is_throttled: bool,
    pub(crate) is_stuck: bool,
}

impl ReassignmentSchedule {
    /// Replaces the rates of the brokers that send below the throttle. They limit the copies that
    /// start, and those that may [finish](Self::finishing) without a throttle.
    pub fn set_lowered_rates(&mut self, rates: BTreeMap<BrokerId, u64>) {
        self.windows.set_lowered_rates(rates);
    }

    /// Returns the rates that were last [set](Self::set_lowered_rates).
    pub fn lowered_rates(&self) -> &BTreeMap<BrokerId, u64> {
        &self.windows.lowered_rates
    }

    /// Returns the lists of throttled leaders with which another tool may have made a lagging
    /// replica depend on a rate of this run.
    pub fn lists_of_lagging_replicas(&self, view: &View) -> BTreeSet<TemporaryConfig> {
        lagging_partitions(view)
            .filter(|(_, id)| !self.is_copying(id))
            .map(|(_, (name, _))| LeaderReplicas(name.to_string()))
            .collect()
    }

    /// Returns the brokers that must not slow down: they must copy a partition under its min
    /// ISR, or their rate also limits an existing replica that is catching up. A list that `lists`
    /// lacks is unknown, and so may have any replica.
    pub(crate) fn urgent_senders(&self, view: &View, lists: &ConfigUpdates) -> BTreeSet<BrokerId> {
        let is_listed = |leader: BrokerId, (name, index): &PartitionId| {
            let Some(list) = lists.get(&LeaderReplicas(name.to_string())) else {
                return true;
            };
            let listed = items(list.as_ref());
            listed.contains("*") || listed.contains(&format!("{index}:{leader}"))
        };
        let with_lagging_replica = lagging_partitions(view)
            .filter(|(leader, id)| self.is_copying(id) || is_listed(*leader, id))
            .map(|(leader, _)| leader);

        // A waiting partition needs room in its sender's window.
        let startable = self
            .in_stage(&Stage::Waiting)
            .filter(|relocation| relocation.obstacle.is_none());
        let under_min_isr = startable
            .chain(self.in_stage(&Stage::Copying))
            .filter(|relocation| self.is_under_min_isr(view, relocation))
            .filter_map(|relocation| relocation.partition(view)?.leader);
        with_lagging_replica.chain(under_min_isr).collect()
    }

    pub(crate) fn observed_at(&self) -> Duration {
        self.now
    }

    /// Whether the latest view has read all partitions.
    pub(crate) fn has_complete_view(&self) -> bool {
        self.focus.is_none()
    }

    pub(crate) fn underway(&self) -> BTreeSet<PartitionId> {
        let relocations = self.relocations.values();
        let underway = relocations.filter(|relocation| relocation.is_underway());
        underway.map(|relocation| relocation.id.clone()).collect()
    }

    pub(crate) fn running_copies(&self, view: &View) -> BTreeMap<PartitionId, RunningCopy> {
        let finishing = self.finishing(view);
        let copies = self.in_stage(&Stage::Copying).filter_map(|relocation| {
            let id = &relocation.id;
            let demand = self.meter.demand(view, relocation);
            let copy = RunningCopy {
                sender: demand.leader?,
                receivers: demand.remaining.iter().map(|&(broker, _)| broker).collect(),
                remaining: demand.remaining_size().known(),
                traffic: demand.write_rate.saturating_mul(demand.followers),
                is_throttled: !finishing.contains(id),
                is_stuck: relocation.obstacle.is_some(),
            };
            Some((id.clone(), copy))
        });
        copies.collect()
    }

    /// Returns the bytes that each broker has yet to send, also for the copies that are waiting.
    pub(crate) fn unsent_bytes(&self, view: &View) -> BTreeMap<BrokerId, u64> {
        let mut unsent = BTreeMap::<_, u64>::new();
        let waiting = self.in_stage(&Stage::Waiting);
        for relocation in waiting.chain(self.in_stage(&Stage::Copying)) {
            let demand = self.meter.demand(view, relocation);
            if let Some(leader) = demand.leader {
                let bytes = unsent.entry(leader).or_default();
                *bytes = bytes.saturating_add(demand.remaining_bytes());
            }
        }
        unsent
    }

    fn is_copying(&self, id: &PartitionId) -> bool {
        let relocation = self.relocations.get(id);
        relocation.is_some_and(|relocation| relocation.stage == Stage::Copying)
    }

    fn is_under_min_isr(&self, view: &View, relocation: &Relocation) -> bool {
        // The view has the usual min ISR of a topic for which the run lowers it.
        match (
            self.min_isrs.get(&relocation.id.0),
            relocation.partition(view),
        ) {
            (Some(&lowered), Some(now)) => now.reported_isr.len() < lowered,
            _ => spare_replicas(view, relocation) < 0,
        }
    }
}

/// Iterates over the partitions in which an existing replica is outside the ISR, although its
/// broker and its disk run, each with its leader.
fn lagging_partitions(view: &View) -> impl Iterator<Item = (BrokerId, PartitionId)> {
    view.cluster
        .partitions()
        .filter_map(|(name, _, partition)| {
            if partition.reported_isr.len() == partition.replicas.len() {
                return None;
            }

            let id = (name.clone(), partition.index);
            let running = view.reassignments.get(&id);
            let is_lagging = |broker: &BrokerId| {
                let is_new = running.is_some_and(|running| running.adding.contains(broker));
                let is_running =
                    view.status(*broker).is_some() && !partition.offline.contains(broker);
                is_running && !is_new && !partition.reported_isr.contains(broker)
            };
            let has_lagging_replica = partition.replicas.iter().any(is_lagging);
            has_lagging_replica.then_some((partition.leader?, id))
        })
}
