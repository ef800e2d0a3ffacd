//! The heading and the next step for each cause of a problem.

use klamm_plan::{BrokerId, BrokerStatus, Cause, Finding, FindingKind, Partition, Topic, View};
use serde::Serialize;

/// A cause, as the report presents it.
#[derive(Serialize)]
pub(super) struct Diagnosis {
    pub(super) cause: &'static str,
    /// The broker or controller at fault.
    node: Option<i32>,
    pub(super) summary: String,
    pub(super) next_steps: Vec<String>,
}

impl Diagnosis {
    /// `kinds` are those of the cause's problems. With `is_forecast`, they exist only after a stop.
    pub(super) fn new(
        view: &View,
        cause: &Cause,
        kinds: &[FindingKind],
        is_forecast: bool,
    ) -> Self {
        let (name, node, summary, next) = describe(view, cause);
        let mut next_steps = vec![next];
        let will_return = matches!(cause, Cause::MissingListener | Cause::BrokerStarting(_));
        if kinds.contains(&FindingKind::Offline) && !is_forecast && !will_return {
            let recover = "run 'klamm recover --dry-run' to see which replicas could bring the \
                           offline partitions back";
            next_steps.push(recover.into());
        }
        Self {
            cause: name,
            node: node.map(|id| id.0),
            summary,
            next_steps,
        }
    }
}

/// Returns the cause's name, node, summary and next step.
fn describe(view: &View, cause: &Cause) -> (&'static str, Option<BrokerId>, String, String) {
    let general = |name, summary: &str, next: &str| (name, None, summary.into(), next.into());
    match *cause {
        Cause::NoQuorum => general(
            "no_quorum",
            "too few controllers",
            "run 'klamm quorum status'; no leader can be elected without a majority of the voters",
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
            // A broker that is frozen or cut off does not know that it was fenced, and acknowledges
            // writes during a graceful shutdown.
            format!(
                "start broker {id}; if it is running, kill it with SIGKILL before you repair its \
                 disks or its connection to the controller, because acks=1 writes to it will be \
                 lost"
            ),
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
                    removal(view, id, "stop", "its connection to the controller"),
                ),
                // If it is only paused, it acknowledges its queued acks=1 writes when it resumes.
                _ => (
                    "broker_silent",
                    removal(view, id, "kill", "its process and its host"),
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
                "run 'klamm check --wait 10m'; if the lag of broker {id} grows, check its load"
            ),
        ),
        Cause::Reassignment => general(
            "reassignment",
            "reassignments have not finished",
            "run 'klamm reassignments' to see their progress, or to cancel stuck ones",
        ),
        Cause::MissingListener => general(
            "missing_listener",
            "leaders lack the listener to which klamm is connected",
            "connect to a listener that every broker has",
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

fn drain(id: BrokerId) -> String {
    format!("run 'klamm drain {id} --plan drain-{id}.json'")
}

fn if_safe(id: BrokerId, action: &str) -> String {
    format!("if 'klamm check --stop {id}' then passes, {action}")
}

/// Advises draining and stopping a faulty broker, as far as its partitions can do without it.
fn removal(view: &View, id: BrokerId, stop: &str, suspects: &str) -> String {
    // A broker that cannot follow may still work as a leader, but then leaves the ISR after a drain.
    let is_needed_as_leader = |topic: &Topic, partition: &Partition| {
        let min_isr = view.cluster.min_isr(topic, partition, partition.leader);
        let others = (partition.isr.iter()).filter(|&&it| it != id && view.is_usable(it));
        partition.leader == Some(id)
            && partition.isr.len() >= min_isr
            && (1..min_isr).contains(&others.count())
    };
    if (view.cluster.partitions()).any(|(_, topic, it)| is_needed_as_leader(topic, it)) {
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
    let problems = view.check_stop(&[id].into()).problems;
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
