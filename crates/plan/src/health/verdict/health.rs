//! Decides whether a cluster is healthy, and which of its problems are critical.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::findings::{Problem, failed_log_dirs, faulty, hidden};
use super::{Assessment, Cause};
use crate::health::check::{check_partition, voter_lagging};
use crate::{Controllers, FindingKind, Partition, PartitionId, Reassignment, View};

impl View {
    /// Lists everything that makes the cluster unhealthy, including the replicas that a
    /// reassignment is still copying.
    pub fn check_health(&self) -> Assessment {
        let mut problems = Vec::new();
        problems.extend(self.quorum_problem(&BTreeSet::new()));
        problems.extend(self.unhealthy_partitions());
        problems.extend(self.unhealthy_brokers());
        problems.extend(self.unhealthy_links());
        problems.extend(self.stuck_isrs());

        for &index in &self.dead_coordinators {
            problems.extend(self.dead_coordinator(index));
        }

        if let Controllers::Quorum(quorum) = &self.controllers {
            for &id in quorum.voters.difference(&quorum.caught_up) {
                problems.push((Cause::VoterLagging(id), voter_lagging(id)));
            }
        }

        problems.extend(self.unreadable(|_| true));
        Assessment::new(problems, self.unverified_about(|id| self.is_usable(id)))
    }

    /// Like [`Self::check_health`], but passes the
    /// [healthy reassignments](Self::healthy_reassignments), which Kafka does not count as
    /// under-replicated either (KIP-352).
    pub fn check_health_allowing_reassignments(&self) -> Assessment {
        let healthy: BTreeSet<_> = self.healthy_reassignments().collect();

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
        self.reassignments
            .iter()
            .filter(|(id, reassignment)| self.keeps_redundancy(id, reassignment))
            .map(|(id, _)| id)
    }

    /// Whether a problem of this kind is known to be [critical](FindingKind::is_critical). An ISR
    /// below an [assumed min ISR](Self::assumes_default_min_isr) is not, because the topic may have
    /// a lower one. A stalled link is critical while its follower is in the ISR. A broker that is
    /// hung only as an out-of-sync follower is not, because it may just be stopping or starting.
    pub fn is_critical(&self, kind: FindingKind) -> bool {
        match kind {
            FindingKind::UnderMinIsr => !self.assumes_default_min_isr,
            FindingKind::LinkStalled => self.stalled_links.iter().any(|link| link.is_in_sync),
            FindingKind::BrokerHung => match self.hung_brokers()[..] {
                [id] => !self.is_only_out_of_sync_follower(id),
                _ => true,
            },
            kind => kind.is_critical(),
        }
    }

    fn unhealthy_partitions(&self) -> Vec<Problem> {
        let none_stopped = BTreeSet::new();

        let mut problems = Vec::new();
        for (name, topic, partition) in self.cluster.partitions() {
            if self.lacks_only_unlisted_replicas(partition) {
                continue;
            }

            let finding = check_partition(&self.cluster, name, topic, partition, &none_stopped);
            if let Some(finding) = finding {
                problems.push((self.cause(name, partition), finding));
            }
        }

        problems
    }

    /// Whether a partition only appears to be under-replicated, because the metadata reports the
    /// replicas of an unlisted broker as offline. That broker has its own finding.
    fn lacks_only_unlisted_replicas(&self, partition: &Partition) -> bool {
        let is_in_sync = |id| {
            partition.isr.contains(id)
                || (self.unlisted.contains(id) && partition.reported_isr.contains(id))
        };

        partition.leader.is_some()
            && partition.isr.len() < partition.replicas.len()
            && partition.replicas.iter().all(is_in_sync)
    }

    fn unhealthy_brokers(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for id in self.cluster.broker_ids() {
            let Some(broker) = self.brokers.get(&id) else {
                problems.push(self.absence(id));
                continue;
            };

            problems.extend(faulty(id, broker));
            problems.extend(
                self.unserved(id)
                    .map(|finding| (Cause::NotServing(id), finding)),
            );
            problems.extend(failed_log_dirs(id, broker));
            problems.extend(hidden(id, broker));
        }

        problems
    }

    fn unhealthy_links(&self) -> impl Iterator<Item = Problem> {
        let is_checked = |(name, _): &PartitionId| self.cluster.topics.contains_key(name);

        // A hung broker has its own finding, which covers its links.
        self.stalled_links
            .iter()
            .filter(|link| self.hung_end(link).is_none())
            .filter(move |link| link.partitions.iter().any(is_checked))
            .map(|link| (link.cause(), link.finding()))
    }

    fn keeps_redundancy(&self, (name, index): &PartitionId, reassignment: &Reassignment) -> bool {
        let Some(topic) = self.cluster.topics.get(name) else {
            return false;
        };
        let Some(partition) = topic.partition(*index) else {
            return false;
        };

        let is_copying = |broker| {
            reassignment.adding.contains(&broker)
                && self.is_usable(broker)
                && self.cluster.is_online(partition, broker)
        };
        let is_redundant = partition
            .replicas
            .iter()
            .all(|&id| partition.isr.contains(&id) || is_copying(id));

        let min_isr = self.cluster.min_isr(topic, partition, partition.leader);
        let is_writable = partition.leader.is_some() && partition.isr.len() >= min_isr;

        is_redundant && is_writable
    }

    fn hung_brokers(&self) -> Vec<BrokerId> {
        self.brokers
            .keys()
            .copied()
            .filter(|&id| self.hang(id).is_some())
            .collect()
    }

    /// Whether a broker has stalled as a follower, and is in the ISR of no partition with a leader.
    fn is_only_out_of_sync_follower(&self, id: BrokerId) -> bool {
        let has_stalled = self
            .stalled_links
            .iter()
            .any(|link| link.follower == Some(id));
        let is_in_sync = |partition: &Partition| {
            partition.leader.is_some() && partition.reported_isr.contains(&id)
        };

        has_stalled
            && !self
                .cluster
                .partitions()
                .any(|(.., partition)| is_in_sync(partition))
    }
}
