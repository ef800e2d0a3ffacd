//! Decides whether nodes can stop together.
//!
//! A partition is *affected* if a stopping node is in its ISR, or has a replica of it while it is
//! offline. A broker is *needed* if it keeps running, and is in the ISR of an affected partition.
//!
//! The caller first removes any excluded topics from the view, but the faults of brokers and links
//! that they have shown still count. The stop is refused if any of these holds:
//!
//! 1. No controller is active, the active one does not know the running brokers, the controllers
//!    would have no majority, or DescribeQuorum is denied and a stopping node may be a controller.
//! 2. An affected partition would be offline or under its min ISR.
//! 3. A needed broker is faulty, or rejects requests for a partition in whose ISR it is. A TLS
//!    fault does not count if all stopping nodes have one too. One rejected partition can keep the
//!    broker from taking over others, so an excluded topic counts.
//! 4. A stopping broker is hung as the leader of at least two stalled links, and leads a partition
//!    with another in-sync replica.
//! 5. The metadata came only from stale brokers.
//! 6. A stopping node hosts a partition that the user may not describe.
//! 7. An affected partition would [depend on a stalled link](View::links_after_stop), and neither
//!    of its brokers is hung. Rules 3 and 4 cover a hung broker.
//! 8. Any topic cannot be described, or the min ISR of an affected one cannot be read.
//!
//! Otherwise, missing evidence about the cluster, a stopping node or a needed broker makes the
//! verdict [unverified](crate::Verdict::Unverified). So does a successor that serves no follower,
//! and has a stalled or unverified link to one.
//!
//! `check --stop` adds the rules of `reachability`, and `klamm-client` compares the successors with
//! the present leaders.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{BrokerId, SmallString};

use super::findings::{Problem, faulty, hidden};
use super::{Assessment, Cause};
use crate::health::check::{check_partition, is_exposed};
use crate::view::hang::Hang;
use crate::{
    BrokerStatus, Controllers, FindingKind, Partition, PartitionId, PlanError, StalledLink,
    Subject, Topic, Unverified, View,
};

impl View {
    /// Checks whether `nodes` can stop together: each of their partitions keeps a leader and its
    /// min ISR, the remaining in-sync replicas work and have no stalled link to that leader,
    /// `nodes` host no hidden partition, and the controllers can elect new leaders.
    ///
    /// Unknown ids are ignored; see [`Self::require_nodes`].
    pub fn check_stop(&self, nodes: &BTreeSet<BrokerId>) -> Assessment {
        let stop = Stop::new(self, nodes);

        let mut problems = Vec::new();
        problems.extend(self.quorum_problem(nodes));
        problems.extend(stop.partition_problems());
        problems.extend(stop.broker_problems());
        problems.extend(stop.link_problems());
        problems.extend(self.unreadable(|name| stop.topics.contains(name)));

        Assessment::new(problems, stop.missing_evidence())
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

    /// Returns the writable partitions that would be under their min ISR after a drain of a faulty
    /// `broker`. A broker that cannot follow may still work as a leader, but leaves the ISR once it
    /// is drained. The view must have the min ISRs.
    pub fn drain_blockers(&self, broker: BrokerId) -> BTreeSet<PartitionId> {
        let mut blockers = BTreeSet::new();
        for (name, topic, partition) in self.cluster.partitions() {
            let min_isr = self.cluster.min_isr(topic, partition, partition.leader);
            let is_writable = partition.isr.len() >= min_isr;
            if partition.leader != Some(broker) || !is_writable {
                continue;
            }

            let successors = partition
                .isr
                .iter()
                .filter(|&&id| id != broker && self.is_usable(id))
                .count();

            // Without a successor, the drain does not move the partition.
            if successors > 0 && successors < min_isr {
                blockers.insert((name.clone(), partition.index));
            }
        }

        blockers
    }
}

/// The nodes that are to stop, and the part of the cluster that this affects.
struct Stop<'a> {
    view: &'a View,
    nodes: &'a BTreeSet<BrokerId>,
    /// The stopping brokers that lack the listener to which the client is connected.
    unlisted: BTreeSet<BrokerId>,
    /// The affected partitions.
    partitions: Vec<(&'a SmallString, &'a Topic, &'a Partition)>,
    /// The topics of the affected partitions.
    topics: BTreeSet<&'a SmallString>,
    /// The other brokers in the ISRs of the affected partitions.
    needed: BTreeSet<BrokerId>,
    /// The stopping brokers that lead a partition with another in-sync replica.
    failing_over: BTreeSet<BrokerId>,
}

impl<'a> Stop<'a> {
    fn new(view: &'a View, nodes: &'a BTreeSet<BrokerId>) -> Self {
        let mut stop = Self {
            view,
            nodes,
            unlisted: &view.cluster.unlisted_brokers() & nodes,
            partitions: Vec::new(),
            topics: BTreeSet::new(),
            needed: BTreeSet::new(),
            failing_over: BTreeSet::new(),
        };

        for (name, topic, partition) in view.cluster.partitions() {
            if !stop.affects(partition) {
                continue;
            }

            stop.partitions.push((name, topic, partition));
            stop.topics.insert(name);
            stop.needed
                .extend(partition.in_sync().filter(|id| !nodes.contains(id)));

            if let Some(leader) = partition.leader
                && nodes.contains(&leader)
                && partition.isr.len() > 1
            {
                stop.failing_over.insert(leader);
            }
        }

        stop
    }

    fn affects(&self, partition: &Partition) -> bool {
        if is_exposed(partition, self.nodes) {
            return true;
        }

        // `Partition::isr` omits two kinds of replica that Kafka counts as in sync.
        partition.reported_isr.iter().any(|id| {
            self.unlisted.contains(id)
                || (self.nodes.contains(id) && self.may_have_just_joined(partition, *id))
        })
    }

    /// Whether a member of the reported ISR may have joined it while its offsets were sampled. A
    /// polled view leaves such a replica out of [`Partition::isr`], so that a flapping ISR shows.
    fn may_have_just_joined(&self, partition: &Partition, id: BrokerId) -> bool {
        let broker = self.view.brokers.get(&id);
        let was_sampled = broker.is_some_and(|broker| broker.lag.is_some());
        was_sampled && !partition.offline.contains(&id)
    }

    fn partition_problems(&self) -> impl Iterator<Item = Problem> {
        self.partitions
            .iter()
            .filter_map(|&(name, topic, partition)| self.outage(name, topic, partition))
    }

    /// Describes a partition that would be offline or under its min ISR.
    fn outage(&self, name: &SmallString, topic: &Topic, partition: &Partition) -> Option<Problem> {
        // Every stop leaves partitions under-replicated, so that alone is no problem.
        let outage_without = |partition: &Partition, stopped: &BTreeSet<BrokerId>| {
            check_partition(&self.view.cluster, name, topic, partition, stopped)
                .filter(|finding| finding.kind != FindingKind::UnderReplicated)
        };

        let mut finding = outage_without(partition, self.nodes)?;
        let current = outage_without(partition, &BTreeSet::new());
        finding.is_forecast = current.is_none_or(|current| current.kind != finding.kind);

        // The same partition with all replicas in sync shows whether a repair would allow the stop.
        let repaired = Partition::new(partition.index, partition.replicas.clone());
        let is_essential = |&id: &BrokerId| outage_without(&repaired, &[id].into()).is_some();
        let cause = if outage_without(&repaired, self.nodes).is_none() {
            self.view.cause(name, partition)
        } else if self.nodes.iter().any(is_essential) {
            Cause::TooFewReplicas
        } else {
            Cause::TooManyNodes
        };

        Some((cause, finding))
    }

    fn broker_problems(&self) -> Vec<Problem> {
        let view = self.view;
        let has_stale_metadata = !view.has_current_metadata();

        let mut problems = Vec::new();
        for (&id, broker) in &view.brokers {
            // Such a leader can shrink its ISRs to itself between this check and its stop.
            let needs_drain = broker.serves_no_follower && self.failing_over.contains(&id);
            if self.relies_on(id) || needs_drain || has_stale_metadata {
                problems.extend(faulty(id, broker));
            }

            // The ISR of a hidden partition is unknown.
            if self.nodes.contains(&id) {
                problems.extend(hidden(id, broker));
            }

            // Kafka abandons the rest of a metadata change at the first partition that fails, so
            // even an excluded topic can keep this broker from taking over others.
            if self.needed.contains(&id) {
                for partition in &broker.unserved {
                    problems.push((Cause::NotServing(id), view.rejection(id, partition)));
                }
            }
        }

        problems
    }

    /// Whether a fault of `broker` forbids the stop.
    fn relies_on(&self, broker: BrokerId) -> bool {
        if !self.needed.contains(&broker) {
            return false;
        }

        // Two brokers with bad certificates must not prevent each other's repair.
        let has_tls_fault = |&id: &BrokerId| self.view.status(id) == Some(BrokerStatus::TlsFailed);
        let shares_tls_fault = has_tls_fault(&broker) && self.nodes.iter().all(has_tls_fault);
        !shares_tls_fault
    }

    fn link_problems(&self) -> Vec<Problem> {
        let mut links = BTreeMap::new();
        for &(_, _, partition) in &self.partitions {
            for link in self.view.links_after_stop(partition, self.nodes) {
                links.insert((link.leader, link.follower), link);
            }
        }

        // A hung broker has its own finding, if the stop depends on it.
        links
            .into_values()
            .filter(|link| self.view.hung_end(link).is_none())
            .map(|link| (link.cause(), link.finding()))
            .collect()
    }

    fn missing_evidence(&self) -> Vec<Unverified> {
        let view = self.view;
        let is_relevant =
            |id| self.nodes.contains(&id) || (self.needed.contains(&id) && view.is_usable(id));
        let mut unverified = view.unverified_about(is_relevant);

        // A leader that only this client finds hung may still accept writes, and its offsets are
        // unknown.
        for &id in &self.failing_over {
            if let Some(broker) = view.brokers.get(&id)
                && broker.hang() == Some(Hang::Unresponsive)
            {
                let subject = Subject::LatestRecordsOnFollowers(id);
                unverified.push(Unverified::new(Some(id), subject, &broker.reason));
            }
        }

        for &id in &self.unlisted {
            let subject = format!("that broker {id} has no hidden partition");
            let reason = "it lacks the listener to which this client is connected";
            unverified.push(Unverified::new(Some(id), subject, reason));
        }

        if view.assumes_default_min_isr && !self.topics.is_empty() {
            let subject = "that each topic keeps its own min ISR";
            let reason = "the topics' configurations were not read";
            unverified.push(Unverified::new(None, subject, reason));
        }

        unverified.extend(self.doubtful_successors());
        unverified
    }

    /// A link on which no affected partition would depend does not refuse the stop, which may be its
    /// repair. But if its leader serves no other follower, that leader may be at fault instead.
    fn doubtful_successors(&self) -> impl Iterator<Item = Unverified> {
        let view = self.view;
        let is_doubtful = move |link: &&StalledLink| {
            let is_unexplained = view.hung_end(link).is_none();
            is_unexplained && self.takes_over_followers(link.leader) && view.isolates_leader(link)
        };

        view.evidence().links().filter(is_doubtful).map(|link| {
            let subject = Subject::FollowersFetch(link.leader);
            Unverified::new(Some(link.leader), subject, link)
        })
    }

    /// Whether a partition would fail over to `broker`, and still have an in-sync follower.
    fn takes_over_followers(&self, broker: BrokerId) -> bool {
        self.partitions.iter().any(|(.., partition)| {
            let fails_over = partition.leader.is_some_and(|id| self.nodes.contains(&id));
            let mut remaining = partition.in_sync().filter(|id| !self.nodes.contains(id));

            fails_over && remaining.next() == Some(broker) && remaining.next().is_some()
        })
    }
}
