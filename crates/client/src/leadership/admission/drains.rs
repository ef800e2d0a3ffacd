//! Records the drains that an election or a roll makes on its own, for a take-back or to evacuate
//! a failed broker.

use std::collections::BTreeSet;

use klamm_plan::{Cluster, DrainReason, PartitionId, Plan, Refusals, RollPlan};

use crate::BrokerId;
use crate::leadership::{LeadershipError, PlanFile, RollFile};

/// The file in which a command records its drains, each before its first request.
pub(crate) enum DrainRecord<'a> {
    Election(&'a mut PlanFile),
    Roll(&'a mut RollPlan, &'a mut RollFile),
}

impl DrainRecord<'_> {
    pub(crate) fn plan(&self) -> Option<&Plan> {
        match self {
            Self::Election(file) => file.plan(),
            Self::Roll(roll, _) => roll.drain(),
        }
    }

    /// Whether `broker` has a recorded refusal.
    pub(crate) fn has_refusal(&self, broker: BrokerId) -> bool {
        match self {
            Self::Election(file) => file
                .plan()
                .is_some_and(|plan| plan.refusals().contains(broker)),
            Self::Roll(roll, _) => roll.refusals.contains(broker),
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

    /// Records and returns a drain of the selected partitions.
    pub(crate) fn begin(
        &mut self,
        cluster: &Cluster,
        brokers: &BTreeSet<BrokerId>,
        reason: DrainReason,
        is_selected: impl Fn(&str, i32) -> bool,
    ) -> Result<Plan, LeadershipError> {
        let (drain, record) =
            Plan::record_drain(self.plan(), cluster, brokers, reason, is_selected)?;
        self.save(record)?;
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
                roll.set_drain(plan);
                file.save(roll)
            }
        };
        saved.map_err(LeadershipError::Journal)
    }
}
