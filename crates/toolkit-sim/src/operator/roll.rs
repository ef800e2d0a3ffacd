//! `klamm roll`, and the operator's choices from its advice.

mod deployment;
mod play;

use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroUsize;
use std::time::Duration;

use klamm_client::leadership::plan::Expectation;
use klamm_client::leadership::{RollChoice, RollOptions, Waiver};
use klamm_client::{BrokerId, TopicPartition};

use self::deployment::Deployment;
use super::{Exit, Operator, RECOVERY_TIME, was_killed};
use crate::checker::{Check, Checker, ElectionRules};
use crate::cluster::Cluster;
use crate::report::{Limit, Milestone};
use crate::scenario::{
    Access, Change, ElectSpec, Mistake, NEW_SETTING, Reaction, Restart, RollSpec, TUNNEL_END,
};

/// How long a roll with the default settling time waits for the clients' DNS caches.
const ADDRESS_WAIT: Duration = Duration::from_secs(60);

impl Operator {
    pub(super) async fn roll(&self, spec: RollSpec) {
        let mut deployment = self.begin_deployment(spec);
        if spec.is_external {
            let exit = self.play(&mut deployment).await;
            return self.require("roll --before and --after", exit);
        }
        if spec.change.is_some() {
            self.deploy_bad_change(&mut deployment, spec).await;
        }
        if spec.lost_restart.is_some() {
            self.replace_lost_broker(&deployment).await;
        }
        let exit = self.finish_roll(&mut deployment).await;
        self.require("roll", exit);
    }

    pub(super) async fn roll_once(&self, spec: RollSpec) -> Exit {
        self.begin_deployment(spec).execute().await
    }

    fn begin_deployment(&self, spec: RollSpec) -> Deployment<'_> {
        let mut options = RollOptions::default();
        let is_patient = spec.settle >= options.settle;
        options.nodes = self.scenario.nodes.clone();
        options.pace = self.scenario.pace;
        options.strict = self.scenario.strict;
        options.settle = spec.settle;
        options.parallel = NonZeroUsize::new(spec.parallel).expect("a step has a node");
        options.drain = spec.drain;
        options.drain_files = self.drain_files();
        if spec.expects {
            let (key, value) = NEW_SETTING;
            let expectation = match self.scenario.cluster.change {
                Change::Setting => Expectation::Value(key.into(), value.into()),
                Change::Release => Expectation::Release("4.4".into()),
            };
            options.expect = [expectation].into_iter().collect();
        }
        self.world.checker().election_rules = ElectionRules {
            admits_leaders: true,
            is_strict: self.scenario.strict,
            drained: if spec.drain {
                options.nodes.clone()
            } else {
                BTreeSet::new()
            },
            address_wait: if is_patient {
                ADDRESS_WAIT
            } else {
                spec.settle
            },
            keeps_drains: false,
            repairs_skew: false,
        };
        Deployment::new(self, spec, options)
    }

    /// Rolls until the operator has recognized the change as bad, and prepares its repair.
    async fn deploy_bad_change(&self, deployment: &mut Deployment<'_>, spec: RollSpec) {
        let exit = deployment.execute().await;
        self.world.check(Checker::check_contained);
        if exit.is_err()
            && let Some(mistake) = spec.mistake
        {
            self.reach(Milestone::Mistake(mistake));
            if mistake == Mistake::LosesPlan {
                self.retry_without_plan(spec).await;
            } else {
                deployment.choose(|it| match mistake {
                    Mistake::BadCorrection => matches!(it, RollChoice::Correct(_)),
                    _ => *it == RollChoice::Continue,
                });
                // The checker judges a success.
                let _ = deployment.execute().await;
            }
            self.world.check(Checker::check_contained);
        }
        repair_tunnel(&mut self.world.cluster());
        self.end_faults().await;
        deployment.remove_defect();
        deployment.choose(|it| match spec.corrects {
            true => matches!(it, RollChoice::Correct(_)),
            false => matches!(it, RollChoice::Revert(_)),
        });
    }

    async fn retry_without_plan(&self, spec: RollSpec) {
        let plan = fs::read(&self.plan_file).expect("a stopped roll has a plan file");
        for _ in 0..2 {
            fs::remove_file(&self.plan_file).expect("each attempt saves its plan");
            // The checker judges a success.
            let _ = self.roll_once(spec).await;
        }
        fs::write(&self.plan_file, plan).expect("the directory is writable");
    }

    /// Rolls until a broker does not return, and then moves its replicas.
    async fn replace_lost_broker(&self, deployment: &Deployment<'_>) {
        // The checker judges a success. The second run must not forget a broker with replicas.
        for _ in 0..2 {
            let _ = deployment.execute().await;
            self.world.check(Checker::end_command);
        }

        let Some(lost) = deployment.lost_broker() else {
            return self.require("roll", Err("it stopped before the broker was lost".into()));
        };
        self.trace(format_args!(
            "the operator moves the replicas of broker {lost}"
        ));
        self.world.cluster().replace_broker(lost);
        self.world
            .wait_until(|cluster| {
                cluster
                    .partitions
                    .values()
                    .all(|it| it.replica(lost).is_none())
            })
            .await;
    }

    /// Continues a good roll for as long as the model explains why it has stopped.
    async fn finish_roll(&self, deployment: &mut Deployment<'_>) -> Exit {
        loop {
            let mut exit = deployment.execute().await;
            if exit.is_err() && self.reaction.get() == Reaction::Continue && self.has_cut_link() {
                deployment.choose(|it| *it == RollChoice::Continue);
                exit = self.repeat(deployment.execute()).await;
            }
            if was_killed(&exit) {
                return self.undo_roll(deployment).await;
            }
            let Err(error) = exit else {
                return Ok(());
            };
            if let Some((id, partitions)) = deployment.incomplete_replicas() {
                self.recopy(id, &partitions).await;
                // The plan lacks the elections that a roll without a drain has skipped, and the
                // leaders that the copy has displaced.
                if deployment.has_left_only_gaps() {
                    let spec = ElectSpec {
                        runs: 1,
                        has_plan: false,
                    };
                    self.elect_once(spec).await?;
                }
                deployment.choose(|it| matches!(it, RollChoice::Recopy(_) | RollChoice::Continue));
                continue;
            } else if deployment.had_reason_to_stop() {
                self.end_faults().await;
                Box::pin(self.restore_refused()).await;
                if self.reaction.get() != Reaction::Continue {
                    return self.undo_roll(deployment).await;
                }
                self.reach(Milestone::Continuation);
            } else if deployment.has_mistaken_process(&*error) {
                let limit = Milestone::Limit(Limit::StartingBroker);
                self.world.cluster().excuse(limit, "a repair has failed");
            } else if deployment.expect_unrecorded_limit() {
                self.trace("the operator adds the printed --expect");
                continue;
            } else if deployment.has_missed_change() {
                deployment.choose(|it| matches!(it, RollChoice::Correct(_)));
                continue;
            } else if deployment.is_correction_stuck() {
                deployment.choose(|it| matches!(it, RollChoice::Revert(_)));
                continue;
            } else if !self.exclude_topics(deployment).await {
                return Err(error);
            }
            let is_recheck = |it: &RollChoice| matches!(it, RollChoice::Recheck(_));
            if deployment.offers(is_recheck) {
                let part = deployment.part();
                deployment.choose(is_recheck);
                Box::pin(self.finish_roll(deployment)).await?;
                deployment.select(part);
                continue;
            }
            if let Some(drained) = deployment.restorable() {
                self.restore(&drained).await;
            }
            deployment.choose(|it| *it == RollChoice::Continue);
        }
    }

    /// Whether a scheduled fault stalls a follower. A roll waits for the end of most other faults.
    fn has_cut_link(&self) -> bool {
        let cluster = self.world.cluster();
        cluster.was_harmed_since(cluster.now + RECOVERY_TIME) && !cluster.visible_cuts().is_empty()
    }

    /// Abandons a good roll. One printed command must return every replica list and leader.
    async fn undo_roll(&self, deployment: &mut Deployment<'_>) -> Exit {
        let prefers_revert = self.turn_back() == Some(Reaction::Revert);
        // The advice is to make sure first that a restarting node runs.
        let nodes = &self.scenario.nodes;
        self.world
            .wait_until(|cluster| nodes.iter().all(|&id| !cluster.is_restarting(id)))
            .await;
        let is_revert = |it: &RollChoice| matches!(it, RollChoice::Revert(_));
        match deployment.restorable() {
            Some(drained) if !(prefers_revert && deployment.offers(is_revert)) => {
                self.restore(&drained).await;
            }
            _ if deployment.offers(is_revert) => {
                deployment.choose(is_revert);
                Box::pin(self.finish_roll(deployment)).await?;
            }
            _ => {}
        }
        self.world.check(|checker, cluster| {
            checker.check_replica_order(cluster);
            // No way back elects an incomplete replica.
            let partitions = cluster.partitions.values();
            let incomplete: BTreeSet<_> = partitions
                .filter(|it| it.has_gap_on(it.assignment[0]))
                .map(|it| TopicPartition::new(it.topic.as_str(), it.index))
                .collect();
            checker.check_elected(cluster, |it, id| {
                nodes.contains(&id) && !incomplete.contains(it)
            });
        });
        Ok(())
    }

    async fn recopy(&self, id: BrokerId, partitions: &[String]) {
        self.end_faults().await;
        self.world.check(|checker, cluster| {
            let is_founded = cluster.partitions.values().any(|it| it.is_trimmed_on(id));
            checker.require(
                cluster,
                Check::Refusal,
                is_founded,
                format_args!("broker {id} has all retained records"),
            );
            cluster.reach(Milestone::Recopy);
            cluster.recopy(id, partitions);
        });
        self.world
            .wait_until(|cluster| !cluster.is_restarting(id))
            .await;
    }

    /// Accepts the outages for which a repair was refused. Returns whether there are any.
    async fn exclude_topics(&self, deployment: &Deployment<'_>) -> bool {
        let topics = match deployment.waiver() {
            Some(Waiver::ExcludeTopics(topics)) => Some(topics),
            _ => self.find_blocking_topics(deployment).await,
        };
        let Some(topics) = topics.filter(|it| !it.is_empty()) else {
            return false;
        };
        self.trace(format_args!("the operator excludes {topics:?}"));
        self.reach(Milestone::Exclusion);
        self.world.check(|checker, cluster| {
            checker.check_exclusion(cluster, &topics);
            checker.stop_rules.excluded_topics.extend(topics);
        });
        true
    }

    /// Returns the topics that `check --stop` names for the node that could not stop.
    async fn find_blocking_topics(&self, deployment: &Deployment<'_>) -> Option<BTreeSet<String>> {
        let nodes = [deployment.blocked_node()?].into();
        let admin = self.connect().await.ok()?;
        let problems = self
            .check(&admin, &nodes, None)
            .await
            .ok()?
            .assessment
            .problems;
        let partitions = problems.into_iter().filter_map(|(_, it)| it.partition);
        Some(partitions.map(|(topic, _)| topic.to_string()).collect())
    }
}

/// No command can revert a change that has broken the only route to the cluster.
fn repair_tunnel(cluster: &mut Cluster) {
    if cluster.spec.access == Access::Tunnel && cluster.nodes[TUNNEL_END].installed.is_some() {
        cluster.restart(TUNNEL_END, Restart::Graceful, None);
    }
}
