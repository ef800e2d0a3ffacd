//! Records the drains that an election or a roll makes on its own, for a take-back or to evacuate
//! a failed broker.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, DrainReason, PartitionId, Plan, Refusals, RollPlan, drain_selected};

use crate::leadership::{LeadershipError, PlanFile, RollFile};
use crate::{BrokerId, TopicPartition};

/// The file in which a command records its drains, each before its first request.
pub(crate) enum DrainRecord<'a> {
    Election(&'a mut PlanFile),
    Roll(&'a mut RollPlan, &'a mut RollFile),
    /// The plan of a running restore already has the broker's original positions.
    Restore,
}

impl DrainRecord<'_> {
    pub(crate) fn plan(&self) -> Option<&Plan> {
        match self {
            Self::Election(file) => file.plan(),
            Self::Roll(roll, _) => roll.drain(),
            Self::Restore => None,
        }
    }

    /// Returns the recorded compactions.
    pub(crate) fn refusals(&self) -> Refusals {
        match self {
            Self::Election(file) => file.plan().map(Plan::refusals).cloned().unwrap_or_default(),
            Self::Roll(roll, _) => roll.refusals.clone(),
            Self::Restore => Refusals::default(),
        }
    }

    /// Returns the partitions of the drains that no restore has begun to undo.
    pub(crate) fn listed(&self) -> BTreeSet<PartitionId> {
        self.plan()
            .filter(|plan| !plan.is_restore())
            .into_iter()
            .flat_map(Plan::moves)
            .map(|change| (change.topic.clone(), change.partition))
            .collect()
    }

    /// Begins and records `drain`, which the caller then executes.
    pub(crate) fn begin(
        &mut self,
        drain: &mut Plan,
        reason: DrainReason,
        cluster: &Cluster,
    ) -> Result<(), LeadershipError> {
        drain.begin_apply(cluster)?;
        let record = drain.added_to(self.plan(), reason, cluster)?;
        self.save(record)
    }

    /// Records a drain of `broker` in the partition of a trial, and returns it. The trial has already
    /// chosen the successors that it may elect.
    pub(crate) fn begin_for_trial(
        &mut self,
        broker: BrokerId,
        name: &TopicPartition,
        reason: DrainReason,
        cluster: &Cluster,
    ) -> Result<Plan, LeadershipError> {
        let is_selected = |topic: &str, index| topic == &*name.topic && index == name.partition.0;
        let mut drain = drain_selected(cluster, &[broker].into(), &[].into(), None, is_selected)?;
        self.begin(&mut drain, reason, cluster)?;
        Ok(drain)
    }

    /// Forgets the drains since the record was `earlier`. They must have been undone.
    pub(crate) fn reset(
        &mut self,
        earlier: Option<Plan>,
        cluster: &Cluster,
    ) -> Result<(), LeadershipError> {
        if earlier.as_ref() == self.plan() {
            return Ok(());
        }

        match earlier {
            Some(plan) => self.save(plan),
            None => self.save(klamm_plan::elect(cluster, [])?),
        }
    }

    /// Stores the refusals of an election in its plan.
    pub(crate) fn save_refusals(
        &mut self,
        refusals: Refusals,
        cluster: &Cluster,
    ) -> Result<(), LeadershipError> {
        let mut plan = match self.plan() {
            Some(plan) => plan.clone(),
            None => klamm_plan::elect(cluster, [])?,
        };
        plan.set_refusals(refusals);
        self.save(plan)
    }

    fn save(&mut self, plan: Plan) -> Result<(), LeadershipError> {
        let saved = match self {
            Self::Election(file) => file.save(&plan),
            Self::Roll(roll, file) => {
                roll.refusals.add(plan.refusals());
                roll.set_drain(plan);
                file.save(roll)
            }
            Self::Restore => Ok(()),
        };
        saved.map_err(LeadershipError::Journal)
    }
}
