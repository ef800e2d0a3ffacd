//! A paged operator, who runs `klamm check` and follows its steps until the incident has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::CheckOutcome;
use klamm_client::leadership::plan::advice::{self, Situation, Step};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::responder::Responder;
use super::{Exit, Operator};
use crate::checker::{Symptoms, serves_applications};

/// Enough to repair each of six links, after a move that has only revealed the next one.
const MAX_ROUNDS: usize = 12;
/// The time for the steps to take effect: a session timeout and a start, or a catch-up.
const EFFECT_TIME: Duration = Duration::from_secs(20);

impl Operator {
    /// Handles cut links, and tests the diagnosis in each round.
    pub(super) async fn diagnose(&self) {
        let is_over = |before: &Symptoms, outcome: &CheckOutcome| {
            self.world
                .check(|checker, cluster| checker.check_diagnosis(cluster, before, outcome));
            before.is_cured()
        };
        let incident = async |admin: &Admin| {
            self.check_each_stop(admin).await?;
            self.follow_advice(admin, is_over).await
        };

        self.require("check", self.execute("check", incident).await);
    }

    /// Handles any incident. Applications must work in the end, and the check must pass.
    pub(super) async fn respond(&self) {
        let is_over = |_: &Symptoms, outcome: &CheckOutcome| {
            outcome.passed && serves_applications(&self.world.cluster())
        };
        let incident = async |admin: &Admin| self.follow_advice(admin, is_over).await;

        self.world.checker().forbids_loss = true;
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

    async fn follow_advice(
        &self,
        admin: &Admin,
        is_over: impl Fn(&Symptoms, &CheckOutcome) -> bool,
    ) -> Exit {
        let mut responder = Responder::new(self, admin);
        for _ in 0..MAX_ROUNDS {
            let before = Symptoms::of(&self.world.cluster());
            let outcome = self.check(admin, &BTreeSet::new(), None).await?;
            if is_over(&before, &outcome) {
                return Ok(());
            }

            Box::pin(responder.follow(steps_of(&outcome))).await;
            sleep(EFFECT_TIME).await;
            self.world
                .check(|checker, cluster| checker.check_cure(cluster, &before));
        }
        Err("the advice does not end the fault".into())
    }
}

fn steps_of(outcome: &CheckOutcome) -> Vec<Step> {
    advice::steps(Situation {
        view: &outcome.view,
        unfiltered: outcome.unfiltered(),
        problems: &outcome.assessment.problems,
        stop: &[],
        profiles: &outcome.profiles,
    })
}
