//! The next steps that need new replicas. A `klamm reassignments --generate` command is offered only
//! if its placement succeeds on the current view.

pub(crate) mod goals;

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::{
    BrokerId, Controllers, PartitionId, PlacementObstacle, PlacementOptions, View, fill_brokers,
    place_replicas,
};

use crate::ui::command;
use crate::ui::escape::quoted;
use crate::ui::table::abridged;

const GENERATE: &str = "reassignments --generate";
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
pub(crate) fn add_replicas(view: &View, nodes: &BTreeSet<BrokerId>) -> Remedy {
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
            let args = format!("{GENERATE} --replication-factor {factor} {topics}");
            commands.push(format!(
                "{} > replicas-{factor}.json",
                command::klamm(&args)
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

/// Returns the next step for the brokers that host no replica. `view` must have all topics.
pub(crate) fn fill_empty_brokers(view: &View) -> Option<Remedy> {
    let mut ids = BTreeSet::from_iter(view.brokers.keys().copied());
    ids.retain(|&id| view.brokers[&id].hosts_no_replica() && view.accepts_replicas(id));
    if ids.is_empty() {
        return None;
    }
    let filling = fill_brokers(view, &ids, |_, _| true).ok()?;
    let ids = Vec::from_iter(ids.iter().map(ToString::to_string));
    let (list, file) = (ids.join(","), format!("add-{}.json", ids.join("-")));
    let command = command::klamm(&format!("{GENERATE} --add-broker {list}"));
    (!filling.assignments.is_empty()).then(|| Remedy {
        advice: "unless an empty broker is being retired, give it its share of the replicas:"
            .into(),
        commands: vec![format!("{command} > {file}")],
    })
}

/// Returns the next step in case a broker that is down never returns, unless its replicas are
/// already being replaced. `view` must have all topics.
pub(crate) fn remove_broker(view: &View, id: BrokerId) -> Option<Remedy> {
    let mut options = PlacementOptions::default();
    options.remove.insert(id);
    let obstacles = place_replicas(view, &options, |_, _| true)
        .err()
        .unwrap_or_default();
    let blocked = BTreeSet::from_iter(obstacles.values().flatten().map(|(name, _)| name.as_str()));
    let others = place_replicas(view, &options, |name, _| !blocked.contains(name));
    let can_move = others.is_ok_and(|it| !it.is_empty()) && blocked.len() <= MAX_TOPICS;
    let step = match (blocked.is_empty(), can_move) {
        (true, false) => return None,
        (true, true) => "replace its replicas:".to_owned(),
        (false, false) => reuse_id(view, &obstacles),
        (false, true) => reuse_id(view, &obstacles) + ". Some topics can get new replicas now:",
    };
    // A voter with an empty log can help to elect a leader that lacks committed metadata.
    let caution = match &view.controllers {
        Controllers::Quorum(quorum) if quorum.voters.contains(&id) => {
            "it is also a controller, so follow docs/nodes/quorum-recovery.md before you format \
             any node with its id; for its partitions, "
        }
        Controllers::Unavailable(_) | Controllers::Denied(_) => {
            "check whether it is also a controller, and if so, follow \
             docs/nodes/quorum-recovery.md before you format any node with its id; for its \
             partitions, "
        }
        _ => "",
    };
    let mut args = vec![format!("{GENERATE} --remove-broker {id}")];
    args.extend(
        blocked
            .iter()
            .map(|name| format!("--exclude-topic={}", quoted(name))),
    );
    let command = format!("{} > remove-{id}.json", command::klamm(&args.join(" ")));
    Some(Remedy {
        advice: format!("if broker {id} is lost for good, {caution}{step}"),
        commands: Vec::from_iter(can_move.then_some(command)),
    })
}

/// Returns the next step in case several brokers never return, if all their replicas can be replaced.
/// They must be removed together, because no new replica list may name a broker that is down.
pub(crate) fn remove_brokers(view: &View, ids: &BTreeSet<BrokerId>) -> Option<Remedy> {
    let mut options = PlacementOptions::default();
    options.remove.clone_from(ids);
    let assignments = place_replicas(view, &options, |_, _| true).ok()?;
    let ids = Vec::from_iter(ids.iter().map(ToString::to_string));
    let (list, file) = (ids.join(","), format!("remove-{}.json", ids.join("-")));
    let command = command::klamm(&format!("{GENERATE} --remove-broker {list}"));
    (!assignments.is_empty()).then(|| Remedy {
        advice: format!(
            "if brokers {list} are all lost for good, replace their replicas together:"
        ),
        commands: vec![format!("{command} > {file}")],
    })
}

/// Advises an empty broker in place of one whose replicas cannot be reassigned, if that is safe. An
/// offline partition could elect the empty replica, and the others would then truncate their logs.
fn reuse_id(view: &View, obstacles: &BTreeMap<PlacementObstacle, BTreeSet<PartitionId>>) -> String {
    let leaderless = Vec::from_iter(
        obstacles
            .get(&PlacementObstacle::NoLeader)
            .into_iter()
            .flatten(),
    );
    let mut partitions =
        (leaderless.iter()).filter_map(|(name, index)| view.cluster.partition(name, *index));
    let replace = "start a new broker with the same id and empty, formatted log directories";
    if partitions.any(|it| it.replicas.len() > 1) {
        "first recover its offline partitions that have another replica, and check again".to_owned()
    } else if obstacles.contains_key(&PlacementObstacle::Hidden) {
        "check again as a user who may describe all topics".to_owned()
    } else if leaderless.is_empty() {
        format!("{replace}; it copies the replicas from their leaders")
    } else {
        let names = leaderless
            .iter()
            .map(|(name, index)| format!("{name}-{index}"));
        let names = abridged(names, MAX_TOPICS);
        format!("{replace}; the partitions with no other replica ({names}) lose all their records")
    }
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
    fn replacing_a_voter_comes_with_a_caution() {
        let mut view = View::new(cluster(&[1], &[("t", 0, 1, &[1, 3], &[1])]));
        let mut quorum = klamm_plan::Quorum::default();
        quorum.voters.insert(BrokerId(3));
        let lost = Controllers::Unavailable("timeout".into());
        for controllers in [Controllers::Quorum(quorum), lost] {
            view.controllers = controllers;
            let remedy = remove_broker(&view, BrokerId(3)).unwrap();
            assert!(remedy.advice.contains("also a controller"), "{remedy:?}");
        }
    }

    #[test]
    fn only_feasible_topics_get_a_command() {
        let partitions = [
            ("-a", 0, 1, &[1][..], &[1][..]),
            ("lost", 0, -1, &[3], &[]),
            ("strict", 0, 1, &[1, 2, 3], &[1, 2]),
        ];
        let mut view = View::new(cluster(&[1, 2], &partitions));
        view.cluster.topics.get_mut("strict").unwrap().min_isr = 3;
        let Remedy { advice, commands } = add_replicas(&view, &view.cluster.broker_ids());
        let command =
            format!("klamm {GENERATE} --replication-factor 2 --topic=-a > replicas-2.json");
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
            let remedy = remove_broker(&view, BrokerId(3)).unwrap();
            assert!(remedy.advice.contains(text), "{remedy:?}");
            assert_eq!(remedy.commands.len(), commands);
        }
    }
}
