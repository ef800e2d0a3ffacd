//! What the operator should know about a planned roll before it begins.

use std::path::Path;

use klamm_client::leadership::{Roll, RollOptions, RollPart};
use klamm_plan::{BrokerStatus, Cluster, Controllers, RollNode, RollPlan, RollState};

use super::advice::named;
use super::args::RollArgs;
use super::lost_plan;
use super::variables::explained;
use super::waiver::UNDRAINED_RISK;
use crate::engines::leadership::warn_if_unmatched;
use crate::ui::duration::Shown;
use crate::ui::output::Output;
use crate::ui::saved_drains;
use crate::ui::table::plural;

pub(super) fn print(args: &RollArgs, roll: &Roll<'_>, out: &Output) {
    print_node_states(roll, out);
    print_roll_of_running_nodes(args, roll, out);
    print_unmatched_names(args, roll, out);
    print_ineffective_flags(args, roll, out);

    if !args.options().drain {
        out.warn(&format!("with --no-drain, {UNDRAINED_RISK}"));
    }

    let full_settle = RollOptions::default().settle;
    if args.options().settle < full_settle {
        out.note(&format!(
            "with --settle below {}, the roll does not stop for a broker that rejects the producers",
            Shown(full_settle)
        ));
    }

    if args.dry_run
        && let Some(warning) = first_wait(args, roll)
    {
        out.warn(&warning);
    }
}

/// Warns of a `--recopied` for which neither the `stored` plan nor a default file has recorded a
/// compaction.
pub(super) fn print_needless_copies(
    args: &RollArgs,
    stored: Option<&RollPlan>,
    cluster: &Cluster,
    out: &Output,
) {
    if args.recopied.is_empty() {
        return;
    }

    let mut refusals = stored.map(|plan| plan.refusals.clone()).unwrap_or_default();
    for (_, plan) in saved_drains::files().list(cluster) {
        refusals.add(plan.refusals());
    }

    for &id in &args.recopied {
        if !refusals.may_be_compacted(id) {
            out.warn(&format!(
                "--recopied {id} has no effect: no plan records a compaction of that node"
            ));
        }
    }
}

pub(super) fn print_earlier_restarts(args: &RollArgs, roll: &Roll<'_>, path: &Path, out: &Output) {
    let finished = roll.current_plan().in_state(RollState::Finished).count();
    if finished > 0 && args.part() == RollPart::Whole {
        out.warn(&format!(
            "{} records the restart of {}, which is not repeated",
            path.display(),
            plural(finished, "node")
        ));
    }
}

fn print_node_states(roll: &Roll<'_>, out: &Output) {
    for node in roll.nodes() {
        if node.state != RollState::Pending
            && let Some(failure) = &node.failure
        {
            let id = node.id;
            out.warn(&format!("an earlier run stopped at node {id}: {failure}"));
        }
    }

    for id in roll.newly_lost() {
        out.warn(&format!(
            "broker {id} is down and its replicas have moved, so the roll continues without it"
        ));
    }

    if let Some(warning) = lost_plan::warning(roll) {
        out.warn(&warning);
    }

    let pending = roll.nodes().iter().filter(|node| !node.is_touched());
    for absence in pending.filter_map(|node| node.absence(roll.view())) {
        out.warn(&format!("{absence}; the roll waits until it runs"));
    }
}

/// Offers this roll without the nodes that it would wait for, because one may be lost for good.
fn print_roll_of_running_nodes(args: &RollArgs, roll: &Roll<'_>, out: &Output) {
    let is_awaited = |node: &&RollNode| !node.is_touched() && node.absence(roll.view()).is_some();
    let (awaited, others): (Vec<_>, Vec<_>) = roll.nodes().iter().partition(is_awaited);
    let has_work_left = others.iter().any(|node| node.state != RollState::Finished);
    if awaited.is_empty() || !has_work_left || args.part() != RollPart::Whole {
        return;
    }

    // The ids include the running voters, whereas the flag would select all of them.
    let mut options = args.options();
    options.nodes = others.iter().map(|node| node.id).collect();
    options.again.retain(|id| options.nodes.contains(id));
    options.controllers = false;

    let command = args.command_for(&options);
    if args.dry_run {
        out.talk("to restart only the other nodes, select them:");
        out.commands(&explained(vec![format!("{command} --dry-run")]));
    } else {
        out.talk("to restart only the other nodes, stop this roll with Ctrl-C, and select them:");
        out.commands(&explained(vec![command]));
    }
}

fn print_unmatched_names(args: &RollArgs, roll: &Roll<'_>, out: &Output) {
    for key in roll.new_keys() {
        out.warn(&format!("no node has the expected setting {key} yet"));
    }

    let listeners = roll.listeners();
    for name in &args.exclude_listener {
        if !listeners
            .iter()
            .any(|known| known.eq_ignore_ascii_case(name))
        {
            out.warn(&format!(
                "--exclude-listener {name} matches no listener from before the roll"
            ));
        }
    }

    warn_if_unmatched(roll.view(), &args.exclude_topic, out);
}

fn print_ineffective_flags(args: &RollArgs, roll: &Roll<'_>, out: &Output) {
    if args.controllers && roll.view().controllers == Controllers::Unknown {
        out.warn("--controllers has no effect: the cluster has no KRaft quorum");
    }

    let is_unreachable =
        |node: &RollNode| roll.view().status(node.id) == Some(BrokerStatus::Unreachable);
    if args.parallel.get() > 1 && roll.nodes().iter().any(is_unreachable) {
        out.warn("--parallel does not apply to brokers that klamm cannot connect to");
    }
}

/// Describes the first step that could not stop now. A real run reports its waits as they occur.
fn first_wait(args: &RollArgs, roll: &Roll<'_>) -> Option<String> {
    let mut view = roll.view().clone();
    view.retain_topics(|topic| args.is_checked(topic));
    roll.forecast().iter().find_map(|step| {
        let (_, finding) = view.check_stop(step).problems.into_iter().next()?;
        Some(format!(
            "{} cannot stop now, so the roll may wait: {finding}",
            named(step)
        ))
    })
}
