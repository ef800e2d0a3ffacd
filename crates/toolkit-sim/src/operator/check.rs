//! `klamm check`, with and without `--stop`.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::{Check, CheckOptions, CheckOutcome, LeadershipError};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator};
use crate::checker::Check::Success;

/// `--wait`.
const WAIT: Duration = Duration::from_secs(60);

impl Operator {
    /// Checks the cluster's health, the stop of the scenario's nodes, that of two voters, and that
    /// of each node alone.
    pub(super) async fn check_all(&self, waits: bool) {
        let single = (1..=self.scenario.cluster.nodes()).map(|id| BTreeSet::from([BrokerId(id)]));
        let voters = self
            .scenario
            .cluster
            .voters()
            .take(2)
            .map(BrokerId)
            .collect();
        let mut stops =
            Vec::from_iter(single.chain([self.scenario.nodes.clone(), voters, BTreeSet::new()]));
        self.world.cluster().rng.shuffle(&mut stops);
        // Only the first check can meet a fresh fault before its broker is fenced.
        let first = self.scenario.nodes.iter().take(1).copied().collect();
        for nodes in [first].into_iter().chain(stops) {
            let name = format!("check --stop {nodes:?}");
            self.complete(&name, async |admin| {
                self.judge_check(admin, &nodes, waits.then_some(WAIT)).await
            })
            .await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    pub(super) async fn check(
        &self,
        admin: &Admin,
        nodes: &BTreeSet<BrokerId>,
        wait: Option<Duration>,
    ) -> Result<CheckOutcome, LeadershipError> {
        let mut options = CheckOptions::default();
        options.stop = nodes.clone();
        options.wait = wait;
        options.drain_files = self.drain_files();
        options.strict = self.scenario.strict;
        let excluded = self.excluded_topics();
        let check = Check::new(options).with_topics(|name| !excluded.contains(name));
        check.run(admin, |_| {}).await
    }

    async fn judge_check(
        &self,
        admin: &Admin,
        nodes: &BTreeSet<BrokerId>,
        wait: Option<Duration>,
    ) -> Exit {
        let outcome = self.check(admin, nodes, wait).await?;
        self.note_unverified(&outcome.assessment.unverified);
        if wait.is_some() {
            // The result must follow from the last checks, however long the wait was.
            self.world.check(|checker, cluster| {
                let settling_since = cluster.now - CheckOptions::default().settle;
                checker.started_at = checker.started_at.max(settling_since);
            });
        }
        for (_, finding) in &outcome.assessment.problems {
            self.trace(format_args!("klamm finds that {finding}"));
        }
        let must_fail = self.scenario.strict && !outcome.assessment.unverified.is_empty();
        self.world.check(|checker, cluster| match outcome.passed {
            passed if must_fail => checker.require(
                cluster,
                Success,
                !passed,
                "a strict check passed without evidence",
            ),
            true if nodes.is_empty() => checker.check_healthy(cluster),
            true => checker.check_stop(cluster, nodes),
            false => checker.check_refusal(cluster, nodes),
        });
        Ok(())
    }
}
