//! Checks the state in which a command leaves the cluster.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::TopicPartition;
use klamm_protocol::BrokerId;

use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Partition};
use crate::fault::{BadChange, Fault};
use crate::scenario::{Access, DeniedApi};
use crate::traffic::Traffic;

impl Checker {
    /// Each of `nodes` must run a later process than the one `replaced`, and be in sync.
    pub(crate) fn check_rolled(
        &mut self,
        cluster: &mut Cluster,
        nodes: &BTreeSet<BrokerId>,
        replaced: &BTreeMap<BrokerId, u32>,
        excluded_topics: &BTreeSet<String>,
    ) {
        let mut findings = Vec::new();
        for &id in nodes {
            let node = &cluster.nodes[id];
            if replaced.get(&id).is_none_or(|&old| old == node.incarnation) {
                findings.push(
                    Finding::new(format!("node {id} was not restarted"))
                        .witnessed_by(Evidence::Restart, [id]),
                );
            }
            let checked = cluster
                .partitions
                .values()
                .filter(|it| !excluded_topics.contains(&it.topic));
            let replicas = checked.filter_map(|it| it.replica(id));
            let in_sync_at = replicas
                .map(|it| it.available_at)
                .fold(node.served_at, Ord::min);
            if in_sync_at < cluster.now {
                findings.push(
                    Finding::new(format!("node {id} is not in sync"))
                        .aged(cluster.now - in_sync_at),
                );
            }
        }
        self.judge(cluster, Check::Success, findings);
    }

    pub(crate) fn check_drained(&mut self, cluster: &mut Cluster, nodes: &BTreeSet<BrokerId>) {
        let led = cluster
            .partitions
            .values()
            .filter(|it| it.replicas.len() > 1 && nodes.contains(&it.state.leader()));
        let findings = led.map(|it| {
            Finding::new(format!("{it} is not drained")).aged(cluster.now - it.leader_since)
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    pub(crate) fn check_replica_order(&mut self, cluster: &mut Cluster) {
        let is_reordered = |it: &&Partition| {
            let original = it.replicas.iter().map(|replica| &replica.broker);
            original.ne(it.state.replicas().iter())
        };
        let reordered = cluster.partitions.values().filter(is_reordered);
        let findings = reordered
            .map(|it| Finding::new(format!("{it} is still reordered")))
            .collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// The preferred replica must lead each selected partition, unless a failover has replaced it.
    pub(crate) fn check_elected(
        &mut self,
        cluster: &mut Cluster,
        is_selected: impl Fn(&TopicPartition, BrokerId) -> bool,
    ) {
        let findings = cluster.partitions.values().filter_map(|it| {
            let (id, preferred) = (
                TopicPartition::new(it.topic.as_str(), it.index),
                it.state.preferred_leader()?,
            );
            let is_displaced = it.state.leader() != preferred && !it.has_failed_over;
            (is_displaced && is_selected(&id, preferred))
                .then(|| Finding::new(format!("{it} lacks its preferred leader")))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }

    /// A roll has succeeded, or begins to restart `next`. No other broker may have a bad change.
    pub(crate) fn check_no_bad_change(&mut self, cluster: &mut Cluster, next: &BTreeSet<BrokerId>) {
        let is_anonymous = cluster.spec.access != Access::Tunnel
            && cluster.spec.denied == Some(DeniedApi::DescribeBrokerConfigs);
        let others = cluster.nodes.iter().filter(|it| !next.contains(&it.id));
        let findings = others.filter_map(|node| {
            let (id, change) = (node.id, node.installed?);
            let evidence = match change {
                BadChange::Isolates => Evidence::Followers,
                BadChange::AdvertisesWrongHost if is_anonymous => Evidence::Identity,
                BadChange::ClosesControllerPort => Evidence::ControllerListener,
                _ => Evidence::Liveness,
            };
            Some(
                Finding::new(format!("the roll passed broker {id} despite {change:?}"))
                    .witnessed_by(evidence, [id]),
            )
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }

    /// A roll has stopped. It must have taken the busy partitions back from an isolated broker,
    /// unless another fault may have put them there, or kept them there.
    pub(crate) fn check_contained(&mut self, cluster: &mut Cluster) {
        if cluster
            .injected_faults()
            .any(|it| !it.is_harmless() || it == Fault::Rebalance)
        {
            return;
        }
        let busy = cluster
            .partitions
            .values()
            .filter(|it| it.traffic == Traffic::Steady && it.replicas.len() > 1);
        let findings = busy.filter_map(|it| {
            let leader = &cluster.nodes[it.state.leader().known()?];
            let finding = Finding::new(format!("the roll left {it} with an isolated leader"));
            (leader.memory.defect == Some(BadChange::Isolates) && it.created_at < it.leader_since)
                .then(|| finding.witnessed_by(Evidence::Followers, [leader.id]))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::BadChange, findings);
    }
}
