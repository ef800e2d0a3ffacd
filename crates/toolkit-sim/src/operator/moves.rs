//! `klamm drain`, `klamm balance`, `klamm transfer` and `klamm restore`.

mod load;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use klamm_client::leadership::plan::{
    Cluster, Move, PartitionId, Plan, State, View, plan_balance, transfer_partitions,
};
use klamm_client::leadership::{
    Drain, DrainDeadline, ExecuteOptions, Execution, Executor, PlanFile, find_gaps, read_view,
};
use klamm_client::{Admin, BrokerId};
use tokio::time::{Instant, sleep};

use super::{Exit, Operator, was_killed};
use crate::checker::{Checker, ElectionRules};

const RESTORE_WAIT: Duration = Duration::from_secs(60);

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

    pub(super) async fn restore_once(&self) -> Exit {
        self.set_election_rules(BTreeSet::new());
        let restore = async |admin: &Admin| self.restore_plan(admin, &BTreeSet::new()).await;
        self.execute("restore", restore).await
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
            if self.restore(&BTreeSet::new()).await {
                return;
            }
        }
    }

    /// Restores the plan file, which must return their leadership to the `drained` brokers.
    /// Returns false if the operator goes back instead.
    pub(super) async fn restore(&self, drained: &BTreeSet<BrokerId>) -> bool {
        self.complete("restore", async |admin| {
            self.restore_plan(admin, drained).await
        })
        .await
    }

    /// Runs the restores that the refusals have printed, once their brokers are repaired.
    pub(super) async fn restore_refused(&self) {
        let entries = std::fs::read_dir(&self.state_directory)
            .into_iter()
            .flatten();
        let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();

        let rules = self.world.checker().election_rules.clone();
        for path in paths {
            self.set_election_rules(BTreeSet::new());
            let restore = async |admin: &Admin| self.restore_default_file(admin, &path).await;
            let mut exit = self.execute("restore (refused)", &restore).await;
            if was_killed(&exit) {
                exit = self.execute("restore (refused)", &restore).await;
            }

            // A broker that has failed cannot pass a trial on idle partitions.
            if exit
                .as_ref()
                .is_err_and(|error| error.to_string().contains("partitions are idle"))
            {
                self.world.check(Checker::end_command);
                self.forced
                    .replace(self.world.checker().failed_leaders.clone());
                exit = self.execute("restore (forced)", &restore).await;
            }
            self.require("restore (refused)", exit);
            self.world.check(Checker::end_command);
        }
        self.world.checker().election_rules = rules;
    }

    /// The repair has copied any compacted replicas again.
    async fn restore_default_file(&self, admin: &Admin, path: &Path) -> Exit {
        let file = PlanFile::open(path)?;
        let mut plan = file.plan().ok_or("the default file is empty")?.clone();
        let view = self.read_for_moves(admin).await?;
        plan.set_refusals(Default::default());
        if plan.state() != State::Restored {
            plan.begin_restore(&view.cluster)?;
            self.apply(admin, file, plan, None, view, Instant::now())
                .await?;
        }
        Ok(std::fs::remove_file(path)?)
    }

    /// `restore ID`. Without a file, or with an outdated one, klamm prints a balance.
    pub(super) async fn restore_broker(&self, admin: &Admin, is_recopied: bool) -> Exit {
        let mut file = PlanFile::open(&self.plan_file)?;
        let view = self.read_for_moves(admin).await?;
        let stored = file.plan().filter(|plan| plan.state() != State::Restored);
        let Some(mut plan) = stored
            .filter(|plan| !plan.has_ended_elsewhere(&view.cluster))
            .cloned()
        else {
            let _ = std::fs::remove_file(&self.plan_file);
            let path = self.state_directory.with_file_name("end-drain.json");
            let _ = std::fs::remove_file(&path);
            file = PlanFile::open(path)?;
            self.is_balance_printed.set(true);
            let plan =
                plan_balance(&with_gaps(admin, &view).await, None, &Default::default())?.plan;
            return self.apply_new(admin, file, plan, view).await;
        };

        if is_recopied {
            plan.set_refusals(Default::default());
        }
        plan.begin_restore(&view.cluster)?;
        self.apply(admin, file, plan, None, view, Instant::now())
            .await?;
        Ok(std::fs::remove_file(&self.plan_file)?)
    }

    /// `restore FILE`, after which the lists can differ from the original ones.
    pub(super) async fn restore_stored(&self, admin: &Admin) -> Exit {
        let file = PlanFile::open(&self.plan_file)?;
        let mut plan = file.plan().ok_or("the drain has saved no plan")?.clone();
        let view = self.read_for_moves(admin).await?;
        if plan.state() == State::Restored || plan.has_ended_elsewhere(&view.cluster) {
            return Ok(());
        }

        plan.begin_restore(&view.cluster)?;
        self.apply(admin, file, plan, None, view, Instant::now())
            .await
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
        let is_weighted = self.scenario.sample.is_some();
        self.world.checker().election_rules.keeps_drains = is_weighted;
    }

    async fn drain(&self, admin: &Admin) -> Exit {
        self.drain_brokers(admin, &self.scenario.nodes).await
    }

    pub(super) async fn drain_brokers(&self, admin: &Admin, brokers: &BTreeSet<BrokerId>) -> Exit {
        let deadline = self.scenario.deadline.map(DrainDeadline::after);
        let file = PlanFile::open(&self.plan_file)?;
        let view = self.read_for_moves(admin).await?;
        let read_at = Instant::now();
        let unreplicated = self.unreplicated_topics();
        let mut drain =
            Drain::of_selected(brokers.clone(), move |name, _| !unreplicated.contains(name));
        drain.deadline = deadline;
        let options = self.execute_options(&file, Duration::ZERO);
        let mut plan = drain.plan(admin, &view, file.plan(), &options).await?;

        begin(&mut plan, &file, &view)?;
        self.apply(admin, file, plan, Some(drain), view, read_at)
            .await?;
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
        let file = PlanFile::open(&self.plan_file)?;
        let view = self.read_for_moves(admin).await?;
        let plan = transfer_partitions(&view.cluster, topic, [*index], leader)?;
        self.apply_new(admin, file, plan, view).await
    }

    async fn balance(&self, admin: &Admin) -> Exit {
        if let Some(duration) = self.scenario.sample {
            return self.balance_by_load(admin, duration).await;
        }

        let file = PlanFile::open(&self.plan_file)?;
        let view = self.read_for_moves(admin).await?;
        let plan = plan_balance(&with_gaps(admin, &view).await, None, &Default::default())?.plan;
        self.apply_new(admin, file, plan, view).await?;
        self.world.check(Checker::check_balanced);
        Ok(())
    }

    async fn restore_plan(&self, admin: &Admin, drained: &BTreeSet<BrokerId>) -> Exit {
        let file = PlanFile::open(&self.plan_file)?;
        let mut plan = file.plan().ok_or("the drain has saved no plan")?.clone();
        let view = self.read_for_moves(admin).await?;
        if plan.state() != State::Restored {
            plan.begin_restore(&view.cluster)?;
            self.apply(admin, file, plan, None, view, Instant::now())
                .await?;
        }
        self.world.check(|checker, cluster| {
            checker.check_replica_order(cluster);
            checker.check_elected(cluster, |_, id| drained.contains(&id));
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

    /// A drain or a recovery needs to leave the other topics out.
    pub(super) fn is_replicated(&self, topic: &str) -> bool {
        !self.unreplicated_topics().contains(topic)
    }

    fn unreplicated_topics(&self) -> BTreeSet<String> {
        let topics = self.scenario.cluster.topics.iter();
        let unreplicated = topics.filter(|topic| topic.replication_factor == 1);
        unreplicated.map(|topic| topic.name.clone()).collect()
    }

    fn execute_options(&self, file: &PlanFile, wait: Duration) -> ExecuteOptions {
        let mut options = ExecuteOptions::default();
        (options.pace, options.strict) = (self.scenario.pace, self.scenario.strict);
        (options.wait, options.batch_size) = (wait, self.scenario.batch_size);
        options.overrides.keys = self.expected.borrow().clone();
        options.overrides.brokers = self.forced.take();
        options.drain_files = self.drain_files().except(file.path());
        options
    }

    async fn apply_new(&self, admin: &Admin, file: PlanFile, mut plan: Plan, view: View) -> Exit {
        begin(&mut plan, &file, &view)?;
        self.apply(admin, file, plan, None, view, Instant::now())
            .await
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

    async fn apply(
        &self,
        admin: &Admin,
        mut file: PlanFile,
        plan: Plan,
        drain: Option<Drain<'_>>,
        view: View,
        read_at: Instant,
    ) -> Exit {
        let wait = if plan.is_restore() {
            RESTORE_WAIT
        } else {
            Duration::ZERO
        };
        self.prompt().await;
        file.save(&plan)?;
        let mut executor = Executor::with_view(admin, plan, view, read_at.into_std());
        if let Some(drain) = drain {
            executor = executor.with_drain(drain);
        }
        executor.read_registrations().await;
        let options = self.execute_options(&file, wait);
        let result = executor.run_saving(options, Some(&mut file), drop).await;
        let execution = executor.finish();
        file.save(&execution.plan)?;
        let mut unverified = execution.view.unverified.clone();
        if self.scenario.deadline.is_some() {
            unverified.retain(|item| {
                self.trace(item);
                !item.reason.contains("deadline")
            });
        }
        self.note_unverified(&unverified);
        self.note_admissions(&execution.admissions);
        self.expect_lower_limits(&execution.admissions);
        let is_drain = !execution.plan.is_restore() && !execution.plan.drained().is_empty();
        for admission in execution.admissions.iter().filter(|_| !is_drain) {
            self.world
                .check(|checker, cluster| checker.check_compared_first(cluster, admission));
        }
        self.world.check(Checker::check_taken_back);
        result?;
        let is_complete = execution.is_complete(|name, _| self.is_replicated(name));
        if !is_complete && !self.is_superseded(&execution) {
            return Err(format!("the outcomes are {:?}", execution.outcomes).into());
        }
        self.world.check(Checker::check_not_degraded);
        Ok(())
    }
}

/// Lets `plan` replace the one in `file`.
fn begin(plan: &mut Plan, file: &PlanFile, view: &View) -> Exit {
    if let Some(previous) = file.plan() {
        plan.supersede(previous, &view.cluster)?;
    }
    Ok(plan.begin_apply(&view.cluster)?)
}

/// Returns the cluster for a planner that chooses the leaders.
async fn with_gaps(admin: &Admin, view: &View) -> Cluster {
    let mut cluster = view.cluster.clone();
    cluster.mark_incomplete(&find_gaps(admin, view, |_, _| true).await);
    cluster
}
