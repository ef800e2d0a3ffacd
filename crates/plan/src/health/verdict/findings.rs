//! Describes the problems of brokers, controllers and topics that the verdicts report.

use std::collections::BTreeSet;

use klamm_protocol::{BrokerId, ErrorCode, SmallString};

use super::Cause;
use crate::health::check::{broker_down, check_majority};
use crate::view::cluster::id_list;
use crate::{
    BrokerState, BrokerStatus, Controllers, Finding, FindingKind, PartitionId, Unverified, View,
};

/// An element of [`Assessment::problems`](super::Assessment::problems).
pub(crate) type Problem = (Cause, Finding);

impl View {
    pub(super) fn dead_coordinator(&self, index: i32) -> Option<Problem> {
        let name = "__consumer_offsets";
        let leader = self.cluster.partition(name, index)?.leader?;

        let detail = format!(
            "without a group coordinator: its leader, broker {leader}, returns NOT_COORDINATOR"
        );
        let finding = Finding {
            partition: Some((name.into(), index)),
            ..Finding::general(FindingKind::CoordinatorDead, detail)
        };
        Some((Cause::CoordinatorDead(leader), finding))
    }

    /// Describes the partitions that a broker does not serve, apart from excluded ones.
    pub(crate) fn unserved(&self, id: BrokerId) -> impl Iterator<Item = Finding> {
        self.brokers
            .get(&id)
            .into_iter()
            .flat_map(|broker| &broker.unserved)
            .filter(|(name, index)| self.cluster.partition(name, *index).is_some())
            .map(move |partition| self.rejection(id, partition))
    }

    /// Describes a partition for which broker `id` rejects requests, although it is in the ISR.
    pub(super) fn rejection(&self, id: BrokerId, key: &PartitionId) -> Finding {
        use FindingKind::{Offline, UnderReplicated};

        let (name, index) = key;
        let (kind, subject) = match self.cluster.partition(name, *index) {
            Some(partition) if partition.leader == Some(id) => (Offline, "offline: its leader"),
            Some(_) => (UnderReplicated, "under-replicated: an in-sync follower"),
            None => (
                UnderReplicated,
                "excluded, but can block other failovers: a replica",
            ),
        };

        let detail = format!("{subject}, broker {id}, returns NOT_LEADER_OR_FOLLOWER");
        Finding {
            partition: Some(key.clone()),
            ..Finding::general(kind, detail)
        }
    }

    /// Describes a broker that the metadata does not list as live.
    pub(crate) fn absence(&self, id: BrokerId) -> Problem {
        if self.unlisted.contains(&id) {
            // In ZooKeeper mode, a leader can readmit a broker to an ISR during its shutdown.
            let state = if self.uses_zookeeper {
                "in an ISR, but has stopped or"
            } else {
                "in sync, but"
            };
            let detail = format!(
                "broker {id} is {state} lacks the listener to which this client is connected"
            );
            let finding = Finding::general(FindingKind::MissingListener, detail);
            return (Cause::MissingListener, finding);
        }

        if !self.starting.contains(&id) {
            return (Cause::BrokerDown(id), broker_down(id));
        }

        let detail = format!("broker {id} is starting: it is fenced, but fetches the metadata log");
        let finding = Finding::general(FindingKind::BrokerStarting, detail);
        (Cause::BrokerStarting(id), finding)
    }

    /// Describes why the controllers could not, or might not, elect leaders without `stopped`.
    pub(super) fn quorum_problem(&self, stopped: &BTreeSet<BrokerId>) -> Option<Problem> {
        let finding = match &self.controllers {
            Controllers::Unknown => return None,
            Controllers::Quorum(quorum) if self.has_unknown_brokers() => {
                let ids = id_list(&quorum.unknown_brokers);
                let detail = format!(
                    "brokers [{ids}] are running, but do not replicate the active controller's \
                     metadata log"
                );
                Finding::general(FindingKind::NoQuorum, detail)
            }
            Controllers::Quorum(quorum) => check_majority(quorum, stopped)?,
            Controllers::Denied(brokers) => {
                let id = stopped.difference(brokers).next()?;
                let detail = format!("DescribeQuorum is denied, and node {id} may be a controller");
                Finding::general(FindingKind::NoQuorum, detail)
            }
            Controllers::Unavailable(error) => Finding::general(
                FindingKind::NoQuorum,
                format!("no active controller responded: {error}"),
            ),
        };
        Some((Cause::NoQuorum, finding))
    }

    /// Describes the topics that could not be described, and the checked ones whose min ISR is
    /// unknown.
    pub(super) fn unreadable(&self, is_checked: impl Fn(&SmallString) -> bool) -> Vec<Problem> {
        let mut details = Vec::new();

        for (name, &code) in &self.cluster.topic_errors {
            // A topic that does not exist has no partition to protect.
            if code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                details.push(format!("failed to describe topic {name}: {code}"));
            }
        }

        for (name, error) in &self.min_isr_errors {
            if is_checked(name) {
                details.push(format!(
                    "failed to read the min ISR of topic {name}: {error}"
                ));
            }
        }

        details
            .into_iter()
            .map(|detail| Finding::general(FindingKind::Unreadable, detail))
            .map(|finding| (Cause::Unreadable, finding))
            .collect()
    }

    /// Returns the missing evidence about the whole cluster, and about the relevant brokers.
    pub(super) fn unverified_about(
        &self,
        is_relevant: impl Fn(BrokerId) -> bool,
    ) -> Vec<Unverified> {
        self.unverified
            .iter()
            .filter(|unverified| unverified.broker.is_none_or(&is_relevant))
            .cloned()
            .collect()
    }
}

/// Describes the fault of a broker that is not usable.
pub(crate) fn faulty(id: BrokerId, broker: &BrokerState) -> Option<Problem> {
    let (kind, summary) = match broker.status {
        BrokerStatus::Responding | BrokerStatus::Unreachable => return None,
        BrokerStatus::Stale => (FindingKind::BrokerStale, "has stale metadata"),
        BrokerStatus::Hung => (FindingKind::BrokerHung, "is hung"),
        BrokerStatus::Slow => (FindingKind::BrokerSlow, "is slow"),
        BrokerStatus::TlsFailed => (FindingKind::BrokerTlsFailed, "cannot be reached over TLS"),
        BrokerStatus::Silent => (
            FindingKind::BrokerSilent,
            "is not fenced, but does not respond",
        ),
    };

    let detail = format!("broker {id} {summary}: {}", broker.reason);
    Some((fault_cause(id, broker), Finding::general(kind, detail)))
}

pub(super) fn fault_cause(id: BrokerId, broker: &BrokerState) -> Cause {
    match broker.status {
        BrokerStatus::Slow if broker.is_throttled => Cause::Throttled(id),
        status => Cause::BrokerFaulty(id, status),
    }
}

pub(super) fn failed_log_dirs(id: BrokerId, broker: &BrokerState) -> impl Iterator<Item = Problem> {
    broker.log_dirs.iter().flatten().filter_map(move |dir| {
        let error = dir.error?;
        let path = &dir.path;

        let detail = format!("log directory {path} of broker {id} has failed: {error}");
        let finding = Finding::general(FindingKind::LogDirFailed, detail);
        Some((Cause::LogDirFailed(id), finding))
    })
}

/// Describes a broker's partitions that the user may not describe, if it has any.
pub(super) fn hidden(id: BrokerId, broker: &BrokerState) -> Option<Problem> {
    let (topic, index) = broker.hidden.first()?;
    let others = match broker.hidden.len() - 1 {
        0 => String::new(),
        more => format!(" and {more} more"),
    };

    let detail = format!(
        "broker {id} hosts partitions that this user cannot describe: {topic}-{index}{others}"
    );
    let finding = Finding::general(FindingKind::HiddenPartitions, detail);
    Some((Cause::Unreadable, finding))
}
