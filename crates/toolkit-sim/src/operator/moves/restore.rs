//! `klamm restore`, of a plan file or by the ids of brokers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use klamm_client::leadership::plan::{Ground, Plan};
use klamm_client::leadership::{DrainFile, LeadershipError, PlanFailure, PlanFile};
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
        let own = PlanFile::open(&self.plan_file).ok();
        let held = own
            .and_then(|file| file.plan().map(Plan::drained))
            .unwrap_or_default();
        let plans = self.default_files().filter_map(|path| read_plan(&path));
        let refused: BTreeSet<_> = plans
            .flat_map(|plan| brokers_to_restore(&plan, &held))
            .collect();

        let rules = self.world.checker().election_rules.clone();
        for brokers in refused {
            self.set_election_rules(BTreeSet::new());
            let restore = async |admin: &Admin| self.restore_brokers(admin, &brokers, true).await;
            let mut exit = self.execute("restore (refused)", &restore).await;
            if was_killed(&exit) {
                exit = self.execute("restore (refused)", &restore).await;
            }

            if has_failed_for_idleness(&exit) {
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

    /// `restore FILE`, with `--recopied` for a repaired broker whose compaction a file records.
    pub(in crate::operator) async fn restore_stored(&self, admin: &Admin) -> Exit {
        let source = DrainFile::Named(self.plan_file.clone());
        self.conclude(
            self.restore_command(admin, source, self.find_recopied())
                .await?,
        )
    }

    fn find_recopied(&self) -> BTreeSet<BrokerId> {
        let Some((broker, BadChange::Compacts)) = self.scenario.cluster.defect else {
            return BTreeSet::new();
        };

        let is_repaired = self.world.cluster().defective_broker().is_none();
        let paths = self.default_files().chain([self.plan_file.clone()]);
        let mut plans = paths.filter_map(|path| read_plan(&path));
        let is_recorded = plans.any(|plan| plan.refusals().may_be_compacted(broker));
        (is_repaired && is_recorded)
            .then_some(broker)
            .into_iter()
            .collect()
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

/// Returns the brokers whose restore the default file with `plan` needs. The brokers that the
/// operator's own file has `held` back return through that file, which confirms their copies too.
fn brokers_to_restore(plan: &Plan, held: &BTreeSet<BrokerId>) -> Vec<BTreeSet<BrokerId>> {
    let drained = plan.drained();
    if !drained.is_empty() {
        return vec![drained];
    }

    let refusals = plan.refusals();
    let refused = refusals.iter().map(|(broker, _)| broker);
    let compacted =
        refused.filter(|&broker| refusals.may_be_compacted(broker) && !held.contains(&broker));
    compacted.map(|broker| [broker].into()).collect()
}

/// Whether a restore has failed, because a broker cannot pass a trial on idle partitions.
fn has_failed_for_idleness(exit: &Exit) -> bool {
    let failure = exit.as_ref().err().and_then(|error| error.downcast_ref());
    let ground = match failure {
        Some(PlanFailure::Stopped(LeadershipError::NotAdmitted(refusal))) => refusal.ground,
        Some(PlanFailure::Stopped(LeadershipError::Unverified(item))) => item.ground,
        _ => None,
    };
    ground == Some(Ground::Idle)
}

fn read_plan(path: &Path) -> Option<Plan> {
    Plan::from_json(&std::fs::read_to_string(path).ok()?).ok()
}
