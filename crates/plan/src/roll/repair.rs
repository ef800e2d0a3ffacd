//! Allows the repeated restart of a leader whose partitions are already below their min ISR.
//!
//! The high watermark of such a partition does not advance, so the members of its ISR and ELR have
//! every committed record. The restart lets one of them take over.

use std::collections::BTreeSet;

use klamm_protocol::BrokerId;

use super::{RollNode, RollPlan};
use crate::{BrokerStatus, Cluster, PartitionId, Unverified, View};

impl RollPlan {
    /// Like [`RollNode::lag`], but ignores the partitions whose leader is alone in the ISR and
    /// awaits its own repair. No follower may be able to reach that leader.
    #[doc(hidden)]
    pub fn lag_of(&self, node: &RollNode, view: &View) -> Option<String> {
        node.lag_except(view, |partition| {
            self.nodes
                .iter()
                .any(|it| it.is_repeat_pending() && partition.isr == [it.id])
        })
    }

    /// Describes a partition whose ISR has only broker `id`, although another replica's broker
    /// works. That proves nothing while a repair is pending, because the follower may need it.
    #[doc(hidden)]
    pub fn missing_follower(&self, id: BrokerId, view: &View) -> Option<String> {
        if self.nodes.iter().any(RollNode::is_repeat_pending) {
            return None;
        }
        let partitions = view.cluster.partitions();
        let mut alone = partitions.filter(|(.., it)| it.isr == [id] && !it.reassigning);
        alone.find_map(|(name, _, partition)| {
            let works = |&it: &BrokerId| {
                it != id && view.is_usable(it) && view.cluster.is_online(partition, it)
            };
            let (follower, index) = (
                partition.replicas.iter().copied().find(works)?,
                partition.index,
            );
            Some(format!(
                "broker {id} is alone in the ISR of {name}-{index}; check that broker {follower} \
                 can connect to its inter-broker listener"
            ))
        })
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
    /// would take over, and records the risk. `with_elr` has their eligible leader replicas.
    pub fn exempt_unwritable(&self, view: &mut View, with_elr: &Cluster) {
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
        let Some((name, index)) = exempt.first() else {
            return;
        };
        let subject = format!(
            "that acks=1 records survive the restart of broker {}",
            self.id
        );
        let reason = format!(
            "it leads partitions below their min ISR, such as {name}-{index}, whose next leaders \
             lack its latest records"
        );
        view.unverified
            .push(Unverified::new(Some(self.id), subject, reason));
        for (name, topic) in &mut view.cluster.topics {
            topic
                .partitions
                .retain(|it| !exempt.contains(&(name.clone(), it.index)));
        }
    }
}
