//! The commands that generate a reassignment for a goal.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{ReassignmentGoal, View};

use super::{GENERATE, Remedy, topic_flag};
use crate::ui::command;
use crate::ui::escape::quoted;

/// Returns the arguments of klamm that generate a file for `goal`.
pub(crate) fn generate_args(goal: &ReassignmentGoal) -> String {
    let mut args = vec![GENERATE.to_owned()];
    args.extend(list_flag("--remove-broker", &goal.remove_brokers));
    args.extend(list_flag("--add-broker", &goal.add_brokers));
    args.extend(list_flag("--exclude-broker", &goal.excluded_brokers));
    for (id, path) in &goal.remove_log_dirs {
        args.push(command::flag("remove-log-dir", &format!("{id}:{path}")));
    }
    args.extend(goal.rebalance.then(|| "--rebalance".to_owned()));
    if let Some(factor) = goal.replication_factor {
        args.push(format!("--replication-factor {factor}"));
        args.extend(goal.allow_lower.then(|| "--allow-lower".to_owned()));
        args.extend(goal.topics.is_empty().then(|| "--all".to_owned()));
    }
    args.extend(goal.topics.iter().map(|it| topic_flag(it)));
    args.extend(list_flag("--partition", &goal.partitions));
    let excluded = goal.excluded_topics.iter();
    args.extend(excluded.map(|it| format!("--exclude-topic={}", quoted(it))));
    args.join(" ")
}

/// Returns the next step for the selected topics whose partitions have different numbers of
/// replicas. The commands also remove the brokers that `goal` removes, and end in `flags`.
///
/// An interrupted move and an interrupted increase leave the same lists, so the operator chooses.
pub(crate) fn level_factors(
    view: &View,
    goal: &ReassignmentGoal,
    flags: &str,
    is_selected: impl Fn(&str) -> bool,
) -> Option<Remedy> {
    let mut by_counts = BTreeMap::<_, Vec<_>>::new();
    for (name, counts) in view.uneven_topics().filter(|(name, _)| is_selected(name)) {
        by_counts
            .entry(counts.into_inner())
            .or_default()
            .push(name.to_string());
    }
    let brokers = (&view.cluster.broker_ids() - &goal.remove_brokers).len();
    let mut commands = Vec::new();
    for ((lowest, highest), topics) in by_counts {
        let mut levelled = ReassignmentGoal::default();
        levelled.remove_brokers.clone_from(&goal.remove_brokers);
        levelled.excluded_brokers.clone_from(&goal.excluded_brokers);
        levelled.topics = topics;
        for (from, to) in [(highest, lowest), (lowest, highest)] {
            if to == lowest || to <= brokers {
                (levelled.replication_factor, levelled.allow_lower) = (Some(to), to < from);
                let generate = command::klamm(&(generate_args(&levelled) + flags));
                commands.push(format!("# if the replication factor should be {to}"));
                commands.push(format!("{generate} > replicas-{from}-to-{to}.json"));
            }
        }
    }
    (!commands.is_empty()).then(|| Remedy {
        advice: "if a reassignment is unfinished, continue it as the same user on the same host. \
                 Otherwise, generate a file with the topic's replication factor, and execute it:"
            .to_owned(),
        commands,
    })
}

fn list_flag(flag: &str, values: &BTreeSet<impl ToString>) -> Option<String> {
    let list = Vec::from_iter(values.iter().map(ToString::to_string)).join(",");
    (!values.is_empty()).then(|| format!("{flag} {list}"))
}
