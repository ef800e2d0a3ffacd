//! `klamm drain`, `klamm balance`, `klamm transfer` and `klamm restore`.

mod commands;
mod restore;

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::plan::{BalanceOptions, Move, PartitionId, plan_balance};
use klamm_client::leadership::{
    Execution, PlanFailure, PlanFile, PlanReport, PlanRequest, TransferRequest, read_view,
};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator};
use crate::checker::{Checker, ElectionRules};
use crate::scenario::Command;

impl Operator {
    /// The way back from an unfinished restore is to drain again.
    pub(super) async fn drain_and_restore(&self) {
        loop {
            self.set_election_rules(self.scenario.nodes.clone());
            if self
                .complete("drain", async |admin| self.drain(admin).await)
                .await
            {
                sleep(Duration::from_secs(12)).await;
            } else if !self.plan_file.exists() {
                return self.world.check(Checker::check_replica_order);
            }
            self.set_election_rules(BTreeSet::new());
            if self.restore(&self.scenario.nodes).await {
                return;
            }
        }
    }

    pub(super) async fn drain_once(&self) -> Exit {
        self.set_election_rules(self.scenario.nodes.clone());
        self.execute("drain", async |admin| self.drain(admin).await)
            .await
    }

    pub(super) async fn balance_once(&self) -> Exit {
        self.set_balance_rules();
        self.execute("balance", async |admin| self.balance(admin).await)
            .await
    }

    pub(super) async fn balance_and_restore(&self) {
        loop {
            self.set_balance_rules();
            let balance = async |admin: &Admin| self.balance(admin).await;
            if !self.complete("balance", balance).await && !self.plan_file.exists() {
                return self.world.check(Checker::check_replica_order);
            }

            self.set_election_rules(BTreeSet::new());

            // A repeated balance succeeds without the broker that the first one has demoted. The
            // later plan must be restored first.
            if self.has_demoted_broker() {
                let restore = async |admin: &Admin| self.restore_stored(admin).await;
                if self.complete("restore", restore).await {
                    self.repair_faults().await;
                    return self.world.check(Checker::check_replica_order);
                }
                continue;
            }
            if self.restore(&BTreeSet::new()).await {
                return;
            }
        }
    }

    pub(super) fn set_election_rules(&self, drained: BTreeSet<BrokerId>) {
        self.world.checker().election_rules = ElectionRules {
            admits_leaders: true,
            is_strict: self.scenario.strict,
            drained,
            ..Default::default()
        };
    }

    fn set_balance_rules(&self) {
        self.set_election_rules(BTreeSet::new());
        let rules = &mut self.world.checker().election_rules;
        rules.keeps_drains = true;
        rules.repairs_skew = self.scenario.sample.is_none();
    }

    async fn drain(&self, admin: &Admin) -> Exit {
        self.drain_brokers(admin, &self.scenario.nodes).await
    }

    pub(super) async fn drain_brokers(&self, admin: &Admin, brokers: &BTreeSet<BrokerId>) -> Exit {
        let file = (!self.uses_default_file).then_some(&*self.plan_file);
        self.conclude(self.drain_command(admin, brokers, file).await?)?;

        self.world
            .check(|checker, cluster| checker.check_drained(cluster, brokers));
        self.world.cluster().drained.extend(brokers);
        Ok(())
    }

    pub(super) async fn transfer(
        &self,
        admin: &Admin,
        (topic, index): &PartitionId,
        leader: BrokerId,
    ) -> Exit {
        let mut request = TransferRequest::new(&**topic, leader);
        request.partitions = Some(vec![*index]);
        request.file = Some(self.plan_file.clone());

        let run = self.run_plan(admin, PlanRequest::Transfer(request), self.plan_options());
        self.conclude(run.await?)
    }

    async fn balance(&self, admin: &Admin) -> Exit {
        if matches!(self.scenario.command, Command::ApplyAndRestore) {
            self.apply_saved_balance(admin).await?;
        } else {
            self.conclude(self.balance_command(admin, Some(&self.plan_file)).await?)?;
        }

        match self.scenario.sample {
            Some(_) => self.world.check(Checker::trace_load),
            None => self.world.check(Checker::check_balanced),
        }
        Ok(())
    }

    /// `apply FILE`. The first run creates that file without a comparison, so it has the balance from
    /// before any broker had a defect.
    async fn apply_saved_balance(&self, admin: &Admin) -> Exit {
        if !self.plan_file.exists() {
            let view = read_view(admin, Default::default()).await?.for_moves();
            let balance = plan_balance(&view.cluster, None, &BalanceOptions::default())?;
            PlanFile::open(&self.plan_file)?.save(&balance.plan)?;
        }

        let request = PlanRequest::Apply(self.plan_file.clone());
        self.conclude(self.run_plan(admin, request, self.plan_options()).await?)
    }

    /// A drain or a recovery needs to leave the other topics out.
    pub(super) fn is_replicated(&self, topic: &str) -> bool {
        !self.unreplicated_topics().contains(topic)
    }

    fn unreplicated_topics(&self) -> BTreeSet<String> {
        let topics = self.scenario.cluster.topics.iter();
        let unreplicated = topics.filter(|topic| topic.replication_factor == 1);
        unreplicated.map(|topic| topic.name.clone()).collect()
    }

    /// Whether a restore has left only partitions that another tool has reassigned, as it must.
    fn is_superseded(&self, execution: &Execution) -> bool {
        let cluster = &self.world.cluster();
        let is_rival = self.world.checker().is_rival;
        let is_reassigned = |change: &Move| {
            let mut reassigned = cluster.partitions.values().filter(|it| match is_rival {
                true => it.reorders.iter().any(|it| !it.is_rivals),
                false => it.reassigned_at.is_some(),
            });
            reassigned.any(|it| it.topic == *change.topic && it.index == change.partition)
        };
        let moves = execution.plan.moves();
        let mut results = moves.iter().zip(&execution.outcomes);
        execution.plan.is_restore()
            && !cluster.has_overlapped_since(cluster.now)
            && moves.iter().any(is_reassigned)
            && results.all(|(change, outcome)| {
                execution.is_settled(change, outcome) || is_reassigned(change)
            })
    }

    /// Returns the exit status of a command, except that the operator accepts a superseded restore.
    fn conclude(&self, mut report: PlanReport) -> Exit {
        if matches!(report.failure, Some(PlanFailure::Incomplete)) {
            if !self.is_superseded(&report.execution) {
                return Err(format!("the outcomes are {:?}", report.execution.outcomes).into());
            }
            report.failure = None;
        }

        let was_restored = report.was_restored;
        report.into_result()?;
        if !was_restored {
            self.world.check(Checker::check_not_degraded);
        }
        Ok(())
    }
}
