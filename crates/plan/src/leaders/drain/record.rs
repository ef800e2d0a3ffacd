//! The record of the drains that an election or a roll makes on its own.
//!
//! All of them share one [`Plan`], which lists every replica order that they may have set. That of a
//! roll also says why each node was drained, which decides what it must prove before its restore.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Serialize};

use crate::{Cluster, Operation, Plan, PlanError, State};

/// Why a roll has drained a broker. The more serious reasons compare as greater.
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
    /// Its restore needs a trial that passes, unless the broker is forced.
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

    /// Returns the brokers that were drained because they failed. A restore returns their leadership
    /// only after a successful trial.
    pub fn failed_leaders(&self) -> BTreeSet<BrokerId> {
        let mut failed = self.drained();
        failed.retain(|&id| {
            let condition = self.drain_reason(id).map(DrainReason::restore_condition);
            let refusal = self.refusals.get(id);
            condition != Some(RestoreCondition::None)
                || refusal.is_some_and(|found| found.failed_trial)
        });
        failed
    }

    /// Returns one plan that restores both this drain, which must have begun, and `record`. The
    /// caller must store it before it executes the drain.
    pub fn added_to(
        &self,
        record: Option<&Self>,
        reason: DrainReason,
        cluster: &Cluster,
    ) -> Result<Self, PlanError> {
        let mut merged = self.clone();
        for id in self.drained() {
            merged.raise_reason(id, reason);
        }

        let mut previous = record.cloned();
        if let Some(previous) = previous.as_mut().filter(|plan| !plan.drained().is_empty()) {
            // The brokers of the earlier drain stay drained, unless they have left the cluster.
            let earlier = &previous.drained() & &cluster.broker_ids();
            let brokers = &self.drained() | &earlier;
            merged.operation = Operation::Drain(brokers.clone());
            previous.operation = Operation::Drain(brokers);
        }
        if let Some(previous) = &previous {
            merged.supersede(previous, cluster)?;
        }

        merged.unselected_leaders = merged.count_unselected_leaders(cluster);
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
