//! `klamm elect --election-type unclean` and `klamm recover`, as a script repeats them.

use std::time::Duration;

use klamm_client::leadership::{Election, WaveOptions, WholeCluster};
use klamm_client::{Admin, BrokerId, ElectionType};
use tokio::time::sleep;

use super::{Exit, Operator};
use crate::checker::Checker;

/// The attempts outlast a session timeout, so a paused broker is fenced before the last one.
const ATTEMPTS: usize = 4;
const INTERVAL: Duration = Duration::from_secs(8);

impl Operator {
    /// Repeats the command until it succeeds. If it never does, the operator ends the faults, and
    /// recovers the partitions.
    pub(super) async fn repeat_unclean(&self, recovers: bool, forced: Option<BrokerId>) {
        self.world.checker().demanded = forced;
        self.world.checker().is_unattended = true;

        for _ in 0..ATTEMPTS {
            let exit = if recovers {
                let recover = async |admin: &Admin| self.recover_once(admin, &[]).await;
                self.execute("recover", recover).await
            } else {
                let elect = async |admin: &Admin| self.elect_uncleanly(admin, forced).await;
                self.execute("elect --election-type unclean", elect).await
            };
            self.world.check(Checker::end_command);
            if exit.is_ok() {
                return;
            }
            sleep(INTERVAL).await;
        }

        self.trace("the operator ends the faults");
        self.end_other_faults().await;
        self.recover(None).await;
    }

    async fn elect_uncleanly(&self, admin: &Admin, forced: Option<BrokerId>) -> Exit {
        let mut options = WaveOptions::default();
        options.overrides.brokers.extend(forced);

        let mut election = Election::new(admin, ElectionType::Unclean);
        let result = election.elect(&WholeCluster, options, drop).await;
        self.note_unverified(&election.unverified());
        if !result? {
            return Err(format!("the outcomes are {:?}", election.finish()).into());
        }

        self.world.check(Checker::check_recovered);
        Ok(())
    }
}
