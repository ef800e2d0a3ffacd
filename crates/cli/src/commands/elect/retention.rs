//! What an election says about a broker whose default retention is shorter than another's.

use std::collections::BTreeSet;

use klamm_client::leadership::ShortRetention;

use crate::ui::command;
use crate::ui::errors::Problem;
use crate::ui::output::Output;

/// Warns of each short retention under which a broker leads, and prints its drain.
pub(super) fn warn(leaders: &[ShortRetention], out: &Output) {
    if leaders.is_empty() {
        return;
    }
    for short in leaders {
        out.warn(&short.to_string());
    }

    // The other brokers could not take over from most of the cluster.
    let drained: BTreeSet<_> = leaders
        .iter()
        .filter(|short| !short.is_majority)
        .map(|short| short.broker)
        .collect();
    let Some(first) = drained.first() else {
        return out.talk("next step: finish or revert the change of that setting");
    };

    out.talk(&format!(
        "next step: unless a roll of that setting is unfinished, drain broker {first}, and repair \
         it as in docs/guides/refused-broker.md"
    ));
    out.commands(&[command::planned(&format!("drain {first}"))]);
}

pub(super) fn advise_on_hidden_topics(problem: Problem, short: &ShortRetention) -> Problem {
    problem.next(format!(
        "repair broker {} as in docs/guides/refused-broker.md, and repeat this command. If you \
         intend that value, or the hidden topics set their own, add --expect {} instead",
        short.broker, short.change.key
    ))
}
