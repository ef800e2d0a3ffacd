//! The verified view: a cluster snapshot together with the evidence for it.

pub(crate) mod cluster;
pub(crate) mod eligibility;
pub(crate) mod gap;
pub(crate) mod hang;
pub(crate) mod merge;
pub(crate) mod replication;
pub(crate) mod size;
pub(crate) mod standing;
pub(crate) mod unfit;
pub(crate) mod unverified;
pub(crate) mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use klamm_protocol::{BrokerId, ErrorCode, SmallString};

use crate::{
    Certificate, Cluster, Quorum, ReplicaLag, SettingSource, StalledLink, Unverified, VoterFault,
};

/// A topic name and a partition index.
pub type PartitionId = (SmallString, i32);

/// The metadata of all brokers merged into one [`Cluster`], and the evidence about each node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct View {
    /// The most recent metadata. A broker that has failed but is not yet fenced is still listed as
    /// live and in sync; see [`Self::is_usable`].
    pub cluster: Cluster,
    /// The evidence about each broker that [`Self::cluster`] lists as live.
    pub brokers: BTreeMap<BrokerId, BrokerState>,
    /// The brokers that were still listed as live when the read began, and were fenced during it.
    pub just_fenced: BTreeSet<BrokerId>,
    /// The brokers that are fenced but fetch the metadata log, as during a log recovery. Only the
    /// views for a health check and for a recovery have them.
    pub starting: BTreeSet<BrokerId>,
    /// Whether [`Self::starting`] may be incomplete, because DescribeQuorum keeps failing although
    /// neither a permission nor a version rules it out. Only the view for a recovery has this.
    pub may_miss_starting: bool,
    /// The brokers that were [in sync but unlisted](Cluster::unlisted_brokers) when the view was
    /// read.
    pub unlisted: BTreeSet<BrokerId>,
    /// The state of the controllers.
    pub controllers: Controllers,
    /// The running reassignments.
    pub reassignments: BTreeMap<PartitionId, Reassignment>,
    /// The topics whose `min.insync.replicas` could not be read, each with the reason.
    pub min_isr_errors: BTreeMap<SmallString, String>,
    /// Whether the topics' configurations were not read, so that each min ISR is the brokers'
    /// default. A topic's own value may differ.
    pub assumes_default_min_isr: bool,
    /// Whether a broker runs in ZooKeeper mode, as some do during a migration.
    pub uses_zookeeper: bool,
    /// The duration of the read's quickest request to a broker, or zero if none has responded.
    pub round_trip: Duration,
    /// The evidence that could not be collected.
    pub unverified: Vec<Unverified>,
    /// The followers that do not replicate from a leader.
    pub stalled_links: Vec<StalledLink>,
    /// The partitions of `__consumer_offsets` whose leaders serve none of their groups. Only the
    /// view of a health check has them.
    pub dead_coordinators: BTreeSet<i32>,
    /// The caught-up voters that are known to be unable to vote. Only the view of a check has them.
    pub broken_voters: BTreeMap<BrokerId, VoterFault>,
    /// The racks of the fenced brokers, which Kafka 4.0 and later report. Only the final view of a
    /// health check has them.
    pub fenced_racks: BTreeMap<BrokerId, SmallString>,
    /// The links that make no progress, for a reason that may be harmless. Moves avoid them too.
    pub(crate) unverified_links: Vec<StalledLink>,
    /// By leader and follower, a partition whose replica keeps up but stays outside the ISR.
    pub(crate) left_out: BTreeMap<(BrokerId, BrokerId), PartitionId>,
    /// The replicas behind these findings, with whose offsets the next view continues.
    pub(crate) settled_lags: Vec<ReplicaLag>,
}

/// The evidence about a broker that the metadata lists as live.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BrokerState {
    /// Whether the broker works.
    pub status: BrokerStatus,
    /// The observation behind the status, such as a connection error. Empty if the broker works.
    pub reason: String,
    /// The log directories, if they were read.
    pub log_dirs: Option<Vec<LogDir>>,
    /// The broker's partitions that the user is not authorized to describe.
    pub hidden: BTreeSet<PartitionId>,
    /// The number of offsets by which the broker's replicas are behind their leaders in total, if
    /// it was read.
    pub lag: Option<u64>,
    /// Whether one of the broker's in-sync replicas was more than a second behind its leader.
    /// Electing it would lose the latest records that were written with `acks=1`.
    pub is_lagging: bool,
    /// The in-sync replicas that were more than a second behind their leaders, each with the number
    /// of offsets that it still lacked after that second.
    pub lagging_replicas: BTreeMap<PartitionId, u64>,
    /// The broker's `replica.fetch.backoff.ms`, if it was read.
    pub fetch_backoff: Option<Duration>,
    /// The broker's `log.segment.delete.delay.ms`, if it was read.
    pub deletion_delay: Option<Duration>,
    /// The broker's `min.insync.replicas`, if it was read. Topics without their own inherit it.
    pub default_min_isr: Option<usize>,
    /// The sources of the broker's dynamic leader and follower replication throttle rates.
    pub throttle_sources: BTreeSet<SettingSource>,
    /// The source of the broker's dynamic rate for moves between log directories, if it has one.
    pub dir_rate_source: Option<SettingSource>,
    /// The broker's `leader.replication.throttled.rate`, if it has one and that was read.
    pub leader_rate: Option<u64>,
    /// The broker's `follower.replication.throttled.rate`, if it has one and that was read.
    pub follower_rate: Option<u64>,
    /// Whether a replication throttle applies to one of the broker's replicas that are behind.
    pub is_throttled: bool,
    /// The leader of the only [stalled link](View::stalled_links) in which this broker follows.
    pub stalled_behind: Option<BrokerId>,
    /// Whether the broker is hung as the leader of several stalled links. It can shrink its ISRs to
    /// itself at any moment, so it must be drained before it stops.
    pub serves_no_follower: bool,
    /// Whether the broker's advertised address leads, or may lead, to another server.
    pub is_misdirected: bool,
    /// Whether the broker's advertised address refuses or closes connections.
    pub is_refusing: bool,
    /// Whether connection attempts to the broker's advertised address time out.
    pub is_timing_out: bool,
    /// Whether those timeouts [count against the broker](View::judge_timeouts).
    pub(crate) is_blamed_for_timeouts: bool,
    /// Whether the only evidence against the broker is a failed request of this client. A proxy or
    /// a firewall between the two can cause that too.
    pub is_unconfirmed: bool,
    /// The leaders of the partitions in which this broker keeps trailing the other in-sync
    /// followers. Empty unless a comparison of the followers has singled the broker out.
    pub trails_on: BTreeSet<BrokerId>,
    /// The partitions for which the broker keeps returning NOT_LEADER_OR_FOLLOWER, although it is
    /// in their ISRs. Only the view for a health check has them.
    pub unserved: BTreeSet<PartitionId>,
    /// The broker's `offsets.topic.replication.factor`, if it was read.
    pub offsets_replication_factor: Option<usize>,
    /// The broker's `transaction.state.log.replication.factor`, if it was read.
    pub transaction_replication_factor: Option<usize>,
    /// The certificate chain on the listener that this client uses. Only the view for a health
    /// check has it.
    pub certificates: Vec<Certificate>,
}

/// Whether a broker that the metadata lists as live really works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum BrokerStatus {
    /// The broker responds, and there is no evidence against it.
    #[default]
    Responding,
    /// This client cannot reach the broker, but nothing indicates that it has failed: it still
    /// fetches the metadata log or, in ZooKeeper mode, a firewall would explain the error.
    Unreachable,
    /// The broker responds, but its metadata does not advance, so it would miss an election.
    Stale,
    /// The broker sends heartbeats, but replicates nothing: it does not serve requests, or it alone
    /// is on each of several [stalled links](View::stalled_links).
    Hung,
    /// The broker does not respond, and nothing shows it to be alive.
    Silent,
    /// The broker makes progress, but falls behind: an in-sync replica does not reach the offset
    /// that its leader had a moment ago, or a disk does not respond.
    Slow,
    /// The TLS handshake with the broker is rejected, for example because of its certificate,
    /// although the same settings work for another broker.
    TlsFailed,
}

/// A broker's log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogDir {
    /// The absolute path.
    pub path: String,
    /// The error of a directory that has failed. Such a directory lists no replicas.
    pub error: Option<ErrorCode>,
    /// Whether the directory is cordoned (KIP-1066).
    pub is_cordoned: bool,
    /// The size in bytes of each replica, without the future replicas of moves between directories.
    pub replicas: BTreeMap<PartitionId, u64>,
    /// The size in bytes of each future replica, which a move from another directory is filling.
    pub future_replicas: BTreeMap<PartitionId, u64>,
    /// The size of the directory's volume, which Kafka 3.3 and later report.
    pub total_bytes: Option<u64>,
    /// The free space on the directory's volume, which Kafka 3.3 and later report.
    pub usable_bytes: Option<u64>,
}

impl LogDir {
    /// Whether `path` names this directory. A trailing slash makes no difference.
    pub fn has_path(&self, path: &str) -> bool {
        Path::new(&self.path) == Path::new(path)
    }
}

/// A running reassignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reassignment {
    /// The replicas that are being added.
    pub adding: Vec<BrokerId>,
    /// The replicas to be removed once the added ones are in sync.
    pub removing: Vec<BrokerId>,
}

/// The state of a cluster's controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Controllers {
    /// The quorum was not read, or the cluster runs in ZooKeeper mode.
    Unknown,
    /// The quorum, as its leader describes it.
    Quorum(Quorum),
    /// No active controller responded. Holds the error.
    Unavailable(String),
    /// The cluster denies DescribeQuorum. Holds the brokers whose `process.roles` shows that they
    /// are not controllers, which are the only nodes that may stop.
    Denied(BTreeSet<BrokerId>),
}

impl View {
    /// Creates a view in which every live broker responds.
    pub fn new(cluster: Cluster) -> Self {
        let ids = cluster.brokers.keys();
        Self {
            brokers: ids.map(|&id| (id, BrokerState::default())).collect(),
            cluster,
            controllers: Controllers::Unknown,
            reassignments: BTreeMap::new(),
            min_isr_errors: BTreeMap::new(),
            assumes_default_min_isr: false,
            uses_zookeeper: false,
            round_trip: Duration::ZERO,
            just_fenced: BTreeSet::new(),
            starting: BTreeSet::new(),
            may_miss_starting: false,
            unlisted: BTreeSet::new(),
            unverified: Vec::new(),
            stalled_links: Vec::new(),
            dead_coordinators: BTreeSet::new(),
            broken_voters: BTreeMap::new(),
            fenced_racks: BTreeMap::new(),
            unverified_links: Vec::new(),
            left_out: BTreeMap::new(),
            settled_lags: Vec::new(),
        }
    }

    /// Returns a broker's status, or `None` if the metadata does not list it as live.
    pub fn status(&self, id: BrokerId) -> Option<BrokerStatus> {
        self.brokers.get(&id).map(|broker| broker.status)
    }

    /// Whether a verdict or a move may count on a broker: it is live, and there is no evidence
    /// against it.
    pub fn is_usable(&self, id: BrokerId) -> bool {
        self.status(id).is_some_and(BrokerStatus::is_usable)
    }

    /// Iterates over the brokers that are listed as live, but are not usable.
    pub fn faulty_brokers(&self) -> impl Iterator<Item = (BrokerId, &BrokerState)> {
        let brokers = self.brokers.iter().map(|(&id, broker)| (id, broker));
        brokers.filter(|(_, broker)| !broker.status.is_usable())
    }

    /// Whether the metadata can be relied on. It cannot if it came only from stale brokers.
    pub fn has_current_metadata(&self) -> bool {
        let has = |status| self.brokers.values().any(|broker| broker.status == status);
        has(BrokerStatus::Responding) || !has(BrokerStatus::Stale)
    }

    /// Whether the active controller [does not know the running brokers](Quorum::unknown_brokers).
    pub fn has_unknown_brokers(&self) -> bool {
        match &self.controllers {
            Controllers::Quorum(quorum) => !quorum.unknown_brokers.is_empty(),
            _ => false,
        }
    }

    /// Marks the replicas in failed log directories as offline, which the metadata shows only once
    /// the controller has learned of the failure. A failed directory lists no replicas, so these
    /// are the replicas that none of the broker's other directories lists.
    pub fn mark_failed_replicas(&mut self) {
        for (&id, broker) in &self.brokers {
            let dirs = broker.log_dirs.as_deref().unwrap_or_default();
            if dirs.iter().all(|dir| dir.error.is_none()) {
                continue;
            }

            for (name, topic) in &mut self.cluster.topics {
                for partition in &mut topic.partitions {
                    let key = (name.clone(), partition.index);
                    let is_listed = dirs.iter().any(|dir| dir.replicas.contains_key(&key));

                    if partition.isr.contains(&id) && !is_listed {
                        partition.isr.retain(|&replica| replica != id);
                        partition.offline.push(id);
                    }
                }
            }
        }
    }

    /// Iterates over the names of the described and the hidden topics, with repetitions.
    pub fn topic_names(&self) -> impl Iterator<Item = &SmallString> {
        let hidden = self.brokers.values().flat_map(|broker| &broker.hidden);
        let described = self
            .cluster
            .topics
            .keys()
            .chain(self.cluster.topic_errors.keys());
        described.chain(hidden.map(|(name, _)| name))
    }

    /// Removes the topics for which `keep` returns false, including hidden ones. They remain in
    /// [`BrokerState::unserved`] and in the stalled links that carry nothing else, because those
    /// faults spread to other topics.
    pub fn retain_topics(&mut self, keep: impl Fn(&str) -> bool) {
        self.cluster.topics.retain(|name, _| keep(name));
        self.cluster.topic_errors.retain(|name, _| keep(name));
        self.min_isr_errors.retain(|name, _| keep(name));

        self.stalled_links
            .retain(|link| !link.is_partial || link.partitions.iter().any(|(name, _)| keep(name)));
        self.left_out.retain(|_, (name, _)| keep(name));
        self.reassignments.retain(|(name, _), _| keep(name));

        for broker in self.brokers.values_mut() {
            broker.hidden.retain(|(name, _)| keep(name));
        }
    }
}

impl Cluster {
    /// Makes the faulty brokers unelectable, and keeps the evidence that planners need.
    pub(crate) fn apply_evidence(
        &mut self,
        brokers: &BTreeMap<BrokerId, BrokerState>,
        links: Vec<StalledLink>,
    ) {
        self.evidence = brokers
            .iter()
            .map(|(&id, broker)| (id, broker.for_eligibility()))
            .collect();
        self.lagging = brokers
            .iter()
            .filter(|(_, broker)| broker.is_lagging)
            .map(|(&id, _)| id)
            .collect();
        self.stalled_links = links;

        let is_usable = |id: &BrokerId| {
            brokers
                .get(id)
                .is_some_and(|broker| broker.status.is_usable())
        };
        for topic in self.topics.values_mut() {
            for partition in &mut topic.partitions {
                partition.isr.retain(is_usable);
            }
        }
    }
}

impl BrokerState {
    /// Creates the state of a broker whose log directories and lag were not read.
    pub fn new(status: BrokerStatus, reason: impl Into<String>) -> Self {
        Self {
            status,
            reason: reason.into(),
            ..Self::default()
        }
    }

    /// Whether the broker's advertised address refuses connections, leads to another server, or has
    /// [timeouts that count](View::judge_timeouts).
    pub fn has_bad_address(&self) -> bool {
        self.is_refusing || self.is_misdirected || self.is_blamed_for_timeouts
    }

    /// Copies only the fields that [`View::may_lead`] reads.
    fn for_eligibility(&self) -> Self {
        Self {
            lagging_replicas: self.lagging_replicas.clone(),
            is_misdirected: self.is_misdirected,
            is_refusing: self.is_refusing,
            is_blamed_for_timeouts: self.is_blamed_for_timeouts,
            is_unconfirmed: self.is_unconfirmed,
            serves_no_follower: self.serves_no_follower,
            ..Self::new(self.status, "")
        }
    }
}

impl BrokerStatus {
    /// Whether there is no evidence against the broker.
    pub fn is_usable(self) -> bool {
        matches!(self, Self::Responding | Self::Unreachable)
    }

    /// Whether the broker serves this client's requests at its advertised address.
    pub fn responds(self) -> bool {
        matches!(self, Self::Responding | Self::Stale | Self::Slow)
    }

    /// Returns a stable identifier for use in reports, such as `hung`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Responding => "responding",
            Self::Unreachable => "unreachable",
            Self::Stale => "stale",
            Self::Hung => "hung",
            Self::Silent => "silent",
            Self::Slow => "slow",
            Self::TlsFailed => "tls_failed",
        }
    }
}
