//! `klamm restore`, of a plan file or by the ids of brokers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use klamm_client::leadership::plan::Plan;
use klamm_client::leadership::{DrainFile, PlanFile};
use klamm_client::{Admin, BrokerId};

use crate::checker::Checker;
use crate::fault::BadChange;
use crate::operator::{Exit, Operator, was_killed};

impl Operator {
    /// Restores the plan file, which must return their leadership to the `drained` brokers.
    /// Returns false if the operator goes back instead.
    pub(in crate::operator) async fn restore(&self, drained: &BTreeSet<BrokerId>) -> bool {
        self.complete("restore", async |admin| {
            self.restore_exactly(admin, drained).await
        })
        .await
    }

    pub(in crate::operator) async fn restore_once(&self) -> Exit {
        self.set_election_rules(BTreeSet::new());
        let restore = async |admin: &Admin| self.restore_exactly(admin, &BTreeSet::new()).await;
        self.execute("restore", restore).await
    }

    /// Runs the restores that the refusals have printed, once their brokers are repaired. The repair
    /// has copied any compacted replicas again.
    pub(in crate::operator) async fn restore_refused(&self) {
        confirm_copies(&self.plan_file);

        let mut refused = Vec::new();
        for path in self.default_files() {
            match read_plan(&path).map(|plan| plan.drained()) {
                Some(brokers) if !brokers.is_empty() => refused.push(brokers),
                _ => confirm_copies(&path),
            }
        }
        refused.sort();

        let rules = self.world.checker().election_rules.clone();
        for brokers in refused {
            self.set_election_rules(BTreeSet::new());
            let restore = async |admin: &Admin| self.restore_brokers(admin, &brokers, true).await;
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
            for &broker in brokers.iter().filter(|_| exit.is_ok()) {
                let is_recopied =
                    self.scenario.cluster.defect == Some((broker, BadChange::Compacts));
                self.world.checker().end_demotion(broker, is_recopied);
            }
            self.require("restore (refused)", exit);
            self.world.check(Checker::end_command);
        }
        self.world.checker().election_rules = rules;
    }

    /// `restore ID`, with `--recopied ID` if the brokers `are_recopied`.
    pub(in crate::operator) async fn restore_brokers(
        &self,
        admin: &Admin,
        brokers: &BTreeSet<BrokerId>,
        are_recopied: bool,
    ) -> Exit {
        let source = DrainFile::Default(brokers.clone());
        let recopied = brokers.iter().copied().filter(|_| are_recopied).collect();
        let report = self.restore_command(admin, source, recopied).await?;

        self.has_inferred_drain
            .set(report.execution.plan.is_inferred());
        self.conclude(report)
    }

    /// `restore FILE`.
    pub(in crate::operator) async fn restore_stored(&self, admin: &Admin) -> Exit {
        let source = DrainFile::Named(self.plan_file.clone());
        self.conclude(self.restore_command(admin, source, BTreeSet::new()).await?)
    }

    pub(super) fn has_demoted_broker(&self) -> bool {
        let mut plans = self.default_files().filter_map(|path| read_plan(&path));
        plans.any(|plan| !plan.drained().is_empty())
    }

    fn default_files(&self) -> impl Iterator<Item = PathBuf> {
        let entries = std::fs::read_dir(&self.state_directory)
            .into_iter()
            .flatten();
        entries.flatten().map(|entry| entry.path())
    }

    async fn restore_exactly(&self, admin: &Admin, drained: &BTreeSet<BrokerId>) -> Exit {
        self.restore_stored(admin).await?;
        self.world.check(|checker, cluster| {
            checker.check_replica_order(cluster);
            checker.check_restored(cluster, drained);
        });
        Ok(())
    }
}

/// Ends the compactions in the plan at `path`, as the `--recopied` of its next restore would.
fn confirm_copies(path: &Path) {
    let Some(mut plan) = read_plan(path).filter(|plan| !plan.refusals().is_empty()) else {
        return;
    };

    for (broker, _) in plan.refusals().clone().iter() {
        plan.refusals_mut().confirm_copy(broker);
    }
    let mut file = PlanFile::open(path).expect("no command is running");
    file.save(&plan).expect("the plan was saved before");
}

fn read_plan(path: &Path) -> Option<Plan> {
    Plan::from_json(&std::fs::read_to_string(path).ok()?).ok()
}
