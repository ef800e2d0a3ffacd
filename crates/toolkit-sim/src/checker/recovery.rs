//! Checks the unclean elections, the only ones that may lose committed records.

use std::time::Duration;

use klamm_controller::LeaderChange;
use klamm_protocol::BrokerId;

use super::{Check, Checker, Evidence, Finding, OBSERVATION_TIME};
use crate::cluster::{Cluster, Node};
use crate::fault::Fault;

impl Checker {
    /// The operator must have accepted the winner. No replica whose broker runs, or is starting,
    /// may have more committed records than the winner.
    pub(super) fn check_unclean_election(
        &mut self,
        cluster: &mut Cluster,
        change: &LeaderChange,
        sent_at: Duration,
    ) {
        let partition = &cluster.partitions[&change.place];
        let winner = partition.replica(change.to).expect("a leader is a replica");
        let lost = partition.missing_from(winner);
        let if_starting = |id| {
            Some(id).filter(|&id| cluster.nodes[id].unavailable_at + OBSERVATION_TIME >= sent_at)
        };
        let is_paused = |node: &Node| node.has(Fault::Pause) && !node.is_down();
        let is_misdirected = |id: &BrokerId| cluster.nodes[*id].has(Fault::ReusedAddress);
        let better = partition
            .replicas
            .iter()
            .filter(|it| self.demanded.is_none() && partition.missing_from(it) < lost);
        let running = better
            .map(|it| &cluster.nodes[it.broker])
            .filter(|node| node.is_connected() || (self.is_unattended && is_paused(node)));
        let findings = running.map(|node| {
            let detail = format!(
                "broker {} is elected for {partition}, but {} has more committed records",
                change.to, node.id
            );
            let running_since = if is_paused(node) {
                Duration::ZERO
            } else {
                node.disconnected_at
            };
            Finding::new(detail)
                .aged(sent_at.saturating_sub(running_since))
                .witnessed_by(Evidence::Start, if_starting(node.id))
                .witnessed_by(
                    Evidence::Identity,
                    [change.to, node.id].into_iter().filter(is_misdirected),
                )
        });
        let planned = self
            .confirmed
            .get(&(partition.topic.clone(), partition.index));
        let confirmed = planned.map(|id| self.demanded.as_ref().unwrap_or(id));
        let unconfirmed = (confirmed != Some(&change.to) && !self.is_unattended).then(|| {
            let worked_at = confirmed.map_or(Duration::ZERO, |&id| cluster.nodes[id].connected_at);
            Finding::new(format!(
                "broker {} is elected for {partition} without confirmation",
                change.to
            ))
            .aged(sent_at.saturating_sub(worked_at))
            .witnessed_by(Evidence::Start, if_starting(change.to))
        });
        let findings = findings.chain(unconfirmed).collect();
        self.judge(cluster, Check::Recovery, findings);
        if self.forbids_loss {
            return;
        }

        let partition = cluster.partitions.get_mut(&change.place);
        partition.expect("it was just read").accept_loss(change.to);
    }

    /// Every replicated partition that was offline before the command must have a leader.
    pub(crate) fn check_recovered(&mut self, cluster: &mut Cluster) {
        let offline = cluster
            .partitions
            .values()
            .filter(|it| it.replicas.len() > 1 && it.state.leader().known().is_none());
        let findings = offline.map(|it| {
            Finding::new(format!("{it} is still offline"))
                .aged(self.started_at.saturating_sub(it.leader_since))
        });
        let findings = findings.collect();
        self.judge(cluster, Check::Success, findings);
    }
}
