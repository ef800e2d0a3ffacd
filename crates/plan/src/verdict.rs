//! Verdicts on a verified view: whether the cluster is healthy, or nodes can stop, and if not, why.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, ErrorCode, SmallString};

use crate::check::{broker_down, check_majority, check_partition, is_exposed, voter_lagging};
use crate::{
    BrokerState, BrokerStatus, Controllers, Finding, FindingKind, Partition, PartitionId,
    PlanError, StalledLink, Topic, Unverified, View,
};

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assessment {
    /// The problems with their causes, most severe first.
    pub problems: Vec<(Cause, Finding)>,
    /// The missing evidence that the check depends on.
    pub unverified: Vec<Unverified>,
}

/// The conclusion of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// All evidence was collected, and shows no problem.
    Safe,
    /// There is a problem.
    Unsafe,
    /// No problem was found, but some evidence could not be collected.
    Unverified,
}

/// The cause of a [`Finding`]. A partition with several causes gets a broker's failure first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// The controllers have no majority, or would have none after the stop.
    NoQuorum,
    /// A leader or an in-sync follower lacks the listener to which the client is connected.
    MissingListener,
    /// The broker is fenced or not registered.
    BrokerDown(BrokerId),
    /// The broker is listed as live, but is not usable.
    BrokerFaulty(BrokerId, BrokerStatus),
    /// One of the broker's log directories has failed.
    LogDirFailed(BrokerId),
    /// The voter is down or lagging.
    VoterLagging(BrokerId),
    /// The broker works, but its replicas are out of sync.
    ReplicasLagging(BrokerId),
    /// A running reassignment has added replicas that are not in sync yet.
    Reassignment,
    /// A partition has no leader although all its brokers work.
    NoEligibleLeader,
    /// Even with all replicas in sync, too few would be left.
    TooFewReplicas,
    /// The user may not describe a topic or its configuration.
    Unreadable,
    /// The broker is fenced, but fetches the metadata log.
    BrokerStarting(BrokerId),
    /// A follower receives no records from a leader, and the evidence fits a fault of either.
    ReplicationStalled {
        /// The leader.
        leader: BrokerId,
        /// The follower.
        follower: BrokerId,
    },
    /// The broker's replicas are behind, and a replication throttle applies to them.
    Throttled(BrokerId),
    /// With all replicas in sync, each node could stop alone, but not all of them together.
    TooManyNodes,
    /// The broker rejects the requests for partitions in whose ISRs it is.
    NotServing(BrokerId),
    /// A partition of this leader commits nothing, and the offsets do not show which follower has
    /// stalled.
    CommitsStalled(BrokerId),
    /// This leader does not add a follower that keeps up with it to the ISR.
    IsrStuck(BrokerId),
    /// This broker leads a partition of `__consumer_offsets`, but serves none of its groups.
    CoordinatorDead(BrokerId),
    /// This broker would take over after the stop, and then delete or reject records.
    UnfitSuccessor(BrokerId),
}

impl Assessment {
    /// Returns the conclusion.
    pub fn verdict(&self) -> Verdict {
        match (self.problems.is_empty(), self.unverified.is_empty()) {
            (false, _) => Verdict::Unsafe,
            (true, false) => Verdict::Unverified,
            (true, true) => Verdict::Safe,
        }
    }

    /// Adds the refusal of a broker that would take over. This method is only for `klamm-client`.
    #[doc(hidden)]
    pub fn refuse_successor(&mut self, broker: BrokerId, detail: String) {
        let finding = Finding::general(FindingKind::RecordLoss, detail);
        self.problems.push((Cause::UnfitSuccessor(broker), finding));
    }

    fn new(mut problems: Vec<(Cause, Finding)>, unverified: Vec<Unverified>) -> Self {
        problems.sort_by_key(|(_, finding)| finding.kind);
        Self {
            problems,
            unverified,
        }
    }
}

impl Cause {
    /// Whether a broker or one of its disks does not work.
    fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::BrokerDown(_)
                | Self::BrokerFaulty(..)
                | Self::LogDirFailed(_)
                | Self::BrokerStarting(_)
                | Self::ReplicationStalled { .. }
        )
    }
}

impl Verdict {
    /// Returns a stable identifier for use in reports: `safe`, `unsafe` or `unverified`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::Unsafe => "unsafe",
            Self::Unverified => "unverified",
        }
    }
}

impl View {
    /// Lists everything that makes the cluster unhealthy, including the replicas that a
    /// reassignment is still copying.
    pub fn check_health(&self) -> Assessment {
        let none = BTreeSet::new();
        let mut problems = Vec::from_iter(self.quorum_problem(&none));
        for (name, topic, partition) in self.cluster.partitions() {
            // The metadata reports the replicas of an unlisted broker as offline.
            let is_in_sync = |id| {
                partition.isr.contains(id)
                    || self.unlisted.contains(id) && partition.reported_isr.contains(id)
            };
            let is_only_unlisted = partition.leader.is_some()
                && partition.isr.len() < partition.replicas.len()
                && partition.replicas.iter().all(is_in_sync);
            if is_only_unlisted {
                continue;
            }
            let finding = check_partition(&self.cluster, name, topic, partition, &none);
            problems.extend(finding.map(|finding| (self.cause(name, partition), finding)));
        }
        for id in self.cluster.broker_ids() {
            match self.brokers.get(&id) {
                None => problems.push(self.absence(id)),
                Some(broker) => {
                    problems.extend(faulty(id, broker));
                    problems.extend(self.unserved(id).map(|it| (Cause::NotServing(id), it)));
                    problems.extend(failed_log_dirs(id, broker));
                    problems.extend(hidden(id, broker));
                }
            }
        }
        let is_checked = |(name, _): &PartitionId| self.cluster.topics.contains_key(name);
        for link in &self.stalled_links {
            if self.hung_end(link).is_none() && link.partitions.iter().any(is_checked) {
                problems.push((link.cause(), link.finding()));
            }
        }
        problems.extend(self.stuck_isrs());
        problems
            .extend((self.dead_coordinators.iter()).filter_map(|&it| self.dead_coordinator(it)));
        if let Controllers::Quorum(quorum) = &self.controllers {
            let lagging = quorum.voters.difference(&quorum.caught_up);
            problems.extend(lagging.map(|&id| (Cause::VoterLagging(id), voter_lagging(id))));
        }
        problems.extend(self.unreadable(|_| true));
        Assessment::new(problems, self.unverified_about(|id| self.is_usable(id)))
    }

    /// Like [`Self::check_health`], but passes the [healthy reassignments](Self::healthy_reassignments),
    /// which Kafka does not count as under-replicated either (KIP-352).
    pub fn check_health_allowing_reassignments(&self) -> Assessment {
        let healthy = BTreeSet::from_iter(self.healthy_reassignments());
        let mut assessment = self.check_health();
        assessment.problems.retain(|(cause, finding)| {
            let is_healthy = finding.partition.iter().any(|id| healthy.contains(id));
            !(*cause == Cause::Reassignment && is_healthy)
        });
        assessment
    }

    /// Iterates over the reassignments that cost no redundancy: the partition has its leader and
    /// its min ISR, and only new replicas on working brokers are out of sync.
    pub fn healthy_reassignments(&self) -> impl Iterator<Item = &PartitionId> {
        self.reassignments.iter().filter_map(|(id, reassignment)| {
            let (name, index) = id;
            let topic = self.cluster.topics.get(name)?;
            let partition = topic.partition(*index)?;
            let is_copying = |&broker: &BrokerId| {
                reassignment.adding.contains(&broker)
                    && self.is_usable(broker)
                    && self.cluster.is_online(partition, broker)
            };
            let mut replicas = partition.replicas.iter();
            let is_redundant = replicas.all(|it| partition.isr.contains(it) || is_copying(it));
            let min_isr = self.cluster.min_isr(topic, partition, partition.leader);
            let is_writable = partition.leader.is_some() && partition.isr.len() >= min_isr;
            (is_redundant && is_writable).then_some(id)
        })
    }

    /// Returns the writable partitions that would be under their min ISR after a drain of a faulty
    /// `broker`. A broker that cannot follow may still work as a leader, but leaves the ISR once it
    /// is drained. The view must have the min ISRs.
    pub fn drain_blockers(&self, broker: BrokerId) -> BTreeSet<PartitionId> {
        let blockers = self.cluster.partitions().filter(|(_, topic, partition)| {
            let min_isr = self.cluster.min_isr(topic, partition, partition.leader);
            let others = (partition.isr.iter()).filter(|&&id| id != broker && self.is_usable(id));
            // Without another usable replica, the drain does not move the partition.
            partition.leader == Some(broker)
                && partition.isr.len() >= min_isr
                && (1..min_isr).contains(&others.count())
        });
        blockers
            .map(|(name, _, it)| (name.clone(), it.index))
            .collect()
    }

    /// Whether a problem of this kind is known to be [critical](FindingKind::is_critical). An ISR
    /// below an [assumed min ISR](Self::assumes_default_min_isr) is not, because the topic may have a
    /// lower one. A stalled link is critical while its follower is in the ISR. A broker that is hung
    /// only as an out-of-sync follower is not, because it may just be stopping or starting.
    pub fn is_critical(&self, kind: FindingKind) -> bool {
        let only_follows = |id| {
            self.stalled_links.iter().any(|it| it.follower == Some(id))
                && (self.cluster.partitions())
                    .all(|(.., it)| it.leader.is_none() || !it.reported_isr.contains(&id))
        };
        let hung = (self.faulty_brokers()).filter(|(_, it)| it.status == BrokerStatus::Hung);
        match kind {
            FindingKind::UnderMinIsr => !self.assumes_default_min_isr,
            FindingKind::LinkStalled => self.stalled_links.iter().any(|it| it.is_in_sync),
            FindingKind::BrokerHung => {
                !matches!(Vec::from_iter(hung)[..], [(id, _)] if only_follows(id))
            }
            kind => kind.is_critical(),
        }
    }

    /// Fails if one of `nodes` is known to be neither a broker nor a controller.
    pub fn require_nodes(&self, nodes: &BTreeSet<BrokerId>) -> Result<(), PlanError> {
        match &self.controllers {
            Controllers::Unknown => self.cluster.require_brokers(nodes),
            Controllers::Quorum(quorum) => {
                let brokers = nodes.iter().filter(|&&id| !quorum.contains(id));
                self.cluster.require_brokers(brokers)
            }
            Controllers::Unavailable(_) | Controllers::Denied(_) => Ok(()),
        }
    }

    /// Checks whether `nodes` can stop together: each of their partitions keeps a leader and its
    /// min ISR, the remaining in-sync replicas work and have no stalled link to that leader, `nodes`
    /// host no hidden partition, and the controllers can elect new leaders.
    ///
    /// Unknown ids are ignored; see [`Self::require_nodes`].
    pub fn check_stop(&self, nodes: &BTreeSet<BrokerId>) -> Assessment {
        let mut problems = Vec::from_iter(self.quorum_problem(nodes));
        let (mut needed, mut topics) = (BTreeSet::new(), BTreeSet::new());
        let (mut failing_over, mut links) = (BTreeSet::new(), BTreeMap::new());
        let unlisted = &self.cluster.unlisted_brokers() & nodes;
        for (name, topic, partition) in self.cluster.partitions() {
            // A replica that joined while its offsets were sampled is only in the reported ISR.
            let is_stopped = |id: &BrokerId| {
                let is_sampled = || self.brokers.get(id).is_some_and(|it| it.lag.is_some());
                unlisted.contains(id)
                    || nodes.contains(id) && is_sampled() && !partition.offline.contains(id)
            };
            if is_exposed(partition, nodes) || partition.reported_isr.iter().any(is_stopped) {
                topics.insert(name);
                needed.extend(partition.in_sync().filter(|id| !nodes.contains(id)));
                if partition.isr.len() > 1 {
                    failing_over.extend(partition.leader.filter(|id| nodes.contains(id)));
                }
                problems.extend(self.stop_problem(name, topic, partition, nodes));
                let needed_links = self.links_after_stop(partition, nodes);
                links.extend(needed_links.map(|it| ((it.leader, it.follower), it)));
            }
        }
        let is_current = self.has_current_metadata();
        let has_tls_fault = |&id: &BrokerId| self.status(id) == Some(BrokerStatus::TlsFailed);
        for (&id, broker) in &self.brokers {
            // Two brokers with bad certificates must not prevent each other's repair.
            let is_no_worse = has_tls_fault(&id) && nodes.iter().all(has_tls_fault);
            let is_needed = needed.contains(&id) && !is_no_worse;
            let needs_drain = broker.serves_no_follower && failing_over.contains(&id);
            if is_needed || needs_drain || !is_current {
                problems.extend(faulty(id, broker));
            }
            if nodes.contains(&id) {
                problems.extend(hidden(id, broker));
            } else if needed.contains(&id) {
                // Kafka abandons the rest of a metadata change at the first partition that fails,
                // so even an excluded topic can keep this broker from taking over others.
                let findings = broker.unserved.iter().map(|it| self.rejection(id, it));
                problems.extend(findings.map(|it| (Cause::NotServing(id), it)));
            }
        }
        // A hung broker has its own finding, if the stop depends on it.
        links.retain(|_, link| self.hung_end(link).is_none());
        problems.extend(links.into_values().map(|it| (it.cause(), it.finding())));
        problems.extend(self.unreadable(|name| topics.contains(name)));
        let matters = |id| nodes.contains(&id) || needed.contains(&id) && self.is_usable(id);
        let mut unverified = self.unverified_about(matters);
        for &id in &failing_over {
            if let Some(broker) = self.brokers.get(&id)
                && broker.status == BrokerStatus::Hung
                && broker.is_unconfirmed
            {
                let subject =
                    format!("that broker {id}'s followers have its latest acks=1 records");
                unverified.push(Unverified::new(Some(id), subject, &broker.reason));
            }
        }
        unverified.extend(unlisted.into_iter().map(|id| {
            let subject = format!("that broker {id} has no hidden partition");
            let reason = "it lacks the listener to which this client is connected";
            Unverified::new(Some(id), subject, reason)
        }));
        if self.assumes_default_min_isr && !topics.is_empty() {
            let subject = "that each topic keeps its own min ISR";
            let reason = "the topics' configurations were not read";
            unverified.push(Unverified::new(None, subject, reason));
        }
        Assessment::new(problems, unverified)
    }

    fn stop_problem(
        &self,
        name: &SmallString,
        topic: &Topic,
        partition: &Partition,
        nodes: &BTreeSet<BrokerId>,
    ) -> Option<(Cause, Finding)> {
        let check = |partition: &Partition, nodes: &BTreeSet<BrokerId>| {
            check_partition(&self.cluster, name, topic, partition, nodes)
                .filter(|finding| finding.kind != FindingKind::UnderReplicated)
        };
        let mut finding = check(partition, nodes)?;
        let current = check(partition, &BTreeSet::new());
        finding.is_forecast = current.is_none_or(|it| it.kind != finding.kind);
        let repaired = Partition::new(partition.index, partition.replicas.clone());
        let is_needed = |&id: &BrokerId| check(&repaired, &[id].into()).is_some();
        let cause = match check(&repaired, nodes) {
            None => self.cause(name, partition),
            Some(_) if nodes.iter().any(is_needed) => Cause::TooFewReplicas,
            Some(_) => Cause::TooManyNodes,
        };
        Some((cause, finding))
    }

    /// Explains why a partition lacks a leader or in-sync replicas.
    fn cause(&self, name: &SmallString, partition: &Partition) -> Cause {
        if partition.has_unlisted_leader() {
            return Cause::MissingListener;
        }
        let key = (name.clone(), partition.index);
        let reassignment = self.reassignments.get(&key);
        let stall = |id| {
            let mut links = self.stalled_links.iter();
            let link = links.find(|it| it.follower == Some(id) && it.partitions.contains(&key));
            let leader = partition.leader?;
            let is_left_out = self.left_out.contains_key(&(leader, id));
            (link.map(StalledLink::cause)).or(is_left_out.then_some(Cause::IsrStuck(leader)))
        };
        // No follower can catch up with a hung leader.
        let hung_leader = partition.leader.and_then(|id| {
            let leader = self.brokers.get(&id)?;
            (leader.status == BrokerStatus::Hung).then(|| fault_cause(id, leader))
        });
        let cause = |&id: &BrokerId| match self.brokers.get(&id) {
            _ if reassignment.is_some_and(|r| r.adding.contains(&id)) => Cause::Reassignment,
            None => self.absence(id).0,
            Some(broker) if !broker.status.is_usable() => fault_cause(id, broker),
            _ if partition.offline.contains(&id) => Cause::LogDirFailed(id),
            _ if partition.leader.is_none() => Cause::NoEligibleLeader,
            Some(broker) => {
                (hung_leader.clone().or_else(|| stall(id))).unwrap_or(match broker.is_throttled {
                    true => Cause::Throttled(id),
                    false => Cause::ReplicasLagging(id),
                })
            }
        };
        let missing = (partition.replicas.iter()).filter(|id| !partition.isr.contains(id));
        let first = (missing.map(cause)).min_by_key(|cause| (!cause.is_failure(), cause.clone()));
        first.unwrap_or(match partition.leader {
            Some(_) => Cause::TooFewReplicas,
            None => Cause::NoEligibleLeader,
        })
    }

    fn dead_coordinator(&self, index: i32) -> Option<(Cause, Finding)> {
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
        let broker = self.brokers.get(&id).into_iter();
        broker
            .flat_map(|it| &it.unserved)
            .filter(|(name, index)| self.cluster.partition(name, *index).is_some())
            .map(move |it| self.rejection(id, it))
    }

    fn rejection(&self, id: BrokerId, key: &PartitionId) -> Finding {
        use FindingKind::{Offline, UnderReplicated};
        let (kind, subject) = match self.cluster.partition(&key.0, key.1) {
            Some(it) if it.leader == Some(id) => (Offline, "offline: its leader"),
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
    pub(crate) fn absence(&self, id: BrokerId) -> (Cause, Finding) {
        if self.unlisted.contains(&id) {
            // In ZooKeeper mode, a leader can readmit a broker to an ISR during its shutdown.
            let state = match self.uses_zookeeper {
                true => "in an ISR, but has stopped or",
                false => "in sync, but",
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

    fn quorum_problem(&self, stopped: &BTreeSet<BrokerId>) -> Option<(Cause, Finding)> {
        let finding = match &self.controllers {
            Controllers::Unknown => return None,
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

    /// Reports the topics that could not be described, and those among `checked` whose min ISR is
    /// unknown.
    fn unreadable(&self, checked: impl Fn(&SmallString) -> bool) -> Vec<(Cause, Finding)> {
        let errors = self.cluster.topic_errors.iter();
        let topics = errors
            .filter(|&(_, &code)| code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            .map(|(name, code)| format!("failed to describe topic {name}: {code}"));
        let configs = (self.min_isr_errors.iter())
            .filter(|(name, _)| checked(name))
            .map(|(name, error)| format!("failed to read the min ISR of topic {name}: {error}"));
        let problem = |detail| {
            (
                Cause::Unreadable,
                Finding::general(FindingKind::Unreadable, detail),
            )
        };
        topics.chain(configs).map(problem).collect()
    }

    fn unverified_about(&self, matters: impl Fn(BrokerId) -> bool) -> Vec<Unverified> {
        let items = self.unverified.iter();
        let items = items.filter(|item| item.broker.is_none_or(&matters));
        items.cloned().collect()
    }
}

pub(crate) fn faulty(id: BrokerId, broker: &BrokerState) -> Option<(Cause, Finding)> {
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

fn fault_cause(id: BrokerId, broker: &BrokerState) -> Cause {
    match broker.status {
        BrokerStatus::Slow if broker.is_throttled => Cause::Throttled(id),
        status => Cause::BrokerFaulty(id, status),
    }
}

fn failed_log_dirs(id: BrokerId, broker: &BrokerState) -> impl Iterator<Item = (Cause, Finding)> {
    broker.log_dirs.iter().flatten().filter_map(move |dir| {
        let (path, error) = (&dir.path, dir.error?);
        let detail = format!("log directory {path} of broker {id} has failed: {error}");
        let finding = Finding::general(FindingKind::LogDirFailed, detail);
        Some((Cause::LogDirFailed(id), finding))
    })
}

fn hidden(id: BrokerId, broker: &BrokerState) -> Option<(Cause, Finding)> {
    let (topic, index) = broker.hidden.first()?;
    let detail = format!(
        "broker {id} hosts partitions that this user cannot describe: {topic}-{index}{}",
        match broker.hidden.len() - 1 {
            0 => String::new(),
            more => format!(" and {more} more"),
        }
    );
    let finding = Finding::general(FindingKind::HiddenPartitions, detail);
    Some((Cause::Unreadable, finding))
}
