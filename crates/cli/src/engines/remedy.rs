//! The wording of next steps. Those in this file need new replicas, and have a
//! `klamm reassignments --generate` command only if its placement succeeds on the current view.

pub(crate) mod goals;
mod list;
mod min_isr;
mod risks;
mod subject;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::advice::{IdReuse, Replacement, is_internal_topic};
use klamm_plan::{BrokerId, PlacementOptions, View, place_replicas};

pub(crate) use self::list::StepList;
use crate::ui::command;
use crate::ui::escape::quoted;
use crate::ui::names::MAX_TOPICS;
use crate::ui::table::abridged;

const GENERATE: &str = "reassignments --generate";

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

/// Returns the next step in case a broker that is down never returns, unless its replicas are
/// already being replaced. `view` must have all topics.
pub(crate) fn remove_broker(view: &View, id: BrokerId) -> Option<Remedy> {
    let ids = [id].into();
    let mut remedy = replace_brokers(&ids, &Replacement::of(view, &ids)?);

    remedy.advice = format!("if broker {id} is lost for good, {}", remedy.advice);
    Some(remedy)
}

fn replace_brokers(ids: &BTreeSet<BrokerId>, replacement: &Replacement) -> Remedy {
    let mut advice = String::new();
    if replacement.may_be_voter {
        advice += "follow docs/nodes/quorum-recovery.md before you format a node that is also a \
                   controller. For the partitions, ";
    }
    advice += &match &replacement.reuse {
        Some(reuse) => reuse_id(reuse),
        None => "plan new replicas on other brokers, and execute that plan".to_owned(),
    };

    let Some(excluded) = &replacement.move_except else {
        return advice.into();
    };
    if replacement.reuse.is_some() {
        advice += ". Or move its replicas to other brokers, for the topics that allow it";
    }

    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    let mut args = format!("{GENERATE} --remove-broker {}", ids.join(","));
    for name in excluded {
        args += &format!(" --exclude-topic={}", quoted(name));
    }

    let command = format!("{} > remove-{}.json", command::klamm(&args), ids.join("-"));
    Remedy {
        advice,
        commands: vec![command],
    }
}

fn reuse_id(reuse: &IdReuse) -> String {
    let replace = "start a new broker with the same id and empty, formatted log directories";

    match reuse {
        IdReuse::Safe => format!("{replace}. It copies the replicas from their leaders"),
        IdReuse::Unverified => "check again as a user who may describe all topics".to_owned(),
        IdReuse::AfterRecovery => {
            "first recover the offline partitions that have another replica".to_owned()
        }
        IdReuse::Empties(partitions) => {
            let mut topics: Vec<_> = partitions.iter().map(|(name, _)| name).collect();
            topics.dedup();
            topics.sort_by_key(|name| is_internal_topic(name));

            let names = abridged(topics, MAX_TOPICS);
            format!(
                "{replace}. The unreplicated partitions of {names} on it lose all their records"
            )
        }
    }
}

/// Formats `--topic` for klamm and for Apache Kafka's tools. A topic name can start with a hyphen.
pub(crate) fn topic_flag(name: &str) -> String {
    let separator = if name.starts_with('-') { '=' } else { ' ' };
    format!("--topic{separator}{}", quoted(name))
}

#[cfg(test)]
mod tests {
    use klamm_plan::Controllers;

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
            (&[1, 2][..], 1, &[1, 3][..], &[1][..], "plan new", 1),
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
