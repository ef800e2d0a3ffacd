//! Health checks: whether the cluster is healthy now, whether given nodes can be stopped safely,
//! and whether its health has degraded since an earlier snapshot.

use std::collections::BTreeSet;
use std::fmt;

use klamm_protocol::{BrokerId, SmallString};

use crate::cluster::id_list;
use crate::{Cluster, Partition, PlanError, Topic};

/// The state of the controller quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quorum {
    /// All voters.
    pub voters: BTreeSet<BrokerId>,
    /// The leader, and the voters that keep up with it.
    pub caught_up: BTreeSet<BrokerId>,
    /// The nodes that replicate the metadata log without voting.
    pub observers: BTreeSet<BrokerId>,
}

impl Quorum {
    /// Fails unless the caught-up voters are a majority.
    pub fn require_majority(&self) -> Result<(), Finding> {
        check_majority(self, &BTreeSet::new()).map_or(Ok(()), Err)
    }

    /// Returns how many caught-up voters can fail without the quorum losing its majority.
    pub fn tolerated_failures(&self) -> usize {
        self.caught_up
            .len()
            .saturating_sub(self.voters.len() / 2 + 1)
    }

    pub(crate) fn contains(&self, id: BrokerId) -> bool {
        self.voters.contains(&id) || self.observers.contains(&id)
    }
}

/// A reason why a check fails.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of problem.
    pub kind: FindingKind,
    /// The topic and index of the affected partition, if the finding concerns one.
    pub partition: Option<(SmallString, i32)>,
    /// A description for operators.
    pub detail: String,
}

/// The kinds of [`Finding`]: those that the metadata shows, most severe first, and then those that
/// only a [`View`](crate::View) shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FindingKind {
    /// The caught-up voters are not a majority.
    NoQuorum,
    /// A partition has no leader.
    Offline,
    /// A partition rejects writes with `acks=all`.
    UnderMinIsr,
    /// A broker is not live.
    BrokerDown,
    /// A voter is down or lags behind the quorum leader.
    VoterLagging,
    /// A replica is out of sync.
    UnderReplicated,
    /// A broker is listed as live, but does not respond.
    BrokerSilent,
    /// A broker runs, but does not serve requests or does not replicate.
    BrokerHung,
    /// A broker's metadata does not advance.
    BrokerStale,
    /// A log directory has failed.
    LogDirFailed,
    /// A broker hosts partitions that the user may not describe.
    HiddenPartitions,
    /// A topic or its min ISR could not be read.
    Unreadable,
}

/// Lists everything that makes the cluster unhealthy, most severe first.
pub fn check_health(cluster: &Cluster, quorum: Option<&Quorum>) -> Vec<Finding> {
    let none = BTreeSet::new();
    let mut findings = Vec::new();
    let mut down = BTreeSet::new();
    for (name, topic, partition) in cluster.partitions() {
        findings.extend(check_partition(cluster, name, topic, partition, &none));
        down.extend(
            partition
                .replicas
                .iter()
                .filter(|id| !cluster.brokers.contains_key(id)),
        );
    }
    findings.extend(down.into_iter().map(broker_down));
    if let Some(quorum) = quorum {
        findings.extend(check_majority(quorum, &none));
        let lagging = quorum.voters.difference(&quorum.caught_up);
        findings.extend(lagging.copied().map(voter_lagging));
    }
    findings.sort_by_key(|finding| finding.kind);
    findings
}

/// Checks whether `nodes` can be stopped safely. Returns the availability problems that the cluster
/// would then have, most severe first. Only partitions with an in-sync replica on `nodes` are
/// checked, and offline ones with any replica there. The controller quorum is checked only if
/// `nodes` includes a voter.
pub fn check_stop(
    cluster: &Cluster,
    quorum: Option<&Quorum>,
    nodes: &BTreeSet<BrokerId>,
) -> Result<Vec<Finding>, PlanError> {
    let in_quorum = |id| quorum.is_some_and(|quorum| quorum.contains(id));
    cluster.require_brokers(nodes.iter().filter(|&&id| !in_quorum(id)))?;
    let quorum = quorum.filter(|quorum| !quorum.voters.is_disjoint(nodes));
    let mut findings: Vec<_> = cluster
        .partitions()
        .filter(|(_, _, partition)| is_exposed(partition, nodes))
        .filter_map(|(name, topic, partition)| {
            check_partition(cluster, name, topic, partition, nodes)
        })
        .filter(|finding| finding.kind != FindingKind::UnderReplicated)
        .chain(quorum.and_then(|quorum| check_majority(quorum, nodes)))
        .collect();
    findings.sort_by_key(|finding| finding.kind);
    Ok(findings)
}

/// Compares two cluster snapshots and returns one new problem, if any: a broker was lost, a
/// partition went offline, or an assigned replica dropped out of an ISR.
pub fn regression(before: &Cluster, after: &Cluster) -> Option<Finding> {
    if let Some(&id) = before
        .brokers
        .keys()
        .find(|id| !after.brokers.contains_key(id))
    {
        return Some(broker_down(id));
    }
    after.partitions().find_map(|(name, topic, new)| {
        let old = before.partition(name, new.index)?;
        let dropped_out = |id| new.replicas.contains(id) && !new.isr.contains(id);
        let is_worse =
            (old.leader.is_some() && new.leader.is_none()) || old.isr.iter().any(dropped_out);
        is_worse.then(|| check_partition(after, name, topic, new, &BTreeSet::new()))?
    })
}

/// Whether stopping `nodes` affects a partition. An out-of-sync replica matters only to an offline
/// partition, which may have to be recovered from it.
pub(crate) fn is_exposed(partition: &Partition, nodes: &BTreeSet<BrokerId>) -> bool {
    let is_stopped = |id| nodes.contains(id);
    match &partition.leader {
        Some(leader) => is_stopped(leader) || partition.isr.iter().any(is_stopped),
        None => partition.replicas.iter().any(is_stopped),
    }
}

pub(crate) fn check_partition(
    cluster: &Cluster,
    name: &SmallString,
    topic: &Topic,
    partition: &Partition,
    stopped: &BTreeSet<BrokerId>,
) -> Option<Finding> {
    let isr: Vec<_> = partition
        .in_sync()
        .filter(|id| !stopped.contains(id))
        .collect();
    // The leader enforces the min ISR. A failover elects the first remaining in-sync replica.
    let leader = partition.leader.filter(|id| !stopped.contains(id));
    let leader = leader.or(isr.first().copied());
    let own = leader.and_then(|id| topic.min_isr_by_broker.get(&id));
    let mut min_isr = own.copied().unwrap_or(topic.min_isr);
    if !leader.is_some_and(|id| cluster.uncapped_min_isr.contains(&id)) {
        min_isr = min_isr.min(partition.replicas.len());
    }
    let (kind, summary) = if partition.leader.is_none() || isr.is_empty() {
        (FindingKind::Offline, "offline".to_owned())
    } else if isr.len() < min_isr {
        (FindingKind::UnderMinIsr, format!("under min ISR {min_isr}"))
    } else if isr.len() < partition.replicas.len() {
        (FindingKind::UnderReplicated, "under-replicated".to_owned())
    } else {
        return None;
    };
    Some(Finding {
        kind,
        partition: Some((name.clone(), partition.index)),
        detail: format!(
            "{summary}: replicas [{}], ISR [{}]",
            id_list(&partition.replicas),
            id_list(&isr)
        ),
    })
}

pub(crate) fn check_majority(quorum: &Quorum, stopped: &BTreeSet<BrokerId>) -> Option<Finding> {
    let remaining = quorum.caught_up.difference(stopped);
    (remaining.clone().count() <= quorum.voters.len() / 2).then(|| Finding {
        kind: FindingKind::NoQuorum,
        partition: None,
        detail: format!(
            "no controller majority: voters [{}], caught up [{}]",
            id_list(&quorum.voters),
            id_list(remaining)
        ),
    })
}

pub(crate) fn voter_lagging(id: BrokerId) -> Finding {
    Finding {
        kind: FindingKind::VoterLagging,
        partition: None,
        detail: format!("controller {id} is down or lags behind the quorum leader"),
    }
}

pub(crate) fn broker_down(id: BrokerId) -> Finding {
    Finding {
        kind: FindingKind::BrokerDown,
        partition: None,
        detail: format!("broker {id} is down"),
    }
}

impl FindingKind {
    /// Returns a stable identifier for use in reports, such as `under_min_isr`.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoQuorum => "no_quorum",
            Self::Offline => "offline",
            Self::UnderMinIsr => "under_min_isr",
            Self::BrokerDown => "broker_down",
            Self::VoterLagging => "voter_lagging",
            Self::UnderReplicated => "under_replicated",
            Self::BrokerSilent => "broker_silent",
            Self::BrokerHung => "broker_hung",
            Self::BrokerStale => "broker_stale",
            Self::LogDirFailed => "log_dir_failed",
            Self::HiddenPartitions => "hidden_partitions",
            Self::Unreadable => "unreadable",
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((topic, index)) = &self.partition {
            write!(f, "{topic}-{index} is ")?;
        }
        f.write_str(&self.detail)
    }
}
