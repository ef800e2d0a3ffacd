//! `klamm drain`, `klamm restore` and `klamm elect`.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use klamm_client::leadership::plan::{Obstacle, Plan, State, View, drain_selected};
use klamm_client::leadership::{
    Election, ExecuteOptions, Executor, Outcome, PlanFile, WaveOptions, observe_merged, read_view,
};
use klamm_client::{Admin, BrokerId, ElectionType, TopicPartition, TopicSelection};
use tokio::time::{Instant, sleep};

use super::{Exit, Operator};
use crate::checker::ElectionRules;

const RESTORE_WAIT: Duration = Duration::from_secs(60);

impl Operator {
    pub(super) async fn drain_and_restore(&self) {
        self.set_election_rules(true, self.scenario.nodes.clone());
        self.complete("drain", async |admin| self.drain(admin).await)
            .await;
        sleep(Duration::from_secs(12)).await;
        self.set_election_rules(true, BTreeSet::new());
        self.complete("restore", async |admin| self.restore(admin).await)
            .await;
    }

    pub(super) async fn elect(&self) {
        self.set_election_rules(self.scenario.pace || self.scenario.strict, BTreeSet::new());
        self.complete("elect", async |admin| self.elect_preferred(admin).await)
            .await;
    }

    fn set_election_rules(&self, reads_view: bool, drained: BTreeSet<BrokerId>) {
        self.world.lock().checker.election_rules = ElectionRules {
            reads_view,
            is_careful: self.scenario.pace || self.scenario.strict,
            is_strict: self.scenario.strict,
            drained,
            address_wait: Duration::ZERO,
        };
    }

    async fn drain(&self, admin: &Admin) -> Exit {
        let (file, brokers) = (PlanFile::open(&self.plan_file)?, &self.scenario.nodes);
        let view = self.read_for_moves(admin).await?;
        let topics = &self.scenario.cluster.topics;
        let is_selected = |name: &str| {
            !topics
                .iter()
                .any(|it| it.name == name && it.replication_factor == 1)
        };
        let mut plan = drain_selected(
            &view.cluster,
            brokers,
            &[].into(),
            file.plan(),
            |name, _| is_selected(name),
        )?;
        if let Some(previous) = file.plan() {
            plan.supersede(previous, &view.cluster)?;
        }
        plan.begin_apply(&view.cluster)?;
        let mut after = self.apply(admin, file, plan, view, Duration::ZERO).await?;
        after.retain_topics(is_selected);
        if !after.leaderships(brokers).is_empty() {
            return Err("the broker still leads partitions".into());
        }
        self.world
            .check(|checker, cluster| checker.check_drained(cluster, brokers));
        Ok(())
    }

    async fn restore(&self, admin: &Admin) -> Exit {
        let file = PlanFile::open(&self.plan_file)?;
        let mut plan = file.plan().ok_or("the drain has saved no plan")?.clone();
        let view = self.read_for_moves(admin).await?;
        if plan.state() != State::Restored {
            plan.begin_restore(&view.cluster)?;
            self.apply(admin, file, plan, view, RESTORE_WAIT).await?;
        }
        self.world.check(|checker, cluster| {
            checker.check_replica_order(cluster);
            checker.check_elected(cluster, |_, id| self.scenario.nodes.contains(&id));
        });
        Ok(())
    }

    async fn read_for_moves(&self, admin: &Admin) -> Result<View, Box<dyn Error>> {
        let view = read_view(admin, Default::default()).await?.for_moves();
        self.note_unverified(&view.unverified);
        match view.unverified.first() {
            Some(item) if self.scenario.strict => Err(format!("not verified: {item}").into()),
            _ => Ok(view),
        }
    }

    /// Executes a plan, and returns the last view.
    async fn apply(
        &self,
        admin: &Admin,
        mut file: PlanFile,
        plan: Plan,
        view: View,
        wait: Duration,
    ) -> Result<View, Box<dyn Error>> {
        file.save(&plan)?;
        let mut executor = Executor::with_view(admin, plan, view, Instant::now().into_std());
        executor.read_registrations().await;
        let mut options = ExecuteOptions::default();
        (options.pace, options.strict) = (self.scenario.pace, self.scenario.strict);
        (options.wait, options.batch_size) = (wait, self.scenario.batch_size);
        let result = executor.run(options, drop).await;
        let execution = executor.finish();
        file.save(&execution.plan)?;
        self.note_unverified(&execution.view.unverified);
        result?;
        require_complete(execution.outcomes)?;
        Ok(execution.view)
    }

    async fn elect_preferred(&self, admin: &Admin) -> Exit {
        let (before, _) = observe_merged(admin, &TopicSelection::All).await?;
        let partitions = before
            .partitions()
            .map(|(name, _, it)| TopicPartition::new(name.clone(), it.index));
        let partitions = Vec::from_iter(partitions);
        let mut options = WaveOptions::default();
        (options.pace, options.strict) = (self.scenario.pace, self.scenario.strict);
        options.batch_size = self.scenario.batch_size;
        let mut election = Election::new(admin, ElectionType::Preferred);
        let result = election.run(&partitions, options, drop).await;
        self.note_unverified(election.unverified());
        result?;
        require_complete(election.finish().into_values())?;
        self.world.check(|checker, cluster| {
            checker.check_elected(cluster, |id, _| partitions.contains(id))
        });
        Ok(())
    }
}

fn require_complete(outcomes: impl IntoIterator<Item = Outcome>) -> Exit {
    outcomes.into_iter().try_for_each(|outcome| match outcome {
        Outcome::Changed | Outcome::NotNeeded | Outcome::Skipped(Obstacle::TopicDeleted) => Ok(()),
        outcome => Err(format!("a partition's outcome is {outcome:?}").into()),
    })
}
