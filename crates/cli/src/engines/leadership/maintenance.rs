//! Leads the operator from a drain to its restore, checks that the restore has ended the drain, and
//! says what a balance does to a drain or an unfinished reassignment.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_client::leadership::{Admission, Execution, Outcome};
use klamm_plan::advice::ReassignmentTraces;
use klamm_plan::{BrokerId, Cluster, Move, Obstacle, Operation, Plan, View};

use super::store::Store;
use crate::connect::add_fallback_server;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::table::{id_list, named_brokers, plural};
use crate::ui::{command, saved_drains, unfinished};

/// Prints the commands that follow a complete drain.
pub(super) fn show_next_commands(execution: &Execution, store: &Store<'_>, out: &Output) {
    let drained = execution.plan.drained();
    if drained.is_empty() {
        return;
    }

    show_stop_check(execution, out);

    if !execution.plan.moves().is_empty() {
        show_restore(store, out);
    } else if let Some(path) = store.path()
        && !unrestored_brokers(&execution.plan, &execution.after).is_empty()
    {
        out.warn(&format!(
            "{} records no change, so it cannot undo an earlier drain. After the maintenance, \
             restore the plan file of that drain, or else:",
            path.display()
        ));
        out.commands(&[saved_drains::restore_command(&drained)]);
    }
}

/// Prints the check that decides whether the drained brokers can stop.
pub(super) fn show_stop_check(execution: &Execution, out: &Output) {
    let mut running = execution.plan.drained();
    add_fallback_server(&execution.view, &running);

    running.retain(|id| execution.view.brokers.contains_key(id));
    if !running.is_empty() {
        let check = command::planned(&format!("check --stop {}", id_list(&running)));
        out.talk(&format!("before you stop {}:", named_brokers(&running)));
        out.commands(&[check]);
    }
}

/// Whether `execution` is a drain that has left only partitions that no drain can move now. A stop
/// may still be safe. `is_selected` is the drain's selection.
pub(super) fn leaves_only_immovable(
    execution: &Execution,
    is_selected: impl Fn(&str, i32) -> bool,
) -> bool {
    let plan = &execution.plan;
    if plan.is_restore() || plan.drained().is_empty() {
        return false;
    }

    let mut immovable = BTreeSet::new();
    for (change, outcome) in plan.moves().iter().zip(&execution.outcomes) {
        if let Outcome::Skipped(Obstacle::NoOtherReplica | Obstacle::Reassigning) = outcome {
            immovable.insert((change.topic.clone(), change.partition));
        } else if !execution.is_settled(change, outcome) {
            return false;
        }
    }

    let led = execution.remaining_leaderships(is_selected);
    let has_no_refusal = execution.admissions.iter().all(Admission::is_admitted);
    has_no_refusal && led.iter().all(|led| immovable.contains(&led.partition))
}

/// Prints the restore of an incomplete drain, if it has changed a partition.
pub(super) fn show_undo(execution: &Execution, store: &Store<'_>, out: &Output) {
    let is_drain = !execution.plan.is_restore() && !execution.plan.drained().is_empty();
    if is_drain && execution.outcomes.contains(&Outcome::Changed) {
        add_fallback_server(&execution.view, &execution.plan.drained());
        show_restore(store, out);
    }
}

fn show_restore(store: &Store<'_>, out: &Output) {
    if let Some(operand) = store.restore_operand() {
        out.talk("after the maintenance, or to undo the drain:");
        out.commands(&[command::planned(&format!("restore {operand} --wait 10m"))]);
    }
}

/// Warns if a broker of the restored `plan` still appears drained. A strict run fails instead if the
/// plan is empty. Any other plan has been undone, and the rest may be an intended placement.
pub(super) fn verify_restore(
    plan: &Plan,
    cluster: &Cluster,
    is_strict: bool,
    out: &Output,
) -> Result<(), Problem> {
    let brokers = unrestored_brokers(plan, cluster);
    if brokers.is_empty() {
        return Ok(());
    }

    let finding = still_drained(&brokers);
    let lines = saved_drains::restore_commands(cluster, &brokers);
    if is_strict && plan.moves().is_empty() {
        let cause = "this plan records no change, as when a drain is repeated with a new file";
        return Err(Problem::failure(finding)
            .because(cause)
            .next("restore the drain that is in effect:")
            .commands(lines));
    }

    out.warn(&format!(
        "{finding}. Unless that is intended, restore the drain that is in effect:"
    ));
    out.commands(&lines);
    Ok(())
}

/// Warns after a preferred election about the `drained` brokers, if there are any.
pub(crate) fn warn_about_drains(drained: &BTreeSet<BrokerId>, cluster: &Cluster, out: &Output) {
    if !drained.is_empty() {
        out.warn(&format!(
            "{}: an election does not change the replica order. After the maintenance or the \
             repair, end the drain:",
            still_drained(drained)
        ));
        out.commands(&saved_drains::restore_commands(cluster, drained));
    }
}

/// Warns that a balance leaves the `kept` brokers drained, if there are any.
pub(crate) fn warn_about_kept_drains(kept: &BTreeSet<BrokerId>, cluster: &Cluster, out: &Output) {
    if kept.is_empty() {
        return;
    }

    out.warn(&format!(
        "{}, so this balance uses only the other brokers. After the maintenance or the repair, or \
         if the replicas were only placed unevenly, restore first, and then balance again:",
        still_drained(kept)
    ));
    out.commands(&saved_drains::restore_commands(cluster, kept));
}

/// Fails if `plan` is a saved balance that would end a drain.
pub(super) fn require_kept_drains(plan: &Plan, cluster: &Cluster) -> Result<(), Problem> {
    plan.require_kept_drains(cluster).map_err(|error| {
        Problem::failure("nothing was changed")
            .because(error.to_string())
            .next("run the balance itself with the same options, instead of a saved plan:")
            .commands(vec![new_balance("")])
    })
}

/// Offers a new balance in place of a saved one that was refused.
pub(super) fn show_new_balance(out: &Output) {
    out.talk(
        "a part of a saved balance could overload a broker. To balance before the repair, plan \
         again with the same options:",
    );
    out.commands(&[new_balance(" --dry-run")]);
}

/// Warns of each of the `drained` brokers that a balance is about to give leadership.
pub(super) fn warn_about_refills(
    drained: &BTreeSet<BrokerId>,
    balance: &Plan,
    cluster: &Cluster,
    out: &Output,
) {
    for (id, count) in balance.takeovers(cluster) {
        if drained.contains(&id) {
            out.warn(&format!(
                "broker {id} appears drained, but this balance makes it the leader of {}. If it \
                 must stay drained, balance with --exclude-broker {id}",
                plural(count, "partition")
            ));
        }
    }
}

/// Warns of each of the `drained` brokers to which a drain, or its forecast, has given leadership.
pub(super) fn warn_about_last_resorts(
    drained: &BTreeSet<BrokerId>,
    execution: &Execution,
    out: &Output,
) {
    let leader = |cluster: &Cluster, change: &Move| {
        let partition = cluster.partition(&change.topic, change.partition)?;
        partition.leader
    };

    for &id in drained {
        let moves = execution.plan.moves().iter();
        let gained = moves
            .filter(|change| leader(&execution.before, change) != Some(id))
            .filter(|change| leader(&execution.after, change) == Some(id))
            .count();

        if gained > 0 {
            out.warn(&format!(
                "broker {id} is rarely a preferred leader, as if drained, but takes over {} for \
                 lack of a better replica",
                plural(gained, "partition")
            ));
        }
    }
}

/// Warns before a balance if a reassignment may be unfinished. `effect` is a sentence about what
/// the balance does to the topics with surplus replicas.
pub(crate) fn warn_about_reassignment(view: &View, effect: &str, out: &Output) {
    if let Some(traces) = ReassignmentTraces::find(view) {
        out.warn(&format!(
            "{}. {effect}; {}",
            unfinished::describe(&traces),
            unfinished::continue_elsewhere(&BTreeSet::new())
        ));
    } else if ReassignmentTraces::are_unknown(view) {
        out.warn(
            "some partitions have surplus replicas, and the throttles that would show an \
             unfinished reassignment could not be read, which needs DESCRIBE_CONFIGS on the \
             cluster. If a broker is being retired, balance with --exclude-broker",
        );
    }
}

fn still_drained(brokers: &BTreeSet<BrokerId>) -> String {
    let verb = if brokers.len() == 1 {
        "appears"
    } else {
        "appear"
    };
    format!("{} still {verb} drained", named_brokers(brokers))
}

fn unrestored_brokers(plan: &Plan, cluster: &Cluster) -> BTreeSet<BrokerId> {
    match plan.operation() {
        // The restore of a handover reorders nothing, so it leaves a partial demotion too.
        Operation::Drain(brokers) if plan.is_handover() => {
            let inferred = Plan::infer_drain(cluster, brokers, &[]);
            let is_held_back = |&id: &BrokerId| inferred.iter().any(|drain| drain.holds_back(id));
            brokers.iter().copied().filter(is_held_back).collect()
        }
        Operation::Drain(brokers) => brokers & &cluster.drained_below_share(),
        _ => BTreeSet::new(),
    }
}

/// An existing file could refuse the balance, or keep the dry run from saving it.
fn new_balance(flags: &str) -> String {
    let mut file = "balance.json".to_owned();
    let mut number = 1;
    while Path::new(&file).exists() {
        number += 1;
        file = format!("balance-{number}.json");
    }
    command::planned(&format!("balance --plan {file}{flags}"))
}
