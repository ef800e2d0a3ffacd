//! Begins the runs that have no planner of their own: a restore, and the execution of a saved plan.

use std::collections::BTreeSet;

use klamm_plan::{Operation, Plan, State, drained_by_order};

use super::lasting::Saving;
use super::planner::{Origin, Planner};
use super::report::Criteria;
use super::{Engine, Notice, PlanRunError};
use crate::BrokerId;
use crate::leadership::DrainFile;

impl<'a, N: FnMut(Notice<'_>)> Planner<'a, N> {
    pub(super) async fn apply(mut self) -> Result<Engine<'a>, PlanRunError> {
        let mut plan = self.named_plan();
        let mut criteria = Criteria::default();
        if *plan.operation() == Operation::Balance {
            plan.require_kept_drains(&self.view.cluster)?;
            self.review_reassignment();
            criteria.drained_before = drained_by_order(&self.view.cluster, None);
        }

        plan.begin_apply(&self.view.cluster)?;
        self.review_refills(&plan, &criteria.drained_before);
        Ok(self.into_run(plan, Origin::Saved, criteria).await)
    }

    pub(super) async fn restore(mut self, source: DrainFile) -> Result<Engine<'a>, PlanRunError> {
        if let DrainFile::Default(brokers) = &source {
            self.store.open_for_restore(brokers, &self.view.cluster)?;
        }
        self.close_stale();

        let mut plan = match &source {
            DrainFile::Default(brokers) => self.find_drain(brokers)?,
            DrainFile::Named(_) => self.named_plan(),
        };
        let cluster = &self.view.cluster;
        plan.verify_cluster(cluster)?;

        let saving = match plan.state() {
            State::Planned => return Err(PlanRunError::NeverApplied),
            // A second restore could undo a later drain that happens to have the same targets.
            State::Restored => Saving::AlreadyRestored,
            _ => {
                plan.reopen_elections(cluster);
                plan.begin_restore(cluster)?;
                if plan.is_inferred() && self.store.is_default() {
                    Saving::Inferred
                } else {
                    Saving::Stored
                }
            }
        };
        let origin = Origin::Restore(saving);
        Ok(self.into_run(plan, origin, Criteria::default()).await)
    }

    /// Returns the drain in the default file of `brokers`, or else the one that the replica orders
    /// show. The result is already restored if the brokers are not drained.
    fn find_drain(&mut self, brokers: &BTreeSet<BrokerId>) -> Result<Plan, PlanRunError> {
        let cluster = &self.view.cluster;
        let stored = self.store.stored();
        let records = self.store.default_plans(cluster);
        let plan = Plan::drain_to_restore(cluster, brokers, stored, &records)?;

        let is_new = plan.is_inferred() && !plan.moves().is_empty() && stored != Some(&plan);
        let is_recorded = |&id: &BrokerId| records.iter().any(|record| record.holds_back(id));
        if is_new && !brokers.iter().all(is_recorded) {
            (self.notify)(Notice::Inferred(brokers));
        }
        Ok(plan)
    }

    fn named_plan(&self) -> Plan {
        let stored = self.store.stored().cloned();
        stored.expect("the store does not open an empty file for this request")
    }
}
