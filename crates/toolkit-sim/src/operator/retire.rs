//! The retirement of a broker: `klamm reassignments --generate`, and the execution of its files.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use klamm_client::leadership::plan::{PartitionId, PlacementObstacle, ReassignmentGoal};
use klamm_client::leadership::{ReassignmentJournalFile, read_min_isr, read_view};
use klamm_client::{Admin, BrokerId};

use super::reassign::Rollback;
use super::{Exit, Operator};
use crate::checker::Targets;
use crate::report::Milestone;

type Obstacles = BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>;

impl Operator {
    /// Generates a file that empties broker `id`, and executes it.
    pub(super) async fn retire(&self, admin: &Admin, id: BrokerId, rollback: &Rollback) -> Exit {
        let mut goal = ReassignmentGoal::default();
        goal.remove_brokers.insert(id);
        let mut generated = self.generate(admin, &goal).await?;
        if let Err(obstacles) = &generated
            && let Some(extra) = obstacles.get(&PlacementObstacle::ExtraReplicas)
        {
            for topic in BTreeSet::from_iter(extra.iter().map(|it| it.0.as_str())) {
                self.state_factor(admin, goal.clone(), topic, rollback)
                    .await?;
            }
            generated = self.generate(admin, &goal).await?;
        }
        self.relocate(admin, &generated.map_err(refusal)?.into(), goal, rollback)
            .await?;
        self.world
            .check(|checker, cluster| checker.check_retired(cluster, id));
        Ok(())
    }

    /// Runs the command that klamm prints for a topic with uneven replica counts.
    async fn state_factor(
        &self,
        admin: &Admin,
        mut goal: ReassignmentGoal,
        topic: &str,
        rollback: &Rollback,
    ) -> Exit {
        self.reach(Milestone::StatedFactor);
        let spec = self
            .scenario
            .cluster
            .topics
            .iter()
            .find(|it| it.name == topic);
        goal.replication_factor = spec.map(|it| it.replication_factor);
        (goal.allow_lower, goal.topics) = (true, vec![topic.to_owned()]);
        let targets = self.generate(admin, &goal).await?.map_err(refusal)?;
        self.relocate(admin, &targets.into(), goal, rollback).await
    }

    async fn generate(
        &self,
        admin: &Admin,
        goal: &ReassignmentGoal,
    ) -> Result<Result<Targets, Obstacles>, Box<dyn Error>> {
        let mut view = read_view(admin, Default::default()).await?;
        if goal.allow_lower {
            read_min_isr(admin, &mut view.cluster).await?;
        }
        let journal = ReassignmentJournalFile::read(&self.plan_file).unwrap_or_default();
        Ok(goal.place(&view, &journal).map(|placed| {
            let assignments = placed.assignments.into_iter();
            let targets = Targets::from_iter(assignments.map(|it| (it.partition, it.replicas)));
            if let Some(rules) = &mut self.world.checker().relocation {
                rules.targets.extend(targets.clone());
            }
            targets
        }))
    }
}

fn refusal(obstacles: Obstacles) -> String {
    format!("--generate finds {obstacles:?}")
}
