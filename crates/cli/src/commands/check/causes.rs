//! The heading and the next step for each cause of a problem.

use std::collections::BTreeSet;

use klamm_plan::{BrokerId, BrokerStatus, Cause, Controllers, FindingKind, View};
use serde::Serialize;

use super::brokers::{UNLESS_GUARDED, drain, hung, if_safe, removal, restart};
use super::cures::{repair_coordinator, repair_link, replace_leader, transfer};
use super::steps::Steps;
use crate::engines::remedy::{Remedy, add_replicas, remove_broker, remove_brokers};
use crate::ui::command;

/// In ZooKeeper mode, an upgraded broker uses its own protocol version unless one is configured.
const PROTOCOL_HINT: &str = ". If it was just upgraded, set its inter.broker.protocol.version to that \
    of the other brokers";

const STUCK_ISR_SUSPECTS: &str =
    "its connection to the controller (search both logs for AlterPartition)";

/// A cause, as the report presents it.
#[derive(Serialize)]
pub(super) struct Diagnosis {
    pub(super) cause: &'static str,
    /// The broker or controller at fault.
    node: Option<i32>,
    /// The other end of a stalled link whose follower is `node`.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<i32>,
    pub(super) summary: String,
    #[serde(flatten)]
    pub(super) steps: Steps,
}

impl Diagnosis {
    /// `kinds` are those of the cause's problems. With nodes to `stop`, they exist only afterwards.
    /// The view `is_complete` if it has all topics and their min ISRs.
    pub(super) fn new(
        view: &View,
        cause: &Cause,
        kinds: &[FindingKind],
        stop: &[BrokerId],
        is_complete: bool,
    ) -> Self {
        let (name, node, summary, next) = describe(view, cause, is_complete);
        let mut steps = vec![match cause {
            Cause::TooFewReplicas if !stop.is_empty() => {
                add_replicas(view, &stop.iter().copied().collect())
            }
            &Cause::VoterLagging(id) if is_observer(view, id) => Remedy {
                advice: next,
                commands: vec![
                    command::klamm(&format!("quorum remove {id}")),
                    command::klamm("quorum add --config NODE_PROPERTIES_FILE --wait 5m"),
                ],
            },
            _ => next.into(),
        }];
        steps.extend(transfer(view, cause));
        if matches!(cause, Cause::CoordinatorDead(_)) {
            // Its groups have stopped, so the transfer cannot wait for the repair.
            steps.reverse();
        }
        let will_return = matches!(
            cause,
            Cause::MissingListener | Cause::BrokerStarting(_) | Cause::NotServing(_)
        );
        if kinds.contains(&FindingKind::Offline) && stop.is_empty() && !will_return {
            let recover = "run 'klamm recover --dry-run' to see which replicas could bring the \
                           offline partitions back";
            steps.push(recover.to_owned().into());
        }
        if let Cause::BrokerDown(id) = *cause {
            steps.extend(remove_broker(view, id));
            let down = down_brokers(view);
            if down.len() > 1 && down.last() == Some(&id) {
                steps.extend(remove_brokers(view, &down));
            }
        }
        Self {
            cause: name,
            node: node.map(|id| id.0),
            leader: match cause {
                Cause::ReplicationStalled { leader, .. } => Some(leader.0),
                _ => None,
            },
            summary,
            steps: Steps(steps),
        }
    }
}

/// Returns the cause's name, node, summary and next step.
fn describe(
    view: &View,
    cause: &Cause,
    is_complete: bool,
) -> (&'static str, Option<BrokerId>, String, String) {
    let general = |name, summary: &str, next: &str| (name, None, summary.into(), next.into());
    match *cause {
        Cause::NoQuorum if matches!(view.controllers, Controllers::Denied(_)) => general(
            "no_quorum",
            "the controller quorum is unknown",
            "allow DescribeQuorum, or stop only nodes that report process.roles=broker",
        ),
        Cause::UnfitSuccessor(id) => (
            "unfit_successor",
            Some(id),
            format!("broker {id} must not take over"),
            String::new(),
        ),
        Cause::NoQuorum => general(
            "no_quorum",
            "too few controllers",
            "run 'klamm quorum status'; no leader can be elected without a majority of the voters",
        ),
        Cause::VoterLagging(id) if is_observer(view, id) => (
            "voter_lagging",
            Some(id),
            format!("controller {id} has run with another metadata directory"),
            format!(
                "start controller {id} if it is down, on its old volume if that is intact. If its \
                 disk was replaced, and 'klamm quorum status' shows it as a caught-up observer, \
                 make it a voter again, from its own host:"
            ),
        ),
        Cause::VoterLagging(id) => (
            "voter_lagging",
            Some(id),
            format!("controller {id} is down or lags behind the quorum leader"),
            format!("start controller {id}, or check its disk and network"),
        ),
        Cause::BrokerDown(id) => (
            "broker_down",
            Some(id),
            format!("broker {id} is down"),
            restart(view, id),
        ),
        Cause::BrokerStarting(id) => (
            "broker_starting",
            Some(id),
            format!("broker {id} is starting"),
            format!(
                "run 'klamm check --wait 10m'; if broker {id} stays fenced, read its log and the \
                 controller's, which may have fenced it as hung"
            ),
        ),
        Cause::BrokerFaulty(id, BrokerStatus::TlsFailed) => (
            "broker_tls_failed",
            Some(id),
            format!("broker {id} cannot be reached over TLS"),
            format!(
                "other brokers pass the same handshake, so correct the certificate or the TLS \
                 settings of broker {id}; {}",
                if_safe(id, "restart it gracefully")
            ),
        ),
        Cause::BrokerFaulty(id, status) => {
            let (name, next) = match status {
                BrokerStatus::Hung if view.brokers[&id].serves_no_follower => {
                    let suspects = "its inter-broker listener, the network to it, or its disks";
                    (
                        "broker_hung",
                        replace_leader(view, cause, suspects, is_complete),
                    )
                }
                BrokerStatus::Hung => ("broker_hung", hung(view, id)),
                // Stopping a slow broker would make an overload worse.
                BrokerStatus::Slow => (
                    "broker_slow",
                    format!("check the disks, network and load of broker {id}"),
                ),
                // It does not learn of the drain, and acknowledges acks=1 writes until it stops.
                BrokerStatus::Stale => (
                    "broker_stale",
                    format!(
                        "if many partitions were just created, let it catch up. Otherwise, {}",
                        removal(
                            view,
                            id,
                            "stop",
                            "its disks and its connection to the controller"
                        )
                    ),
                ),
                // If it is only paused, it acknowledges its queued acks=1 writes when it resumes.
                _ => (
                    "broker_silent",
                    format!(
                        "{UNLESS_GUARDED}, {}",
                        removal(view, id, "kill", "its process and its host")
                    ),
                ),
            };
            let summary = format!("broker {id} is {}", status.name());
            (name, Some(id), summary, next)
        }
        Cause::ReplicationStalled { leader, follower } => (
            "replication_stalled",
            Some(follower),
            format!("broker {follower} does not replicate from broker {leader}"),
            repair_link(leader, Some(follower)),
        ),
        Cause::CommitsStalled(id) => (
            "commits_stalled",
            Some(id),
            format!("a follower does not replicate from broker {id}"),
            repair_link(id, None),
        ),
        Cause::IsrStuck(id) => (
            "isr_stuck",
            Some(id),
            format!("broker {id} does not add caught-up replicas to its ISRs"),
            replace_leader(view, cause, STUCK_ISR_SUSPECTS, is_complete),
        ),
        Cause::CoordinatorDead(id) => (
            "coordinator_dead",
            Some(id),
            format!("the group coordinator on broker {id} does not serve some of its groups"),
            repair_coordinator(id),
        ),
        Cause::NotServing(id) => (
            "not_serving",
            Some(id),
            format!("broker {id} does not serve some of its partitions"),
            format!(
                "run 'klamm check --wait 2m'; if that fails, search the log of broker {id} for \
                 errors about these partitions; {}; otherwise, expect its restart to interrupt \
                 writes to other partitions",
                if_safe(id, "restart it gracefully")
            ),
        ),
        Cause::Throttled(id) => (
            "throttled",
            Some(id),
            format!("replicas on broker {id} are behind, and a replication throttle lists them"),
            "run 'klamm check --wait 10m', or raise leader.replication.throttled.rate and \
             follower.replication.throttled.rate"
                .into(),
        ),
        // A failed directory lists no replicas, so it cannot be drained with --log-dir.
        Cause::LogDirFailed(id) => (
            "log_dir_failed",
            Some(id),
            format!("a log directory of broker {id} has failed"),
            format!(
                "{}; {}",
                drain(id),
                if_safe(id, "stop it, and repair the disk")
            ),
        ),
        Cause::ReplicasLagging(id) => (
            "replicas_lagging",
            Some(id),
            format!("replicas on broker {id} are out of sync"),
            format!(
                "run 'klamm check --wait 10m'; if the lag of broker {id} grows, check its load{}",
                if view.uses_zookeeper {
                    PROTOCOL_HINT
                } else {
                    ""
                }
            ),
        ),
        Cause::Reassignment => general(
            "reassignment",
            "reassignments have not finished",
            "run 'klamm reassignments' to see their progress, or to cancel stuck ones",
        ),
        Cause::MissingListener if view.uses_zookeeper => general(
            "missing_listener",
            "brokers have stopped, or lack the listener to which klamm is connected",
            "start any of them that has stopped; otherwise, connect to a listener that every broker \
             has, and restore this one if applications still use it",
        ),
        Cause::MissingListener => general(
            "missing_listener",
            "brokers lack the listener to which klamm is connected",
            "connect to a listener that every broker has; if applications still use this one, \
             restore it in listeners and advertised.listeners",
        ),
        Cause::NoEligibleLeader => general(
            "no_eligible_leader",
            "no running replica is eligible to lead",
            "run 'klamm leaders --partitions' to see the last in-sync replicas",
        ),
        Cause::TooManyNodes => general(
            "too_many_nodes",
            "these nodes share too many replicas",
            "stop fewer nodes together, or one at a time",
        ),
        Cause::TooFewReplicas => general(
            "too_few_replicas",
            "partitions have too few replicas",
            "add replicas or lower min.insync.replicas, or accept this with --exclude-topic",
        ),
        _ => general(
            "unreadable",
            "topics could not be checked",
            "grant DESCRIBE and DESCRIBE_CONFIGS on the topics, or skip them with --exclude-topic",
        ),
    }
}

/// A voter of a dynamic quorum becomes an observer if it returns with a new directory id.
fn is_observer(view: &View, id: BrokerId) -> bool {
    matches!(&view.controllers, Controllers::Quorum(it) if it.observers.contains(&id))
}

fn down_brokers(view: &View) -> BTreeSet<BrokerId> {
    let mut ids = view.cluster.broker_ids();
    ids.retain(|id| {
        !view.brokers.contains_key(id) && !view.starting.contains(id) && !view.unlisted.contains(id)
    });
    ids
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::testing::cluster;

    fn quorum(observers: &[BrokerId]) -> Controllers {
        let mut quorum = klamm_plan::Quorum::default();
        quorum.voters.insert(BrokerId(9));
        quorum.caught_up.insert(BrokerId(9));
        quorum.observers.extend(observers);
        Controllers::Quorum(quorum)
    }

    #[test]
    fn sigkill_needs_proof_that_the_broker_is_not_starting() {
        let mut view = View::new(cluster(&[1], &[("t", 0, 1, &[1, 3], &[1])]));
        for (controllers, uses_zookeeper) in [
            (Controllers::Unknown, true),
            (quorum(&[]), true),
            (Controllers::Denied([].into()), false),
            (Controllers::Unavailable("timeout".into()), false),
        ] {
            view.controllers = controllers;
            view.uses_zookeeper = uses_zookeeper;
            let text = restart(&view, BrokerId(3));
            assert!(
                text.contains("recovering") && !text.contains("kill"),
                "{text}"
            );
        }
    }

    #[test]
    fn wiped_voter_is_recognized() {
        let mut view = View::new(cluster(&[1], &[]));
        view.controllers = quorum(&[BrokerId(2)]);
        for (id, advice, commands) in [(2, "old volume", 2), (3, "start controller 3", 0)] {
            let cause = Cause::VoterLagging(BrokerId(id));
            let step = &Diagnosis::new(&view, &cause, &[], &[], true).steps.0[0];
            assert!(step.advice.contains(advice), "{step:?}");
            assert_eq!(step.commands.len(), commands);
        }
    }

    #[test]
    fn lost_brokers_are_removed_together() {
        let command = "klamm reassignments --generate --remove-broker 2,3 > remove-2-3.json";
        for (up, expected) in [(&[1, 4, 5][..], &[command][..]), (&[1, 4], &[])] {
            let view = View::new(cluster(up, &[("t", 0, 1, &[1, 2, 3], &[1])]));
            let steps =
                Diagnosis::new(&view, &Cause::BrokerDown(BrokerId(3)), &[], &[], true).steps;
            assert_eq!(
                Vec::from_iter(steps.0.into_iter().flat_map(|it| it.commands)),
                expected
            );
        }
    }

    #[test]
    fn sigkill_is_not_advised_for_an_in_sync_broker() {
        for (leader, isr, advice, is_killed) in [
            (1, &[1][..], "guard", true),
            (1, &[1, 3], "listener", false),
            (-1, &[3], "avoid killing", false),
        ] {
            let partitions = [
                ("t", 0, leader, &[1, 3][..], isr),
                ("t", 1, 1, &[1, 3], &[1]),
            ];
            let mut view = View::new(cluster(&[1], &partitions));
            view.unlisted = view.cluster.unlisted_brokers();
            view.controllers = quorum(&[]);
            let problems = view.check_health().problems;
            assert_eq!(problems.len(), 3 - view.unlisted.len());
            for (cause, _) in problems {
                let (.., text) = describe(&view, &cause, true);
                assert!(text.contains(advice), "{text}");
                assert_eq!(text.contains("SIGKILL"), is_killed, "{text}");
            }
        }
    }
}
