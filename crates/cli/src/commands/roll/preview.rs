//! Shows what a planned roll will do, in a dry run or before the prompt.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use klamm_client::leadership::{Pacing, Roll};
use klamm_plan::{NodeProfile, RollNode, RollState};

use super::UNCHANGED;
use super::args::RollArgs;
use super::report::Report;
use crate::engines::leadership::{note_backoff, warn_about_preview};
use crate::ui::errors::Problem;
use crate::ui::output::{Format, Output, show};
use crate::ui::table::printable;

/// A step of one in this many brokers adds little to the load of the others.
const BROKERS_PER_PARALLEL_RESTART: usize = 10;

pub(super) async fn show_dry_run(
    args: &RollArgs,
    roll: &Roll<'_>,
    out: &Output,
) -> Result<(), Problem> {
    let restarts_broker = roll
        .nodes()
        .iter()
        .any(|node| node.is_broker && node.state != RollState::Finished);
    // The backoff takes a roll of its own to change, so this is advice for planning.
    if restarts_broker && args.options().pace {
        note_backoff(Pacing::of(roll.view()), out);
    }

    note_hidden_settings(args, roll, out);
    warn_about_preview(&roll.compare_leaders().await, out);

    let steps = roll.forecast();
    note_parallel(args, roll, steps.len(), out);

    let forecast = Report::new(roll.current_plan(), &steps, true);
    show(&forecast.render(args.output, out.look()), out)
}

/// Prompts before the first restart.
pub(super) async fn confirm(args: &RollArgs, roll: &Roll<'_>, out: &Output) -> Result<(), Problem> {
    let steps = roll.forecast();
    if steps.is_empty() || args.yes || !out.can_ask() {
        return Ok(());
    }

    let admissions = roll.compare_leaders().await;
    let forecast = Report::new(roll.current_plan(), &steps, true);
    out.talk(forecast.render(Format::Table, out.talk_look()).trim_end());
    out.talk(&describe_intent(args, roll));
    note_hidden_settings(args, roll, out);
    note_parallel(args, roll, steps.len(), out);
    warn_about_preview(&admissions, out);

    if out.confirm("Continue?").await {
        return Ok(());
    }
    Err(Problem::failure(UNCHANGED).because("the roll was not confirmed"))
}

/// Returns one line about the expected changes, and one about the drain.
fn describe_intent(args: &RollArgs, roll: &Roll<'_>) -> String {
    let expected = match args.expect.is_empty() {
        true => "not declared; only a risky change stops the roll".to_owned(),
        false => Vec::from_iter(args.expect.iter().map(ToString::to_string)).join(", "),
    };
    let drain = if roll.view().cluster.broker_ids().len() == 1 {
        "none, because the cluster has only one broker"
    } else if args.options().drain {
        "each broker before its restart; its leaders return after its checks"
    } else {
        "only a broker that fails a check"
    };
    format!("Expected changes: {}\nDrain: {drain}", printable(&expected))
}

fn note_parallel(args: &RollArgs, roll: &Roll<'_>, steps: usize, out: &Output) {
    let brokers = roll.view().brokers.len();
    let steps_with = |parallel| roll.forecast_with(parallel).len();
    if let Some(hint) = parallel_hint(brokers, args.parallel, steps, steps_with) {
        out.note(&hint);
    }
}

/// Names `--parallel` if a tenth of the `brokers` would at least halve the `steps` that the
/// `chosen` value needs.
fn parallel_hint(
    brokers: usize,
    chosen: NonZeroUsize,
    steps: usize,
    steps_with: impl FnOnce(NonZeroUsize) -> usize,
) -> Option<String> {
    let tenth = NonZeroUsize::new(brokers / BROKERS_PER_PARALLEL_RESTART)?;
    if tenth <= chosen {
        return None;
    }

    let fewer_steps = steps_with(tenth);
    (1..=steps / 2).contains(&fewer_steps).then(|| {
        format!(
            "with --parallel {tenth}, this roll takes {fewer_steps} steps instead of {steps}; the \
             other brokers then need spare capacity, and the restart command cannot prompt"
        )
    })
}

/// Names the settings in which a roll with `--expect` cannot see an unexpected change.
fn note_hidden_settings(args: &RollArgs, roll: &Roll<'_>, out: &Output) {
    let baselines = roll.nodes().iter().filter_map(RollNode::baseline);
    let keys = BTreeSet::from_iter(baselines.flat_map(NodeProfile::hidden_keys));
    if !args.expect.is_empty() && !keys.is_empty() {
        out.note(&format!(
            "Kafka hides the values of {}, so --expect cannot compare them; use --verify",
            Vec::from_iter(keys).join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_is_named_only_if_a_tenth_of_the_brokers_halves_the_steps() {
        let hint = |brokers, chosen, steps, fewer_steps| {
            let chosen = NonZeroUsize::new(chosen).unwrap();
            parallel_hint(brokers, chosen, steps, |_| fewer_steps)
        };

        let expected = "with --parallel 15, this roll takes 13 steps instead of 26;";
        assert!(hint(159, 1, 26, 13).unwrap().starts_with(expected));
        assert!(hint(150, 2, 76, 13).is_some());

        assert_eq!(hint(150, 1, 25, 13), None);
        assert_eq!(hint(150, 15, 26, 13), None);
        assert_eq!(hint(19, 1, 19, 4), None);
        assert_eq!(hint(150, 1, 0, 0), None);
    }
}
