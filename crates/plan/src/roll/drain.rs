//! The drains of a roll, which share one [`Plan`].
//!
//! That plan records no progress. It lists every replica order that the roll may have set, so it is
//! valid after any interruption. Brokers can join and leave it in any order.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::Value;

use super::{RollNode, RollPlan, RollState};
use crate::{DrainReason, Gap, Move, Operation, Plan, Refusals, State, Unfit};

impl RollPlan {
    /// Returns the brokers that the roll has begun to drain, and has not restored.
    pub fn drained(&self) -> BTreeSet<BrokerId> {
        match self.drain.as_ref().map(Plan::operation) {
            Some(Operation::Drain(brokers)) => brokers.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// Returns why `broker` is [drained](Self::drained), if it is. A failure since the drain
    /// counts.
    pub fn drain_reason(&self, broker: BrokerId) -> Option<DrainReason> {
        let recorded = self.drain.as_ref()?.drain_reason(broker)?;

        match self.node(broker) {
            Some(node) => Some(self.reason_to_drain(node).max(recorded)),
            None => Some(recorded),
        }
    }

    /// Returns the most serious reason that the state of `node` gives for a drain.
    pub fn reason_to_drain(&self, node: &RollNode) -> DrainReason {
        if node.state != RollState::Finished && self.endangers_records(node) {
            DrainReason::IncompleteLog
        } else if node.has_failed_check() {
            DrainReason::FailedCheck
        } else {
            DrainReason::Maintenance
        }
    }
}

impl RollPlan {
    /// Returns the recorded drain.
    pub fn drain(&self) -> Option<&Plan> {
        self.drain.as_ref()
    }

    /// Returns the recorded drain with the current [reasons](Self::drain_reason), for a restore
    /// outside the roll.
    pub fn export_drain(&self) -> Option<Plan> {
        let mut plan = self.drain.clone()?;
        plan.refusals.clone_from(&self.refusals);
        for node in &self.nodes {
            plan.raise_reason(node.id, self.reason_to_drain(node));
        }
        Some(plan)
    }

    /// Replaces the recorded drain with the part of `plan` that remains to be restored.
    pub fn set_drain(&mut self, mut plan: Plan) {
        plan.forget_moves(|change| !change.needs_restore());
        if plan.state == State::Restored || plan.moves.is_empty() {
            self.drain = None;
            return;
        }

        // The record has no progress, so that it is valid after any interruption.
        plan.state = State::Applying;
        for change in &mut plan.moves {
            change.applied = false;
            change.found = None;
        }
        plan.unfit = Unfit::default();

        // The roll has its own record of a failed trial.
        for (broker, refusal) in plan.refusals.clone().iter() {
            if refusal.failed_trial {
                plan.raise_reason(broker, DrainReason::FailedTrial);
            }
        }

        // The roll keeps these itself, because they outlast its drains.
        plan.refusals = Refusals::default();
        self.drain = Some(plan);
    }

    /// Plans the restore of `brokers` on the selected partitions, if one of them is drained.
    pub fn plan_restore(
        &self,
        brokers: &BTreeSet<BrokerId>,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Option<Plan> {
        let drained = self.drained();
        let returning = &drained & brokers;
        let staying = &drained - brokers;
        if returning.is_empty() {
            return None;
        }

        let mut plan = self.drain.clone()?;
        plan.reasons.retain(|id, _| returning.contains(id));
        plan.moves.retain(|change| {
            is_due(change, brokers, &staying) && is_selected(&change.topic, change.partition)
        });
        plan.operation = Operation::Drain(returning);
        plan.state = State::Restoring;
        Some(plan)
    }

    /// Records that [`Self::plan_restore`] has been executed for all partitions of `brokers`. The
    /// moves that `gaps` have prevented remain, and their brokers count as drained.
    pub fn finish_restore(&mut self, brokers: &BTreeSet<BrokerId>, gaps: &[Gap]) {
        let drained = self.drained();
        if drained.is_disjoint(brokers) {
            return;
        }
        let Some(mut plan) = self.drain.take() else {
            return;
        };

        let incomplete: BTreeSet<_> = gaps
            .iter()
            .map(|gap| (gap.partition.clone(), gap.broker))
            .collect();
        let staying = &drained - brokers;
        let has_gap = |change: &Move| incomplete.contains(&(change.id(), change.original[0]));
        let blocked = plan.moves.iter().filter(|change| has_gap(change));
        let waiting: BTreeSet<_> = blocked.map(|change| change.original[0]).collect();

        plan.reasons.retain(|id, _| staying.contains(id));
        plan.operation = Operation::Drain(&staying | &waiting);
        plan.forget_moves(|change| !has_gap(change) && is_due(change, brokers, &staying));
        self.set_drain(plan);
    }

    /// Ends the drain of a broker whose replicas have all moved. The orders that name it cannot be
    /// restored, but those of another drained leader stay, so that its restore reports them.
    pub(super) fn remove_from_drain(&mut self, lost: BrokerId) {
        let staying = &self.drained() - &[lost].into();
        let Some(mut plan) = self.drain.take().filter(|_| !staying.is_empty()) else {
            return;
        };

        plan.moves.retain(|change| {
            !change.original.contains(&lost) || staying.contains(&change.original[0])
        });
        plan.reasons.remove(&lost);
        plan.operation = Operation::Drain(staying);
        self.set_drain(plan);
    }
}

/// Whether the restore of the `returning` brokers includes a partition. It waits for its `staying`
/// brokers, unless one of the returning ones is to lead it.
fn is_due(change: &Move, returning: &BTreeSet<BrokerId>, staying: &BTreeSet<BrokerId>) -> bool {
    returning.contains(&change.original[0])
        || change.original.iter().all(|id| !staying.contains(id))
}

/// Embeds the drain in the format of a plan file.
pub(super) fn serialize<S: Serializer>(plan: &Option<Plan>, to: S) -> Result<S::Ok, S::Error> {
    let value = plan.as_ref().map(|plan| plan.to_json().parse::<Value>());
    value.transpose().map_err(ser::Error::custom)?.serialize(to)
}

pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Option<Plan>, D::Error> {
    let document = Value::deserialize(from)?;
    let mut plan = Plan::parse(&document.to_string()).map_err(de::Error::custom)?;

    if document.get("drain_reasons").is_none() {
        // Such a plan has `needs_trial` for every drain of a roll, so only the nodes have the
        // reasons.
        plan.reasons.clear();
    }

    match &plan.operation {
        Operation::Drain(brokers) if !brokers.is_empty() => Ok(Some(plan)),
        _ => Err(de::Error::custom("the drain must name its brokers")),
    }
}
