//! Leads the operator from a drain to its restore, and says which drains are still in effect.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_client::leadership::{Admission, DrainFile, Execution, Outcome, PlanReport};
use klamm_plan::{BrokerId, Cluster, Move, Obstacle};

use crate::connect::add_fallback_server;
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::table::{id_list, named_brokers, plural};
use crate::ui::{command, saved_drains};

/// Prints the commands that follow a complete drain.
pub(super) fn show_next_commands(run: &PlanReport, out: &Output) {
    let execution = &run.execution;
    let drained = execution.plan.drained();
    if drained.is_empty() {
        return;
    }

    show_stop_check(execution, out);

    if !execution.plan.moves().is_empty() {
        show_restore(run, out);
    } else if let Some(path) = &run.path
        && !drained.is_disjoint(&execution.after.drained_below_share())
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

/// Whether `run` is a drain that has left only partitions that no drain can move now. A stop may
/// still be safe.
pub(super) fn leaves_only_immovable(run: &PlanReport) -> bool {
    let execution = &run.execution;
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

    let led = &run.remaining;
    let has_no_refusal = execution.admissions.iter().all(Admission::is_admitted);
    has_no_refusal && led.iter().all(|led| immovable.contains(&led.partition))
}

/// Prints the restore of an incomplete drain, if it has changed a partition.
pub(super) fn show_undo(run: &PlanReport, out: &Output) {
    let execution = &run.execution;
    let is_drain = !execution.plan.is_restore() && !execution.plan.drained().is_empty();
    if is_drain && execution.outcomes.contains(&Outcome::Changed) {
        add_fallback_server(&execution.view, &execution.plan.drained());
        show_restore(run, out);
    }
}

/// Prints the restore of a drain with a deadline, if a file records it.
pub(super) fn show_restore_after_restart(run: &PlanReport, out: &Output) {
    if run.saved_in.is_some() {
        add_fallback_server(&run.execution.view, &run.execution.plan.drained());
        show_restore_command("after the restart, return the leaders:", run, out);
    }
}

fn show_restore(run: &PlanReport, out: &Output) {
    show_restore_command("after the maintenance, or to undo the drain:", run, out);
}

fn show_restore_command(heading: &str, run: &PlanReport, out: &Output) {
    let operand = match &run.saved_in {
        // A file of that name would win over the ids.
        Some(DrainFile::Default(brokers)) if !Path::new(&id_list(brokers)).is_file() => {
            Some(id_list(brokers))
        }
        _ => run.path.as_deref().map(command::operand),
    };

    if let Some(operand) = operand {
        out.talk(heading);
        out.commands(&[command::planned(&format!("restore {operand} --wait 10m"))]);
    }
}

/// Warns if a broker still appears drained after a complete restore.
pub(super) fn warn_if_still_drained(restore: &PlanReport, out: &Output) {
    let brokers = &restore.still_drained;
    if !brokers.is_empty() {
        out.warn(&format!(
            "{}. Unless that is intended, restore the drain that is in effect:",
            still_drained(brokers)
        ));
        let cluster = &restore.execution.after;
        out.commands(&saved_drains::restore_commands(cluster, brokers));
    }
}

/// Explains the failure of a strict restore whose plan is empty.
pub(super) fn still_drained_problem(restore: &PlanReport) -> Problem {
    let brokers = &restore.still_drained;
    let cluster = &restore.execution.after;
    Problem::failure(still_drained(brokers))
        .because("this plan records no change, as when a drain is repeated with a new file")
        .next("restore the drain that is in effect:")
        .commands(saved_drains::restore_commands(cluster, brokers))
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

/// Warns that a balance leaves the `kept` brokers drained.
pub(super) fn warn_about_kept_drains(kept: &BTreeSet<BrokerId>, cluster: &Cluster, out: &Output) {
    out.warn(&format!(
        "{}, so this balance uses only the other brokers. After the maintenance or the repair, or \
         if the replicas were only placed unevenly, restore first, and then balance again:",
        still_drained(kept)
    ));
    out.commands(&saved_drains::restore_commands(cluster, kept));
}

/// Offers a new balance in place of a saved one that was refused.
pub(super) fn show_new_balance(out: &Output) {
    out.talk(
        "a part of a saved balance could overload a broker. To balance before the repair, plan \
         again with the same options:",
    );
    out.commands(&[new_balance(" --dry-run")]);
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

fn still_drained(brokers: &BTreeSet<BrokerId>) -> String {
    let verb = if brokers.len() == 1 {
        "appears"
    } else {
        "appear"
    };
    format!("{} still {verb} drained", named_brokers(brokers))
}

/// An existing file could refuse the balance, or keep the dry run from saving it.
pub(super) fn new_balance(flags: &str) -> String {
    let mut file = "balance.json".to_owned();
    let mut number = 1;
    while Path::new(&file).exists() {
        number += 1;
        file = format!("balance-{number}.json");
    }
    command::planned(&format!("balance --plan {file}{flags}"))
}
