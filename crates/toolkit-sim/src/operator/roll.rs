//! `klamm roll`, its continuation after a fault, and the revert of a bad change.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::leadership::plan::RollNode;
use klamm_client::leadership::{Roll, RollEvent, RollFile, RollOptions, WaitReason};
use klamm_client::{Admin, BrokerId};

use super::{Exit, Operator};
use crate::checker::{Check, Checker, ElectionRules, StopRules, endangered_topics};
use crate::cluster::Cluster;
use crate::fault::BadChange;
use crate::report::Milestone;
use crate::scenario::{Access, Restart, RollSpec, TUNNEL_END};
use crate::world::wall_clock;

/// `--wait`. It outlasts every scheduled fault.
const WAIT: Duration = Duration::from_secs(75);
/// How long a roll with the default settling time waits for the clients' DNS caches.
const ADDRESS_WAIT: Duration = Duration::from_secs(60);

/// The deployment of one change, which can take several runs of the command.
struct Rollout<'a> {
    operator: &'a Operator,
    spec: RollSpec,
    nodes: BTreeSet<BrokerId>,
    rules: StopRules,
    /// The incarnation of each node when its restart was first requested.
    replaced: RefCell<BTreeMap<BrokerId, u32>>,
    /// The nodes for which a restart command has had a working host.
    located: RefCell<BTreeSet<BrokerId>>,
    /// Whether a run has got past planning.
    has_started: Cell<bool>,
    last_wait: Cell<Option<WaitReason>>,
}

impl Operator {
    pub(super) async fn roll(&self, spec: RollSpec) {
        let nodes = self.scenario.nodes.clone();
        let is_patient = spec.settle >= RollOptions::default().settle;
        self.world.lock().checker.election_rules = ElectionRules {
            reads_view: true,
            is_careful: true,
            is_strict: self.scenario.strict,
            drained: if spec.drain {
                nodes.clone()
            } else {
                BTreeSet::new()
            },
            address_wait: if is_patient {
                ADDRESS_WAIT
            } else {
                spec.settle
            },
        };
        let rollout = Rollout {
            operator: self,
            spec,
            nodes,
            rules: StopRules {
                excluded_topics: self.fragile_topics(),
                again: BTreeSet::new(),
            },
            replaced: RefCell::default(),
            located: RefCell::default(),
            has_started: Cell::new(false),
            last_wait: Cell::new(None),
        };
        let exit = rollout.execute("roll").await;
        match spec.change {
            None => rollout.finish(exit).await,
            Some(_) => {
                if spec.insists && exit.is_err() {
                    // The checker judges a success.
                    let _ = rollout.execute("roll").await;
                }
                rollout.revert().await;
            }
        }
    }
}

impl Rollout<'_> {
    /// A good roll may stop at a harmful fault, or when its producers pause, or fail to start. It
    /// must then continue.
    async fn finish(self, mut exit: Exit) {
        let operator = self.operator;
        let is_disturbed = operator
            .world
            .lock()
            .cluster
            .injected_faults()
            .any(|it| !it.is_harmless());
        let mut topics = operator.scenario.cluster.topics.iter();
        let may_pause = topics.any(|it| it.traffic.is_intermittent());
        if exit.is_err() && (is_disturbed || may_pause || !self.has_started.get()) {
            operator.heal().await;
            operator.reach(Milestone::Continuation);
            exit = self.execute("roll").await;
        }
        operator.require("roll", exit);
    }

    /// Restarts the changed nodes again, without the change.
    async fn revert(mut self) {
        let operator = self.operator;
        operator.world.check(Checker::check_contained);
        repair_tunnel(&mut operator.world.lock().cluster);
        operator.end_faults().await;
        self.nodes = self.replaced.take().into_keys().collect();
        if self.nodes.is_empty() {
            return;
        }
        operator.reach(Milestone::Revert);
        (self.spec.change, self.rules.again) = (None, self.nodes.clone());
        let mut exit = self.execute("roll --again").await;
        if exit.is_err() && self.exclude_endangered_topics() {
            exit = self.execute("roll --again --exclude-topic").await;
        }
        operator.require("roll --again", exit);
    }

    /// Accepts the outages for which a revert is rightly refused. Returns whether there are any.
    fn exclude_endangered_topics(&mut self) -> bool {
        let cluster = &self.operator.world.lock().cluster;
        let topics = self
            .nodes
            .iter()
            .flat_map(|&id| endangered_topics(cluster, id, &self.rules));
        let mut topics = Vec::from_iter(topics);
        // A successor must respond to the toolkit, which no broker does through a tunnel.
        let is_hidden = cluster.spec.access == Access::Tunnel
            && self.last_wait.get() == Some(WaitReason::NoSuccessor);
        // A node in a crash loop may be down now, but is again the sole leader at its next start.
        let is_looping = self
            .nodes
            .iter()
            .any(|&id| cluster.nodes[id].installed == Some(BadChange::CrashesAsLeader));
        if is_hidden || is_looping {
            let is_alone =
                |isr: &[BrokerId]| isr.len() <= 1 && isr.iter().all(|id| self.nodes.contains(id));
            let alone = cluster
                .partitions
                .values()
                .filter(|it| is_alone(it.state.isr()));
            topics.extend(alone.map(|it| it.topic.clone()));
        }
        self.rules.excluded_topics.extend(topics.iter().cloned());
        !topics.is_empty()
    }

    async fn execute(&self, name: &str) -> Exit {
        self.operator
            .execute(name, async |admin| self.run(admin).await)
            .await
    }

    async fn run(&self, admin: &Admin) -> Exit {
        let Operator {
            scenario,
            plan_file,
            world,
            ..
        } = self.operator;
        let mut options = RollOptions::default();
        (options.nodes, options.again) = (self.nodes.clone(), self.rules.again.clone());
        (options.pace, options.strict) = (scenario.pace, scenario.strict);
        (options.wait, options.settle) = (WAIT, self.spec.settle);
        options.parallel = self.spec.parallel.try_into()?;
        options.drain = self.spec.drain;
        options.clock = wall_clock;
        let mut file = RollFile::open(plan_file)?;
        let excluded = &self.rules.excluded_topics;
        let mut roll =
            Roll::plan(admin, options, |name| !excluded.contains(name), file.plan()).await?;
        let result = roll
            .run(
                &mut file,
                |node| self.restart(node),
                |event| self.observe(event),
            )
            .await;
        self.has_started.set(true);
        result?;
        world.check(|checker, cluster| {
            checker.check_rolled(cluster, &self.nodes, &self.replaced.borrow(), excluded);
            checker.check_no_bad_change(cluster, &BTreeSet::new());
            checker.check_replica_order(cluster);
            checker.check_elected(cluster, |it, id| {
                // On a large cluster, a step does not look for the topics created since its stop.
                let is_known = scenario.scale == 1
                    || scenario
                        .cluster
                        .topics
                        .iter()
                        .any(|old| old.name == *it.topic);
                is_known && self.nodes.contains(&id) && !excluded.contains(it.topic.as_str())
            });
        });
        Ok(())
    }

    /// The restart command.
    fn restart(&self, node: &RollNode) -> impl Future<Output = Result<(), String>> + use<> {
        let (id, world, spec) = (node.id, self.operator.world.clone(), self.spec);
        world.check(|checker, cluster| {
            let mut located = self.located.borrow_mut();
            if node.is_reachable && node.host.is_some() {
                located.insert(id);
            } else if located.contains(&id) {
                let detail = format!("the roll has lost the host of node {id}");
                checker.fail(cluster, Check::Progress, detail);
            }
            checker.check_stop(cluster, &[id].into(), &self.rules);
            self.replaced
                .borrow_mut()
                .entry(id)
                .or_insert(cluster.nodes[id].incarnation);
            cluster.restart(id, spec.restart, spec.change);
        });
        async move {
            let may_return =
                |cluster: &Cluster| !(spec.is_blocking && cluster.nodes[id].is_stopping());
            world.wait_until(may_return).await;
            Ok(())
        }
    }

    fn observe(&self, event: RollEvent) {
        let operator = self.operator;
        match &event {
            RollEvent::Unverified(item) | RollEvent::Inconclusive(item) => {
                return operator.note_unverified(std::slice::from_ref(item));
            }
            RollEvent::Waiting(_) | RollEvent::Electing { .. } => return,
            RollEvent::WaitingFor(wait)
                if self.last_wait.replace(Some(wait.reason)) == Some(wait.reason) =>
            {
                return;
            }
            RollEvent::Restarting(step) => operator.world.check(|checker, cluster| {
                if step.len() > 1 {
                    cluster.reach(Milestone::ParallelStep);
                }
                if self.rules.again.is_empty() {
                    checker.check_no_bad_change(cluster, step);
                }
            }),
            _ => {}
        }
        operator.trace(format_args!("klamm reports {event:?}"));
    }
}

/// No command can revert a change that has broken the only route to the cluster.
fn repair_tunnel(cluster: &mut Cluster) {
    if cluster.spec.access == Access::Tunnel && cluster.nodes[TUNNEL_END].installed.is_some() {
        cluster.restart(TUNNEL_END, Restart::Graceful, None);
    }
}
