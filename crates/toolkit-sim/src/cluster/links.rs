//! The links over which followers fetch from leaders.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_client::leadership::plan::StalledLink;
use klamm_protocol::BrokerId;

use super::{Cluster, Node, Partition};
use crate::fault::Fault;
use crate::scenario::ClusterSpec;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub(crate) leader: BrokerId,
    pub(crate) follower: BrokerId,
}

impl Link {
    pub(crate) fn is_named_by(self, named: &StalledLink) -> bool {
        self.leader == named.leader && named.follower.is_none_or(|id| id == self.follower)
    }

    /// Returns the leader's fault that cuts only this link, if the brokers are neighbours.
    pub(crate) fn fault(self, spec: &ClusterSpec) -> Option<Fault> {
        if self.follower == spec.broker_after(self.leader, 1) {
            return Some(Fault::LinkCut);
        }
        (self.leader == spec.broker_after(self.follower, 1)).then_some(Fault::BackLinkCut)
    }
}

impl Node {
    /// Whether no fault keeps this broker's fetchers from `leader`.
    pub(crate) fn can_fetch_from(&self, leader: &Self, spec: &ClusterSpec) -> bool {
        self.cut_off_since(leader, spec).is_none()
    }

    fn cut_off_since(&self, leader: &Self, spec: &ClusterSpec) -> Option<Duration> {
        let link = Link {
            leader: leader.id,
            follower: self.id,
        };
        let cuts = leader
            .faults
            .iter()
            .filter(|&(&fault, _)| fault == Fault::FollowerCut || Some(fault) == link.fault(spec));
        let starts = cuts.map(|(_, since)| *since);
        starts.chain(self.fault_since(Fault::Stall)).min()
    }
}

impl Cluster {
    /// Returns since when a link has been cut while both of its brokers have served.
    pub(crate) fn cut_since(&self, link: Link) -> Option<Duration> {
        let (leader, follower) = (&self.nodes[link.leader], &self.nodes[link.follower]);
        let since = follower.cut_off_since(leader, &self.spec)?;
        let served_since = leader.unavailable_at.max(follower.unavailable_at);
        (leader.is_serving() && follower.is_serving()).then_some(since.max(served_since))
    }

    /// Returns all cut links, including those that no partition uses.
    pub(crate) fn cuts(&self) -> Vec<Link> {
        self.links()
            .filter(|&link| self.cut_since(link).is_some())
            .collect()
    }

    /// Returns the faults that cut the selected links, each with its node.
    pub(crate) fn faults_of_links(
        &self,
        is_selected: impl Fn(Link) -> bool,
    ) -> Vec<(BrokerId, Fault)> {
        let mut faults = Vec::new();
        for link in self.links().filter(|&link| is_selected(link)) {
            faults.extend(link.fault(&self.spec).map(|fault| (link.leader, fault)));
            faults.extend([
                (link.leader, Fault::FollowerCut),
                (link.follower, Fault::Stall),
            ]);
        }

        faults.retain(|&(id, fault)| self.nodes[id].has(fault));
        faults
    }

    fn links(&self) -> impl Iterator<Item = Link> {
        let brokers = || (1..=self.spec.brokers).map(BrokerId);
        brokers()
            .flat_map(move |leader| brokers().map(move |follower| Link { leader, follower }))
            .filter(|link| link.leader != link.follower)
    }

    /// Iterates over the cut links that keep `partition` from committing: the follower is in the
    /// ISR, or the partition is below its min ISR.
    pub(crate) fn blocking_links(&self, partition: &Partition) -> impl Iterator<Item = Link> {
        let isr = partition.state.isr();
        self.cut_links(partition)
            .filter(|link| isr.contains(&link.follower) || isr.len() < partition.min_isr)
    }

    /// Returns the cut links that an ISR or a log end reveals.
    pub(crate) fn visible_cuts(&self) -> BTreeSet<Link> {
        let links = self.partitions.values().flat_map(|partition| {
            let end = |id| partition.replica(id).map(|it| it.log.end());
            self.cut_links(partition).filter(move |link| {
                !partition.state.isr().contains(&link.follower)
                    || end(link.follower) != end(link.leader)
            })
        });
        links.collect()
    }

    fn cut_links(&self, partition: &Partition) -> impl Iterator<Item = Link> {
        let links = partition.replicas.iter().filter_map(|replica| {
            let (leader, follower) = (partition.state.leader().known()?, replica.broker);
            (follower != leader).then_some(Link { leader, follower })
        });
        links.filter(|&link| self.cut_since(link).is_some())
    }
}
