//! Leads the operator from a drain to its restore, checks that the restore has ended the drain, and
//! says what a balance does to a drain or an unfinished reassignment.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_client::leadership::{Admission, Execution, Outcome};
use klamm_plan::advice::ReassignmentTraces;
use klamm_plan::{BrokerId, Cluster, Obstacle, Operation, Plan, View};

use super::store::Store;
use crate::connect::add_fallback_server;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::table::{id_list, named_brokers, plural};
use crate::ui::{command, saved_drains, state, unfinished};

const LOST_PLAN_ADVICE: &str = "restore the drain that is in effect, as the user and on the host \
    that made it, or with its plan file. If that plan is lost, preview a balance by counts, with \
    --exclude-broker for each broker that must stay drained:";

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
            "{} records no change, so it cannot undo an earlier drain; keep the plan file of that \
             drain for the restore",
            path.display()
        ));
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

/// Explains that this user has no default file for a drain of `brokers`, and lists those that exist.
pub(super) fn missing_drain(brokers: &BTreeSet<BrokerId>, cluster: &Cluster) -> Problem {
    let first = saved_drains::files().first_path(&cluster.id, brokers);
    let is_first_foreign = first != saved_drains::files().path(cluster, brokers);
    let cause = match first {
        Some(path) if is_first_foreign => format!(
            "none of the topics in {} exists in this cluster. That drain belongs to another \
             cluster with the same id, unless those topics were deleted",
            path.display()
        ),
        Some(path) => format!(
            "{} does not exist. The drain may have been restored already, or may have used other \
             brokers, --plan, another user or another host",
            path.display()
        ),
        None => state::NO_DIRECTORY.to_owned(),
    };
    let what = format!("there is no saved drain of {}", named_brokers(brokers));
    let problem = Problem::failure(what).because(cause);

    let mut lines = Vec::new();
    for drain in saved_drains::list(cluster) {
        lines.push(format!("# saved in {}", drain.path.display()));
        lines.push(saved_drains::restore_command(&drain.brokers));
    }
    if lines.is_empty() {
        return advise_on_lost_plan(problem);
    }

    lines.extend(lost_plan_lines());
    problem
        .next("these drains are saved. Restore those whose maintenance is over:")
        .commands(lines)
}

/// Explains why a drain that has [ended elsewhere](Plan::has_ended_elsewhere) is not restored.
pub(super) fn ended_elsewhere(plan: &Plan) -> Problem {
    let brokers = named_brokers(&plan.drained());
    Problem::failure(format!(
        "the drain of {brokers} has ended elsewhere, so nothing was changed"
    ))
    .because(format!(
        "another plan or tool has reordered its replicas, and has returned leadership to \
         {brokers}. A restore would add the original leaders to those"
    ))
    .next(
        "no action is needed to keep the current leaders. To return to the original ones, undo \
         that other change, and repeat this command",
    )
}

/// Warns if a broker of the restored `plan`, whose file is `path`, still appears drained. A strict
/// run fails instead if the plan is empty. Any other plan has been undone, and the rest may be an
/// intended placement.
pub(super) fn verify_restore(
    plan: &Plan,
    cluster: &Cluster,
    path: Option<&Path>,
    is_strict: bool,
    out: &Output,
) -> Result<(), Problem> {
    let brokers = unrestored_brokers(plan, cluster);
    if brokers.is_empty() {
        return Ok(());
    }

    let saved: Vec<_> = saved_drains::list(cluster)
        .into_iter()
        .filter(|drain| Some(&*drain.path) != path && !drain.brokers.is_disjoint(&brokers))
        .map(|drain| saved_drains::restore_command(&drain.brokers))
        .collect();
    let (advice, lines) = match saved[..] {
        [] => (LOST_PLAN_ADVICE, vec![preview_balance()]),
        _ => ("restore the drain that is in effect:", saved),
    };

    let finding = still_drained(&brokers);
    if is_strict && plan.moves().is_empty() {
        let cause = "this plan records no change, as when a drain is repeated with a new file";
        return Err(Problem::failure(finding)
            .because(cause)
            .next(advice)
            .commands(lines));
    }

    out.warn(&format!("{finding}. Unless that is intended, {advice}"));
    out.commands(&lines);
    Ok(())
}

/// Warns after a preferred election about the `drained` brokers, if there are any.
pub(crate) fn warn_about_drains(drained: &BTreeSet<BrokerId>, out: &Output) {
    if !drained.is_empty() {
        out.warn(&format!(
            "{}: an election does not change the replica order. Unless that is intended, \
             {LOST_PLAN_ADVICE}",
            still_drained(drained)
        ));
        out.commands(&[preview_balance()]);
    }
}

/// Warns that a balance leaves the `kept` brokers drained, if there are any.
pub(crate) fn warn_about_kept_drains(kept: &BTreeSet<BrokerId>, out: &Output) {
    if kept.is_empty() {
        return;
    }

    out.warn(&format!(
        "{}, so this balance uses only the other brokers. A drained broker may be under \
         maintenance, or a roll may have rejected it. To end the drain after the maintenance or \
         the repair, {LOST_PLAN_ADVICE}",
        still_drained(kept)
    ));
    out.commands(&[preview_balance()]);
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

fn lost_plan_lines() -> [String; 3] {
    [
        "# alternative: if the plan is lost, preview a balance by counts,".to_owned(),
        "#    with --exclude-broker for each broker that must stay drained".to_owned(),
        preview_balance(),
    ]
}

pub(super) fn advise_on_lost_plan(problem: Problem) -> Problem {
    problem
        .next(LOST_PLAN_ADVICE)
        .commands(vec![preview_balance()])
}

fn unrestored_brokers(plan: &Plan, cluster: &Cluster) -> BTreeSet<BrokerId> {
    match plan.operation() {
        Operation::Drain(brokers) => brokers & &cluster.drained_below_share(),
        _ => BTreeSet::new(),
    }
}

/// An existing file could refuse the balance, or keep the dry run from saving it.
fn preview_balance() -> String {
    let mut file = "end-drain.json".to_owned();
    let mut number = 1;
    while Path::new(&file).exists() {
        number += 1;
        file = format!("end-drain-{number}.json");
    }
    command::planned(&format!("balance --plan {file} --dry-run"))
}
