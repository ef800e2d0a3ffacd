//! The next steps after a roll has been refused, or has stopped.

use std::collections::BTreeSet;

use klamm_client::leadership::{
    Roll, RollChoice, RollPart, StopCause, ViewOptions, WaitReason, Waiver, read_view,
};
use klamm_client::{Admin, BrokerId};
use klamm_plan::limits::tightens_limit;
use klamm_plan::{Cause, Change, Hazard, Mismatch, RollNode, RollPhase, RollPlan, View};

use super::args::{RollArgs, expect_flags};
use super::variables::{RESTART, explained};
use super::waiver;
use crate::engines::leadership::{Fault, Procedure};
use crate::engines::remedy::{Remedy, add_replicas, remove_broker};
use crate::ui::errors::Problem;
use crate::ui::table::id_list;
use crate::ui::{command, saved_drains};

pub(super) struct Advisor<'a> {
    pub(super) args: &'a RollArgs,
    pub(super) admin: &'a Admin,
}

impl Advisor<'_> {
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
        let advice = roll.advice();
        let mut commands = vec![command::klamm("check")];
        let procedures = procedures(roll);
        let restart = self.restart_source();
        let next = if let Some(procedure) = procedures.first() {
            commands = procedure.steps();
            procedure.advice()
        } else if roll.stop_cause().is_some_and(is_unwanted_change) {
            commands.clear();
            format!(
                "check the configuration and the installation of node {node}, and choose how to continue:"
            )
        } else if roll.stop_cause() == Some(&StopCause::DrainRejected) {
            "remove the cause, such as a cordoned or an unregistered broker, and choose how to \
             continue:"
                .to_owned()
        } else if advice.not_restarted.contains(&node) {
            format!("check the cluster, correct {restart}, and choose how to continue:")
        } else if self.has_failed_command(roll) {
            format!(
                "read the restart command's output and the log of node {node}. If that command is \
                 at fault, correct {restart} for the command that you choose. Only one with \
                 --again starts a node that is down:"
            )
        } else if advice.failed.contains(&node) {
            format!("read the log of node {node}, check the cluster, and choose how to continue:")
        } else if roll.stop_cause() == Some(&StopCause::Expired(WaitReason::Coordinator)) {
            "let it finish, and continue; if loading is always slow, check that the log cleaner \
             compacts __consumer_offsets:"
                .to_owned()
        } else if let Some(StopCause::NotAdmitted(id)) = roll.stop_cause() {
            for refusal in roll.refused() {
                if let Some(file) = &refusal.saved_in {
                    let broker = refusal.broker;
                    commands.push(format!("# broker {broker} is drained. After its repair:"));
                    commands.push(saved_drains::restore_of(file));
                }
            }
            format!(
                "make sure that the other brokers can connect to the inter-broker listener of \
                 broker {id}, which must take over; then choose how to continue:"
            )
        } else {
            commands.extend(self.replacements(roll.nodes()).await);
            format!("follow the advice of 'klamm check' and 'klamm check --stop {node}':")
        };
        commands.extend(self.continuations(roll));
        commands.extend(procedures.iter().flat_map(Procedure::alternatives));

        let mut causes = vec![cause.to_owned()];
        causes.extend(roll.stop_cause().and_then(hint));
        causes.push(extent(roll));
        Problem::failure(format!("the roll stopped at node {node}"))
            .because(causes.join("\n"))
            .next(next)
            .commands(explained(commands))
    }

    fn restart_source(&self) -> String {
        RESTART.source(self.args.restart.as_deref().unwrap_or_default())
    }

    fn has_failed_command(&self, roll: &Roll<'_>) -> bool {
        roll.stop_cause() == Some(&StopCause::Restart) && self.args.part() == RollPart::Whole
    }

    /// Returns the commands that finish node `id`, which keeps `--before` from starting another.
    pub(super) fn finish_first(&self, plan: Option<&RollPlan>, id: BrokerId) -> Vec<String> {
        let mut lines = Vec::new();
        let node = plan.and_then(|it| it.node(id));
        if node.is_some_and(|it| it.external.is_some() || it.phase() > RollPhase::Stopping) {
            lines.push(format!("# if node {id} has restarted and works, check it"));
            lines.push(self.args.command_for_part(RollPart::After(id)));
        }
        lines.extend(self.lines(&RollChoice::Correct([id].into()), None, false));
        explained(lines)
    }

    /// Adds the progress and the next steps to the `problem` of an interrupted roll.
    pub(super) fn interrupted(&self, mut problem: Problem, roll: &Roll<'_>) -> Problem {
        // A trial may have failed after the signal.
        if roll.stop_cause().is_some()
            && let Some(failure) = roll.nodes().iter().find_map(|it| it.failure.as_ref())
        {
            problem = problem.because(failure);
        }
        let restarting = select(roll.nodes(), |it| it.phase() == RollPhase::Stopping).into_iter();
        let checks = restarting.map(|id| format!("make sure that node {id} runs, then "));
        problem
            .next(String::from_iter(checks) + "choose one command:")
            .commands(explained(self.continuations(roll)))
    }

    /// Returns the commands that continue a roll. The one that accepts the cause of the stop comes
    /// last, unless that cause is only a harmless change that was not declared.
    pub(super) fn continuations(&self, roll: &Roll<'_>) -> Vec<String> {
        let advice = roll.advice();
        let cause = roll.stop_cause();
        let has_failed_command = !advice.not_restarted.is_empty();

        // An unchanged roll would stop at the same change again, so its repairs come first.
        let mut choices = advice.choices.clone();
        if cause.is_some_and(is_unwanted_change) {
            choices.sort_by_key(|choice| *choice == RollChoice::Continue);
        }

        let mut lines = Vec::new();
        for choice in &choices {
            lines.extend(self.lines(choice, cause, has_failed_command));
            if let RollChoice::Recopy(id) = *choice {
                let comment = format!(
                    "# klamm cannot verify that copy, so add --recopied {id} to this command"
                );
                lines.insert(lines.len() - 1, comment);
            }
        }

        let next = advice.choices.first().unwrap_or(&RollChoice::Continue);
        let accepting = advice
            .waiver
            .and_then(|waiver| self.accepting_lines(&waiver, cause, next))
            .unwrap_or_default();
        match cause {
            Some(StopCause::Mismatch(it)) if is_harmless(it) => [accepting, lines].concat(),
            _ => [lines, accepting].concat(),
        }
    }

    /// Returns the command that continues with a `waiver`, below a comment that says what it loses.
    fn accepting_lines(
        &self,
        waiver: &Waiver,
        cause: Option<&StopCause>,
        next: &RollChoice,
    ) -> Option<Vec<String>> {
        let mut comment = waiver::comment(waiver, cause)?;
        if self.args.part() != RollPart::Whole {
            comment += "; use the same flags for the other nodes";
        }

        let command = self.args.command_with(waiver, next)?;
        Some(vec![format!("# {comment}"), command])
    }

    /// Returns the command of a choice, below a comment that says when it applies.
    fn lines(
        &self,
        choice: &RollChoice,
        cause: Option<&StopCause>,
        is_command_wrong: bool,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        let comment = match choice {
            RollChoice::Continue if cause == Some(&StopCause::IncompleteReplicas) => {
                "once the records are copied, deleted or expired, continue".to_owned()
            }
            RollChoice::Continue if is_command_wrong => {
                format!(
                    "correct {} before you run this command",
                    self.restart_source()
                )
            }
            RollChoice::Restore if is_command_wrong => "or only undo the drain".to_owned(),
            RollChoice::Continue if !self.args.expect.is_empty() => {
                "if the nodes are running and now match --expect, repair any fault and continue"
                    .to_owned()
            }
            RollChoice::Continue if cause.is_some_and(is_unwanted_change) => {
                "if the nodes are running and no longer have that change, continue".to_owned()
            }
            RollChoice::Continue => {
                "if the change is good and the nodes are running, repair any fault and continue"
                    .to_owned()
            }
            RollChoice::Recheck(id) => {
                format!("if node {id} is running, check it again, and then repeat your --before")
            }
            RollChoice::Correct(nodes) if self.args.part() != RollPart::Whole => {
                let revert = match expect_flags(&self.args.options().expect.reverted()).pop() {
                    Some(flag) => format!("; for a revert, give both only {flag}"),
                    None => String::new(),
                };
                format!(
                    "to correct or revert the change, run this, restart {}, and run --after{revert}",
                    named(nodes)
                )
            }
            RollChoice::Correct(nodes) => {
                format!(
                    "after correcting the change, restart {} again and continue",
                    named(nodes)
                )
            }
            RollChoice::Revert(nodes) => {
                format!("after reverting the change, restart only {}", named(nodes))
            }
            RollChoice::Recopy(id) => format!("once broker {id} has copied its replicas, continue"),
            RollChoice::Restore => "or only restore the drained nodes, once they work".to_owned(),
            _ => return Vec::new(),
        };
        let command = match choice.options(&self.args.options()) {
            Some(options) => self.args.command_for(&options),
            None => command::restore(&self.args.plan.clone().unwrap_or_default()),
        };
        lines.extend([format!("# {comment}"), command]);
        lines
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

/// Returns the steps for each broker that a roll has refused for its settings or its logs.
fn procedures<'r>(roll: &'r Roll<'_>) -> Vec<Procedure<'r>> {
    let cluster = &roll.view().cluster;
    let mut procedures = Vec::new();
    match roll.stop_cause() {
        Some(StopCause::Refused(refusal)) => procedures.extend(Procedure::of(refusal, cluster)),
        Some(StopCause::IncompleteReplicas) => {
            for gaps in roll.gaps().chunk_by(|a, b| a.broker == b.broker) {
                let broker = gaps[0].broker;
                let refusal = roll.refused().iter().find(|found| found.broker == broker);
                procedures.push(match refusal {
                    Some(refusal) => Procedure::after(refusal, Fault::Gaps(gaps), cluster),
                    None => Procedure::new(broker, Fault::Gaps(gaps), !cluster.prefers(broker)),
                });
            }
        }
        _ => {}
    }

    for procedure in &mut procedures {
        procedure.last_step = Some("continue the roll");

        // A broker with gaps has its complete partitions back, although its drain is not over.
        let has_returned = matches!(roll.stop_cause(), Some(StopCause::IncompleteReplicas))
            && cluster.prefers(procedure.broker);
        if roll.drained().contains(&procedure.broker) && !has_returned {
            procedure.needs_drain = false;
            procedure.restore = None;
        }
    }
    procedures
}

/// Says where to look for the fault.
fn hint(cause: &StopCause) -> Option<String> {
    const NOT_REDIRECTED: &str = "a producer that gets authorization errors may not follow the \
        drain, and then needs the correction or the revert";
    Some(match cause {
        StopCause::NotReplicating => {
            "make sure that the other brokers can connect to its inter-broker listener".to_owned()
        }
        StopCause::NotWritten => format!(
            "look for authentication, authorization and record errors in the producers' logs; \
             continue unchanged only if those producers have finished\n{NOT_REDIRECTED}"
        ),
        StopCause::Mismatch(mismatch) => {
            let hazardous = mismatch
                .unexpected
                .iter()
                .filter(|it| it.hazard().is_some());
            consequence(hazardous.min_by_key(|it| it.hazard())?)?
        }
        StopCause::ListenerBroken(_) | StopCause::ListenerRemoved(_) => {
            "a health check does not test this listener".to_owned()
        }
        StopCause::Verification => NOT_REDIRECTED.to_owned(),
        _ => return None,
    })
}

fn consequence(change: &Change) -> Option<String> {
    let text = match change.hazard()? {
        Hazard::ShorterRetention if change.enables_compaction() => {
            "the broker now compacts every topic without its own cleanup.policy, even as a \
             follower; it deletes their records without a key, and as a leader rejects new ones"
        }
        Hazard::ShorterRetention => {
            "once a broker with this retention leads, even after a failover, all replicas delete the \
             older records"
        }
        Hazard::NewDirectory => {
            "the node has started without its data; check that its volume is mounted"
        }
        Hazard::LostRack => "new partitions may no longer be spread over the racks",
        Hazard::LostAuthorizer => "the node enforces no ACL, even while it is drained",
        Hazard::ListenerSecurity => &format!(
            "on listener {}, this can lock applications out, or admit clients without a login even \
             while the node is drained",
            Vec::from_iter(change.listeners.iter().map(String::as_str)).join(", ")
        ),
        Hazard::Overridden => "to apply the value, change the dynamic one with kafka-configs.sh",
        _ => return None,
    };
    Some(text.to_owned())
}

fn is_unwanted_change(cause: &StopCause) -> bool {
    matches!(
        cause,
        StopCause::Mismatch(_) | StopCause::ListenerRemoved(_)
    )
}

fn is_harmless(mismatch: &Mismatch) -> bool {
    let is_harmful = |change: &Change| change.hazard().is_some() || tightens_limit(change);
    mismatch.unmet.is_empty() && !mismatch.unexpected.iter().any(is_harmful)
}

/// Says which nodes have restarted, and which are drained.
pub(super) fn extent(roll: &Roll<'_>) -> String {
    let nodes = roll.nodes();
    let restarted = select(nodes, |it| it.phase() > RollPhase::Stopping);
    let repeating = select(nodes, |it| {
        it.is_repeated() && it.phase() == RollPhase::Waiting
    });

    let stopping = select(nodes, |it| it.phase() == RollPhase::Stopping);
    let untouched = select(nodes, |it| !it.is_touched());
    let missed = roll.advice().not_restarted;

    let groups = [
        ("restarted", restarted),
        ("restart not confirmed", &stopping - &missed),
        ("still with the earlier change", repeating),
        ("not restarted", &untouched | &missed),
        ("still drained, until the roll continues", roll.drained()),
    ];
    let groups = groups.iter().filter(|(_, ids)| !ids.is_empty());
    Vec::from_iter(groups.map(|(label, ids)| format!("{label}: {}", named(ids)))).join("; ")
}

fn select(nodes: &[RollNode], keep: impl Fn(&RollNode) -> bool) -> BTreeSet<BrokerId> {
    nodes.iter().filter(|it| keep(it)).map(|it| it.id).collect()
}

pub(super) fn named(ids: &BTreeSet<BrokerId>) -> String {
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", id_list(ids))
}
