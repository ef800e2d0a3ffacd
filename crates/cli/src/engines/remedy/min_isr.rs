//! The commands that lower the min ISR of blocked topics, and that restore it.

use std::collections::BTreeMap;

use klamm_plan::advice::MinIsrChange;

use super::{Remedy, topic_flag};
use crate::ui::command;
use crate::ui::escape::quoted;
use crate::ui::names::MAX_TOPICS;

pub(super) fn lower(changes: &[MinIsrChange]) -> Remedy {
    let mut advice = "lower the min ISR of the blocked topics".to_owned();
    if let more @ 1.. = changes.len().saturating_sub(MAX_TOPICS) {
        advice += &format!(" (the next check lists {more} more)");
    }

    let commands = commands(changes, |change| change.to);
    Remedy { advice, commands }
}

pub(super) fn restore(changes: &[MinIsrChange]) -> Remedy {
    Remedy {
        advice: "save this command, and run it once the ISRs are full".to_owned(),
        commands: commands(changes, |change| change.from),
    }
}

/// Returns one line for each value. Kafka's tool takes only one topic at a time.
fn commands(changes: &[MinIsrChange], value: fn(&MinIsrChange) -> usize) -> Vec<String> {
    let mut by_value = BTreeMap::<_, Vec<_>>::new();
    for change in changes.iter().take(MAX_TOPICS) {
        by_value
            .entry(value(change))
            .or_default()
            .push(change.topic.as_str());
    }

    let line = |(value, topics): (usize, Vec<&str>)| {
        if let [only] = topics[..] {
            return set(&topic_flag(only), value);
        }

        let names: Vec<_> = topics.iter().map(|name| quoted(name).to_string()).collect();
        format!(
            "for t in {}; do {}; done",
            names.join(" "),
            set("--topic=\"$t\"", value)
        )
    };
    by_value.into_iter().map(line).collect()
}

/// Builds the command that sets the min ISR of `entity`, which is a flag of Kafka's tool.
pub(super) fn set(entity: &str, value: usize) -> String {
    let args = format!("--alter {entity} --add-config min.insync.replicas={value}");
    command::kafka("kafka-configs.sh", &args)
}
