//! A second operator, or a timer, that runs a command beside the scenario's.

use std::path::PathBuf;

use tokio::time::sleep;

use super::{Operator, RECOVERY_TIME};
use crate::checker::Checker;
use crate::report::Milestone;
use crate::scenario::{Command, ElectSpec, Rival, RivalCommand, Scenario};

const SCHEDULED_ELECTION: ElectSpec = ElectSpec {
    runs: 1,
    has_plan: true,
};

impl Operator {
    /// The rival's command may fail beside the scenario's, but neither may do harm. Afterwards, the
    /// rival's election or restore must succeed.
    pub(super) async fn run_beside(&self, rival: Rival, plan_file: PathBuf) {
        let (command, nodes) = match rival.command {
            RivalCommand::Elect => (Command::Elect(SCHEDULED_ELECTION), [].into()),
            RivalCommand::Drain(id) => (Command::DrainAndRestore, [id].into()),
        };
        let scenario = Scenario {
            cluster: self.scenario.cluster.clone(),
            nodes,
            strict: matches!(rival.command, RivalCommand::Elect),
            ..Scenario::new(command, &[], &[])
        };
        let other = Self::new(self.world.for_rival(), scenario, plan_file);
        let main = async {
            self.run_command().await;
            self.end_faults().await;
        };
        tokio::join!(biased; main, other.intrude(rival));
        other.heal().await;
        match rival.command {
            RivalCommand::Elect => other.elect_after_restore(SCHEDULED_ELECTION).await,
            RivalCommand::Drain(_) if other.plan_file.exists() => {
                other.restore(&other.scenario.nodes).await;
            }
            RivalCommand::Drain(_) => {}
        }
        other.world.check(Checker::check_uncontested_order);
        other.world.check(Checker::end_command);
        if let Some(violation) = other.world.checker().take_violation() {
            self.world.checker().record(violation);
        }
    }

    async fn intrude(&self, rival: Rival) {
        self.world.wait_until(|it| it.now >= rival.start).await;
        self.world.cluster().begin_overlap();
        self.reach(Milestone::Rival);
        // Only the last commands have to succeed.
        let _ = match rival.command {
            RivalCommand::Elect => self.elect_once(SCHEDULED_ELECTION).await,
            RivalCommand::Drain(_) => self.drain_once().await,
        };
        self.world.check(Checker::end_command);
        // The advice of a command that meets another plan is to restore that one first.
        self.world.wait_until(|it| it.is_rival_recalled).await;
        sleep(RECOVERY_TIME).await;
        if self.plan_file.exists() {
            let _ = self.restore_once().await;
            self.world.check(Checker::end_command);
        }
        self.world.cluster().end_overlap();
    }
}
