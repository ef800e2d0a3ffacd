//! `klamm elect`, once or on a schedule.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::plan::Plan;
use klamm_client::leadership::{AdmissionResult, Election, PlanFile, WaveOptions, WholeCluster};
use klamm_client::{Admin, ElectionType};
use tokio::time::sleep;

use super::{Exit, Operator};
use crate::checker::{Check, Checker};
use crate::fault::BadChange;
use crate::scenario::ElectSpec;

/// The pause between two scheduled runs.
const INTERVAL: Duration = Duration::from_secs(60);

impl Operator {
    /// Runs the scheduled elections. If the last one fails, the operator repairs the cluster,
    /// restores the drained brokers, and repeats it.
    pub(super) async fn elect(&self, spec: ElectSpec) {
        let mut exit = self.elect_once(spec).await;
        for _ in 1..spec.runs {
            self.world.check(Checker::end_command);
            sleep(INTERVAL).await;
            exit = self.elect_once(spec).await;
        }
        // A drain outlasts the fault that an earlier run has found.
        let has_saved_drain = !self.drained.borrow().is_empty() || self.state_directory.exists();
        if exit.is_err() && (self.has_faults() || has_saved_drain) {
            if spec.runs == 1 {
                let _ = self.repeat(self.elect_once(spec)).await;
            }
            self.repair_faults().await;
            self.elect_after_restore(spec).await;
            return self.world.check(Checker::check_no_demotion);
        }
        self.require("elect", exit);
        self.world.check(Checker::check_replica_order);
    }

    /// Restores the brokers that the elections have drained. The next one must then succeed.
    pub(super) async fn elect_after_restore(&self, spec: ElectSpec) {
        self.restore_refused().await;
        let drained = self.drained.take();
        if !drained.is_empty() {
            self.restore(&drained).await;
        }
        let mut exit = self.elect_once(spec).await;
        if exit.is_err() && matches!(self.scenario.cluster.defect, Some((_, BadChange::Compacts))) {
            exit = self.override_refusal(spec).await;
        }
        self.require("elect", exit);
        self.world.check(Checker::check_replica_order);
    }

    /// No offset shows that a compacted log has been copied again, so the operator forces the broker.
    async fn override_refusal(&self, spec: ElectSpec) -> Exit {
        let mut options = self.wave_options();
        let forced = self.scenario.cluster.defect.map(|(broker, _)| broker);
        options.overrides.brokers.extend(forced);

        self.world.checker().election_rules = Default::default();
        let elect = async |admin: &Admin| self.elect_preferred(admin, spec, options.clone()).await;
        self.execute("elect (forced)", elect).await
    }

    pub(super) async fn elect_once(&self, spec: ElectSpec) -> Exit {
        self.set_election_rules(BTreeSet::new());
        self.execute("elect", async |admin| {
            self.elect_preferred(admin, spec, self.wave_options()).await
        })
        .await
    }

    /// The file must name each broker that has failed, or a restore would accept it untested.
    fn check_drain_reasons(&self, election: &Election<'_>) {
        let mut failed = self.failed.borrow_mut();
        let admissions = election.admissions().iter();
        let failures = admissions.filter(|it| it.result == AdmissionResult::Failed);
        failed.extend(failures.map(|it| it.broker));
        *failed = &*failed & &election.drained();
        let text = std::fs::read_to_string(&self.plan_file).unwrap_or_default();
        let recorded = Plan::from_json(&text).map(|it| it.failed_leaders());
        let is_recorded = failed.is_subset(&recorded.unwrap_or_default());
        let detail = format_args!("the plan file lacks the failed trial of one of {failed:?}");
        self.world.check(|checker, cluster| {
            checker.require(cluster, Check::BadChange, is_recorded, detail)
        });
    }

    fn wave_options(&self) -> WaveOptions {
        let mut options = WaveOptions::default();
        options.pace = self.scenario.pace;
        options.strict = self.scenario.strict;
        options.batch_size = self.scenario.batch_size;
        options.drain_files = self.drain_files();
        options.overrides.keys = self.expected.borrow().clone();
        options
    }

    async fn elect_preferred(&self, admin: &Admin, spec: ElectSpec, options: WaveOptions) -> Exit {
        let mut election = Election::new(admin, ElectionType::Preferred);
        if spec.has_plan {
            election = election.with_plan_file(PlanFile::open(&self.plan_file)?);
        }
        let result = election.elect(&WholeCluster, options, drop).await;
        self.drained.replace(election.drained());
        self.note_unverified(&election.unverified());
        self.note_admissions(election.admissions());
        self.expect_lower_limits(election.admissions());
        self.world.check(Checker::check_taken_back);
        self.check_drain_reasons(&election);
        if !result? {
            return Err(format!("the outcomes are {:?}", election.finish()).into());
        }
        self.world
            .check(|checker, cluster| checker.check_elected(cluster, |_, _| true));

        // An election that has nothing to do claims nothing about the results of an earlier one.
        if !self.scenario.strict && election.plan().is_none() && election.finish().is_empty() {
            self.world.checker().forget_elections();
        }
        Ok(())
    }
}
