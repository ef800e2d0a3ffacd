//! The next steps after a roll has been refused, or has stopped.

use std::collections::BTreeSet;

use klamm_client::leadership::{Roll, StopCause, ViewOptions, WaitReason, read_view};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Cause, RollNode, RollState, View};

use super::args::{RollArgs, id_list};
use crate::connect::Target;
use crate::engines::remedy::{Remedy, add_replicas, remove_broker};
use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;

pub(super) struct Advisor<'a> {
    pub(super) args: &'a RollArgs,
    pub(super) admin: &'a Admin,
}

impl Advisor<'_> {
    /// Adds brokers to the printed commands, because a bad change may take the given ones down.
    pub(super) fn add_bootstrap_servers(target: &Target, view: &View) {
        const ENOUGH: usize = 3;
        let given = target.client().config.bootstrap.servers().iter();
        let mut servers = Vec::from_iter(given.map(ToString::to_string));
        for address in view.cluster.addresses.values().rev() {
            if servers.len() < ENOUGH && !servers.contains(address) {
                servers.push(address.clone());
            }
        }
        command::set_servers(&servers.join(","));
    }

    /// Returns the next step for a node that could not stop even in a healthy cluster.
    pub(super) async fn infeasible(&self, node: BrokerId, cause: &Cause) -> Remedy {
        if *cause == Cause::TooFewReplicas
            && let Some(mut view) = self.read().await
        {
            view.retain_topics(|topic| self.args.is_checked(topic));
            let nodes = match self.args.nodes.is_empty() {
                true => view.cluster.broker_ids(),
                false => self.args.nodes.iter().copied().chain([node]).collect(),
            };
            return add_replicas(&view, &nodes);
        }
        let alternative = match cause {
            Cause::NoQuorum => "leave that node out",
            _ => "accept the outage with --exclude-topic",
        };
        format!("run 'klamm check --stop {node}' for the remedy, or {alternative}").into()
    }

    /// Explains a roll that has stopped at `node`.
    pub(super) async fn stopped(&self, roll: &Roll<'_>, node: BrokerId, cause: &str) -> Problem {
        let nodes = roll.nodes();
        let failed = select(nodes, |it| {
            it.failure.is_some() && it.state != RollState::Pending
        });
        let mut commands = vec![command::klamm("check")];
        let next = if failed.contains(&node) {
            let is_restarted_broker =
                |it: &RollNode| it.is_broker && it.state == RollState::Restarted;
            if select(nodes, is_restarted_broker).contains(&node)
                && self.needs_drain(roll, node).await
            {
                commands.extend([
                    format!(
                        "# if broker {node} runs but fails clients, drain it; restore it later"
                    ),
                    command::klamm(&format!("drain {node} --plan drain-{node}.json")),
                ]);
            }
            format!("read the log of node {node}, check the cluster, and choose how to continue:")
        } else {
            commands.extend(self.replacements(nodes).await);
            format!("follow the advice of 'klamm check' and 'klamm check --stop {node}':")
        };
        commands.extend(self.choices(roll));
        let waiver = match roll.stop_cause() {
            Some(StopCause::ListenerBroken(name) | StopCause::ListenerRemoved(name)) => format!(
                "\nklamm check does not test it; --exclude-listener {name} accepts the fault"
            ),
            Some(StopCause::Unverified | StopCause::Expired(WaitReason::Unverified)) => {
                "\nto accept this, omit --strict".into()
            }
            Some(StopCause::Expired(WaitReason::NoSuccessor)) => {
                "\nto accept this risk, pass the topic to --exclude-topic".into()
            }
            Some(StopCause::NotReplicating) => {
                "\nmake sure that the other brokers can connect to its inter-broker listener".into()
            }
            _ => String::new(),
        };
        Problem::failure(format!("the roll stopped at node {node}"))
            .because(format!("{cause}{waiver}\n{}", extent(roll)))
            .next(next)
            .commands(commands)
    }

    /// A broker that fails during its restore counts as drained, but already leads partitions.
    async fn needs_drain(&self, roll: &Roll<'_>, node: BrokerId) -> bool {
        let leads = |view: View| {
            let mut partitions = view.cluster.partitions();
            partitions.any(|(.., it)| it.leader == Some(node) && it.isr.len() > 1)
        };
        !roll.drained().contains(&node) || self.read().await.is_some_and(leads)
    }

    /// Adds the progress and the next steps to the `problem` of an interrupted roll.
    pub(super) fn interrupted(&self, problem: Problem, roll: &Roll<'_>) -> Problem {
        let restarting = select(roll.nodes(), |it| it.state == RollState::Restarting).into_iter();
        let checks = restarting.map(|id| format!("make sure that node {id} runs, then "));
        problem
            .next(String::from_iter(checks) + "choose one command:")
            .commands(self.choices(roll))
    }

    /// A correction restarts every changed node, because none may keep the faulty version.
    fn choices(&self, roll: &Roll<'_>) -> Vec<String> {
        let mut commands = vec![
            "# if the change is good and the nodes are running, continue".to_owned(),
            self.args.continuation(&BTreeSet::new()),
        ];
        let changed = select(roll.nodes(), RollNode::is_touched);
        if !changed.is_empty() {
            let names = named(&changed);
            commands.push(format!(
                "# after correcting the change, restart {names} again and continue"
            ));
            commands.push(self.args.continuation(&changed));
            commands.push(format!(
                "# after reverting the change, restart only {names}"
            ));
            commands.push(self.args.reversal(&changed));
        }
        // A node that has failed must pass the roll's checks before it leads again.
        let (drained, failed) = (
            roll.drained(),
            select(roll.nodes(), |it| it.failure.is_some()),
        );
        if let Some(plan) = &self.args.plan
            && !drained.is_empty()
            && drained.is_disjoint(&failed)
        {
            let path = std::path::Path::new(".").join(plan).display().to_string();
            commands.extend([
                "# or only restore the drained nodes, once they work".to_owned(),
                command::klamm(&format!("restore {} --pace", quoted(&path))),
            ]);
        }
        commands
    }

    /// Returns the steps for the brokers that are down without this roll having stopped them.
    async fn replacements(&self, nodes: &[RollNode]) -> Vec<String> {
        let Some(view) = self.read().await else {
            return Vec::new();
        };
        let causes = view.check_health().problems.into_iter();
        let down = BTreeSet::from_iter(causes.filter_map(|(cause, _)| match cause {
            Cause::BrokerDown(id) => Some(id),
            _ => None,
        }));
        let down = (&down - &select(nodes, RollNode::is_touched)).into_iter();
        let remedies = down.filter_map(|id| remove_broker(&view, id));
        let lines = |it: Remedy| [format!("# {}", it.advice)].into_iter().chain(it.commands);
        remedies.flat_map(lines).collect()
    }

    async fn read(&self) -> Option<View> {
        let mut options = ViewOptions::default();
        options.health = true;
        read_view(self.admin, options).await.ok()
    }
}

/// Says which nodes have the change, and which are drained.
pub(super) fn extent(roll: &Roll<'_>) -> String {
    let nodes = roll.nodes();
    let restarted = select(nodes, |it| {
        matches!(it.state, RollState::Restarted | RollState::Finished)
    });
    let repeating = select(nodes, RollNode::is_repeat_pending);
    let label = if !repeating.is_empty() {
        "restarted"
    } else {
        "restarted with the change"
    };
    let groups = [
        (label, restarted),
        (
            "restart not confirmed",
            select(nodes, |it| it.state == RollState::Restarting),
        ),
        ("still with the earlier change", repeating),
        ("not restarted", select(nodes, |it| !it.is_touched())),
        ("still drained, until the roll continues", roll.drained()),
    ];
    let groups = groups.iter().filter(|(_, ids)| !ids.is_empty());
    Vec::from_iter(groups.map(|(label, ids)| format!("{label}: {}", named(ids)))).join("; ")
}

fn select(nodes: &[RollNode], keep: impl Fn(&RollNode) -> bool) -> BTreeSet<BrokerId> {
    nodes.iter().filter(|it| keep(it)).map(|it| it.id).collect()
}

fn named(ids: &BTreeSet<BrokerId>) -> String {
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", id_list(ids))
}
