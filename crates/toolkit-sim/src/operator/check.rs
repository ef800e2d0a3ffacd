//! `klamm check --stop`.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::{Check, CheckOptions};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator};
use crate::checker::StopRules;
use crate::report::Milestone;

impl Operator {
    /// Checks the stop of the scenario's nodes together, and of each node alone.
    pub(super) async fn check_stops(&self) {
        let single = (1..=self.scenario.cluster.nodes()).map(|id| BTreeSet::from([BrokerId(id)]));
        let mut stops = Vec::from_iter(single.chain([self.scenario.nodes.clone()]));
        self.world.lock().cluster.rng.shuffle(&mut stops);
        for nodes in stops {
            let name = format!("check --stop {nodes:?}");
            self.complete(&name, async |admin| self.check(admin, &nodes).await)
                .await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn check(&self, admin: &Admin, nodes: &BTreeSet<BrokerId>) -> Exit {
        let rules = StopRules {
            excluded_topics: self.fragile_topics(),
            ..Default::default()
        };
        let mut options = CheckOptions::default();
        options.stop = nodes.clone();
        options.strict = self.scenario.strict;
        let check = Check::new(options).with_topics(|name| !rules.excluded_topics.contains(name));
        let outcome = check.run(admin, |_| {}).await?;
        self.note_unverified(&outcome.assessment.unverified);
        self.world.check(|checker, cluster| match outcome.passed {
            true => checker.check_stop(cluster, nodes, &rules),
            false => cluster.reach(Milestone::StopRefused),
        });
        Ok(())
    }
}
