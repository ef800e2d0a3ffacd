//! Records the drains that a command makes on its own, for a take-back or to demote a broker.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_plan::{
    Cluster, DrainReason, PartitionId, Plan, Refusal, Refusals, RollPlan, drain_selected,
};

use crate::leadership::{LeadershipError, PlanFile, RollFile};
use crate::{BrokerId, TopicPartition};

/// The file in which a command records its drains, each before its first request.
pub(crate) enum DrainRecord<'a> {
    /// The plan file of an election, or a default file.
    File(&'a mut PlanFile),
    Roll(&'a mut RollPlan, &'a mut RollFile),
    /// The plan of a running restore, and its file if it has one.
    Restore(&'a mut Plan, Option<&'a mut PlanFile>),
}

impl DrainRecord<'_> {
    pub(crate) fn plan(&self) -> Option<&Plan> {
        match self {
            Self::File(file) => file.plan(),
            Self::Roll(roll, _) => roll.drain(),
            Self::Restore(plan, _) => Some(plan),
        }
    }

    /// Returns the file that a restore takes, unless the command continues by itself.
    pub(crate) fn path(&self) -> Option<&Path> {
        match self {
            Self::File(file) => Some(file.path()),
            Self::Roll(..) | Self::Restore(..) => None,
        }
    }

    pub(crate) fn refusals(&self) -> Refusals {
        match self {
            Self::Roll(roll, _) => roll.refusals.clone(),
            _ => self.plan().map(Plan::refusals).cloned().unwrap_or_default(),
        }
    }

    /// Returns the partitions that a drain has yet to move, unless a restore has begun to undo it.
    pub(crate) fn listed(&self) -> BTreeSet<PartitionId> {
        self.plan()
            .filter(|plan| !plan.is_restore())
            .into_iter()
            .flat_map(Plan::moves)
            .filter(|change| !change.is_applied())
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
        let record = match self {
            Self::Roll(roll, _) => drain.added_to(roll.drain(), reason, cluster)?,
            Self::File(file) => {
                let mut record = drain.added_to(file.plan(), DrainReason::Maintenance, cluster)?;
                if reason == DrainReason::FailedTrial {
                    for broker in drain.drained() {
                        record.refusals_mut().record(broker, &Refusal::trial());
                    }
                }
                record
            }
            Self::Restore(plan, _) => {
                let mut record = plan.clone();
                record.add_demotion(drain, cluster);
                record
            }
        };
        self.save(record)
    }

    /// Records what a drain has changed, so that the file can tell when someone else has undone it.
    pub(crate) fn finish(&mut self, after: &Cluster) -> Result<(), LeadershipError> {
        let Some(mut plan) = self.plan().cloned() else {
            return Ok(());
        };

        match self {
            Self::File(_) => plan.record(after),
            Self::Restore(..) => plan.note_demotions(after),
            Self::Roll(..) => return Ok(()),
        }
        self.save(plan)
    }

    /// Records a drain of `broker` in the partitions of its trials, and returns it. The trials have
    /// already chosen the successors that they may elect.
    pub(crate) fn begin_for_trials(
        &mut self,
        broker: BrokerId,
        names: &[&TopicPartition],
        reason: DrainReason,
        cluster: &Cluster,
    ) -> Result<Plan, LeadershipError> {
        let is_selected = |topic: &str, index| {
            names
                .iter()
                .any(|name| topic == &*name.topic && index == name.partition.0)
        };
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
        *plan.refusals_mut() = refusals;
        self.save(plan)
    }

    fn save(&mut self, plan: Plan) -> Result<(), LeadershipError> {
        let saved = match self {
            Self::File(file) => file.save(&plan),
            Self::Roll(roll, file) => {
                roll.refusals.add(&plan.refusals().of_deletions());
                roll.set_drain(plan);
                file.save(roll)
            }
            Self::Restore(own, file) => {
                // The run keeps the demotion even if this save fails, and saves again at its end.
                **own = plan;
                file.as_mut().map_or(Ok(()), |file| file.save(own))
            }
        };
        saved.map_err(LeadershipError::Journal)
    }
}
