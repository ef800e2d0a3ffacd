//! A tool that restarts each node itself, between `roll --before` and `roll --after`.

use std::time::Duration;

use klamm_client::BrokerId;
use klamm_client::leadership::plan::{PlanError, RollState};
use klamm_client::leadership::{LeadershipError, RollChoice, RollFile, RollPart};
use tokio::time::timeout;

use super::deployment::Deployment;
use crate::checker::Checker;
use crate::operator::{Exit, Operator};

/// When the first `--after` is killed. No node can pass its checks sooner.
const INTERRUPTION: Duration = Duration::from_secs(2);

impl Operator {
    pub(super) async fn play(&self, deployment: &mut Deployment<'_>) -> Exit {
        // A random kill could lose an exit status, without which the tool cannot continue.
        self.interruptions.take();
        for &id in &self.scenario.nodes {
            self.finish_half(deployment, RollPart::Before(id)).await?;
            deployment.select(RollPart::After(id));
            // The next run repeats the checks.
            let _ = timeout(INTERRUPTION, deployment.execute()).await;
            self.skip_ahead(deployment, id).await?;
            deployment.select(RollPart::After(id));
            let exit = deployment.execute().await;
            self.world.check(Checker::check_contained);
            if exit.is_err() && !self.has_finished(id, &exit) {
                if !deployment.has_defect() && !deployment.had_reason_to_stop() {
                    return exit;
                }
                self.skip_ahead(deployment, id).await?;
            } else if !deployment.has_defect() {
                continue;
            }
            self.end_faults().await;
            deployment.remove_defect();
            // A node that had already finished may have failed instead.
            let mut nodes = self.scenario.nodes.clone();
            nodes.retain(|&node| node == id || deployment.offers(|it| is_correction(it, node)));
            for id in nodes {
                deployment.choose(|it| is_correction(it, id));
                self.finish_half(deployment, RollPart::Before(id)).await?;
                self.finish_half(deployment, RollPart::After(id)).await?;
            }
        }

        if let Some((id, partitions)) = self.unrestored_gaps() {
            self.recopy(id, &partitions).await;
            self.restore(&[].into()).await;
        }
        self.world.check(Checker::check_replica_order);
        Ok(())
    }

    /// Returns a broker whose gaps have kept partitions from being restored, and its gaps.
    fn unrestored_gaps(&self) -> Option<(BrokerId, Vec<String>)> {
        let cluster = self.world.cluster();
        let partitions = cluster.partitions.values();
        let id = partitions.clone().find_map(|it| {
            let preferred = it.assignment[0];
            it.has_gap_on(preferred).then_some(preferred)
        })?;

        let incomplete = partitions.filter(|it| it.has_gap_on(id));
        let names = incomplete.map(|it| format!("{}-{}", it.topic, it.index));
        Some((id, names.collect()))
    }

    /// Whether `--after` was refused because a killed run had finished the node, as `--status` shows.
    fn has_finished(&self, id: BrokerId, exit: &Exit) -> bool {
        let error = exit.as_ref().err().and_then(|it| it.downcast_ref());
        matches!(
            error,
            Some(LeadershipError::Plan(PlanError::NotPrepared(_)))
        ) && self.scenario.fatal_step.is_some()
            && RollFile::read(&self.plan_file)
                .is_ok_and(|plan| plan.in_state(RollState::Finished).any(|it| it.id == id))
    }

    async fn finish_half(&self, deployment: &mut Deployment<'_>, part: RollPart) -> Exit {
        deployment.select(part);
        self.finish_roll(deployment).await
    }

    /// Continues with the node after an `unfinished` one, which the toolkit must refuse.
    async fn skip_ahead(&self, deployment: &mut Deployment<'_>, unfinished: BrokerId) -> Exit {
        let Some(&next) = self.scenario.nodes.iter().find(|&&id| id > unfinished) else {
            return Ok(());
        };
        deployment.select(RollPart::Before(next));
        match deployment.execute().await {
            Ok(()) => Err(format!("node {next} may stop, but {unfinished} is unfinished").into()),
            Err(_) => Ok(()),
        }
    }
}

fn is_correction(choice: &RollChoice, id: BrokerId) -> bool {
    matches!(choice, RollChoice::Correct(nodes) if nodes.contains(&id))
}
