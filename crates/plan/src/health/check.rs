//! The findings of the health checks, and the rules for one partition and for the quorum.

use std::collections::BTreeSet;
use std::fmt;

use klamm_protocol::{BrokerId, SmallString};

use crate::view::cluster::id_list;
use crate::{Cluster, Partition, Topic};

/// The state of the controller quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quorum {
    /// The leader and its epoch.
    pub leader: Option<(BrokerId, i32)>,
    /// All voters.
    pub voters: BTreeSet<BrokerId>,
    /// The leader, and the voters that keep up with it.
    pub caught_up: BTreeSet<BrokerId>,
    /// The nodes that replicate the metadata log without voting.
    pub observers: BTreeSet<BrokerId>,
    /// The running brokers that the leader does not list, if no running broker is an observer, or
    /// if the controllers know neither these brokers nor any of their topics. The controllers may
    /// then have lost their metadata log. Only a view has them.
    pub unknown_brokers: BTreeSet<BrokerId>,
}

impl Quorum {
    /// Fails unless the caught-up voters are a majority.
    pub fn require_majority(&self) -> Result<(), Finding> {
        check_majority(self, &BTreeSet::new()).map_or(Ok(()), Err)
    }

    /// Returns how many caught-up voters can fail without the quorum losing its majority.
    pub fn tolerated_failures(&self) -> usize {
        let majority = self.voters.len() / 2 + 1;
        self.caught_up.len().saturating_sub(majority)
    }

    pub(crate) fn contains(&self, id: BrokerId) -> bool {
        self.voters.contains(&id) || self.observers.contains(&id)
    }
}

/// A reason why a check fails, or a [risk](crate::View::risks).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of problem.
    pub kind: FindingKind,
    /// The topic and index of the affected partition, if the finding concerns one.
    pub partition: Option<(SmallString, i32)>,
    /// A description for operators.
    pub detail: String,
    /// Whether the partition would have this problem only after a stop.
    pub(crate) is_forecast: bool,
}

/// The kinds of [`Finding`]: those that the metadata shows, most severe first, then those that only
/// a [`View`](crate::View) shows, and the [risks](crate::View::risks).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FindingKind {
    /// The caught-up voters are not a majority, or their leader does not know the running brokers.
    NoQuorum,
    /// A partition has no leader, or its leader does not serve it.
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
    /// A broker sends heartbeats, but replicates nothing.
    BrokerHung,
    /// A broker's metadata does not advance.
    BrokerStale,
    /// A log directory has failed.
    LogDirFailed,
    /// A broker hosts partitions that the user may not describe.
    HiddenPartitions,
    /// A topic or its min ISR could not be read.
    Unreadable,
    /// A broker makes progress, but falls behind.
    BrokerSlow,
    /// A broker is fenced, but fetches the metadata log.
    BrokerStarting,
    /// An internal topic has only one replica.
    UnreplicatedInternalTopic,
    /// All replicas of a partition are in one of several racks.
    SingleRack,
    /// The min ISR needs every replica, so any restart blocks writes with `acks=all`.
    MinIsrTooHigh,
    /// A broker hosts no replica.
    EmptyBroker,
    /// A log directory's volume is nearly full.
    DiskNearlyFull,
    /// The TLS handshake with a broker is rejected, although it succeeds with another.
    BrokerTlsFailed,
    /// A broker is in sync, but lacks the listener to which the client is connected.
    MissingListener,
    /// A topic has a partition with only one replica, which every restart takes offline.
    UnreplicatedTopic,
    /// An in-sync follower keeps trailing the others, which delays writes with `acks=all`.
    SlowFollower,
    /// A broker leads no replicated partition, although it is an in-sync follower of one that leads
    /// at least two more partitions.
    IdleBroker,
    /// A broker leads far more partitions than one of its in-sync followers.
    LeaderImbalance,
    /// A broker has a throttle rate, but takes part in no reassignment or move that it would limit.
    IdleThrottle,
    /// A replicated topic's min ISR is below the brokers' default.
    MinIsrBelowDefault,
    /// Like [`Self::MinIsrBelowDefault`], but the default would leave no spare replica, so the
    /// lower value is probably intended.
    LowRedundancy,
    /// A partition is being reassigned, at no cost in redundancy.
    Reassignment,
    /// The nodes run different Kafka releases.
    MixedReleases,
    /// The cluster's `metadata.version` is that of an earlier release.
    UnfinalizedUpgrade,
    /// Finalizing an upgrade would, or may, lower the brokers' default min ISR.
    FinalizingLowersMinIsr,
    /// The brokers disagree on a topic default, or on the authorizer.
    DifferingSetting,
    /// A topic inherits a retention or a cleanup policy that deletes what another broker keeps.
    ShortRetention,
    /// A dynamic value overrides a different one in a broker's file.
    OverriddenSetting,
    /// A follower does not replicate from a leader, and no single broker explains that.
    LinkStalled,
    /// A leader of `__consumer_offsets` serves none of a partition's groups.
    CoordinatorDead,
    /// A replica keeps up with its leader, but stays outside the ISR.
    IsrStuck,
    /// The partitions of a topic have different numbers of replicas.
    UnevenReplication,
    /// A broker's certificate expires soon, and should have been renewed by now.
    CertificateExpiring,
    /// `__consumer_offsets` does not exist, and needs more replicas than the cluster has brokers.
    OffsetsTopicUncreatable,
    /// A broker that would take over after a stop would delete or reject records.
    RecordLoss,
    /// `__transaction_state` does not exist, and needs more replicas than the cluster has brokers.
    TransactionTopicUncreatable,
    /// The loss of one rack would block writes with `acks=all`, although that of one broker would
    /// not.
    RackOutage,
    /// A broker that leads, or is about to, cannot be reached at an address that applications use.
    BrokerUnreachable,
    /// A caught-up voter cannot be reached on its controller listener.
    VoterUnreachable,
}

/// Compares two cluster snapshots and returns one new problem, if any: a broker was lost, a
/// partition went offline, or an assigned replica dropped out of an ISR.
/// The `ignored` brokers may leave ISRs, and may be lost with their unreplicated partitions.
pub(crate) fn regression(
    before: &Cluster,
    after: &Cluster,
    ignored: &BTreeSet<BrokerId>,
) -> Option<Finding> {
    let is_lost = |id: &&BrokerId| !after.brokers.contains_key(id) && !ignored.contains(id);
    if let Some(&id) = before.brokers.keys().find(is_lost) {
        return Some(broker_down(id));
    }

    for (name, topic) in &after.topics {
        // A topic that was created again under the same name has no earlier state.
        let Some(earlier) = before
            .topics
            .get(name)
            .filter(|earlier| earlier.id == topic.id)
        else {
            continue;
        };

        for new in &topic.partitions {
            if let Some(old) = earlier.partition(new.index)
                && is_worse(old, new, ignored)
                && let Some(finding) = check_partition(after, name, topic, new, &BTreeSet::new())
            {
                return Some(finding);
            }
        }
    }

    None
}

/// Whether a partition has lost its leader or an in-sync replica, apart from `ignored` brokers.
fn is_worse(old: &Partition, new: &Partition, ignored: &BTreeSet<BrokerId>) -> bool {
    let has_lost_leader = old.leader.is_some() && new.leader.is_none();
    let is_only_replica_ignored = matches!(&new.replicas[..], [id] if ignored.contains(id));
    if has_lost_leader && !is_only_replica_ignored {
        return true;
    }

    // A replica that a reassignment has removed leaves the ISR too, which is no fault.
    old.isr
        .iter()
        .any(|id| new.replicas.contains(id) && !new.isr.contains(id) && !ignored.contains(id))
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

/// Describes the most severe problem that a partition has, or would have, without `stopped`.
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
    let remaining_leader = partition.leader.filter(|id| !stopped.contains(id));
    let next_leader = remaining_leader.or(isr.first().copied());
    let min_isr = cluster.min_isr(topic, partition, next_leader);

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
        is_forecast: false,
    })
}

/// Describes the quorum, unless its caught-up voters are a majority without `stopped`.
pub(crate) fn check_majority(quorum: &Quorum, stopped: &BTreeSet<BrokerId>) -> Option<Finding> {
    let remaining = &quorum.caught_up - stopped;
    if remaining.len() > quorum.voters.len() / 2 {
        return None;
    }

    let stops_only_voter = quorum.voters.len() == 1 && quorum.voters.is_subset(stopped);
    let detail = if stops_only_voter {
        "no controller majority: the quorum has no other voter".to_owned()
    } else {
        format!(
            "no controller majority: voters [{}], caught up [{}]",
            id_list(&quorum.voters),
            id_list(&remaining)
        )
    };
    Some(Finding::general(FindingKind::NoQuorum, detail))
}

pub(crate) fn voter_lagging(id: BrokerId) -> Finding {
    let detail = format!("controller {id} is down or lags behind the quorum leader");
    Finding::general(FindingKind::VoterLagging, detail)
}

pub(crate) fn broker_down(id: BrokerId) -> Finding {
    Finding::general(FindingKind::BrokerDown, format!("broker {id} is down"))
}

impl Finding {
    /// Creates a finding that concerns no single partition.
    pub(crate) fn general(kind: FindingKind, detail: String) -> Self {
        Self {
            kind,
            partition: None,
            detail,
            is_forecast: false,
        }
    }
}

impl FindingKind {
    /// The kinds that fail a check. Every other kind is in [`Self::RISKS`].
    pub const PROBLEMS: &[Self] = &[
        Self::NoQuorum,
        Self::Offline,
        Self::UnderMinIsr,
        Self::BrokerDown,
        Self::VoterLagging,
        Self::UnderReplicated,
        Self::BrokerSilent,
        Self::BrokerHung,
        Self::BrokerStale,
        Self::LogDirFailed,
        Self::HiddenPartitions,
        Self::Unreadable,
        Self::BrokerSlow,
        Self::BrokerStarting,
        Self::BrokerTlsFailed,
        Self::MissingListener,
        Self::LinkStalled,
        Self::CoordinatorDead,
        Self::IsrStuck,
        Self::RecordLoss,
        Self::BrokerUnreachable,
        Self::VoterUnreachable,
    ];

    /// The kinds that never fail a check.
    pub const RISKS: &[Self] = &[
        Self::UnreplicatedInternalTopic,
        Self::SingleRack,
        Self::MinIsrTooHigh,
        Self::EmptyBroker,
        Self::DiskNearlyFull,
        Self::UnreplicatedTopic,
        Self::SlowFollower,
        Self::IdleBroker,
        Self::LeaderImbalance,
        Self::IdleThrottle,
        Self::MinIsrBelowDefault,
        Self::LowRedundancy,
        Self::Reassignment,
        Self::MixedReleases,
        Self::UnfinalizedUpgrade,
        Self::FinalizingLowersMinIsr,
        Self::DifferingSetting,
        Self::OverriddenSetting,
        Self::UnevenReplication,
        Self::CertificateExpiring,
        Self::OffsetsTopicUncreatable,
        Self::TransactionTopicUncreatable,
        Self::RackOutage,
        Self::ShortRetention,
    ];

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
            Self::BrokerSlow => "broker_slow",
            Self::BrokerStarting => "broker_starting",
            Self::UnreplicatedInternalTopic => "unreplicated_internal_topic",
            Self::SingleRack => "single_rack",
            Self::MinIsrTooHigh => "min_isr_too_high",
            Self::EmptyBroker => "empty_broker",
            Self::DiskNearlyFull => "disk_nearly_full",
            Self::BrokerTlsFailed => "broker_tls_failed",
            Self::MissingListener => "missing_listener",
            Self::UnreplicatedTopic => "unreplicated_topic",
            Self::SlowFollower => "slow_follower",
            Self::IdleBroker => "idle_broker",
            Self::LeaderImbalance => "leader_imbalance",
            Self::IdleThrottle => "idle_throttle",
            Self::MinIsrBelowDefault => "min_isr_below_default",
            Self::LowRedundancy => "low_redundancy",
            Self::Reassignment => "reassignment",
            Self::MixedReleases => "mixed_releases",
            Self::UnfinalizedUpgrade => "unfinalized_upgrade",
            Self::FinalizingLowersMinIsr => "finalizing_lowers_min_isr",
            Self::DifferingSetting => "differing_setting",
            Self::ShortRetention => "short_retention",
            Self::OverriddenSetting => "overridden_setting",
            Self::LinkStalled => "link_stalled",
            Self::CoordinatorDead => "coordinator_dead",
            Self::RecordLoss => "record_loss",
            Self::IsrStuck => "isr_stuck",
            Self::UnevenReplication => "uneven_replication",
            Self::CertificateExpiring => "certificate_expiring",
            Self::OffsetsTopicUncreatable => "offsets_topic_uncreatable",
            Self::TransactionTopicUncreatable => "transaction_topic_uncreatable",
            Self::RackOutage => "rack_outage",
            Self::BrokerUnreachable => "broker_unreachable",
            Self::VoterUnreachable => "voter_unreachable",
        }
    }

    /// Whether clients or failovers fail because of it. Other findings only reduce redundancy.
    pub fn is_critical(self) -> bool {
        matches!(
            self,
            Self::NoQuorum
                | Self::Offline
                | Self::UnderMinIsr
                | Self::BrokerSilent
                | Self::BrokerHung
                | Self::BrokerTlsFailed
                | Self::BrokerUnreachable
                | Self::CoordinatorDead
        )
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((topic, index)) = &self.partition {
            let verb = if self.is_forecast { "would be" } else { "is" };
            write!(f, "{topic}-{index} {verb} ")?;
        }
        f.write_str(&self.detail)
    }
}
