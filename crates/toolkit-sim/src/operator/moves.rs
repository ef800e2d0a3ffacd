//! `klamm drain`, `klamm balance`, `klamm transfer` and `klamm restore`.

mod load;
mod restore;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::leadership::plan::{
    BalanceOptions, Cluster, Move, PartitionId, Plan, View, plan_balance, transfer_partitions,
};
use klamm_client::leadership::{
    Drain, ExecuteOptions, Execution, Executor, PlanFile, PlanFileError, find_unfit, read_view,
};
use klamm_client::{Admin, BrokerId};
use tokio::time::{Instant, sleep};

use super::{Exit, Operator};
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
        let view = self.read_for_moves(admin).await?;
        let file = self.open_file(&view.cluster)?;
        let read_at = Instant::now();
        let unreplicated = self.unreplicated_topics();
        let mut drain =
            Drain::of_selected(brokers.clone(), move |name, _| !unreplicated.contains(name));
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
        let view = self.read_for_moves(admin).await?;
        let file = self.open_file(&view.cluster)?;
        let plan = transfer_partitions(&view.cluster, topic, [*index], leader)?;
        self.apply_new(admin, file, plan, view).await
    }

    async fn balance(&self, admin: &Admin) -> Exit {
        if let Some(duration) = self.scenario.sample {
            return self.balance_by_load(admin, duration).await;
        }

        let view = self.read_for_moves(admin).await?;
        let file = self.open_file(&view.cluster)?;
        let cluster = self.with_unfit(admin, &view, &file).await;
        let mut options = BalanceOptions::default();
        options.keep_drains(&view.cluster, false);

        let plan = plan_balance(&cluster, None, &options)?.plan;
        self.apply_new(admin, file, plan, view).await?;
        self.world.check(Checker::check_balanced);
        Ok(())
    }

    /// Opens the command's file, and closes what is stale on its host.
    fn open_file(&self, cluster: &Cluster) -> Result<PlanFile, PlanFileError> {
        let mut file = if self.uses_default_file {
            PlanFile::open(self.default_path(cluster, &self.scenario.nodes))?
        } else {
            PlanFile::open(&self.plan_file)?
        };
        self.close_stale(&mut file, cluster);
        Ok(file)
    }

    fn default_path(&self, cluster: &Cluster, brokers: &BTreeSet<BrokerId>) -> PathBuf {
        let path = self.drain_files().path(cluster, brokers);
        path.expect("the host has a directory")
    }

    fn close_stale(&self, file: &mut PlanFile, cluster: &Cluster) {
        let mut warnings = self.drain_files().except(file.path()).close_stale(cluster);
        warnings.extend(file.close_stale(cluster));
        self.note_unverified(&warnings);
    }

    /// Returns the cluster for a planner that chooses the leaders.
    async fn with_unfit(&self, admin: &Admin, view: &View, file: &PlanFile) -> Cluster {
        let options = self.execute_options(file, Duration::ZERO);
        let mut cluster = view.cluster.clone();
        for result in find_unfit(admin, view, &options, |_, _| true).await {
            cluster.unfit.add(&result.unfit);
        }
        cluster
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
        self.note_unverified(&execution.view.unverified);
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
