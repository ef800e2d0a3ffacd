//! Says what `--execute` is about to do.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_client::leadership::Reassigner;
use klamm_plan::{Assignment, BrokerId, TemporaryConfig, View};

use crate::commands::reassignments::report::list;
use crate::commands::reassignments::volume::{Volume, log_size};
use crate::commands::reassignments::{MAX_NAMED, dir_moves, effort};
use crate::ui::command;
use crate::ui::number::size;
use crate::ui::output::Output;
use crate::ui::table::{Align, Look, Table, abridged, first_rows, plural, printable, wrapped};

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

pub(super) fn render(reassigner: &Reassigner<'_>, journal: &Path, look: Look) -> String {
    let view = reassigner.view();
    let plan = reassigner.plan();
    let mut text = String::new();
    if !plan.pending.is_empty() {
        text = table(view, &plan.pending, look) + "\n";
    }
    if !plan.dir_moves.is_empty() {
        text += &(dir_moves::preview(&plan.dir_moves, look) + "\n");
    }

    let mut line = |line: String| text += &wrapped(&printable(&line), "", look.width);
    let moving: BTreeSet<_> = plan.dir_moves.iter().map(|it| &it.partition).collect();
    let started = plan.started.iter();
    let started = started.filter(|assignment| !moving.contains(&assignment.partition));
    let mut counts = plural(plan.pending.len(), "reassignment");
    if !moving.is_empty() {
        let moves = plural(plan.dir_moves.len(), "move");
        counts += &format!(" and {moves} between log directories");
    }
    line(match started.count() {
        0 => format!("{counts} to start"),
        started => format!("{counts} to start, {started} already running or complete"),
    });
    if !plan.pending.is_empty() {
        line(effort::describe(view, &plan.pending, reassigner.throttle()));
    }
    if !moving.is_empty() {
        line(effort::describe_dir_moves(
            &plan.dir_moves,
            slowest_dir_rate(reassigner),
        ));
    }

    let has_copies = plan.assignments().any(|it| !it.adding.is_empty());
    if has_copies {
        line(format!(
            "throttle: {} bytes per second for each broker, including what in-sync followers fetch",
            reassigner.throttle()
        ));
    }
    if has_copies || !moving.is_empty() {
        line(format!("journal: {}", journal.display()));
    }
    for (id, changes) in reassigner.differences() {
        text += &format!("settings that differ on broker {id} (other brokers -> broker {id}):\n");
        let lines = changes.iter().map(ToString::to_string);
        text.extend(lines.map(|it| wrapped(&printable(&it), "  ", look.width)));
    }
    text
}

/// A rate that another tool has set on a broker applies instead of the throttle.
fn slowest_dir_rate(reassigner: &Reassigner<'_>) -> u64 {
    let rates = reassigner.plan().dir_moves.iter().map(|dir_move| {
        let config = TemporaryConfig::DirRate(dir_move.broker.0);
        let foreign = reassigner.foreign_rates().get(&config);
        foreign
            .and_then(|rate| rate.parse().ok())
            .unwrap_or(reassigner.throttle())
    });
    rates.min().unwrap_or(reassigner.throttle())
}

fn warn_of_abandoned_rates(reassigner: &Reassigner<'_>, out: &Output) {
    let delete = |id: BrokerId| {
        let key = TemporaryConfig::LeaderRate(id.0).key();
        let args = format!("--alter --broker {id} --delete-config {key}");
        command::kafka("kafka-configs.sh", &args)
    };

    let commands: Vec<_> = reassigner
        .abandoned_rates()
        .into_iter()
        .map(delete)
        .collect();
    if !commands.is_empty() {
        out.warn(
            "a killed run with another journal has probably left a lowered rate. Unless that run is \
             still running, delete the rate, and klamm then sets its own:",
        );
        out.commands(&commands);
    }
}

/// Warns of whatever weakens durability, overrides the throttle, or misplaces the leaders.
pub(super) fn warn(reassigner: &Reassigner<'_>, out: &Output) {
    let view = reassigner.view();
    let plan = reassigner.plan();
    let warn = |text: &str, subjects: Vec<String>| {
        if !subjects.is_empty() {
            out.warn(&format!("{text}: {}", abridged(subjects, MAX_NAMED)));
        }
    };
    let cancelled = plan.cancelled_dir_moves.iter().map(|dir_move| {
        let (name, index) = &dir_move.partition;
        format!("{name}-{index} on broker {}", dir_move.broker)
    });
    warn(
        "the file cancels these running moves between log directories",
        cancelled.collect(),
    );

    let lowered = (plan.min_isrs.iter()).map(|(name, min_isr)| {
        format!(
            "{name} from {} to {min_isr}",
            view.cluster.topics[name].min_isr
        )
    });
    warn(
        "min.insync.replicas is lowered during the copy, because writes with acks=all would fail",
        lowered.collect(),
    );
    if !plan.min_isrs.is_empty() {
        out.note("this command restores it after the copy; if it is interrupted, repeat it");
    }
    let shrinking = plan.pending.iter().filter_map(|it| {
        let (name, index) = &it.partition;
        let now = view.cluster.partition(name, *index)?;
        (it.replicas.len() < now.replicas.len()).then(|| format!("{name}-{index}"))
    });
    warn(
        "the file lowers the replication factor",
        shrinking.collect(),
    );
    let rack_losses = plan.rack_losses(view).into_iter();
    warn(
        "the file puts partitions into fewer racks",
        rack_losses
            .map(|(name, index)| format!("{name}-{index}"))
            .collect(),
    );
    let rates = reassigner.foreign_rates().iter();
    warn(
        "these rates are already set, and apply instead of --throttle, even if they delay producers",
        rates
            .map(|(config, rate)| format!("{config} ({rate})"))
            .collect(),
    );
    warn_of_abandoned_rates(reassigner, out);
    let copying = plan.assignments().filter(|it| !it.adding.is_empty());
    let leader = |it: &Assignment| {
        view.cluster
            .partition(&it.partition.0, it.partition.1)?
            .leader
    };
    let mut unthrottled = BTreeSet::from_iter(copying.filter_map(leader));
    unthrottled.retain(|&id| !view.is_configurable(id));
    warn(
        "these leaders are faulty or unreachable, so they get no rate and confirm no config",
        unthrottled.iter().map(ToString::to_string).collect(),
    );
    let drained = plan.promoted_drained_brokers(view);
    warn(
        "the file makes preferred leaders of brokers that appear to be drained",
        drained.iter().map(ToString::to_string).collect(),
    );
    let skewed = plan.skewed_topics(&view.cluster);
    warn(
        "the file puts more of a topic's preferred leaders, the first replicas, on one broker",
        skewed
            .iter()
            .map(|topic| format!("{} ({} -> {})", topic.name, topic.before, topic.after))
            .collect(),
    );
    if !skewed.is_empty() {
        out.note("to even out the leaders after the reassignment, preview a balance:");
        out.commands(&[command::planned("balance --plan balance.json --dry-run")]);
    }
    let volume = Volume::new(view, &plan.pending);
    for warning in volume.warnings() {
        out.warn(&warning);
    }
    let days = volume.largest_bytes() / reassigner.throttle() / SECONDS_PER_DAY;
    if days > 0 {
        out.warn(&format!(
            "at {}/s, the copy takes over {}; --throttle is in bytes per second, or has a unit, \
             as in 50MB",
            size(reassigner.throttle()),
            plural(days as usize, "day")
        ));
    }
}

fn table(view: &View, assignments: &[Assignment], look: Look) -> String {
    let mut table = Table::new(&[
        ("PARTITION", Align::Text),
        ("REPLICAS", Align::Left),
        ("SIZE", Align::Right),
    ]);
    for assignment in assignments {
        let (name, index) = &assignment.partition;
        let now = view.cluster.partition(name, *index);
        let now = list(now.map(|it| it.replicas.as_slice()));
        table.row(vec![
            format!("{name}-{index}").into(),
            format!("{now} -> {}", list(Some(&assignment.replicas))).into(),
            log_size(view.partition_size(&assignment.partition)).into(),
        ]);
    }
    first_rows(table.render(look), look)
}
