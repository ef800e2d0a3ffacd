//! The name and the heading of each cause of a problem.

use std::collections::BTreeSet;

use klamm_plan::{BrokerId, BrokerStatus, Cause, Controllers, View};
use serde::Serialize;

use super::steps::Steps;
use crate::engines::remedy::StepList;
use crate::ui::names::name_nodes;

/// A cause, as the report presents it.
#[derive(Serialize)]
pub(super) struct Diagnosis {
    cause: &'static str,
    /// The broker or controller at fault.
    pub(super) node: Option<i32>,
    /// The other end of a stalled link whose follower is `node`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) leader: Option<i32>,
    pub(super) summary: String,
    #[serde(flatten)]
    steps: Steps,
    /// The table shows the causes with the same heading together.
    #[serde(skip)]
    pub(super) heading: Heading,
    /// Whether the fault is that of single partitions, which the operator must find in a log.
    #[serde(skip)]
    pub(super) names_partitions: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Heading {
    General(&'static str),
    /// The words after one broker, and after several.
    Brokers(&'static str, &'static str),
    /// The same for controllers.
    Voters(&'static str, &'static str),
    /// The words before the brokers, and after them.
    Around(&'static str, &'static str),
    Links,
}

impl Diagnosis {
    pub(super) fn new(view: &View, cause: &Cause, steps: &StepList) -> Self {
        let (name, node, heading) = describe(view, cause);
        let leader = match cause {
            Cause::ReplicationStalled { leader, .. } => Some(leader.0),
            _ => None,
        };
        let summary = match cause {
            Cause::ReplicationStalled { leader, follower } => {
                format!("broker {follower} does not replicate from broker {leader}")
            }
            Cause::CommitsStalled(id) => format!("a follower does not replicate from broker {id}"),
            _ => heading.text(&node.into_iter().collect()),
        };

        Self {
            cause: name,
            node: node.map(|id| id.0),
            leader,
            summary,
            steps: Steps(steps.select(|causes| causes.contains(cause))),
            heading,
            names_partitions: matches!(cause, Cause::NotServing(_) | Cause::CoordinatorDead(_)),
        }
    }
}

impl Heading {
    pub(super) const DOWN: Self = Self::Brokers("is down", "are down");

    pub(super) fn text(self, nodes: &BTreeSet<BrokerId>) -> String {
        let brokers = name_nodes("broker", nodes);
        let voters = name_nodes("controller", nodes);
        let by_number = |one, several| if nodes.len() == 1 { one } else { several };

        match self {
            Self::General(text) => text.to_owned(),
            Self::Brokers(one, several) => format!("{brokers} {}", by_number(one, several)),
            Self::Voters(one, several) => format!("{voters} {}", by_number(one, several)),
            Self::Around(before, after) => format!("{before} {brokers} {after}"),
            Self::Links => format!("replication has stalled among {brokers}"),
        }
    }
}

/// Returns the cause's name, node and heading.
fn describe(view: &View, cause: &Cause) -> (&'static str, Option<BrokerId>, Heading) {
    use Heading::{Around, Brokers, Links, Voters};
    let general = |name, text| (name, None, Heading::General(text));

    match *cause {
        Cause::NoQuorum if matches!(view.controllers, Controllers::Denied(_)) => {
            general("no_quorum", "the controller quorum is unknown")
        }
        Cause::NoQuorum if view.has_unknown_brokers() => {
            general("no_quorum", "the controller does not know the brokers")
        }
        Cause::NoQuorum => general("no_quorum", "too few controllers"),
        Cause::VoterLagging(id) if view.has_new_metadata_directory(id) => (
            "voter_lagging",
            Some(id),
            Voters(
                "has run with another metadata directory",
                "have run with other metadata directories",
            ),
        ),
        Cause::VoterLagging(id) => (
            "voter_lagging",
            Some(id),
            Voters(
                "is down or lags behind the quorum leader",
                "are down or lag behind the quorum leader",
            ),
        ),
        Cause::BrokerDown(id) => ("broker_down", Some(id), Heading::DOWN),
        Cause::BrokerStarting(id) => (
            "broker_starting",
            Some(id),
            Brokers("is starting", "are starting"),
        ),
        Cause::BrokerFaulty(id, status) => {
            let (name, heading) = describe_fault(status);
            (name, Some(id), heading)
        }
        Cause::ReplicationStalled { follower, .. } => {
            ("replication_stalled", Some(follower), Links)
        }
        Cause::CommitsStalled(id) => ("commits_stalled", Some(id), Links),
        Cause::IsrStuck(id) => (
            "isr_stuck",
            Some(id),
            Brokers(
                "does not add caught-up replicas to its ISRs",
                "do not add caught-up replicas to their ISRs",
            ),
        ),
        Cause::CoordinatorDead(id) => (
            "coordinator_dead",
            Some(id),
            Around(
                "the group coordinator on",
                "does not serve some of its groups",
            ),
        ),
        Cause::NotServing(id) => (
            "not_serving",
            Some(id),
            Brokers(
                "does not serve some of its partitions",
                "do not serve some of their partitions",
            ),
        ),
        Cause::Throttled(id) => (
            "throttled",
            Some(id),
            Around(
                "replicas on",
                "are behind, and a replication throttle lists them",
            ),
        ),
        Cause::LogDirFailed(id) => (
            "log_dir_failed",
            Some(id),
            Around("a log directory of", "has failed"),
        ),
        Cause::ReplicasLagging(id) => (
            "replicas_lagging",
            Some(id),
            Around("replicas on", "are out of sync"),
        ),
        Cause::UnfitSuccessor(id) => (
            "unfit_successor",
            Some(id),
            Brokers("must not take over", "must not take over"),
        ),
        Cause::BrokenAddress(id) => (
            "broker_unreachable",
            Some(id),
            Brokers("is unreachable", "are unreachable"),
        ),
        Cause::BrokenVoter(id) => (
            "voter_unreachable",
            Some(id),
            Voters("cannot vote", "cannot vote"),
        ),
        Cause::Reassignment => general("reassignment", "reassignments have not finished"),
        Cause::MissingListener if view.uses_zookeeper => general(
            "missing_listener",
            "brokers have stopped, or lack the listener to which klamm is connected",
        ),
        Cause::MissingListener => general(
            "missing_listener",
            "brokers lack the listener to which klamm is connected",
        ),
        Cause::NoEligibleLeader => general(
            "no_eligible_leader",
            "no running replica is eligible to lead",
        ),
        Cause::TooManyNodes => general("too_many_nodes", "these nodes share too many replicas"),
        Cause::TooFewReplicas => general("too_few_replicas", "partitions have too few replicas"),
        _ => general("unreadable", "topics could not be checked"),
    }
}

fn describe_fault(status: BrokerStatus) -> (&'static str, Heading) {
    use Heading::Brokers;
    let no_tls = "cannot be reached over TLS";

    match status {
        BrokerStatus::TlsFailed => ("broker_tls_failed", Brokers(no_tls, no_tls)),
        BrokerStatus::Hung => ("broker_hung", Brokers("is hung", "are hung")),
        BrokerStatus::Slow => ("broker_slow", Brokers("is slow", "are slow")),
        BrokerStatus::Stale => ("broker_stale", Brokers("is stale", "are stale")),
        _ => ("broker_silent", Brokers("is silent", "are silent")),
    }
}
