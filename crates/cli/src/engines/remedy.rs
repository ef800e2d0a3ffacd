//! The next steps that need new replicas. A `klamm reassignments --generate` command is offered only
//! if its placement succeeds on the current view.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{BrokerId, PlacementObstacle, PlacementOptions, View, place_replicas};

use crate::ui::escape::quoted;
use crate::ui::table::abridged;

const GENERATE: &str = "klamm reassignments --generate";
/// The number of topics that a sentence names.
const MAX_TOPICS: usize = 20;

/// A next step, and the shell commands that carry it out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remedy {
    pub(crate) advice: String,
    pub(crate) commands: Vec<String>,
}

impl From<String> for Remedy {
    fn from(advice: String) -> Self {
        let commands = Vec::new();
        Self { advice, commands }
    }
}

/// Returns the next step for the topics that have too few replicas for one of `nodes` to stop.
/// `flags` are the connection flags.
pub(crate) fn add_replicas(view: &View, nodes: &BTreeSet<BrokerId>, flags: &str) -> Remedy {
    let blockers = view.roll_blockers(nodes);
    let mut by_factor: BTreeMap<usize, BTreeSet<&str>> = BTreeMap::new();
    for (topic, &factor) in &blockers {
        by_factor.entry(factor).or_default().insert(topic);
    }
    let brokers = view.cluster.broker_ids().len();
    let (mut steps, mut commands) = (Vec::new(), Vec::new());
    for (factor, mut topics) in by_factor {
        if factor > brokers {
            let names = abridged(topics, MAX_TOPICS);
            steps.push(match brokers {
                1 => format!("add a broker for more replicas of {names}"),
                _ => format!(
                    "add a broker, or lower min.insync.replicas to {} for {names}",
                    brokers - 1
                ),
            });
            continue;
        }
        let mut options = PlacementOptions::default();
        options.replication_factor = factor;
        let placed = place_replicas(view, &options, |name, _| topics.contains(name));
        for (obstacle, partitions) in placed.err().unwrap_or_default() {
            let blocked = BTreeSet::from_iter(partitions.iter().map(|(name, _)| name.as_str()));
            topics.retain(|name| !blocked.contains(name));
            let names = abridged(blocked, MAX_TOPICS);
            steps.push(format!("add replicas to {names} later ({obstacle})"));
        }
        if !topics.is_empty() {
            let topics = Vec::from_iter(topics.into_iter().map(topic_flag)).join(" ");
            commands.push(format!(
                "{GENERATE} --replication-factor {factor} {topics} {flags} > replicas-{factor}.json"
            ));
        }
    }
    if !commands.is_empty() {
        steps.push("add replicas as shown below".to_owned());
    }
    steps.push("--exclude-topic accepts an outage during the restart instead".to_owned());
    let advice = steps.join("; ");
    Remedy { advice, commands }
}

/// Returns the next step in case a broker that is down never returns, unless its replicas are
/// already being replaced. `flags` are the connection flags.
pub(crate) fn remove_broker(view: &View, id: BrokerId, flags: &str) -> Option<Remedy> {
    let mut options = PlacementOptions::default();
    options.remove.insert(id);
    let condition = format!("if broker {id} is lost for good");
    let mut obstacles = match place_replicas(view, &options, |_, _| true) {
        Ok(assignments) => {
            let command = format!("{GENERATE} --remove-broker {id} {flags} > remove-{id}.json");
            return (!assignments.is_empty()).then(|| Remedy {
                advice: format!("{condition}, replace its replicas:"),
                commands: vec![command],
            });
        }
        Err(obstacles) => obstacles,
    };
    let leaderless = obstacles
        .remove(&PlacementObstacle::NoLeader)
        .unwrap_or_default();
    let mut partitions =
        (leaderless.iter()).filter_map(|(name, index)| view.cluster.partition(name, *index));
    // An empty replica could be elected, and the surviving ones would then truncate their logs.
    if partitions.any(|it| it.replicas.len() > 1) {
        let advice = "first recover its partitions that have another replica, and then check again";
        return Some(format!("{condition}, {advice}").into());
    }
    let effect = match leaderless.is_empty() {
        true => "it copies the replicas from their leaders",
        false => "the partitions that have no other replica lose all their records",
    };
    let advice = "start a new broker with the same id and empty, formatted log directories";
    Some(format!("{condition}, {advice}; {effect}").into())
}

/// Formats `--topic` for klamm and for Apache Kafka's tools. A topic name can start with a hyphen.
pub(crate) fn topic_flag(name: &str) -> String {
    let separator = if name.starts_with('-') { '=' } else { ' ' };
    format!("--topic{separator}{}", quoted(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn only_feasible_topics_get_a_command() {
        let partitions = [
            ("-a", 0, 1, &[1][..], &[1][..]),
            ("lost", 0, -1, &[3], &[]),
            ("strict", 0, 1, &[1, 2, 3], &[1, 2]),
        ];
        let mut view = View::new(cluster(&[1, 2], &partitions));
        view.cluster.topics.get_mut("strict").unwrap().min_isr = 3;
        let Remedy { advice, commands } = add_replicas(&view, &view.cluster.broker_ids(), "FLAGS");
        let command =
            format!("{GENERATE} --replication-factor 2 --topic=-a FLAGS > replicas-2.json");
        assert_eq!(commands, [command]);
        for text in ["to lost later", "min.insync.replicas to 2 for strict"] {
            assert!(advice.contains(text), "{advice}");
        }
    }

    #[test]
    fn empty_replacement_is_not_advised_while_another_replica_awaits_recovery() {
        for (up, leader, replicas, isr, text, commands) in [
            (&[1, 2][..], 1, &[1, 3][..], &[1][..], "replace its", 1),
            (&[1], 1, &[1, 3], &[1], "same id", 0),
            (&[1], -1, &[1, 3], &[], "first recover", 0),
            (&[1], -1, &[3], &[], "lose all their records", 0),
        ] {
            let view = View::new(cluster(up, &[("t", 0, leader, replicas, isr)]));
            let remedy = remove_broker(&view, BrokerId(3), "").unwrap();
            assert!(remedy.advice.contains(text), "{remedy:?}");
            assert_eq!(remedy.commands.len(), commands);
        }
    }
}
