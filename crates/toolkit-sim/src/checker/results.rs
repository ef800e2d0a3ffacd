//! Checks the state in which a command leaves the cluster.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::TopicPartition;
use klamm_protocol::BrokerId;

use super::causes::{OtherCause, defect_among, harmful_fault, other_command};
use super::demotions::stays_behind;
use super::orders::has_order;
use super::{Check, Checker, Evidence, Finding, OBSERVATION_TIME};
use crate::cluster::{Cluster, Partition};
use crate::fault::{BadChange, Fault};
use crate::report::{Limit, Milestone};

impl Checker {
    /// Returns the process that a restart command must replace. A restart just before the command
    /// cannot be distinguished from its effect.
    pub(crate) fn observed_incarnation(cluster: &mut Cluster, id: BrokerId) -> u32 {
        let node = &cluster.nodes[id];
        let has_bounced = node.is_serving()
            && (node.last_crashed.iter()).any(|it| it.end + OBSERVATION_TIME >= cluster.now);
        if has_bounced {
            let detail = format_args!("node {id} has restarted just before its restart command");
            cluster.excuse(Milestone::TooRecent(Check::Success), detail);
        }
        cluster.nodes[id].incarnation - u32::from(has_bounced)
    }

    /// Each of `nodes` must run a later process than the one `replaced`, and be in sync.
    pub(crate) fn check_rolled(
        &mut self,
        cluster: &mut Cluster,
        nodes: &BTreeSet<BrokerId>,
        replaced: &BTreeMap<BrokerId, u32>,
    ) {
        let mut findings = Vec::new();
        for &id in nodes {
            if replaced
                .get(&id)
                .is_none_or(|&old| old == cluster.nodes[id].incarnation)
            {
                // Another broker at its address lacks the fetch session too.
                let has_had = |fault| {
                    let mut faults = cluster.faults_since(self.started_at);
                    faults.any(|it| it.node == id && it.fault == fault)
                };
                let is_misdirected = has_had(Fault::ReusedAddress);
                // A fenced broker that has also evicted the session looks restarted in every way.
                let looks_restarted =
                    has_had(Fault::ControllerCut) && has_had(Fault::FullSessionCache);
                let fencing = OtherCause::Fault(Fault::ControllerCut, id);
                findings.push(
                    Finding::new(format!("node {id} was not restarted"))
                        .witnessed_by(Evidence::Identity, is_misdirected.then_some(id))
                        .witnessed_by(Evidence::Restart, [id])
                        .explained_by(looks_restarted.then_some(fencing)),
                );
            }
            findings.extend(self.find_out_of_sync(cluster, id));
        }
        self.judge(cluster, Check::Success, findings);
    }

    /// Every broker must be in sync, unless it has failed since the check began.
    pub(crate) fn check_healthy(&mut self, cluster: &mut Cluster) {
        let elapsed = cluster.now - self.started_at;
        let findings = (1..=cluster.spec.brokers).map(BrokerId).filter_map(|id| {
            let finding = self.find_out_of_sync(cluster, id)?;
            let age = finding.age.saturating_sub(elapsed);
            Some(finding.aged(age).witnessed_by(Evidence::Liveness, [id]))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    fn find_out_of_sync(&self, cluster: &Cluster, id: BrokerId) -> Option<Finding> {
        let checked = cluster.partitions.values().filter(|it| {
            !self.stop_rules.excluded_topics.contains(&it.topic) && !it.state.adding().contains(&id)
        });
        let in_sync_at = checked
            .filter_map(|it| Some(it.replica(id)?.available_at))
            .fold(cluster.nodes[id].served_at, Ord::min);
        (in_sync_at < cluster.now).then(|| {
            Finding::new(format!("node {id} is not in sync")).aged(cluster.now - in_sync_at)
        })
    }

    /// A plan has been executed. No broker may have failed since its first reorder, except a drained one.
    pub(crate) fn check_not_degraded(&mut self, cluster: &mut Cluster) {
        let Some(since) = self.first_reorder() else {
            return;
        };
        let brokers = cluster
            .nodes
            .iter()
            .filter(|it| it.is_broker && !self.election_rules.drained.contains(&it.id));
        let failed = brokers.filter(|it| (since..cluster.now).contains(&it.served_at));
        let findings = failed.map(|node| {
            let earlier_faults = cluster
                .faults_of_node(node.id, since)
                .filter(|it| it.node == node.id && it.period.start < since);
            Finding::new(format!("broker {} has failed during the command", node.id))
                .aged(cluster.now - node.served_at)
                .witnessed_by(Evidence::Liveness, [node.id])
                .explained_by(OtherCause::first(earlier_faults))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// No single election may be left that would even out the leader counts, or that Kafka's
    /// rebalancer would run.
    pub(crate) fn check_balanced(&mut self, cluster: &mut Cluster) {
        let partitions = cluster.partitions.values();
        let count = |id| {
            partitions
                .clone()
                .filter(|it| it.state.leader() == id)
                .count()
        };
        let findings = partitions.clone().filter_map(|it| {
            let is_available = |&&id: &&BrokerId| {
                let may_be_compacted = cluster.spec.defect == Some((id, BadChange::Compacts))
                    && !self.has_restored_compaction;
                !it.has_gap_on(id) && !stays_behind(cluster, id) && !may_be_compacted
            };
            let id = it.state.isr().iter().filter(is_available).find(|&&id| {
                let leader = it.state.leader();
                count(id) + 1 < count(leader)
                    || id != leader && it.state.preferred_leader() == Some(id)
            })?;
            let finding = Finding::new(format!("broker {id} should lead {it}"))
                .explained_by(OtherCause::first(cluster.faults_of(it, self.started_at)))
                .explained_by(defect_among(cluster, it.state.replicas()))
                .explained_by(other_command(cluster, self.started_at));
            Some(finding)
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// A roll with `--drain` stops broker `id`. It may lead only partitions that cannot move, or
    /// that a fault has returned to it.
    pub(crate) fn check_drained_for_stop(&mut self, cluster: &mut Cluster, id: BrokerId) {
        let movable = cluster.partitions.values().filter(|it| {
            // The partition would stall if its only follower could not fetch from the successor.
            let reaches = |&to: &BrokerId| {
                to != id && cluster.nodes[id].can_fetch_from(&cluster.nodes[to], &cluster.spec)
            };
            let has_successor = it.state.isr().len() > 2 || it.state.isr().iter().any(reaches);
            it.state.leader() == id && has_successor && cluster.is_stable(it)
        });
        let findings = movable.map(|it| {
            // In an excluded topic, the drain reorders only the partitions that the broker leads.
            let is_excluded = self.stop_rules.excluded_topics.contains(&it.topic);
            let is_demoted = it.state.preferred_leader() != Some(id);
            let fault = harmful_fault(cluster, it, it.leader_since);
            Finding::new(format!("{it} is not drained"))
                .explained_by(fault.filter(|_| is_demoted || is_excluded))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Preparation, findings);
    }

    /// `nodes` must lead no replicated partition, nor get one back from Kafka's rebalancer.
    pub(crate) fn check_drained(&mut self, cluster: &mut Cluster, nodes: &BTreeSet<BrokerId>) {
        let replicated = cluster
            .partitions
            .values()
            .filter(|it| it.replicas.len() > 1);
        let findings = replicated.filter_map(|it| {
            let finding = Finding::new(format!("{it} is not drained"));
            if nodes.contains(&it.state.leader()) {
                return Some(finding.aged(cluster.now - it.leader_since));
            }
            let is_preferred = nodes.contains(&it.state.preferred_leader()?);
            (is_preferred && cluster.is_stable(it)).then_some(finding)
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// A verification tests only the leaders, so broker `id` must have its partitions back.
    pub(crate) fn check_verifiable(&mut self, cluster: &mut Cluster, id: BrokerId) {
        let withheld = cluster.partitions.values().filter(|it| {
            let is_due = it.assignment[0] == id
                && cluster.is_stable(it)
                && !it.has_gap_on(id)
                && !self.stop_rules.excluded_topics.contains(&it.topic);
            is_due && it.state.leader() != id && it.state.isr().contains(&id) && !it.has_failed_over
        });
        let findings = withheld
            .map(|it| Finding::new(format!("broker {id} is verified without {it}")))
            .collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// A node has finished, so no group may still wait for a coordinator that the roll has moved.
    pub(crate) fn check_coordinators(&mut self, cluster: &mut Cluster) {
        let findings = cluster.loading_coordinators().map(|it| {
            Finding::new(format!("the coordinator of {it} is still loading"))
                .explained_by(OtherCause::first(cluster.faults_of(it, it.leader_since)))
                .explained_by(other_command(cluster, it.leader_since))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    pub(crate) fn check_replica_order(&mut self, cluster: &mut Cluster) {
        self.note_unfit(cluster);
        let is_reordered =
            |it: &&Partition| it.reassigned_at.is_none() && !has_order(it, &it.assignment);
        let reordered = cluster.partitions.values().filter(is_reordered);

        let findings = reordered
            .map(|it| {
                let original = it.assignment[0];
                let is_last = it.state.replicas().last() == Some(&original);

                // A restore does not prefer a broker that has stopped since the drain.
                let is_first_down = !cluster.nodes[original].is_serving();
                let is_demoted = is_last && cluster.has_lower_limit(original);

                Finding::new(format!("{it} is still reordered"))
                    .explained_by(is_first_down.then_some(OtherCause::Absence(original)))
                    .within(is_demoted.then_some(Limit::RefusedSuccessor))
            })
            .collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// The preferred replica must lead each selected partition, unless a failover has replaced it.
    pub(crate) fn check_elected(
        &mut self,
        cluster: &mut Cluster,
        is_selected: impl Fn(&TopicPartition, BrokerId) -> bool,
    ) {
        let findings = cluster.partitions.values().filter_map(|partition| {
            let (preferred, finding) = find_displaced(partition)?;
            let name = TopicPartition::new(partition.topic.as_str(), partition.index);
            is_selected(&name, preferred).then_some(finding)
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// The same for the partitions that prefer one of the `restored` brokers.
    pub(crate) fn check_restored(&mut self, cluster: &mut Cluster, restored: &BTreeSet<BrokerId>) {
        let findings = cluster.partitions.values().filter_map(|partition| {
            let (preferred, finding) = find_displaced(partition)?;
            let is_untouched = partition.reorders.is_empty() && partition.elected_by.is_none();
            let finding = finding.within(is_untouched.then_some(Limit::UnrecordedPartition));
            restored.contains(&preferred).then_some(finding)
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }
}

/// Returns the preferred replica of `partition` if it does not lead, and no failover explains that.
fn find_displaced(partition: &Partition) -> Option<(BrokerId, Finding)> {
    let preferred = partition.state.preferred_leader()?;
    let is_displaced = partition.state.leader() != preferred
        && !partition.has_failed_over
        && partition.reassigned_at.is_none();
    if !is_displaced {
        return None;
    }

    let finding = Finding::new(format!("{partition} lacks its preferred leader"));
    Some((preferred, finding))
}
