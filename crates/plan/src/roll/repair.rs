//! Allows the repeated restart of a leader whose partitions are already below their min ISR.
//!
//! The high watermark of such a partition does not advance, so the members of its ISR and ELR have
//! every committed record. The restart lets one of them take over.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::{RollNode, RollPlan};
use crate::{Assessment, BrokerStatus, Cause, Cluster, Finding, PartitionId, Unverified, View};

impl RollPlan {
    /// Returns the partitions that may get no follower back until their leader has restarted again.
    /// A single missing follower is probably just catching up, unless the leader is known to be
    /// bad.
    pub fn stranded_partitions(&self, view: &View) -> BTreeSet<PartitionId> {
        let mut stranded = BTreeSet::new();
        for leader in self.nodes.iter().filter(|node| node.is_repeat_pending()) {
            for (name, topic, partition) in view.cluster.partitions() {
                if partition.leader != Some(leader.id) {
                    continue;
                }

                let missing_followers = partition
                    .replicas
                    .iter()
                    .filter(|&&id| !partition.isr.contains(&id) && view.is_usable(id))
                    .count();
                // A leader that is alone in its ISR counts even if the min ISR is 1.
                let is_isolated = missing_followers > 1
                    && partition.isr.len()
                        < view
                            .cluster
                            .min_isr(topic, partition, partition.leader)
                            .max(2);

                if is_isolated || (missing_followers > 0 && leader.awaits_repair()) {
                    stranded.insert((name.clone(), partition.index));
                }
            }
        }

        stranded
    }

    /// Like [`RollNode::lag`], but ignores the [stranded partitions](Self::stranded_partitions).
    pub fn lag_of(&self, node: &RollNode, view: &View) -> Option<String> {
        node.lag_except(view, &self.stranded_partitions(view))
    }

    /// Returns the [missing follower](View::missing_follower) of leader `id`, among the brokers
    /// that work. That proves nothing while a repair is pending, because the follower may need it.
    pub fn missing_follower(&self, id: BrokerId, view: &View) -> Option<String> {
        if self.nodes.iter().any(RollNode::is_repeat_pending) {
            return None;
        }

        let faulty = view.faulty_brokers().map(|(id, _)| id).collect();
        view.missing_follower(id, &faulty)
    }
}

impl RollNode {
    /// Like [`View::check_stop`], for a repeated restart of this node, which has three exemptions.
    ///
    /// - The node may lead partitions below their min ISR, if a responding replica would take them
    ///   over. `with_elr` has their eligible leader replicas.
    /// - Known followers may have stalled behind it, because waiting would only let its ISRs shrink.
    /// - The node itself may be faulty, if the view's metadata is current.
    pub fn check_repeated_stop(&self, view: &View, with_elr: &Cluster) -> Assessment {
        let exempt = self.unwritable_with_successor(view, with_elr);
        let mut assessment = view.check_stop(&[self.id].into());

        let is_exempt = |cause: &Cause, finding: &Finding| match (cause, &finding.partition) {
            (Cause::NotServing(_), _) => false,
            (_, Some(partition)) => exempt.contains(partition),
            (Cause::BrokerFaulty(id, _), None) => *id == self.id && view.has_current_metadata(),
            (Cause::ReplicationStalled { leader, .. }, None) => *leader == self.id,
            (_, None) => false,
        };
        assessment
            .problems
            .retain(|(cause, finding)| !is_exempt(cause, finding));

        if let Some(example) = exempt.first() {
            assessment.unverified.push(self.risk_of_loss(example));
        }
        assessment
    }

    fn unwritable_with_successor(&self, view: &View, with_elr: &Cluster) -> BTreeSet<PartitionId> {
        let mut unwritable = self.unwritable(view);
        unwritable.retain(|partition| {
            let successor = self.successor(partition, view, with_elr);
            successor.and_then(|id| view.status(id)) == Some(BrokerStatus::Responding)
        });
        unwritable
    }

    /// Returns the replica that the controller will elect when this node, the leader, stops.
    fn successor(
        &self,
        (name, index): &PartitionId,
        view: &View,
        with_elr: &Cluster,
    ) -> Option<BrokerId> {
        let partition = view.cluster.partition(name, *index)?;
        let described = with_elr.partition(name, *index)?;

        // The controller turns to the ELR only once the ISR is empty.
        let candidates = if partition.isr == [self.id] {
            described.elr.as_deref().unwrap_or_default()
        } else {
            &partition.isr
        };

        // It elects the first live candidate, even if that broker hangs.
        partition.replicas.iter().copied().find(|&id| {
            id != self.id && candidates.contains(&id) && view.cluster.is_online(partition, id)
        })
    }

    fn risk_of_loss(&self, (name, index): &PartitionId) -> Unverified {
        let subject = format!(
            "that acks=1 records survive the restart of broker {}",
            self.id
        );
        let reason = format!(
            "it leads partitions below their min ISR, such as {name}-{index}, whose next leaders \
             lack its latest records"
        );
        Unverified::new(Some(self.id), subject, reason)
    }
}

impl RollNode {
    /// Returns the partitions that this node leads below their min ISR.
    pub fn unwritable(&self, view: &View) -> BTreeSet<PartitionId> {
        let cluster = &view.cluster;
        cluster
            .partitions()
            .filter(|(.., partition)| partition.leader == Some(self.id))
            .filter(|&(_, topic, partition)| {
                partition.isr.len() < cluster.min_isr(topic, partition, partition.leader)
            })
            .map(|(name, _, partition)| (name.clone(), partition.index))
            .collect()
    }
}
