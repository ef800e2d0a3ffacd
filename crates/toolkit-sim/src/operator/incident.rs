//! A paged operator, who runs `klamm check` and follows its advice.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::plan::{Cause, Cure, StalledLink, View};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator};
use crate::checker::Symptoms;
use crate::fault::Fault;
use crate::report::Milestone;
use crate::scenario::Restart;

/// Enough to repair each of six links, after a move that has only revealed the next one.
const MAX_ROUNDS: usize = 12;
/// The time for a cure to take effect: a restart, or the followers' backoff and catch-up.
const EFFECT_TIME: Duration = Duration::from_secs(15);

impl Operator {
    pub(super) async fn diagnose(&self) {
        let incident = async |admin: &Admin| {
            self.check_each_stop(admin).await?;
            self.follow_advice(admin).await
        };
        self.require("check", self.execute("check", incident).await);
    }

    async fn check_each_stop(&self, admin: &Admin) -> Exit {
        for id in (1..=self.scenario.cluster.brokers).map(BrokerId) {
            let (before, nodes) = (Symptoms::of(&self.world.cluster()), [id].into());
            if self.check(admin, &nodes, None).await?.passed {
                self.trace(format_args!("klamm approves the stop of broker {id}"));
                self.world.check(|checker, cluster| {
                    checker.check_stop(cluster, &nodes);
                    checker.check_failover(cluster, &before, id);
                });
            }
        }
        Ok(())
    }

    async fn follow_advice(&self, admin: &Admin) -> Exit {
        for _ in 0..MAX_ROUNDS {
            let before = Symptoms::of(&self.world.cluster());
            let outcome = self.check(admin, &BTreeSet::new(), None).await?;
            self.world
                .check(|checker, cluster| checker.check_diagnosis(cluster, &before, &outcome));
            if before.is_cured() {
                return Ok(());
            }
            let mut causes = outcome.assessment.problems.iter().map(|it| &it.0);
            let cause = causes.find(|it| !matches!(it, Cause::BrokerDown(_)));
            let cause = cause.ok_or("the check names no cause")?;
            // The next check shows what a move has left undone.
            if let Err(error) = self.cure(admin, &outcome.view, cause).await {
                self.trace(format_args!("the cure fails: {error}"));
            }
            sleep(EFFECT_TIME).await;
            self.world
                .check(|checker, cluster| checker.check_cure(cluster, &before));
        }
        Err("the advice does not end the fault".into())
    }

    async fn cure(&self, admin: &Admin, view: &View, cause: &Cause) -> Exit {
        let cure = view.cure(cause);
        self.trace(format_args!("klamm advises {cure:?} for {cause:?}"));
        // Each move has a plan file of its own.
        let _ = std::fs::remove_file(&self.plan_file);
        match cure {
            Cure::Transfer(leaders) => {
                self.reach(Milestone::Cure("transfer"));
                for (partition, leader) in leaders {
                    self.transfer(admin, &partition, leader).await?;
                    std::fs::remove_file(&self.plan_file)?;
                }
            }
            Cure::Drain(id) => {
                self.reach(Milestone::Cure("drain"));
                self.drain_brokers(admin, &[id].into()).await?;
            }
            Cure::Stop(id) => {
                self.reach(Milestone::Cure("stop"));
                self.world.cluster().restart(id, Restart::Graceful, None);
                self.world.wait_until(|it| it.nodes[id].is_down()).await;
                self.world.cluster().inject(Fault::Crash, id, Duration::MAX);
            }
            // A restart is advised only as the alternative to a repair.
            _ => {
                self.reach(Milestone::Cure("repair"));
                for link in view.stalled_links.iter().filter(|it| names(cause, it)) {
                    self.world.cluster().repair_link(link);
                }
            }
        }
        Ok(())
    }
}

fn names(cause: &Cause, link: &StalledLink) -> bool {
    match *cause {
        Cause::BrokerFaulty(id, _) => link.ends().any(|it| it == id),
        Cause::ReplicationStalled { leader, follower } => link.ends().eq([leader, follower]),
        Cause::CommitsStalled(leader) => link.ends().eq([leader]),
        _ => false,
    }
}
