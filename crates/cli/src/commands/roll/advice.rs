//! The next steps after a roll has been refused, or has stopped.

use std::collections::BTreeSet;

use klamm_client::leadership::{ViewOptions, read_view};
use klamm_client::{Admin, BrokerId};
use klamm_plan::{Cause, RollNode, RollState, View};

use super::args::{RollArgs, id_list};
use crate::connect::Target;
use crate::engines::remedy::{Remedy, add_replicas, remove_broker};
use crate::ui::errors::Problem;
use crate::ui::escape::quoted;

pub(super) struct Advisor<'a> {
    pub(super) args: &'a RollArgs,
    pub(super) admin: &'a Admin,
    /// The connection flags.
    pub(super) flags: String,
}

impl Advisor<'_> {
    /// Adds brokers to the printed commands, because a bad change may take the given ones down.
    pub(super) fn add_bootstrap_servers(&mut self, target: &Target, view: &View) {
        const ENOUGH: usize = 3;
        let given = target.client().config.bootstrap.servers().iter();
        let mut servers = Vec::from_iter(given.map(ToString::to_string));
        let given = servers.join(",");
        for address in view.cluster.addresses.values().rev() {
            if servers.len() < ENOUGH && !servers.contains(address) {
                servers.push(address.clone());
            }
        }
        self.flags = self
            .flags
            .replacen(&*quoted(&given), &quoted(&servers.join(",")), 1);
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
            return add_replicas(&view, &nodes, &self.flags);
        }
        let alternative = match cause {
            Cause::NoQuorum => "leave that node out",
            _ => "accept the outage with --exclude-topic",
        };
        format!("run 'klamm check --stop {node}' for the remedy, or {alternative}").into()
    }

    /// Explains a roll that has stopped at `node`.
    pub(super) async fn stopped(&self, nodes: &[RollNode], node: BrokerId, cause: &str) -> Problem {
        let failed = select(nodes, |it| {
            it.failure.is_some() && it.state != RollState::Pending
        });
        let mut commands = vec![format!("klamm check {}", self.flags)];
        let next = if failed.contains(&node) {
            let is_restarted_broker =
                |it: &RollNode| it.is_broker && it.state == RollState::Restarted;
            if select(nodes, is_restarted_broker).contains(&node) {
                commands.extend([
                    format!(
                        "# if broker {node} runs but fails clients, drain it; restore it later"
                    ),
                    format!("klamm drain {node} --plan drain-{node}.json {}", self.flags),
                ]);
            }
            format!("read the log of node {node}, check the cluster, and choose how to continue:")
        } else {
            commands.extend(self.replacements(nodes).await);
            format!("follow the advice of 'klamm check' and 'klamm check --stop {node}':")
        };
        commands.extend(self.choices(nodes));
        let listener = cause
            .strip_prefix("listener ")
            .and_then(|it| it.split(' ').next());
        let waiver = match listener {
            Some(name) => format!(
                "\n'klamm check' does not test it; --exclude-listener {name} accepts the fault"
            ),
            None if cause.contains("not verified: ") => "\nto accept this, omit --strict".into(),
            None => String::new(),
        };
        Problem::failure(format!("the roll stopped at node {node}"))
            .because(format!("{cause}{waiver}\n{}", extent(nodes)))
            .next(next)
            .commands(commands)
    }

    /// Adds the progress and the next steps to the `problem` of an interrupted roll.
    pub(super) fn interrupted(&self, problem: Problem, nodes: &[RollNode]) -> Problem {
        let restarting = select(nodes, |it| it.state == RollState::Restarting).into_iter();
        let checks = restarting.map(|id| format!("make sure that node {id} runs, then "));
        problem
            .next(String::from_iter(checks) + "choose one command:")
            .commands(self.choices(nodes))
    }

    /// A correction restarts every changed node, because none may keep the faulty version.
    fn choices(&self, nodes: &[RollNode]) -> Vec<String> {
        let mut commands = vec![
            "# if the change is good and the nodes are running, continue".to_owned(),
            self.args.continuation(&BTreeSet::new(), &self.flags),
        ];
        let changed = select(nodes, RollNode::is_touched);
        if !changed.is_empty() {
            let names = named(&changed);
            commands.push(format!(
                "# after correcting the change, restart {names} again and continue"
            ));
            commands.push(self.args.continuation(&changed, &self.flags));
            commands.push(format!(
                "# after reverting the change, restart only {names}"
            ));
            commands.push(self.args.reversal(&changed, &self.flags));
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
        let remedies = down.filter_map(|id| remove_broker(&view, id, &self.flags));
        let lines = |it: Remedy| [format!("# {}", it.advice)].into_iter().chain(it.commands);
        remedies.flat_map(lines).collect()
    }

    async fn read(&self) -> Option<View> {
        let mut options = ViewOptions::default();
        options.health = true;
        read_view(self.admin, options).await.ok()
    }
}

/// Says which nodes have the change.
pub(super) fn extent(nodes: &[RollNode]) -> String {
    let restarted = select(nodes, |it| {
        matches!(it.state, RollState::Restarted | RollState::Finished)
    });
    let is_repeating = nodes
        .iter()
        .any(|it| it.state == RollState::Pending && it.is_touched());
    let label = if is_repeating {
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
        (
            "still with the earlier change",
            select(nodes, |it| {
                it.state == RollState::Pending && it.is_touched()
            }),
        ),
        ("not restarted", select(nodes, |it| !it.is_touched())),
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
