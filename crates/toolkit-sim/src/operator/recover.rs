//! `klamm recover`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::leadership::plan::{PartitionId, RecoveryObstacle, RecoveryOptions};
use klamm_client::leadership::{Aftermath, JournalFile, Recovery, WaveOptions};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator, RECOVERY_TIME};
use crate::fault::{Boundary, Fault};
use crate::report::Milestone;

const PROMPT_TIME: Duration = Duration::from_secs(15);

/// The best replica of each partition that the latest recovery has skipped for its reassignment.
type Reassigning = RefCell<BTreeMap<PartitionId, BrokerId>>;

impl Operator {
    /// Once the other faults have ended, a recovery must succeed without the lost broker.
    pub(super) async fn recover(&self, to: Option<BrokerId>) {
        self.world.checker().demanded = to;
        let reassigning = Reassigning::default();
        let strict = Cell::new(self.scenario.strict);
        let recover = async |admin: &Admin| loop {
            let was_strict = strict.get();
            let exit = self
                .recover_partitions(admin, to, &[], &strict, &reassigning)
                .await;
            if exit.is_ok() || strict.get() == was_strict {
                break exit;
            }
        };
        let mut exit = self.execute("recover", &recover).await;
        if exit.is_err() {
            self.end_other_faults().await;
            self.reach(Milestone::Continuation);
            exit = self.execute("recover", &recover).await;
        }
        if exit.is_err() && self.replace_reassignments(&reassigning) {
            sleep(RECOVERY_TIME).await;
            exit = self.execute("recover", &recover).await;
        }
        self.require("recover", exit);
    }

    /// Ends all faults but the loss of the scenario's nodes.
    pub(super) async fn end_other_faults(&self) {
        self.world.check(|checker, cluster| {
            checker.end_command(cluster);
            cluster.end_faults();
            for &lost in &self.scenario.nodes {
                cluster.inject(Fault::Crash, lost, Duration::MAX);
            }
        });
        sleep(RECOVERY_TIME).await;
    }

    /// Runs the command that `check` prints, for all partitions but the `spared` ones.
    pub(super) async fn recover_once(&self, admin: &Admin, spared: &[PartitionId]) -> Exit {
        self.recover_partitions(
            admin,
            None,
            spared,
            &Cell::new(false),
            &Reassigning::default(),
        )
        .await
    }

    /// Lists the best replicas first, as the command advises. Returns whether that advice applies.
    fn replace_reassignments(&self, reassigning: &Reassigning) -> bool {
        let (skipped, cluster) = (reassigning.take(), &mut self.world.cluster());
        !skipped.is_empty()
            && skipped
                .iter()
                .all(|((topic, index), &best)| cluster.replace_reassignment(topic, *index, best))
    }

    /// Powers off each isolated broker whose stop the plan names as unverified, as it advises.
    /// Returns whether it names any broker.
    async fn stop_unverified(&self, recovery: &Recovery<'_>) -> bool {
        let unverified = recovery.unverified_stops();
        for id in unverified.iter().filter_map(|it| it.broker) {
            if !self.world.cluster().nodes[id].is_connected() {
                self.world.cluster().inject(Fault::Crash, id, RECOVERY_TIME);
                self.world.wait_until(|it| it.nodes[id].is_down()).await;
            }
        }
        !unverified.is_empty()
    }

    /// Accepts the planned leaders. The operator may take longer than a session timeout to do so.
    async fn confirm(&self, recovery: &Recovery<'_>) {
        self.world.check(|checker, cluster| {
            for ((topic, index), partition) in recovery.partitions() {
                if let Ok(election) = &partition.plan.election {
                    checker
                        .confirmed
                        .insert((topic.to_string(), *index), election.leader);
                    cluster.cross(Boundary::Confirmation, election.leader);
                }
            }
        });
        if self
            .scenario
            .triggered
            .iter()
            .any(|it| it.boundary == Boundary::Confirmation)
        {
            sleep(PROMPT_TIME).await;
        }
    }

    async fn recover_partitions(
        &self,
        admin: &Admin,
        to: Option<BrokerId>,
        spared: &[PartitionId],
        strict: &Cell<bool>,
        reassigning: &Reassigning,
    ) -> Exit {
        let is_selected = |topic: &str, index| {
            let is_spared = spared
                .iter()
                .any(|id| (id.0.as_str(), id.1) == (topic, index));
            self.is_replicated(topic) && !is_spared
        };
        let mut options = RecoveryOptions::default();
        options.to = to;
        let mut recovery = loop {
            let journal = JournalFile::open(&self.plan_file)?;
            let view = Recovery::read_view(admin).await?;
            let recovery =
                Recovery::plan(admin, view, is_selected, options.clone(), journal).await?;

            // The refusal prints these brokers, which the operator confirms once they are off.
            let unconfirmed = recovery.unconfirmed_stops();
            if unconfirmed.is_empty() {
                break recovery;
            }
            self.stop_unverified(&recovery).await;
            options.stopped.extend(unconfirmed);
        };
        reassigning.take();
        for (id, partition) in recovery.partitions() {
            if partition.plan.election == Err(RecoveryObstacle::Reassigning) {
                let best = partition.plan.ranking()[0];
                reassigning.borrow_mut().insert(id.clone(), best);
            }
        }
        let has_doubts = self.stop_unverified(&recovery).await;
        self.confirm(&recovery).await;
        self.prompt().await;
        let mut options = WaveOptions::default();
        // The command that klamm prints for a stop that it cannot verify is not strict.
        options.strict = strict.replace(strict.get() && !has_doubts);
        options.batch_size = self.scenario.batch_size;
        let result = recovery.run(options, drop).await;
        self.note_unverified(&recovery.view().unverified);
        result?;

        // The operator does not read the aftermath, so no min ISR is known.
        if let [id, ..] = &recovery.unfinished(is_selected, &Aftermath::default())[..] {
            let detail = match recovery.partitions().get(id) {
                Some(partition) => format!("the outcome of {id:?} is {:?}", partition.outcome),
                None => format!("{id:?} has no working leader"),
            };
            return Err(detail.into());
        }
        self.world.check(|checker, cluster| {
            if spared.is_empty() {
                checker.check_recovered(cluster);
            }
            checker.check_replica_order(cluster);
        });
        Ok(())
    }
}
