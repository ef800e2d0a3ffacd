//! `klamm check`, with and without `--stop`.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::{Check, CheckOptions, CheckOutcome, LeadershipError};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator};

impl Operator {
    /// Checks the cluster's health, the stop of the scenario's nodes, and that of each node alone.
    pub(super) async fn check_all(&self) {
        let single = (1..=self.scenario.cluster.nodes()).map(|id| BTreeSet::from([BrokerId(id)]));
        let mut stops =
            Vec::from_iter(single.chain([self.scenario.nodes.clone(), BTreeSet::new()]));
        self.world.lock().cluster.rng.shuffle(&mut stops);
        for nodes in stops {
            let name = format!("check --stop {nodes:?}");
            self.complete(&name, async |admin| self.judge_check(admin, &nodes).await)
                .await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    pub(super) async fn check(
        &self,
        admin: &Admin,
        nodes: &BTreeSet<BrokerId>,
    ) -> Result<CheckOutcome, LeadershipError> {
        let mut options = CheckOptions::default();
        options.stop = nodes.clone();
        options.strict = self.scenario.strict;
        let excluded = self.excluded_topics();
        let check = Check::new(options).with_topics(|name| !excluded.contains(name));
        check.run(admin, |_| {}).await
    }

    async fn judge_check(&self, admin: &Admin, nodes: &BTreeSet<BrokerId>) -> Exit {
        let outcome = self.check(admin, nodes).await?;
        self.note_unverified(&outcome.assessment.unverified);
        for (_, finding) in &outcome.assessment.problems {
            self.trace(format_args!("klamm finds that {finding}"));
        }
        self.world.check(|checker, cluster| match outcome.passed {
            true if nodes.is_empty() => checker.check_healthy(cluster),
            true => checker.check_stop(cluster, nodes),
            false => checker.check_refusal(cluster, nodes),
        });
        Ok(())
    }
}
