//! The record of the drains that an election or a roll makes on its own.
//!
//! All of them share one [`Plan`], which lists every replica order that they may have set, and why
//! each broker was drained. The reason decides what the broker must prove before its restore.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use super::drain_selected;
use crate::{Cluster, Move, Obstacle, Operation, Plan, PlanError, State};

/// Why a broker was drained. The more serious reasons compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DrainReason {
    /// The broker has failed nothing.
    Maintenance,
    /// The broker has failed another of a roll's checks, or shares a step with a broker that has.
    FailedCheck,
    /// The broker has failed as the leader of one partition.
    FailedTrial,
    /// The broker may have deleted records that the other replicas retain.
    IncompleteLog,
}

/// What a drained broker must prove before its leadership is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreCondition {
    /// No more than any other broker that leads nothing.
    None,
    /// A paced restore needs a trial that passes. An unpaced restore overrides that.
    PassedTrial,
    /// Only a roll may restore the broker, after it has compared the broker's logs.
    CompleteLog,
}

impl DrainReason {
    /// Returns what the restore of such a drain requires.
    pub fn restore_condition(self) -> RestoreCondition {
        match self {
            Self::Maintenance => RestoreCondition::None,
            Self::FailedCheck | Self::FailedTrial => RestoreCondition::PassedTrial,
            Self::IncompleteLog => RestoreCondition::CompleteLog,
        }
    }
}

impl Plan {
    /// Returns the brokers that this plan has begun to drain, unless it has been restored.
    pub fn drained(&self) -> BTreeSet<BrokerId> {
        match (&self.operation, self.state) {
            (_, State::Planned | State::Restored) => BTreeSet::new(),
            (Operation::Drain(brokers), _) => brokers.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// Returns why `broker` is [drained](Self::drained), if it is.
    pub fn drain_reason(&self, broker: BrokerId) -> Option<DrainReason> {
        if !self.drained().contains(&broker) {
            return None;
        }

        let recorded = self.reasons.get(&broker).copied();
        Some(recorded.unwrap_or(DrainReason::Maintenance))
    }

    /// Returns the brokers that were drained because they failed. A paced restore returns their
    /// leadership only after a successful trial.
    pub fn failed_leaders(&self) -> BTreeSet<BrokerId> {
        let mut failed = self.drained();
        failed.retain(|&id| {
            let condition = self.drain_reason(id).map(DrainReason::restore_condition);
            condition != Some(RestoreCondition::None)
        });
        failed
    }

    /// Plans a drain of the selected partitions. Returns that drain, and the `record` with the
    /// drain added, which the caller must store first.
    pub fn record_drain(
        record: Option<&Self>,
        cluster: &Cluster,
        brokers: &BTreeSet<BrokerId>,
        reason: DrainReason,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Result<(Self, Self), PlanError> {
        // A broker that was drained or refused before takes over only as a last resort.
        let drained = record.map(Self::drained).unwrap_or_default();
        let is_refused = |id| record.is_some_and(|record| record.refusals.contains(id));
        let mut avoided = &cluster.broker_ids() - brokers;
        avoided.retain(|&id| drained.contains(&id) || is_refused(id));

        let mut drain = drain_selected(cluster, brokers, &avoided, record, is_selected)?;
        drain.begin_apply(cluster)?;

        let record = drain.added_to(record, reason, cluster)?;
        Ok((drain, record))
    }

    /// Returns one plan that restores both this drain, which must have begun, and `record`.
    pub(crate) fn added_to(
        &self,
        record: Option<&Self>,
        reason: DrainReason,
        cluster: &Cluster,
    ) -> Result<Self, PlanError> {
        let mut merged = self.clone();
        for id in self.drained() {
            merged.raise_reason(id, reason);
        }

        let Some(mut previous) = record.cloned() else {
            return Ok(merged);
        };

        // The brokers of the earlier drain stay drained, unless they have left the cluster.
        let mut reordered = Vec::new();
        if !previous.drained().is_empty() {
            let earlier = &previous.drained() & &cluster.broker_ids();
            merged.operation = Operation::Drain(&self.drained() | &earlier);
            previous.operation = merged.operation.clone();

            let is_reordered =
                |change: &mut Move| change.locate(cluster) == Err(Obstacle::Reordered);
            reordered.extend(previous.moves.extract_if(.., is_reordered));
        }
        merged.supersede(&previous, cluster)?;

        // Another plan may restore the order from which these moves can be undone. If this drain
        // changes the partition too, the other plan's order is now the one to restore.
        let partition_of = |change: &Move| (change.topic.clone(), change.partition);
        merged.moves.extend(reordered);
        merged.moves.sort_by_key(partition_of);
        merged.moves.dedup_by_key(|change| partition_of(change));

        Ok(merged)
    }

    /// Records why this plan drains `broker`, unless it has a more serious reason already.
    pub(crate) fn raise_reason(&mut self, broker: BrokerId, reason: DrainReason) {
        if self.drains(broker) && reason > DrainReason::Maintenance {
            let recorded = self.reasons.entry(broker).or_insert(reason);
            *recorded = reason.max(*recorded);
        }
    }
}
