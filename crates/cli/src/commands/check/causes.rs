//! The heading and the next step for each cause of a problem.

use std::collections::BTreeSet;

use klamm_plan::{BrokerId, BrokerStatus, Cause, Controllers, Finding, FindingKind, View};
use serde::Serialize;

use super::steps::Steps;
use crate::engines::remedy::{add_replicas, remove_broker, remove_brokers};

const GUARD_HINT: &str = "a klamm guard has paused it, leave it to the guard";

/// In ZooKeeper mode, an upgraded broker uses its own protocol version unless one is configured.
const PROTOCOL_HINT: &str = ". If it was just upgraded, set its inter.broker.protocol.version to that \
    of the other brokers";

/// A cause, as the report presents it.
#[derive(Serialize)]
pub(super) struct Diagnosis {
    pub(super) cause: &'static str,
    /// The broker or controller at fault.
    node: Option<i32>,
    pub(super) summary: String,
    #[serde(flatten)]
    pub(super) steps: Steps,
}

impl Diagnosis {
    /// `kinds` are those of the cause's problems. With nodes to `stop`, they exist only afterwards.
    pub(super) fn new(
        view: &View,
        cause: &Cause,
        kinds: &[FindingKind],
        stop: &[BrokerId],
    ) -> Self {
        let (name, node, summary, next) = describe(view, cause);
        let mut steps = vec![match cause {
            Cause::TooFewReplicas if !stop.is_empty() => {
                add_replicas(view, &stop.iter().copied().collect())
            }
            _ => next.into(),
        }];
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
            summary,
            steps: Steps(steps),
        }
    }
}

/// Returns the cause's name, node, summary and next step.
fn describe(view: &View, cause: &Cause) -> (&'static str, Option<BrokerId>, String, String) {
    let general = |name, summary: &str, next: &str| (name, None, summary.into(), next.into());
    match *cause {
        Cause::NoQuorum if matches!(view.controllers, Controllers::Denied(_)) => general(
            "no_quorum",
            "the controller quorum is unknown",
            "allow DescribeQuorum, or stop only nodes that report process.roles=broker",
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
                "run 'klamm quorum status'. If controller {id} is caught up only as an observer, \
                 restart it on its old volume, or follow \"Replacing a disk\" in \
                 docs/nodes/quorum-recovery.md; otherwise, start it"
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
                BrokerStatus::Hung => (
                    "broker_hung",
                    removal(view, id, "kill", "its disks and inter-broker listener"),
                ),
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
                        "if {GUARD_HINT}. Otherwise, {}",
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
            format!("broker {follower} receives no records from broker {leader}"),
            format!(
                "check the disks of broker {follower}, the inter-broker listener of broker \
                 {leader}, and the network between them"
            ),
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

/// Advises starting a broker that is down. Its process may still run, frozen or cut off.
fn restart(view: &View, id: BrokerId) -> String {
    let mut partitions = view.cluster.partitions();
    let otherwise = if partitions.any(|(.., it)| it.is_offline() && it.replicas.contains(&id)) {
        // After an unclean shutdown, the broker would no longer be an eligible leader replica.
        "repair its disks or its connection to the controller, and avoid killing it: it may be \
         the last in-sync replica of the offline partitions"
    } else if view.uses_zookeeper || !matches!(view.controllers, Controllers::Quorum(_)) {
        // Only the quorum shows which fenced brokers are starting.
        "read its log, and let it finish if it is recovering its logs; otherwise, check its disks \
         and its connection to the cluster"
    } else {
        // It does not know that it was fenced, and acknowledges writes during a graceful shutdown.
        "kill it with SIGKILL before you repair its disks or its connection to the controller, \
         because acks=1 writes to it will be lost"
    };
    format!(
        "start broker {id}. If {GUARD_HINT}. If it is already running and not paused, \
         {otherwise}"
    )
}

fn drain(id: BrokerId) -> String {
    format!("run 'klamm drain {id} --plan drain-{id}.json'")
}

fn if_safe(id: BrokerId, action: &str) -> String {
    format!("if 'klamm check --stop {id}' then passes, {action}")
}

/// Advises draining and stopping a faulty broker, as far as its partitions can do without it.
fn removal(view: &View, id: BrokerId, stop: &str, suspects: &str) -> String {
    if !view.drain_blockers(id).is_empty() {
        return format!(
            "check {suspects}; do not drain or {stop} it while it accepts writes, because some \
             partitions that it leads need it for their min ISR"
        );
    }
    // No drain can make `check --stop` pass for the only in-sync replica.
    let is_only_in_sync = |(_, finding): &(Cause, Finding)| {
        let partition = finding.partition.as_ref();
        let partition = partition.and_then(|(name, index)| view.cluster.partition(name, *index));
        partition.is_some_and(|it| it.isr == [id])
    };
    let mut problems = view.check_stop(&[id].into()).problems;
    // The drain resolves this one.
    problems.retain(|(cause, _)| *cause != Cause::BrokerFaulty(id, BrokerStatus::Hung));
    let only = "it is the only in-sync replica of some partitions";
    let then = if !problems.iter().any(is_only_in_sync) {
        if_safe(id, &format!("{stop} it, and check {suspects}"))
    } else if problems.iter().all(is_only_in_sync) {
        format!(
            "{only}, so check {suspects}, or restart it gracefully, which takes them offline \
             until it returns"
        )
    } else {
        format!("{only}, and 'klamm check --stop {id}' finds more problems, so check {suspects}")
    };
    let mut led = (view.cluster.partitions()).filter(|(.., it)| it.leader == Some(id));
    let serves_no_follower = view
        .brokers
        .get(&id)
        .is_some_and(|it| it.serves_no_follower);
    if serves_no_follower && led.all(|(.., it)| it.isr == [id]) {
        return format!("a drain cannot move its leadership; {then}");
    }
    let condition = match view.brokers.get(&id).is_some_and(|it| it.is_unconfirmed) {
        true => {
            "check any proxy or firewall between klamm and the broker; only if it does not \
                 respond on its own host either, "
        }
        false => "",
    };
    format!(
        "{condition}{}, which can lose its latest acks=1 writes; {then}",
        drain(id)
    )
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
        for (id, advice) in [(2, "old volume"), (3, "start controller 3")] {
            let (.., text) = describe(&view, &Cause::VoterLagging(BrokerId(id)));
            assert!(text.contains(advice), "{text}");
        }
    }

    #[test]
    fn lost_brokers_are_removed_together() {
        let command = "klamm reassignments --generate --remove-broker 2,3 > remove-2-3.json";
        for (up, expected) in [(&[1, 4, 5][..], &[command][..]), (&[1, 4], &[])] {
            let view = View::new(cluster(up, &[("t", 0, 1, &[1, 2, 3], &[1])]));
            let steps = Diagnosis::new(&view, &Cause::BrokerDown(BrokerId(3)), &[], &[]).steps;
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
            (-1, &[3], "guard", false),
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
                let (.., text) = describe(&view, &cause);
                assert!(text.contains(advice), "{text}");
                assert_eq!(text.contains("SIGKILL"), is_killed, "{text}");
            }
        }
    }

    #[test]
    fn check_advises_killing_a_faulty_broker_only_if_its_partitions_keep_their_min_isr() {
        for (isr, is_drained, advice) in [
            (&[1, 2, 3][..], true, "kill it, and"),
            (&[1, 2], false, "need it for their min ISR"),
            (&[1], true, "restart it gracefully"),
        ] {
            let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 1, &[1, 2, 3], isr)]));
            (view.cluster.topics.values_mut()).for_each(|topic| topic.min_isr = 2);
            let text = removal(&view, BrokerId(1), "kill", "its disks");
            assert!(text.contains(advice), "{text}");
            assert_eq!(text.contains("klamm drain"), is_drained, "{text}");
        }
    }

    #[test]
    fn check_advises_ruling_out_the_network_if_only_its_own_request_has_failed() {
        let mut view = View::new(cluster(&[1, 2, 3], &[("t", 0, 1, &[1, 2, 3], &[1, 2, 3])]));
        for (is_unconfirmed, start) in [(true, "check any proxy"), (false, "run 'klamm drain")] {
            view.brokers.get_mut(&BrokerId(1)).unwrap().is_unconfirmed = is_unconfirmed;
            let text = removal(&view, BrokerId(1), "kill", "its disks");
            assert!(text.starts_with(start), "{text}");
        }
    }

    #[test]
    fn check_advises_restarting_the_only_in_sync_replica_only_if_no_other_partition_needs_it() {
        for (isr, is_restarted) in [(&[2, 1, 3][..], true), (&[2, 1], false)] {
            let partitions = [
                ("t", 0, 1, &[1][..], &[1][..]),
                ("t", 1, 2, &[2, 1, 3], isr),
            ];
            let mut view = View::new(cluster(&[1, 2, 3], &partitions));
            (view.cluster.topics.values_mut()).for_each(|topic| topic.min_isr = 2);
            let text = removal(&view, BrokerId(1), "stop", "its disks");
            assert_eq!(text.contains("restart it"), is_restarted, "{text}");
        }
    }
}
