//! `klamm check --stop`.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::plan::Verdict;
use klamm_client::leadership::{ViewOptions, ViewPoller};
use klamm_client::{Admin, BrokerId};
use tokio::time::sleep;

use super::{Exit, Operator};
use crate::checker::StopRules;
use crate::report::Milestone;

impl Operator {
    pub(super) async fn check_stop(&self) {
        for _ in 0..4 {
            self.complete("check --stop", async |admin| {
                self.check_each_stop(admin).await
            })
            .await;
            sleep(Duration::from_secs(4)).await;
        }
    }

    /// One view has a verdict for every node, and for the scenario's nodes together.
    async fn check_each_stop(&self, admin: &Admin) -> Exit {
        let rules = StopRules {
            excluded_topics: self.fragile_topics(),
            ..Default::default()
        };
        let mut views = ViewPoller::new(ViewOptions::HEALTH);
        let mut view = views.poll(admin, &self.scenario.nodes).await?.clone();
        view.retain_topics(|name| !rules.excluded_topics.contains(name));
        let single = (1..=self.scenario.cluster.nodes()).map(|id| BTreeSet::from([BrokerId(id)]));
        for nodes in single.chain([self.scenario.nodes.clone()]) {
            let assessment = view.check_stop(&nodes);
            if view.require_nodes(&nodes).is_err() || assessment.verdict() == Verdict::Unsafe {
                self.reach(Milestone::StopRefused);
                continue;
            }
            self.world.check(|checker, cluster| {
                checker.note_unverified(cluster, &assessment.unverified);
                checker.check_stop(cluster, &nodes, &rules);
                checker.end_command(cluster);
            });
        }
        Ok(())
    }
}
