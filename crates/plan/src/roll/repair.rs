//! Allows the repeated restart of a leader whose partitions are already below their min ISR.
//!
//! The high watermark of such a partition does not advance, so the members of its ISR and ELR have
//! every committed record. The restart lets one of them take over.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::{RollNode, RollPlan};
use crate::{Assessment, BrokerStatus, Cause, Cluster, PartitionId, Unverified, View};

impl RollPlan {
    /// Returns the partitions that may get no follower back until their leader has restarted again.
    /// A single missing follower is probably just catching up, unless the leader is known to be bad.
    pub fn stranded_partitions(&self, view: &View) -> BTreeSet<PartitionId> {
        let mut stranded = BTreeSet::new();
        for leader in self.nodes.iter().filter(|it| it.is_repeat_pending()) {
            for (name, topic, it) in view.cluster.partitions() {
                let is_missing = |id: &&BrokerId| !it.isr.contains(id) && view.is_usable(**id);
                let missing = it.replicas.iter().filter(is_missing).count();
                let is_isolated =
                    missing > 1 && it.isr.len() < view.cluster.min_isr(topic, it, it.leader).max(2);
                if it.leader == Some(leader.id)
                    && (is_isolated || missing > 0 && leader.awaits_repair())
                {
                    stranded.insert((name.clone(), it.index));
                }
            }
        }
        stranded
    }

    /// Like [`RollNode::lag`], but ignores the [stranded partitions](Self::stranded_partitions).
    #[doc(hidden)]
    pub fn lag_of(&self, node: &RollNode, view: &View) -> Option<String> {
        node.lag_except(view, &self.stranded_partitions(view))
    }

    /// Returns the [missing follower](View::missing_follower) of leader `id`, among the brokers that
    /// work. That proves nothing while a repair is pending, because the follower may need it.
    #[doc(hidden)]
    pub fn missing_follower(&self, id: BrokerId, view: &View) -> Option<String> {
        if self.nodes.iter().any(RollNode::is_repeat_pending) {
            return None;
        }
        view.missing_follower(id, &view.faulty_brokers().map(|(id, _)| id).collect())
    }
}

impl RollNode {
    /// Like [`View::check_stop`], for a repeated restart of this node, which has two exemptions.
    ///
    /// - The node may lead partitions below their min ISR, if a responding replica would take them
    ///   over. `with_elr` has their eligible leader replicas.
    /// - Its followers may have stalled, because waiting would only let its ISRs shrink.
    pub fn check_repeated_stop(&self, view: &View, with_elr: &Cluster) -> Assessment {
        let exempt = self.unwritable_with_successor(view, with_elr);
        let mut assessment = view.check_stop(&[self.id].into());
        assessment.problems.retain(|(cause, finding)| match cause {
            Cause::NotServing(_) => true,
            Cause::BrokerFaulty(id, _) if *id == self.id && finding.partition.is_none() => {
                !view.has_current_metadata()
            }
            Cause::ReplicationStalled { leader, .. } if finding.partition.is_none() => {
                *leader != self.id
            }
            _ => (finding.partition.as_ref()).is_none_or(|it| !exempt.contains(it)),
        });
        let risk = exempt.first().map(|it| self.risk_of_loss(it));
        assessment.unverified.extend(risk);
        assessment
    }

    fn unwritable_with_successor(&self, view: &View, with_elr: &Cluster) -> BTreeSet<PartitionId> {
        let mut exempt = self.unwritable(view);
        exempt.retain(|(name, index)| {
            let partitions = view
                .cluster
                .partition(name, *index)
                .zip(with_elr.partition(name, *index));
            partitions.is_some_and(|(partition, described)| {
                // The controller elects the first live candidate, even if that broker hangs.
                let candidates = match partition.isr == [self.id] {
                    true => described.elr.as_deref().unwrap_or_default(),
                    false => &partition.isr,
                };
                let successor = partition.replicas.iter().find(|&&id| {
                    id != self.id
                        && candidates.contains(&id)
                        && view.cluster.is_online(partition, id)
                });
                successor.and_then(|&id| view.status(id)) == Some(BrokerStatus::Responding)
            })
        });
        exempt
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

/// These methods are only for `klamm-client`.
#[doc(hidden)]
impl RollNode {
    /// Returns the partitions that this node leads below their min ISR.
    pub fn unwritable(&self, view: &View) -> BTreeSet<PartitionId> {
        let unwritable = view.cluster.partitions().filter(|&(_, topic, it)| {
            it.leader == Some(self.id) && it.isr.len() < view.cluster.min_isr(topic, it, it.leader)
        });
        unwritable
            .map(|(name, _, it)| (name.clone(), it.index))
            .collect()
    }

    /// Removes from `view` the [unwritable](Self::unwritable) partitions that a responding replica
    /// would take over, and records the risk. Prefer [`Self::check_repeated_stop`].
    pub fn exempt_unwritable(&self, view: &mut View, with_elr: &Cluster) {
        let exempt = self.unwritable_with_successor(view, with_elr);
        view.unverified
            .extend(exempt.first().map(|it| self.risk_of_loss(it)));
        for (name, topic) in &mut view.cluster.topics {
            topic
                .partitions
                .retain(|it| !exempt.contains(&(name.clone(), it.index)));
        }
    }
}
