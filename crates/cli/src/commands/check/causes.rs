//! The heading and the next step for each cause of a problem.

use klamm_plan::{BrokerId, BrokerStatus, Cause, FindingKind};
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
    pub(super) fn new(cause: &Cause, kinds: &[FindingKind], is_forecast: bool) -> Self {
        let (name, node, summary, next) = describe(cause);
        let mut next_steps = vec![next];
        if kinds.contains(&FindingKind::Offline) && !is_forecast && *cause != Cause::MissingListener
        {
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
fn describe(cause: &Cause) -> (&'static str, Option<BrokerId>, String, String) {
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
            format!("start broker {id}, or check its disks and its connection to the controller"),
        ),
        Cause::BrokerFaulty(id, status) => {
            let (name, repair) = match status {
                BrokerStatus::Hung => ("broker_hung", "kill the broker and check its disks"),
                BrokerStatus::Stale => ("broker_stale", "check its connection to the controller"),
                _ => ("broker_silent", "check whether it is running"),
            };
            let next = format!("run 'klamm drain {id} --plan drain-{id}.json', then {repair}");
            (
                name,
                Some(id),
                format!("broker {id} is {}", status.name()),
                next,
            )
        }
        Cause::LogDirFailed(id) => {
            // A failed directory lists no replicas, so it cannot be drained with --log-dir.
            let next = format!(
                "run 'klamm drain {id} --plan drain-{id}.json' and 'klamm check --stop {id}', then \
                 stop the broker and repair the disk"
            );
            let summary = format!("a log directory of broker {id} has failed");
            ("log_dir_failed", Some(id), summary, next)
        }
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
